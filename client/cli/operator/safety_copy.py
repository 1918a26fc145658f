"""`holdfast operator raft snapshot safety-copy`: lists and deletes the copies that commands keep of replaced data."""

import click

from holdfast.client.cli.app import App, pass_app
from holdfast.client.cli.flags import yes_option
from holdfast.client.cli.groups import SETTINGS, Group
from holdfast.client.cli.output.formats import table

_PATH = "sys/storage/raft/safety-copies"

skip_option = click.option(
    "--skip-safety-copy", is_flag=True, help="Replace this cluster's data without saving a safety copy of it first."
)


@click.group("safety-copy", cls=Group, context_settings=SETTINGS)
def safety_copy() -> None:
    """List and delete safety copies.

    Before `snapshot restore`, `enable-secondary` or `update-primary` replaces a cluster's data, the leader saves a
    snapshot in its data directory. It stays there until you delete it.

    \b
    Examples:
      holdfast operator raft snapshot safety-copy list
      holdfast operator raft snapshot safety-copy delete 3f9a1c0b7d2e4a65
    """


@safety_copy.command("list", context_settings=SETTINGS)
@pass_app
def list_(app: App) -> None:
    """List the safety copies on all nodes.

    To return to one, run `snapshot restore -force` with its file, on its node.

    \b
    Example:
      holdfast operator raft snapshot safety-copy list
    """
    listing = app.read(_PATH)
    rows = [[copy[name] for name in ("id", "created", "node_id", "size", "path")] for copy in listing["copies"]]
    text = table(["ID", "Created", "Node", "Size", "File"], rows) if rows else "No safety copies."
    app.show_data(listing, lambda: text)


@safety_copy.command(context_settings=SETTINGS)
@click.argument("copy_id", metavar="ID")
@yes_option
@pass_app
def delete(app: App, copy_id: str, *, yes: bool) -> None:
    """Permanently delete a safety copy.

    \b
    Example:
      holdfast operator raft snapshot safety-copy delete 3f9a1c0b7d2e4a65
    """
    app.confirm("The safety copy may be the only copy of the data that was replaced.", yes=yes)
    app.delete(f"{_PATH}/{copy_id}")
    app.print_message(f"Deleted the safety copy {copy_id}.")
