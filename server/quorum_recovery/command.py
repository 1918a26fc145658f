"""`holdfastd recover`: inspects the data folders of stopped nodes and restarts the cluster from the best log."""

import json
import secrets
import sys
from collections.abc import Callable
from pathlib import Path
from typing import TYPE_CHECKING, Any

import click

from holdfast.proto.errors import FailedPrecondition, InvalidArgument

if TYPE_CHECKING:
    from holdfast.cluster.raft.recovery import Plan

_FOLDERS = click.option(
    "--data-dir",
    "data_dirs",
    multiple=True,
    type=click.Path(file_okay=False, path_type=Path),
    metavar="DIR",
    help="A stopped node's data folder. May be repeated.",
)
_REPORTS = click.argument("reports", nargs=-1, type=click.Path(dir_okay=False, path_type=Path), metavar="[REPORT]...")
_FORMAT = click.option(
    "--format",
    "style",
    type=click.Choice(["table", "json"]),
    default="table",
    show_default=True,
    help="The output format.",
)


@click.group()
def recover() -> None:
    """Recover a cluster that permanently lost a majority of its nodes. Stop all nodes first.

    Every acknowledged write that a survivor has is preserved. Writes that only the lost nodes had are lost. If the lost
    nodes can be restarted, do that instead.

    \b
    Example:
      holdfastd recover inspect --data-dir /var/lib/holdfast --out node-4.json
      holdfastd recover plan node-4.json node-5.json
      holdfastd recover apply --data-dir /var/lib/holdfast node-5.json
    """


@recover.command()
@click.option("--data-dir", required=True, type=click.Path(file_okay=False, path_type=Path), metavar="DIR")
@click.option(
    "--out", type=click.Path(dir_okay=False, path_type=Path), metavar="FILE", help="Write the report to this file."
)
@_FORMAT
def inspect(data_dir: Path, out: Path | None, style: str) -> None:
    """Read a stopped node's folder, and write a report to compare with those of other machines.

    The report contains log positions, digests and members, but no secrets or ciphertext.

    \b
    Example:
      holdfastd recover inspect --data-dir /var/lib/holdfast --out node-4.json
    """
    from holdfast.server.process.setup import harden
    from holdfast.server.quorum_recovery import data_folders
    from holdfast.server.quorum_recovery.report import survivor_data, survivor_text

    harden()
    survivor = data_folders.inspect(data_dir)
    if out is not None:
        data_folders.write_report(out, survivor)
    _show(style, {**survivor_data(survivor), "report": out and str(out)}, lambda: survivor_text(survivor))


@recover.command()
@_FOLDERS
@_REPORTS
@_FORMAT
def plan(data_dirs: tuple[Path, ...], reports: tuple[Path, ...], style: str) -> None:
    """Compare the survivors' logs, and show the best one and what may be lost. Changes nothing.

    \b
    Examples:
      holdfastd recover plan node-4.json node-5.json
      holdfastd recover plan --data-dir ./node-4/data --data-dir ./node-5/data
    """
    from holdfast.cluster.raft.recovery import plan as compare
    from holdfast.server.process.setup import harden
    from holdfast.server.quorum_recovery import data_folders
    from holdfast.server.quorum_recovery.report import plan_data, plan_text

    harden()
    recovery_plan = compare(data_folders.gather(data_dirs, reports))
    _show(style, plan_data(recovery_plan), lambda: plan_text(recovery_plan))


@recover.command()
@_FOLDERS
@_REPORTS
@click.option(
    "--confirm", metavar="CLUSTER", help="The cluster's name, as confirmation when there is no terminal to prompt on."
)
@click.option("--cluster-address", default="", metavar="ADDRESS", help="The node's new cluster address, if it moved.")
@click.option("--api-address", default="", metavar="ADDRESS", help="The node's new API address, if it moved.")
@click.option(
    "--give-up-restore",
    is_flag=True,
    help="Abandon a pending restore whose snapshot file is lost, and everything written after it.",
)
@_FORMAT
def apply(
    data_dirs: tuple[Path, ...],
    reports: tuple[Path, ...],
    confirm: str | None,
    cluster_address: str,
    api_address: str,
    give_up_restore: bool,  # noqa: FBT001 - click's form
    style: str,
) -> None:
    """Make the survivor with the best log the only member of the cluster.

    That node's data folder must be given with --data-dir; other survivors can be given as folders or reports. The
    command fails while any other member accepts connections.

    \b
    Examples:
      holdfastd recover apply --data-dir /var/lib/holdfast node-5.json
      holdfastd recover apply --data-dir ./node-4/data --data-dir ./node-5/data --confirm production
    """
    from holdfast.server.process.setup import harden
    from holdfast.server.quorum_recovery import data_folders
    from holdfast.server.quorum_recovery.report import plan_text, question, recovered_data, recovered_text

    harden()
    if not data_dirs:
        raise InvalidArgument(
            "the data folder of the node to recover from is required: --data-dir DIR", field="data-dir"
        )
    for field, address in (("cluster-address", cluster_address), ("api-address", api_address)):
        _check_address(field, address)

    def agree(plan: Plan) -> None:
        if style == "table":
            click.echo(plan_text(plan) + "\n")
        _confirm(question(plan), plan.best.cluster_name, confirm)

    done = data_folders.apply(
        data_dirs,
        reports,
        cluster_address=cluster_address,
        api_address=api_address,
        confirm=agree,
        random_bytes=secrets.token_bytes,
        give_up_restore=give_up_restore,
    )
    _show(style, recovered_data(done), lambda: recovered_text(done))


def _check_address(field: str, address: str) -> None:
    from holdfast.server.config import parse_address

    if not address:
        return
    try:
        usable = not parse_address(address).unspecified
    except ValueError as error:
        raise InvalidArgument(f"{field}: {error}", field=field) from None
    if not usable:
        raise InvalidArgument(f"{field}: {address} cannot be dialled by other nodes", field=field)


def _confirm(text: str, cluster_name: str, given: str | None) -> None:
    """Raise FailedPrecondition unless the user confirms with the cluster's name."""
    if given is None and not sys.stdin.isatty():
        raise FailedPrecondition(
            f"{text} Nothing was done, because there is no terminal to prompt on. Add --confirm {cluster_name}"
            " to go ahead"
        )
    if given is None:
        click.echo(f"{text}\nType the cluster's name ({cluster_name}) to go ahead: ", nl=False, err=True)
        given = sys.stdin.readline().strip()
    if given != cluster_name:
        raise FailedPrecondition(f"nothing was done: that is not the cluster's name, {cluster_name}")


def _show(style: str, data: dict[str, Any], text: Callable[[], str]) -> None:
    click.echo(json.dumps({"data": data}, indent=2, ensure_ascii=False) if style == "json" else text())
