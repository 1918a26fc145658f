"""`holdfast migrate verify` and `holdfast migrate activate`: the steps that follow the import of a snapshot."""

from __future__ import annotations

from dataclasses import asdict
from typing import TYPE_CHECKING

import click

from holdfast.client.cli.app import SETTINGS, App, Command, pass_app, yes_option
from holdfast.client.cli.errors import EXIT_REMOTE
from holdfast.client.cli.output import plain, table
from holdfast.client.local_errors import LocalError

if TYPE_CHECKING:
    from holdfast.client.migration.verification.comparison import Result

_NOT_COMPARED = (
    "user passwords: a password that was changed after the snapshot is not detected",
    "the credentials that engines and auth methods use for other systems: a rotate-root is not detected",
    "the current keys of AWS static roles",
    "cubbyholes and wrapped responses",
    "private keys, TOTP keys and MFA secrets",
    "the data of deleted KV versions",
    "user lockouts",
    "the configuration of engines and auth methods, apart from the main settings of mounts, roles and connections",
)


@click.command(cls=Command, context_settings=SETTINGS)
@click.option("--source", default="", metavar="URL", help="Address of Vault's active node. Default: VAULT_ADDR.")
@click.option(
    "--concurrency",
    type=click.IntRange(1, 64),
    default=8,
    show_default=True,
    metavar="NUMBER",
    help="Number of objects to compare in parallel.",
)
@pass_app
def verify(app: App, source: str, concurrency: int) -> int:
    """Compare an imported cluster with the running Vault.

    Compares secrets by digest, policies, entities, groups, tokens and their capabilities, leases, secret IDs, keys
    and certificates, in every namespace. If they changed in Vault after the snapshot, that is a difference. The output
    lists what is not compared, such as passwords and cubbyholes. Neither side is modified, and no secret is printed.

    The VAULT_* variables describe Vault, and the HOLDFAST_* variables describe the cluster. Both need a root token.

    Exit codes: 0 no difference; 1 local error; 2 something differs or could not be compared.

    \b
    Examples:
      holdfast migrate verify -source=https://vault-1.example:8200
      holdfast migrate verify -format=json
    """
    from holdfast.client.cli.migrate.output import ProgressLine
    from holdfast.client.cli.migrate.sources import vault_api
    from holdfast.client.migration.verification import namespaces
    from holdfast.client.migration.verification.stores import ClusterStore, VaultStore

    line = ProgressLine()

    def show_progress(done: int) -> None:
        line.print_message(f"Compared {done:,} objects")

    try:
        with vault_api(app, source, line.print_message) as api, app.without_vault_variables().quiet_client() as client:
            if (vault := VaultStore(api)).is_holdfast():
                raise LocalError(f"{api.address} is Holdfast: pass Vault's own address as -source.", field="source")
            result = namespaces.verify(vault, ClusterStore(client), concurrency=concurrency, progress=show_progress)
    finally:
        line.end()
    facts = {
        "same": not result.differences,
        "compared": dict(sorted(result.compared.items())),
        "differences": [asdict(difference) for difference in result.differences],
        "not_compared": list(_NOT_COMPARED),
    }
    app.show(facts, lambda: _format_result(result))
    return EXIT_REMOTE if result.differences else 0


@click.command(cls=Command, context_settings=SETTINGS)
@click.option(
    "--accept-withheld", is_flag=True, help="Activate although the import left out or disabled objects for safety."
)
@yes_option
@pass_app
def activate(app: App, *, accept_withheld: bool, yes: bool) -> None:
    """Let an imported cluster change external systems.

    Stop Vault first. The cluster then revokes the leases and rotates the passwords that became due since the snapshot,
    and issues dynamic credentials. Activation cannot be undone, and closes the import paths permanently.

    Never activate a rehearsal cluster: it would revoke credentials that Vault has renewed since the snapshot.

    \b
    Examples:
      holdfast migrate activate
      holdfast migrate activate -accept-withheld -yes
    """
    with app.without_vault_variables().client() as client:
        state = client.logical.read("sys/import").data or {}
        if state["state"] == "inactive":
            if state["withheld"] and not accept_withheld:
                raise LocalError(
                    f"the import could not carry over every restriction (findings: {state['withheld']:,}), so some"
                    " clients will be denied. Review the import's report, then pass -accept-withheld."
                )
            question = (
                f"This cluster was imported at {state['finish_time']}, and will now rotate and revoke credentials."
            )
            app.confirm(f"{question} Is Vault stopped?", yes=yes)
        state = client.logical.write("sys/import/activate").data or {}
    app.show(dict(state), lambda: "Success! The cluster is activated.")


def _format_result(result: Result) -> str:
    from holdfast.client.cli.migrate.output import LINES_MAX

    parts = [table(("Kind", "Compared"), [(kind, f"{count:,}") for kind, count in sorted(result.compared.items())])]
    count = len(result.differences)
    lines = [f"  {item.kind} {plain(item.name)}: {plain(item.problem)}" for item in result.differences[:LINES_MAX]]
    if count > LINES_MAX:
        lines.append(f"  and {count - LINES_MAX:,} more (use -format=json to list all)")
    conclusion = "\n".join((f"Differences: {count:,}", *lines)) if count else "No differences were found."
    not_compared = "\n".join(("Not compared:", *(f"  {item}" for item in _NOT_COMPARED)))
    return "\n\n".join((*parts, not_compared, conclusion))
