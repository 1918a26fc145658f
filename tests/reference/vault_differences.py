"""The page of the differences from Vault, generated from the lists of the differential tests."""

from support.differential.known import FOLDER, GENERAL, KnownDifference, load_known

from reference.markdown import literal, page, table

INTRODUCTION = """\
These are the general differences in the API in [Vault mode](vault-mode.md), apart from added fields and
[unsupported features](vault-api.md#supported-features). [More differences](#differences-on-other-pages) concern one
engine or auth method.

The tests in `tests/integration/differential` send the same requests to Holdfast and to Vault 1.21, and compare the
statuses and whole responses. They accept only the rows that name fields, and such a row fails them if it no longer
differs. They also allow added fields that are not null, other warnings, another order in lists, and other wording after
the phrase that clients match in an error. Random and measured values are compared by type.

A field with a situation in parentheses comes from `make compare-histories`, which runs random sequences of logins,
token creations, renewals and revocations on both products. There, `accepted` and `rejected` are Holdfast's outcome."""

OTHER_PAGES = """\
## Differences on other pages
The comparison does not cover these.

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
    rows = [_row(entry) for area in areas for entry in load_known(area)]
    differences = table(["requests", "fields", "difference", "reason"], rows)
    return {"vault-differences.md": page("Differences from Vault", INTRODUCTION, differences, OTHER_PAGES)}


def _row(entry: KnownDifference) -> list[str]:
    globs = [", ".join(map(literal, globs)) for globs in (entry.requests, entry.fields)]
    return [*globs, *(" ".join(text.split()) for text in (entry.difference, entry.reason))]
