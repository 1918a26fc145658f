"""`holdfast operator raft recover`: recovery from permanent quorum loss, delegated to `holdfastd recover`."""

import click

from holdfast.client.cli.app import App, pass_app
from holdfast.client.cli.commands.server import run_node
from holdfast.client.cli.groups import SETTINGS, Group
from holdfast.client.cli.output.formats import Format
from holdfast.client.local_errors import LocalError

_FOLDERS = click.option(
    "--data-dir", "data_dirs", multiple=True, metavar="DIR", help="Data directory of a stopped node. Can be repeated."
)
_REPORTS = click.argument("reports", nargs=-1, metavar="[REPORT]...")


@click.group(cls=Group, context_settings=SETTINGS)
def recover() -> None:
    """Recover from the permanent loss of quorum.

    Run these commands on the surviving machines while their nodes are stopped. All acknowledged writes that a survivor
    has are kept; writes that only the lost nodes had are lost. If the lost nodes can be restored, restore them instead.

    \b
    Example:
      holdfast operator raft recover inspect -data-dir=/var/lib/holdfast -out=node-4.json
      holdfast operator raft recover plan node-4.json node-5.json
      holdfast operator raft recover apply -data-dir=/var/lib/holdfast node-5.json
    """


@recover.command(context_settings=SETTINGS)
@click.option("--data-dir", required=True, metavar="DIR", help="Data directory of the stopped node.")
@click.option("--out", default="", metavar="FILE", help="File to write the report to.")
@pass_app
def inspect(app: App, data_dir: str, out: str) -> None:
    """Write a report on a stopped node's data directory.

    `plan` and `apply` compare the reports of all survivors.

    \b
    Example:
      holdfast operator raft recover inspect -data-dir=/var/lib/holdfast -out=node-4.json
    """
    _run_recover(app, ["inspect", "--data-dir", data_dir, *(["--out", out] if out else [])])


@recover.command(context_settings=SETTINGS)
@_FOLDERS
@_REPORTS
@pass_app
def plan(app: App, data_dirs: tuple[str, ...], reports: tuple[str, ...]) -> None:
    """Compare the survivors without changing anything.

    Shows what each survivor has, which has the most complete log, and what is lost.

    \b
    Examples:
      holdfast operator raft recover plan node-4.json node-5.json
      holdfast operator raft recover plan -data-dir=./node-4/data -data-dir=./node-5/data
    """
    _run_recover(app, ["plan", *_survivors(data_dirs, reports)])


@recover.command(context_settings=SETTINGS)
@_FOLDERS
@_REPORTS
@click.option(
    "--confirm", default="", metavar="CLUSTER", help="Confirm with the cluster's name instead of being prompted."
)
@click.option("--cluster-address", default="", metavar="ADDRESS", help="The node's new cluster address, if it moved.")
@click.option("--api-address", default="", metavar="ADDRESS", help="The node's new API address, if it moved.")
@click.option(
    "--give-up-restore",
    is_flag=True,
    help="Abandon a pending restore whose snapshot file is lost, and every write after it.",
)
@pass_app
def apply(
    app: App,
    data_dirs: tuple[str, ...],
    reports: tuple[str, ...],
    confirm: str,
    cluster_address: str,
    api_address: str,
    give_up_restore: bool,  # noqa: FBT001
) -> None:
    """Rebuild the cluster from the best survivor.

    The survivor with the most complete log becomes the only member. Pass its directory with -data-dir; the other
    survivors can be directories or reports. Prompts for the cluster's name first.

    \b
    Examples:
      holdfast operator raft recover apply -data-dir=/var/lib/holdfast node-5.json
      holdfast operator raft recover apply -data-dir=./node-4/data -data-dir=./node-5/data -confirm=production
    """
    flags = (("--confirm", confirm), ("--cluster-address", cluster_address), ("--api-address", api_address))
    options = [part for name, value in flags if value for part in (name, value)]
    options += ["--give-up-restore"] if give_up_restore else []
    _run_recover(app, ["apply", *options, *_survivors(data_dirs, reports)])


def _survivors(data_dirs: tuple[str, ...], reports: tuple[str, ...]) -> list[str]:
    return [*(part for data_dir in data_dirs for part in ("--data-dir", data_dir)), "--", *reports]


def _run_recover(app: App, arguments: list[str]) -> None:
    if app.format is Format.YAML:
        raise LocalError("recover supports only the table and json formats.", field="-format")
    command = ["recover", arguments[0], "--format", str(app.format), *arguments[1:]]
    run_node(command)
