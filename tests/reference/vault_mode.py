"""The page of the behaviours that depend on Vault mode."""

from holdfast.core.vault_mode.changes import CHANGES
from reference.markdown import page, table

INTRODUCTION = """\
Vault mode is one setting of the cluster. With it, Holdfast follows Vault 1.21 where release 0.3.0 documented another
behaviour or granted other rights. Turn it on if your applications were written for Vault.

```sh
holdfast operator vault-mode status
holdfast operator vault-mode enable -dry-run    # what would change
holdfast operator vault-mode enable             # needs a root token and feature level 3
```

It is off unless you choose it. A snapshot import turns it on. So do `vault_mode: true` in node.yaml, which
`holdfastd config convert` writes, and `-dev-vault-mode`; both apply only when a new cluster is initialized. Secondaries
follow their primary. Holdfast's security restrictions hold in both modes. Responses and statuses change only on Vault's
HTTP API; rights and the audit log change for every protocol."""


def pages() -> dict[str, str]:
    """Return the page, by file name."""
    return {"vault-mode.md": page("Vault mode", INTRODUCTION, table(["subject", "off", "on"], map(list, CHANGES)))}
