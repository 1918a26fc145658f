"""The page of the differences from Vault, generated from the lists of the differential tests."""

from support.differential.known import FOLDER, GENERAL, KnownDifference, load_known

from reference.markdown import literal, page, table

INTRODUCTION = """\
This is what you can still notice in [Vault mode](vault-mode.md), compared with Vault 1.21 and apart from
[unsupported features](vault-api.md#supported-features). For a particular program, start with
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
    },
    "Operations": {
        "sys/*": "check the version",
        "sys/generate-root/": "generate a root token",
        "sys/rekey/": "replace the unseal keys",
        "sys/rotate/config": "configure data key rotation",
        "sys/storage/raft/snapshot": "inspect a snapshot",
        "sys/plugins/catalog": "list plugins",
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
| [Audit log](../operations/audit.md) | More values are hashed, and `error` is a fixed phrase. \
| Security: no secret becomes readable. |
| [Parameters](vault-api.md#parameters-and-errors) | `sign-verbatim` with `key_usage` set to `null` keeps the default \
usages. | Security: Vault's certificate then allows every usage. |
| [Cloud](../secrets-engines/cloud.md) | An AWS key rotation does not retry a key creation whose outcome is unknown. \
| Security: the first attempt could leave a valid key that nothing deletes. |"""


def pages() -> dict[str, str]:
    """Return the page, by file name."""
    areas = sorted((path.stem for path in FOLDER.glob("*.yaml")), key=lambda area: (area != GENERAL, area))
    rows: dict[str, list[list[str]]] = {section: [] for section in ACTIONS}
    for area in areas:
        for entry in load_known(area):
            section, action = _classify(entry)
            rows[section].append([action, *(" ".join(text.split()) for text in (entry.difference, entry.reason))])
    sections = [f"## {title}\n{table(['when you', 'difference', 'reason'], sorted(rows[title]))}" for title in rows]
    return {"vault-differences.md": page("Differences from Vault", INTRODUCTION, *sections, OTHER_PAGES)}


def _classify(entry: KnownDifference) -> tuple[str, str]:
    """Return an entry's section, and what a user does to meet it."""
    path = entry.requests[0].split()[-1]
    for section, actions in ACTIONS.items():
        for prefix, action in actions.items():
            if path.startswith(prefix):
                return section, action
    return "Other requests", f"use {literal(path)}"
