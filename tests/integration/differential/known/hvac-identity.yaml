- requests: [GET identity/oidc/.well-known/keys]
  fields: [keys]
  difference: Only the keys that a role uses are published. Vault publishes keys before any role exists.
  reason: No identity token can be signed without a role.
- requests: [POST identity/oidc/introspect]
  fields: [error]
  difference: The reason why a token is not active has other wording.
  reason: Clients test `active`.
