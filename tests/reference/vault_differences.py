"""The page of the differences from Vault, generated from the lists of the differential tests."""

from support.differential.known import FOLDER, GENERAL, KnownDifference, load_known

from reference.markdown import literal, page, table

INTRODUCTION = """\
This is what you can notice compared with Vault 1.21, apart from [unsupported features](vault-api.md#supported-features)
and a cluster's [rules for policies](vault-mode.md). For a particular program, start with
[Does my tool work?](tested-programs.md)

**A node [seals itself](../operations/automatic-sealing.md)** after 15 seconds without a quorum, while Vault's stays
unsealed. Without auto-unseal, a longer network outage needs the key holders, unless `seal_on_quorum_loss` is false.

Any response can have more fields than Vault's, other warnings, and another order in a list. An error has the phrase
that clients match, followed by Holdfast's own advice."""

ACTIONS = {
    "Logins and identity": {
        "auth/*": "log in",
        "auth/ldap/": "log in with LDAP",
        "auth/jwt/": "log in with JWT or OIDC",
        "auth/aws/": "use the AWS auth method",
        "auth/azure/": "use the Azure auth method",
        "auth/gcp/": "use the GCP auth method",
        "identity/*": "read an entity, alias or group",
        "identity/oidc/.well-known/": "verify an identity token",
    },
    "Tokens and leases": {
        "auth/token/create": "create a token",
        "auth/token/renew": "renew a token",
        "auth/token/": "look up a token",
        "sys/leases/revoke-prefix/": "revoke by prefix",
        "sys/leases/": "manage a lease",
    },
    "Secrets": {
        "*/data/": "read a KV secret",
        "database/": "use the database engine",
        "aws/": "use the AWS engine",
        "gcp/": "use the GCP engine",
        "pki/": "use the PKI engine",
    },
    "Operations": {
        "sys/*": "check the version",
        "sys/generate-root/": "generate a root token",
        "sys/rekey/": "replace the unseal keys",
        "sys/rotate/config": "configure data key rotation",
        "sys/storage/raft/snapshot": "inspect a snapshot",
        "sys/plugins/catalog": "list plugins",
        "sys/quotas/": "change a quota",
        "sys/loggers": "monitor a node",
        "sys/monitor": "stream the log",
        "sys/config/ui/": "customize the web UI",
    },
    "Other requests": {"*": "send a request"},
}
"""By section: what a user does, by the literal start of an entry's first path. The first match applies."""

OTHER_PAGES = """\
## Differences on other pages
| page | differences | reason |
|---|---|---|
| [Database](../secrets-engines/database.md#differences-from-vault) | Usernames have no characters that need quoting. \
Revocation also ends sessions. | Security: a display name cannot inject SQL, and a revoked user loses access. |
| [SSH](../secrets-engines/ssh.md#differences-from-vault) | A comma in a name does not add a principal. \
| Security: users can choose some of their names. |
| [KV](../secrets-engines/kv.md#differences-from-vault) | A secret retains at most 10,000 versions. \
| Necessity: its metadata is one record. |
| [PKI](../secrets-engines/pki.md) | An expired issuer with `leaf_not_after_behavior=truncate` rejects requests. \
| Necessity: the certificate would never be valid. |
| [AWS login](../auth-methods/aws.md#differences-from-vault) | A denied role tag never expires. \
| Security: the tag itself stays valid. |
| [Kubernetes login](../auth-methods/jwt.md), [Terraform](vault-api.md#terraform) | The pod's token and stored \
credentials are not sent to another server. | Security: the right to write a configuration must not yield them. |
| [Cloud engines and logins](../concepts/namespaces.md#the-nodes-cloud-identity) | Only the root namespace and listed \
ones use the node's cloud identity, or binary plugins. | Security: a namespace's administrator would act as the node. |
| [Azure login](../auth-methods/jwt.md#azure) | The node's `AZURE_` variables do not override a mount's settings. \
| Security: the mount would accept another tenant. |
| [Certificate login](../auth-methods/cert.md#revocation-checks) | A fetched CRL that is over 24 hours overdue rejects \
its CA's logins. | Security: revoked certificates would log in for as long as the URL fails. |
| [External groups](../concepts/identity.md#external-groups) | A group grants nothing without its alias or auth \
method, and a login without groups does not lift its denials. | Security: nobody could end the grants, and a user \
could shed the denials. |
| [Token renewal](../auth-methods/README.md#unchecked-accounts) | An account that the provider has not confirmed \
renews for 24 hours, and a deleted Kubernetes service account does not renew. | Security: a token would outlive its \
account. |
| [LDAP login](../auth-methods/ldap.md) | A changed password does not stop renewals. \
| Security: the user's password is not stored. |
| [LDAP login](../auth-methods/ldap.md) | The user's own entry is not a group if it lacks `groupattr`. \
| Security: a user without `memberOf` would get the policies of a group with the user's name. |
| [LDAP login](../auth-methods/ldap.md) | `userfilter` also applies with `upndomain` and without `binddn`. \
| Security: Vault ignores its restrictions there. |
| [LDAP login](../auth-methods/ldap.md) | `groupattr` names groups even if the server spells it in another letter \
case. Vault then uses only their DNs. | Security: a mapping of either name may deny access. |
| [LDAP login](../auth-methods/ldap.md) | Values of `groupattr` that Active Directory returns in ranges are read, and \
more than 3,000 fail the login. Vault ignores them all. | Security: a group's policy may deny access. |
| [OIDC login](../auth-methods/jwt.md) | `claim_mappings` skips a list or object that only UserInfo has. Vault rejects \
the login. | Compatibility: the ID token alone is accepted. |
| [JWT and certificate logins](../auth-methods/README.md) | A user's name cannot have control characters. \
| Security: it is shown in terminals. |
| [Tokens](../concepts/tokens.md#token-roles) | `*` in `disallowed_policies` is a wildcard, and choosing a token's \
`id` needs the root policy. | Security: a mistaken pattern still restricts, and a chosen ID may be guessable. |
| [LDAP](../secrets-engines/ldap.md) | A library account's password is set at check-out. | Security: it is not stored. |
| [TOTP](../secrets-engines/totp.md) | A write cannot replace a key with another one. \
| Security: the first key could not be recovered. |
| [Mounts](../secrets-engines/README.md) | A read of a KV mount's old path gets 410 after a move or an upgrade to \
version 2. Vault responds with 404. | Security: External Secrets would delete its copies. |
| [Passwords](vault-api.md#parameters-and-errors) | A final newline is not part of a password. \
| Compatibility: a password that was set through a pipe can be typed. |
| [Agent](agent.md) | A template's new file is private outside a Kubernetes pod, and the proxy rejects requests of web \
pages. | Security: Vault Agent creates it with mode 0644, and lends its token to a page. |
| [Audit log](../operations/audit.md) | More values are hashed, and `error` is a fixed phrase. \
| Security: no secret becomes readable. |
| [Paths](vault-api.md) | A change whose path has an empty segment is rejected instead of redirected, and tuning needs \
the mount's own path. | Security: an unset variable would select another object. |
| [Quotas](../concepts/quotas.md) | A write to `sys/quotas/config` keeps the settings that it omits. \
| Security: changing one of them must not stop the audit entries. |
| [Tokens](../concepts/tokens.md) | A write to `auth/token/lookup` needs `token`. Vault looks up the caller \
without it. | Security: a service that validates its callers' tokens would accept a missing one. |
| [Parameters](vault-api.md#null) | `null` is rejected for a stored restriction or list of policies. \
| Security: Vault removes a role's networks, limits and denials. |
| [Parameters](vault-api.md#misspelled-parameters) | A misspelled parameter is rejected, and so is a list that is \
typed as JSON or separated by spaces. | Security: Vault stores the object without the restriction. |
| [PKI](../secrets-engines/pki.md) | Key usages that are all blank or unknown are rejected. \
| Security: Vault's certificates are then valid for every usage. |
| [Databases](../secrets-engines/database.md) | A new address beyond loopback must name its TLS mode, and a TLS \
parameter that the driver lacks is rejected. | Security: Vault sends the password to an unverified server. |
| [Cloud](../secrets-engines/cloud.md) | An unknown field in `generated_role_rules` is rejected. \
| Security: with `resourceName` for `resourceNames`, the rule covers every object. |
| [Root tokens](../recipes/lost-root-token.md) | For ten minutes, cancelling a root token generation needs its nonce. \
| Safety: an empty request would discard the unseal keys that were entered. |
| [Parameters](vault-api.md#null) | `sign-verbatim` with `key_usage` set to `null` keeps the default \
usages. | Security: Vault's certificate then allows every usage. |
| [Cloud](../secrets-engines/cloud.md) | An AWS key rotation does not retry a key creation whose outcome is unknown. \
| Security: the first attempt could leave a valid key that nothing deletes. |"""

GRPC = """\
## gRPC and Vault's API
The `holdfast` command and the Python SDK use gRPC. `vault`, `holdfast-vault`, Vault's libraries, Terraform and the web
UI use Vault's API. Both reach the same objects, but gRPC keeps what a write omits, and reports the values that apply.

| subject | gRPC | Vault's API |
|---|---|---|
| `null` for what restricts nothing | counts as omitted | [clears some parameters](vault-api.md#null) |
| unset values | `[]`, `{}`, `""` or null | null or omitted, as in Vault |
| a final slash in KV and the cubbyhole | only a read ignores it | a read gets 404, and a change 400 |
| an empty path segment | is rejected | is redirected for a read, login, renewal, revocation or seal |
| reading a path below a mount in `sys/mounts` | finds nothing | returns that mount |
| results of `sys/rotate`, `revoke-prefix` and others | are returned | status 204, or 200 if nothing was revoked |
| a failing plugin or backend | a specific error, such as `UNAVAILABLE` | Vault's status, mostly 500 |
| warnings about a stored setting | are in the response | are in the header `X-Holdfast-Warnings`, with status 204 |
| a token's period | may exceed the maximum TTL | is capped at it |
| renewal without an increment | the initial TTL | a login's current TTL, else that of the last renewal |
| a token that the caller may not create | `PERMISSION_DENIED` | status 400 |
| unseal keys | `hfs1.…` | hexadecimal and base64 |
| OpenPGP messages | ASCII-armored | base64 |
| cancelling a rekey | needs no nonce | needs the nonce for ten minutes |
| `sys/step-down` on a single node | is rejected | succeeds |
| `sys/metrics` in JSON | totals since the start | the last ten seconds |
| `sys/loggers` | Holdfast's names | also Vault's |
| `force_no_cache=false` with another tuning | resets it | keeps it |
| a KV mount without a version | reports `version=1` | reports no option |
| `lease_duration` in KV version 1 without a TTL | 0 | 32 days |
| a new LDAP configuration | `request_timeout=10`, `tls13`, no filters | `90`, `tls12`, Vault's filters |
| an LDAP token's `username` | in lower case | as typed |
| an omitted `bound_claims_type` or `bound_service_account_namespace_selector` | is kept | is reset |
| a new `jwt` role with `allowed_redirect_uris` and no `role_type` | accepts JWT logins | is an `oidc` role |
| `local_secret_ids` of an existing AppRole | may be repeated | is rejected |
| a CSR with several common names | the first is certified | the last is certified |
| the hash of an EC issuer | follows `signature_bits` | follows the curve |
| an `hmac` key without `key_size` | has 32 bytes | is rejected |
| the default hash of an RSA SSH CA | SHA-512 | SHA-256 |"""


def pages() -> dict[str, str]:
    """Return the page, by file name."""
    areas = sorted((path.stem for path in FOLDER.glob("*.yaml")), key=lambda area: (area != GENERAL, area))
    rows: dict[str, list[list[str]]] = {section: [] for section in ACTIONS}
    for area in areas:
        for entry in load_known(area):
            section, action = _classify(entry)
            rows[section].append([action, *(" ".join(text.split()) for text in (entry.difference, entry.reason))])
    sections = [f"## {title}\n{table(['when you', 'difference', 'reason'], sorted(rows[title]))}" for title in rows]
    return {"vault-differences.md": page("Differences from Vault", INTRODUCTION, *sections, OTHER_PAGES, GRPC)}


def _classify(entry: KnownDifference) -> tuple[str, str]:
    """Return an entry's section, and what a user does to meet it."""
    path = entry.requests[0].split()[-1]
    for section, actions in ACTIONS.items():
        for prefix, action in actions.items():
            if path.startswith(prefix):
                return section, action
    return "Other requests", f"use {literal(path)}"
