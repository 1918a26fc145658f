"""The page of `holdfast-vault`, generated from its table of differences."""

from holdfast.client.cli.differences import VAULT_VERSION, Difference, Scope
from reference.markdown import page, table

INTRODUCTION = f"""\
`holdfast-vault` runs scripts that were written for Vault's command. Link it as `vault`, in a directory of your `PATH`:

```sh
ln -s "$(command -v holdfast-vault)" ~/.local/bin/vault
```

Both packages install `holdfast-vault`, and the container image has the link.
Vault's own command also keeps working against Holdfast.

It has the [commands and flags](commands.md) of `holdfast`, but the requests, exit codes and output of Vault
{VAULT_VERSION}. Commands that Vault lacks, such as `operator attention`, behave as in `holdfast`, and need a node's
address. So do `agent`, `proxy`, `events` and `monitor`. They use gRPC where `holdfast` does, so they get
[gRPC's behavior](vault-differences.md#grpc-and-vaults-api)."""


def pages() -> dict[str, str]:
    """Return the page, by file name."""
    rows = [difference.value for difference in Difference]
    removed = table(
        ["subject", "Vault's command and `holdfast-vault`", "`holdfast`"],
        ((row.subject, row.vault, row.holdfast) for row in rows if row.scope is not Scope.NOWHERE),
    )
    remaining = table(
        ["subject", "Vault's command", "`holdfast-vault` and `holdfast`"],
        ((row.subject, row.vault, row.holdfast) for row in rows if row.scope is Scope.NOWHERE),
    )
    return {
        "holdfast-vault.md": page(
            "Scripts for Vault",
            INTRODUCTION,
            "## Differences from `holdfast`",
            removed,
            "## Differences from Vault's command",
            "Responses also have the [differences of the API](vault-differences.md).",
            remaining,
        )
    }
