"""`holdfast operator inconsistency`: lists, deletes and restores stored records that cannot be used."""

from collections.abc import Mapping
from pathlib import Path
from typing import Any

import click

from holdfast.client.cli.app import App, pass_app
from holdfast.client.cli.flags import yes_option
from holdfast.client.cli.groups import SETTINGS, Group
from holdfast.client.cli.operation_token_option import operation_token_parameter, optional_operation_token
from holdfast.client.cli.output.formats import plain, table
from holdfast.common.file_kinds import is_file

_PATH = "sys/inconsistencies"


@click.group(cls=Group, context_settings=SETTINGS)
def inconsistency() -> None:
    """List and repair stored records that are missing or cannot be decoded.

    A request that needs such a record fails with INCONSISTENT, and the record is listed a few seconds later. Every
    repair first saves a copy of the record.

    \b
    Examples:
      holdfast operator inconsistency list
      holdfast operator inconsistency restore -snapshot=holdfast.hfsnap 3f9a1c0b7d2e4a65
    """


@inconsistency.command("list", context_settings=SETTINGS)
@optional_operation_token
@pass_app
def list_(app: App, dr_operation_token: str) -> None:
    """List the inconsistent records, and the copies that repairs have saved.

    \b
    Example:
      holdfast operator inconsistency list
    """
    with app.grpc_client() as client:
        listing = client.logical.read(_PATH, operation_token_parameter(dr_operation_token, required=False)).data or {}
    app.show_data(listing, lambda: _format(listing))


@inconsistency.command(context_settings=SETTINGS)
@click.argument("report_id", metavar="ID")
@optional_operation_token
@yes_option
@pass_app
def delete(app: App, report_id: str, dr_operation_token: str, *, yes: bool) -> None:
    """Save a copy of an inconsistent record, and delete the record.

    \b
    Example:
      holdfast operator inconsistency delete 3f9a1c0b7d2e4a65
    """
    parameters = operation_token_parameter(dr_operation_token, required=False)
    app.confirm("If the record is a restriction, a revocation or a lease, it is no longer enforced.", yes=yes)
    _show_repair(app, "Deleted", app.write(f"{_PATH}/delete/{report_id}", parameters))


@inconsistency.command(context_settings=SETTINGS)
@click.argument("report_id", metavar="ID")
@click.option("--snapshot", required=True, metavar="SNAPSHOT", help="A snapshot file, or a scheduled snapshot's name.")
@optional_operation_token
@yes_option
@pass_app
def restore(app: App, report_id: str, snapshot: str, dr_operation_token: str, *, yes: bool) -> None:
    """Save a copy of an inconsistent record, and replace the record with that of a snapshot.

    \b
    Example:
      holdfast operator inconsistency restore -snapshot=holdfast.hfsnap 3f9a1c0b7d2e4a65
    """
    parameters = operation_token_parameter(dr_operation_token, required=False)
    app.confirm("The record returns to its state in the snapshot, without any later change.", yes=yes)
    if is_file(Path(snapshot)):
        with app.grpc_client() as client:
            snapshot = client.snapshots.load(snapshot)
    result: Mapping[str, Any] = {"loading": True}
    while result.get("loading"):  # each request waits for the snapshot for some time
        result = app.write(f"{_PATH}/restore/{report_id}", {**parameters, "snapshot": snapshot})
    _show_repair(app, "Restored", result)


@inconsistency.command(context_settings=SETTINGS)
@click.argument("copy_id", metavar="COPY")
@optional_operation_token
@pass_app
def undo(app: App, copy_id: str, dr_operation_token: str) -> None:
    """Put back the copy that a repair has saved, unless the record was written since.

    \b
    Example:
      holdfast operator inconsistency undo 81c07be2a94d35f6
    """
    app.write(f"{_PATH}/undo/{copy_id}", operation_token_parameter(dr_operation_token, required=False))
    app.print_message("The record is as it was before the repair.")


@inconsistency.command(context_settings=SETTINGS)
@click.argument("copy_id", metavar="COPY")
@optional_operation_token
@yes_option
@pass_app
def discard(app: App, copy_id: str, dr_operation_token: str, *, yes: bool) -> None:
    """Permanently delete the copy that a repair has saved.

    \b
    Example:
      holdfast operator inconsistency discard 81c07be2a94d35f6
    """
    parameters = operation_token_parameter(dr_operation_token, required=False)
    app.confirm("The repair can then no longer be undone.", yes=yes)
    app.write(f"{_PATH}/discard/{copy_id}", parameters)
    app.print_message(f"Deleted the copy {copy_id}.")


def _show_repair(app: App, verb: str, result: Mapping[str, Any]) -> None:
    text = f"{verb} the record. To undo this, run: holdfast operator inconsistency undo {result['copy']}"
    app.show_data(result, lambda: text)


def _format(listing: Mapping[str, Any]) -> str:
    lines = [] if listing["records"] else ["No inconsistent record has been found."]
    for report in listing["records"]:
        lines.append(plain(f"{report['id']}  {report['namespace']}{report['mount']}  {report['record']}"))
        lines.append(f"      {plain(report['problem'])}")
        if report["related"]:
            lines.append(f"      related records: {plain(', '.join(report['related']))}")
        lines.append(f"      -> {plain(report['remedy'])}")
    rows = [[one["id"], one["created"], one["namespace"] + one["mount"], one["record"]] for one in listing["copies"]]
    if rows:
        lines += ["", table(["Copy", "Created", "Mount", "Record"], rows)]
    return "\n".join(lines)
