"""`holdfast operator replication unsent`: the changes that this cluster had and a promoted cluster lacked."""

from __future__ import annotations

import json
from collections.abc import Mapping, Sequence
from typing import Any

import click

from holdfast.client.cli.app import App, pass_app
from holdfast.client.cli.flags import yes_option
from holdfast.client.cli.groups import SETTINGS, Group
from holdfast.client.cli.output.errors import EXIT_REMOTE
from holdfast.client.cli.output.formats import table
from holdfast.client.replication import DR
from holdfast.proto.errors import FailedPrecondition

_UNSENT = f"{DR}/unsent"
_PAGE_SIZE = 1000


@click.group(cls=Group, context_settings=SETTINGS)
def unsent() -> None:
    """Recover changes that a promoted cluster lacks.

    These are changes that this cluster had and the promoted cluster did not. Run these commands at the old primary, or
    at another secondary of it, with a token that has sudo.

    \b
    Examples:
      holdfast operator replication unsent list
      holdfast operator replication unsent apply
    """


@unsent.command("list", context_settings=SETTINGS)
@click.argument("path", default="")
@pass_app
def list_changes(app: App, path: str) -> None:
    """List the changes that the primary lacks.

    Shows writes, deletions and revocations, optionally only those at or below PATH.

    \b
    Examples:
      holdfast operator replication unsent list
      holdfast operator replication unsent list secret/myapp
    """
    changes: list[Mapping[str, Any]] = []
    parameters = {"path": path, "limit": _PAGE_SIZE, "after": ""}
    with app.client() as client:
        while True:
            response = client.logical.read(_UNSENT, parameters)
            page = response.data or {}
            if page.get("changes") is None:
                outdated = "this cluster runs an older version: upgrade it"
                raise FailedPrecondition("; ".join(response.warnings) if "changes" in page else outdated)
            changes += page["changes"]
            if not page["next"]:
                break
            parameters["after"] = page["next"]
    app.show({"data": {"changes": changes}}, lambda: _table(changes) if changes else "No unsent changes.")


@unsent.command(context_settings=SETTINGS)
@click.argument("path")
@pass_app
def read(app: App, path: str) -> None:
    """Print the newest unsent version of a KV secret.

    \b
    Example:
      holdfast operator replication unsent read secret/myapp/db
    """
    if not path.strip("/ "):
        raise click.UsageError("the path is empty.")
    secret = app.read(f"{_UNSENT}/{path.strip('/')}")
    app.show({"data": secret}, lambda: json.dumps(secret["data"], indent=2, ensure_ascii=False))


@unsent.command(context_settings=SETTINGS)
@click.argument("path", default="")
@click.option("--force", is_flag=True, help="Also re-apply changes that have a conflict. Requires PATH.")
@click.option("--recover-as", default="", metavar="NAME", help="Store the colliding key at PATH under this name.")
@yes_option
@pass_app
def apply(app: App, path: str, force: bool, yes: bool, recover_as: str = "") -> None:  # noqa: FBT001
    """Re-apply unsent changes at the primary.

    PATH limits the changes to those at or below it. Changes that have a conflict are skipped and listed, and the
    exit code is then 2. No flag overwrites a key: where both clusters created the same version, the primary's stays,
    and -recover-as stores the other key, disabled.

    \b
    Examples:
      holdfast operator replication unsent apply
      holdfast operator replication unsent apply -force secret/myapp/db
      holdfast operator replication unsent apply -recover-as=orders-london transit/keys/orders
    """
    app.confirm("The unsent changes, including deletions and revocations, take effect at the primary.", yes=yes)
    applied: list[Mapping[str, Any]] = []
    while True:
        result = app.write(_UNSENT, {"path": path, "force": force} | ({"recover_as": recover_as} if recover_as else {}))
        applied += result["applied"]
        if not result["more"]:
            break
    skipped, skipped_count = result["skipped"], result["skipped_count"]
    summary = f"Changes re-applied: {len(applied)}. Skipped: {skipped_count}."
    if skipped_count > len(skipped):
        summary += f" The first {len(skipped)} follow; `unsent list` shows all of them."
    app.print_target()
    app.show(
        {"data": {"applied": applied, "skipped": skipped, "skipped_count": skipped_count}},
        lambda: f"{summary}\n\n{_table(skipped)}" if skipped else summary,
    )
    if skipped_count:
        click.get_current_context().exit(EXIT_REMOTE)


@unsent.command(context_settings=SETTINGS)
@yes_option
@pass_app
def discard(app: App, yes: bool) -> None:  # noqa: FBT001
    """Permanently discard this cluster's unsent changes.

    \b
    Example:
      holdfast operator replication unsent discard
    """
    app.confirm("Changes that have not been re-applied are permanently lost.", yes=yes)
    with app.client() as client:
        client.logical.delete(_UNSENT)
    app.print_target()
    app.print_message("The unsent changes were discarded.")


def _table(changes: Sequence[Mapping[str, Any]]) -> str:
    rows: list[list[str]] = []
    for change in changes:
        status = f"{change['status']}: {change['reason']}" if change["reason"] else change["status"]
        rows.append([change["path"], change["kind"], change["action"], status])
        if change["kind"] != "policy":
            rows += [[f"  {name}", "", action, ""] for name, action in change["records"].items()]
            if (hidden := change["record_count"] - len(change["records"])) > 0:
                rows.append([f"  and {hidden} more records", "", "", ""])
    return table(["Path", "Kind", "Action", "Status"], rows)
