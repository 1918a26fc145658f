"""The page of the behaviours that depend on Vault mode."""

from collections.abc import Iterator

from holdfast.core.mounts.vault_rights import VAULT_RIGHTS, Rights
from holdfast.core.vault_mode.changes import AGENT, DATA, RESPONSES, RIGHTS, Api, Change
from reference.markdown import page, table

INTRODUCTION = """\
Vault mode is the normal way to run a cluster: Holdfast then uses the rules and defaults of Vault 1.21. The tables give
that behavior under "on", and what a cluster without the mode does instead under "off". Holdfast's security restrictions
hold in both modes, and [some differences from Vault](vault-differences.md) remain.
[Does my tool work?](tested-programs.md) lists the programs that are tested in each mode.

| your situation | choice |
|---|---|
| you create a new cluster | turn it on |
| you use policies, applications, Terraform or audit log parsers that were written for Vault | turn it on |
| you imported a Vault or OpenBao snapshot | it is on; keep it on |
| the cluster is already in use without it | preview first: it changes [rights](#rights) and [data](#data) |

## Turn it on
```sh
holdfast operator vault-mode status
holdfast operator vault-mode enable -dry-run    # what would change
holdfast operator vault-mode enable             # needs a root token
```

`operator init`, `status` and the UI's cluster page show the mode. If it would lift a denial, `policy why-denied`
says so in a note and in `allowed_in_vault_mode`.

A new cluster has it only if you choose it. A snapshot import turns it on, and so does `make run` when it creates the
[demo cluster](../getting-started/demo-cluster.md). `vault_mode: true` in node.yaml, which `holdfastd config convert`
writes, and `-dev-vault-mode` turn it on when a new cluster is initialized. Secondaries follow their primary.

## Strict rules
With `strict_rules`, the rows "lists" and "templates" stay off, as in OpenBao: `deny` on `a/b/*` then also hides the
names in `a/b/`. The package, the Compose file, `make run` and the tutorials turn it on in a new cluster, with
`strict_rules: true` in node.yaml or `-dev-strict-rules`. A snapshot import keeps the rules of its source: it turns the
setting off for Vault, and on for OpenBao. To change it, run
`holdfast write sys/config/vault-mode enabled=true strict_rules=false`, or `true`.
`omit_unset` controls the row `listing_visibility` in the same way. Add `dry_run=true` for a preview.

## APIs
Each row names the APIs that it covers. **For any other API, the mode does not change that behavior.**

| API | clients |
|---|---|
| Vault | Vault's HTTP API: the `vault` and `holdfast-vault` commands, Vault's libraries, Terraform and the web UI |
| gRPC | the `holdfast` command and the Python SDK |
| AWS, Azure | the clients of [AWS Secrets Manager](aws-secrets-manager.md) and [Azure Key Vault](azure-key-vault.md) |

For example, `vault delete identity/group/name/admins` deletes the group `Admins`. With `holdfast`, the command deletes
nothing, succeeds, and warns that `Admins` remains."""

API_NAMES = {Api.VAULT: "Vault", Api.GRPC: "gRPC", Api.AWS: "AWS", Api.AZURE: "Azure"}

SECTIONS = {
    "## Rights\nWhat a caller may do, and whose credentials a mount uses.": RIGHTS,
    "## Data\nWhat is stored, issued or audited.": DATA,
    "## Responses\nStatuses and response formats.": RESPONSES,
}

AGENT_HEADING = "## Agent\nHow the [agent](agent.md) reads its configuration. These rows do not depend on an API."

CAPABILITIES = """\
## Capabilities
The [HTTP API reference](api/README.md) and path help show the capabilities with the mode off. These paths differ
with it on; `+` stands for a name. The preview [names the affected policies](../concepts/policies.md#vault-mode)."""


def pages() -> dict[str, str]:
    """Return the page, by file name."""
    sections = []
    for heading, changes in SECTIONS.items():
        sections += [heading, table(["subject", "APIs", "off", "on"], map(_row, changes))]
    sections += [AGENT_HEADING, table(["subject", "off", "on"], ([one.subject, one.off, one.on] for one in AGENT))]
    rights = table(["mount", "in Vault mode", "paths"], _rights())
    return {"vault-mode.md": page("Vault mode", INTRODUCTION, *sections, CAPABILITIES, rights)}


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
