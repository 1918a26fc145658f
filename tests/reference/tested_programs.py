"""The entry page for compatibility, generated from the results of `make test-programs`."""

from support.programs.results import Program, Result, load_catalog, load_results

from reference.markdown import page, table

INTRODUCTION = """\
Each program below ran unmodified against real nodes. The tables are generated from those tests, which
`make test-programs` repeats before each release. A program that was written for Vault needs three things:

1. [Vault mode](vault-mode.md), which a new or imported cluster has. Many work without it too.
2. The cluster's address and CA certificate, usually as `VAULT_ADDR` and `VAULT_CACERT`. OpenTofu's key provider reads
   `BAO_ADDR` and `BAO_CACERT`, and a Java program needs the certificate in its trust store.
3. Its own [login](../auth-methods/README.md) or [orphan token](../concepts/tokens.md#hierarchy-and-revocation). A child
   of your token stops working when your login ends.

[AWS](aws-secrets-manager.md) and [Azure](azure-key-vault.md) clients have their own setup. A dash means that these
tests do not run in that mode."""

OTHER_PROGRAMS = """\
Other parts of the release check test [Azure's SDK for Java and `az`](azure-clients.md#tested-clients), and
[Terraform's AWS provider](aws-secrets-manager.md).

## If your program is not listed
Try it against a [development node](../getting-started/development-mode.md): `holdfast server -dev`.
consul-template works, but has no automated test. The `bao` command is untested.

| question | page |
|---|---|
| Does Holdfast have the engine, auth method or path? | [Supported features](vault-api.md#supported-features) |
| Why is a parameter rejected or ignored? | [Vault parameters](vault-parameters.md) |
| Why is it denied what Vault allows? | [Vault mode](vault-mode.md) |
| Why does it get another status or field? | [Differences from Vault](vault-differences.md) |
| What happens to its requests during a failover? | [Failover](vault-api.md#failover) |"""

HEADINGS = ["program", "version", "Vault mode on", "off", "what is tested"]
OUTCOMES = {True: "passes", False: "**fails**", None: "-"}


def pages() -> dict[str, str]:
    """Return the page, by file name."""
    results = load_results()
    sections = []
    for title, programs in load_catalog().items():
        rows = [_row(program, results[program.name]) for program in programs if program.name in results]
        sections.append(f"## {title}\n{table(HEADINGS, rows)}")
    return {"tested-programs.md": page("Does my tool work?", INTRODUCTION, *sections, OTHER_PROGRAMS)}


def _row(program: Program, result: Result) -> list[str]:
    outcomes = [OUTCOMES[result.passed.get(mode)] for mode in ("on", "off")]
    return [program.name, result.version, *outcomes, program.covers]
