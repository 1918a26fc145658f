"""The page of the behaviours that depend on Vault mode."""

from collections.abc import Iterator

from holdfast.core.mounts.vault_rights import VAULT_RIGHTS, Rights
from holdfast.core.vault_mode.changes import CHANGES, Api, Change
from reference.markdown import page, table

INTRODUCTION = """\
A new cluster needs nothing from this page. Read it if your cluster was imported, or if `holdfast status` shows that
Vault mode is off.

Two stored settings decide what a cluster's policies, roles and mounts permit. With Vault mode, they permit what they do
in Vault 1.21. [`strict_rules`](#strict-rules) makes an exception for lists.
Apart from the [rows below](#rights), responses and
audit entries depend on neither setting, and [some differences from Vault](vault-differences.md) always remain.

| cluster | Vault mode | `strict_rules` |
|---|---|---|
| new | on | on |
| initialized with a file from `holdfastd config convert`, or by `holdfast-vault server -dev` | on | off |
| imported from a Vault snapshot | on | off |
| imported from an OpenBao snapshot | on | on |
| upgraded | unchanged; off if it was never turned on | likewise |
| restored from a Holdfast snapshot | as in the snapshot | likewise |
| a secondary | as on its primary | likewise |

## Change the settings
Turn the mode on before you use policies or Terraform configurations that were written for Vault. Preview the change
first, because stored policies and roles can grant more afterwards.

```sh
holdfast operator vault-mode status
holdfast operator vault-mode enable -dry-run    # the changes, and the policies that would grant more or less
holdfast operator vault-mode enable             # needs a root token
holdfast write sys/config/vault-mode enabled=true strict_rules=true dry_run=true    # omit dry_run to apply it
```

If the mode would lift a denial, `policy why-denied` says so in a note and in `allowed_in_vault_mode`.

To initialize a cluster without one of the settings, write `vault_mode: false` or `strict_rules: false` in node.yaml, or
start a development server with `-dev-vault-mode=false` or `-dev-strict-rules=false`. `vault_mode: false` alone turns
both off. The file never changes an initialized cluster.

## Strict rules
With `strict_rules`, the row "lists" stays off, as in OpenBao. Policies that were written for Vault can grant more or
fewer lists with it, so preview the change. A `deny` on `a/b/*` hides the names in `a/b/` either way.

## APIs
Each row names the APIs that it covers. Any other API has the behavior under "off".

| API | clients |
|---|---|
| Vault | Vault's HTTP API: the `vault` and `holdfast-vault` commands, Vault's libraries, Terraform and the web UI |
| gRPC | the `holdfast` command and the Python SDK |
| AWS, Azure | the clients of [AWS Secrets Manager](aws-secrets-manager.md) and [Azure Key Vault](azure-key-vault.md) |

For example, `vault delete identity/group/name/admins` deletes the group `Admins`. With `holdfast`, the command fails,
and names `Admins`."""

API_NAMES = {Api.VAULT: "Vault", Api.GRPC: "gRPC", Api.AWS: "AWS", Api.AZURE: "Azure"}

CAPABILITIES = """\
## Capabilities
The [HTTP API reference](api/README.md) and path help show the capabilities with the mode off. These paths differ
with it on; `+` stands for a name. The preview [names the affected policies](../concepts/policies.md#vault-mode)."""


def pages() -> dict[str, str]:
    """Return the page, by file name."""
    changes = table(["subject", "APIs", "off", "on"], map(_row, CHANGES))
    rights = table(["mount", "in Vault mode", "paths"], _rights())
    return {"vault-mode.md": page("Vault mode", INTRODUCTION, "## Rights", changes, CAPABILITIES, rights)}


def _row(change: Change) -> list[str]:
    return [change.subject, ", ".join(API_NAMES[api] for api in change.apis), change.off, change.on]


def _rights() -> Iterator[list[str]]:
    for mount, entries in VAULT_RIGHTS.items():
        for need in dict.fromkeys(map(_describe, entries.values())):
            yield [f"`{mount}`", need, ", ".join(f"`{path}`" for path in entries if _describe(entries[path]) == need)]


def _describe(rights: Rights) -> str:
    if rights.sudo is not None:
        return "`sudo`" if rights.sudo else "no `sudo`"
    return "`create` for a new object" if rights.create else "always `update`"
