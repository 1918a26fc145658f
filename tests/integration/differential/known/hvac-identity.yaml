- requests: [GET identity/oidc/.well-known/keys]
  fields: [keys]
  difference: Only the keys that a role uses are published. Vault also publishes the key `default` while no role uses it.
  reason: Security. That key signs the ID tokens of OIDC providers, which verifiers of identity tokens should not trust.
