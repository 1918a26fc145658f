# The differences that random histories accept. A field is "SUBJECT (SITUATION)": see tests/support/histories.
- requests: [POST auth/token/create/*, POST auth/token/lookup]
  fields: [rejected (root policy), bound_cidrs (root policy)]
  difference: >
    A token role with policy lists creates a root token only if `allowed_policies` names `root`. A root token without a
    TTL keeps its CIDRs.
  reason: "Security: a role that was written to restrict tokens must not yield an unrestricted one."
- requests: ["* auth/*"]
  fields: [rejected (batch token), num_uses (batch token)]
  difference: >
    A login with `token_num_uses` or `token_period` fails if its mount is tuned to issue batch tokens, and no batch token
    reports `num_uses`. Vault reports a use limit that it does not enforce.
  reason: "Security: a token must not appear more limited than it is."
- requests: ["* auth/*"]
  fields: [groups (repeated group)]
  difference: >
    An entity leaves an external group at the first login without it. If earlier logins named the group twice, Vault
    needs more than one.
  reason: "Security: a former member would keep the group's policies."
- requests: [POST auth/token/renew*]
  fields: [orphan (as in a lookup), token_type (as in a lookup)]
  difference: >
    A renewal reports `orphan` and the token's type as a lookup does. Vault reports the first as it was at creation, and
    the second as the mount is now tuned.
  reason: "Security: a client must not be misled about how its token can be revoked."
- requests: [POST auth/ldap/login/*]
  fields: [alias (username_as_alias)]
  difference: With `username_as_alias` and a custom `userfilter`, the alias is the typed name. Vault uses the entry's `userattr`.
  reason: "Compatibility: existing aliases and policy templates have that name. Turn the setting off to use `userattr`."
- requests: [POST auth/token/create*]
  fields: [accepted (root token with identity policies)]
  difference: A root token whose entity has policies can create any token. Vault treats it as lacking `sudo` there.
  reason: "Safety: attaching a policy to an entity must not take rights from a root token."
- requests: [POST auth/token/renew-self]
  fields: [accepted (last use)]
  difference: A renewal with a token's last use succeeds instead of failing. The token ends in both products.
  reason: "Necessity: a use is counted in the same write as its request, not before it."
- requests: [POST sys/leases/revoke-prefix/*]
  fields: [revoked tokens (no TTL)]
  difference: Revoking a prefix does not revoke root tokens without a TTL. Revoke those by accessor.
  reason: "Safety: revoking `auth/token` in an incident must not lock out the operators."
- requests: [POST auth/token/renew*]
  fields: [lease_duration (earlier explicit maximum)]
  difference: >
    A token from a token role keeps its explicit maximum TTL if the role's is higher or absent. Vault replaces it at the
    first renewal.
  reason: "Security: a holder could lift the limit that the token's creator chose."
- requests: [POST auth/token/renew*]
  fields: [kept groups (created token)]
  difference: Renewing a child token keeps its entity's external groups. Vault removes the entity from all of them.
  reason: "Security: a user could leave a group whose policy denies access."
- requests: [POST auth/token/renew*]
  fields: [kept groups (JWT or OIDC)]
  difference: >
    Renewing a JWT, OIDC, Azure or GCP token keeps the external groups of the entity's last login. Vault restores those
    of the token's own login.
  reason: "Security: a former member could rejoin a group by renewing an old token."
- requests: [POST auth/token/renew*]
  fields: [rejected (new role)]
  difference: >
    A token is not renewed by a later role with the name of its deleted one. Deleting a `userpass` user ends their tokens
    at once, and a later user of that name gets a new entity, unless an operator wrote the alias.
  reason: "Security: a name that is used again must not inherit the access of its former owner."
- requests: [POST auth/token/renew*]
  fields: [rejected (new bound claims)]
  difference: A JWT or OIDC token is renewed only if its login met the role's current bound claims and subject.
  reason: "Security: narrowing a role must end the access of those whom it no longer admits."
- requests: [POST auth/token/renew*]
  fields: [accepted (no search account), rejected (no search account), "*groups (no search account)"]
  difference: >
    Without `binddn`, an LDAP renewal does not notice a removed password. Without `discoverdn` too, it uses the groups of
    the user's last login and does not check the account. Vault logs in again.
  reason: "Security: the user's password is not stored."
- requests: [POST auth/token/lookup]
  fields: [period (token role), explicit_max_ttl (token role), period (login)]
  difference: >
    A lookup reports the period and explicit maximum TTL that were last applied. Vault omits a token role's, and reports
    a login's original period.
  reason: "Security: a review must be able to find the tokens that can be renewed forever."
- requests: [POST auth/token/*]
  fields: [identity_policies (letter case), "*policies (disabled entity)"]
  difference: A token's identity policies are reported in lower case, and not at all while its entity is disabled.
  reason: "Security: a review sees the policies that apply, under the names that `sys/policies/acl` lists."
- requests: [POST sys/leases/revoke-prefix/*]
  fields: [revoked tokens (letter case)]
  difference: Revoking `auth/ldap/login/ada` also revokes the tokens from `auth/ldap/login/ADA`.
  reason: "Security: a user could keep a token by typing the name differently."
- requests: [POST auth/ldap/login/*]
  fields: [alias (letter case)]
  difference: A new LDAP alias is in lower case, as is its metadata other than `rawUsername`. An imported alias keeps its name.
  reason: "Security: a path in a templated policy must not depend on how a user types the name."
- requests: [POST auth/ldap/login/*, POST auth/token/*]
  fields: ["*groups (another name)", "*policies (another name)", "rejected (another name)"]
  difference: >
    An LDAP user's groups and `users/` mapping are also looked up under the entry's own name and spelling. Vault uses
    only the typed name.
  reason: "Security: a user could avoid a policy that denies access by logging in with a mail address or in capitals."
- requests: [POST auth/jwt/login, GET auth/oidc/oidc/callback]
  fields: [entity_id (names in another case), groups (names in another case), alias (names in another case)]
  difference: >
    The user and groups of a JWT match aliases only in the same letter case, unless those were imported from Vault.
    A user claim such as `email` matches in any case, and then updates the alias's metadata, which Vault does not.
  reason: "Security: at a case-sensitive provider, whoever registers `Admin` would get the access of `admin`."
- requests: [POST auth/jwt/login, GET auth/oidc/oidc/callback]
  fields: [accepted (number or boolean)]
  difference: >
    `claim_mappings` and `bound_claims` treat a number or boolean as its text, so `3` matches `"3"`. Vault rejects such
    logins.
  reason: "Compatibility: roles that were written for Holdfast rely on it."
- requests: [GET kv/*]
  fields: [rejected (restricted creator)]
  difference: >
    Without `sudo` or a token role that lists policies, a new token is denied whatever its creator is denied, even if it
    lacks the creator's restricting policy or entity.
  reason: "Security: a token could shed a denial by creating a child."
- requests: [POST auth/token/create-orphan, POST auth/token/lookup]
  fields: [bound_cidrs (bound creator)]
  difference: An orphan that is created without `sudo` or a token role keeps its creator's CIDRs.
  reason: "Security: a token could shed its networks by creating an orphan."
- requests: [POST auth/token/create/*, POST auth/token/lookup]
  fields: ["* (batch token from a limited role)"]
  difference: >
    A token role's period and explicit maximum TTL cap the TTL of a batch token, and its use limit prevents one. Vault
    ignores all three.
  reason: "Security: a caller could escape the role's limits by choosing the token's type."
- requests: [POST auth/token/renew*]
  fields: [rejected (restricted since), limits (restricted since)]
  difference: >
    A renewal fails if the role of the login or the token role no longer gives one of the token's policies, or if a new
    login would get a restricting policy. It applies the role's current CIDRs, explicit maximum TTL and use limit.
  reason: "Security: a periodic token would keep withdrawn access for ever."
- requests: [GET kv/*]
  fields: [accepted (shared alias), rejected (shared alias)]
  difference: A template takes an alias's metadata from the token's own login. Vault takes it from the alias's last login.
  reason: "Security: one machine's login would give its paths to every other machine of the role."
