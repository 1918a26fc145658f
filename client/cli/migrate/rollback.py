"""`holdfast migrate deactivate` and `holdfast migrate rollback`: the way back to Vault."""

from pathlib import Path
from typing import Any

import click

from holdfast.client.cli.app import App, pass_app
from holdfast.client.cli.commands.server import run_node
from holdfast.client.cli.flags import yes_option
from holdfast.client.cli.groups import SETTINGS, Command


@click.command(cls=Command, context_settings=SETTINGS)
@yes_option
@pass_app
def deactivate(app: App, *, yes: bool) -> None:
    """Stop the cluster's rotations and revocations, before a rollback.

    The cluster keeps serving secrets, but changes no external system, issues no dynamic credentials and runs no
    scheduled work, so its next snapshot stays current. `holdfast migrate activate` undoes this. It needs a root token.
    Before it asks for confirmation, it warns if a rollback to the imported Vault is untested or impossible.

    \b
    Example:
      holdfast migrate deactivate
    """
    from holdfast.common.migration.versions import Version

    with app.without_vault_variables().client() as client:
        source = (client.logical.read("sys/import").data or {}).get("source_version")
        if source and (warning := Version.parse(source).rollback_warning):
            app.caution(f"this cluster was imported from {source}, and {warning}.")
        app.confirm(
            "Dynamic credentials will no longer be issued, renewed or revoked. Deactivate the cluster?", yes=yes
        )
        state = client.logical.write("sys/import/deactivate").data or {}
    app.show(dict(state), lambda: "Success! The cluster is deactivated.")


@click.command(cls=Command, context_settings=SETTINGS)
@click.argument("file", type=click.Path())
@click.option("--target", metavar="URL", help="Address of Vault's active node. Default: VAULT_ADDR.")
@click.option("--empty", is_flag=True, help="The target is a new Vault, and not the one that was imported.")
@click.option(
    "--unseal-key-file",
    multiple=True,
    type=click.Path(),
    metavar="FILE",
    help="File with Holdfast's key shares. Can be repeated.",
)
@click.option(
    "--seal-config",
    type=click.Path(),
    metavar="FILE",
    help="A node's configuration, to decrypt the snapshot with a seal provider instead of key shares.",
)
@click.option(
    "--vault-backup",
    type=click.Path(),
    metavar="FILE",
    help="An existing backup of Vault, or where to save its Raft snapshot. Default: beside Holdfast's snapshot.",
)
@click.option("--dry-run", is_flag=True, help="Compare Vault with the snapshot and show the report. Change nothing.")
@click.option("--offline", is_flag=True, help="List the credentials that would be lost. Vault can stay stopped.")
@click.option(
    "--recovery-mode",
    is_flag=True,
    help="Only store Holdfast's renewals, in a Vault that runs with -recovery. VAULT_TOKEN is its recovery token.",
)
@click.option("--accept-findings", is_flag=True, help="Proceed although the preview has disabled or failed objects.")
@click.option(
    "--accept",
    multiple=True,
    metavar="CASE",
    help="Accept a case that the preview names, in which Vault allows more or loses data. Can be repeated.",
)
@click.option(
    "--ignore-network-rules", is_flag=True, help="Do not disable what network rules govern: a firewall enforces them."
)
@pass_app
def rollback(app: App, /, file: str, **flags: Any) -> None:
    """Bring a running Vault or OpenBao up to date from a Holdfast snapshot.

    FILE is the output of `holdfast operator raft snapshot save`. The target is the original Vault, restarted on its
    old data, or a new one. VAULT_TOKEN must be an orphan root token of it. No Holdfast cluster is contacted, but the
    server must be installed here. Follow the migration guide: the order of the steps matters.

    A restarted Vault revokes what has expired by its old data. So run -offline first: it says whether any credential
    needs -recovery-mode.

    The command prompts once for Holdfast's unseal keys, then asks about each finding and offers to retry. Without a
    terminal, it reads the keys from standard input. No plaintext is written to disk. After an interruption, run the
    same command again.

    \b
    Exit codes:
      0  everything was carried
      1  an input is invalid, or a finding was not accepted; nothing was changed
      2  the rollback is incomplete: correct what failed, and run it again
      3  it is complete without some objects, such as tokens (see the report)
      4  like 3, and Vault cannot enforce a restriction (see the report)

    \b
    Examples:
      holdfast migrate rollback -offline final.hfsnap
      holdfast migrate rollback -recovery-mode -vault-backup=vault-data.tgz final.hfsnap
      holdfast migrate rollback -dry-run final.hfsnap
      holdfast migrate rollback -target=https://vault-1.example:8200 final.hfsnap
      holdfast migrate rollback -empty -seal-config=/etc/holdfast/node.yaml final.hfsnap
    """
    arguments = ["rollback", f"--format={'table' if app.format == 'table' else 'json'}"]
    for name, values in flags.items():
        option = f"--{name.replace('_', '-')}"
        given = values if isinstance(values, tuple) else (values,)
        arguments += [option if value is True else f"{option}={value}" for value in given if value]
    run_node([*arguments, str(Path(file).absolute())])
