"""`holdfast operator replication unsent`: the changes that this cluster had and a promoted cluster lacked."""

import json
from collections.abc import Mapping, Sequence
from typing import Any

import click

from holdfast.client.cli.app import App, pass_app
from holdfast.client.cli.flags import yes_option
from holdfast.client.cli.groups import SETTINGS, Group
from holdfast.client.cli.output.errors import EXIT_REMOTE
from holdfast.client.cli.output.formats import plain, table
from holdfast.client.replication import DR
from holdfast.proto.errors import FailedPrecondition, NotFound, PermissionDenied

_UNSENT = f"{DR}/unsent"
_PAGE_SIZE = 1000

_id_option = click.option(
    "--id", "change_id", metavar="ID", help="Select only the change with this ID in `unsent list`."
)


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

    Shows deletions and revocations first, then writes, optionally only those at or below PATH. The old primary has
    them, and the new one shows none.

    \b
    Examples:
      holdfast operator replication unsent list
      holdfast operator replication unsent list secret/myapp
    """
    changes = _removals_first(_load_changes(app, {"path": path}))
    app.show_data({"changes": changes}, lambda: _table(changes) if changes else "No unsent changes.")


@unsent.command(context_settings=SETTINGS)
@click.argument("path", default="")
@_id_option
@pass_app
def read(app: App, path: str, change_id: str | None = None) -> None:
    """Show a change as it is at the primary, and as it is unsent.

    Each side has only what your token may read at the object's own path. For the PATH of a KV secret, print only its
    newest unsent version.

    \b
    Examples:
      holdfast operator replication unsent read -id=5f0c2a9be417
      holdfast operator replication unsent read auth/userpass/users/ann
      holdfast operator replication unsent read secret/myapp/db
    """
    if change_id is not None:
        _show_sides(app, _find_change(app, change_id, path))
        return
    if not path.strip("/ "):
        raise click.UsageError("the path is empty.")
    path = path.strip("/")
    try:
        secret = _read(app, {}, f"{_UNSENT}/{path}")
    except NotFound:
        changes = _find_other_changes(app, path)
        if not changes:
            raise
        if len(changes) > 1:
            raise click.UsageError(
                f"several changes have this path: select one with -id.\n\n{_table(changes)}"
            ) from None
        _show_sides(app, changes[0])
    else:
        app.show_data(secret, lambda: json.dumps(secret["data"], indent=2, ensure_ascii=False))


@unsent.command(context_settings=SETTINGS)
@click.argument("path", default="")
@_id_option
@click.option("--dry-run", is_flag=True, help="List what would be re-applied and skipped. Change nothing.")
@click.option("--force", is_flag=True, help="Also re-apply changes that have a conflict. Requires PATH or -id.")
@click.option("--recover-as", default="", metavar="NAME", help="Store the colliding key at PATH under this name.")
@yes_option
@pass_app
def apply(
    app: App,
    path: str,
    force: bool,  # noqa: FBT001
    yes: bool,  # noqa: FBT001
    recover_as: str = "",
    *,
    change_id: str | None = None,
    dry_run: bool = False,
) -> None:
    """Re-apply unsent changes at the primary.

    PATH limits the changes to those at or below it, and -id to one. Changes that have a conflict are skipped and
    listed, and the exit code is then 2. No flag overwrites a key: where both clusters created the same version, the
    primary's stays, and -recover-as stores the other key, disabled.

    \b
    Examples:
      holdfast operator replication unsent apply -dry-run
      holdfast operator replication unsent apply
      holdfast operator replication unsent apply -force -id=5f0c2a9be417
      holdfast operator replication unsent apply -force secret/myapp
      holdfast operator replication unsent apply -recover-as=orders-london transit/keys/orders
    """
    parameters = {"path": path, "force": force, "detailed": True} | ({"recover_as": recover_as} if recover_as else {})
    question = "The unsent changes, including deletions and revocations, take effect at the primary."
    if change_id is not None:
        change = _find_change(app, change_id, path)
        question = f"This change takes effect at the primary:\n\n{_table([change])}\n\n"
        parameters["id"] = change_id
    if dry_run:
        _preview(app, parameters)
        return
    app.confirm(question, yes=yes)
    result = _write(app, parameters)
    applied: list[Mapping[str, Any]] = [*result["applied"]]
    while result["more"]:
        result = _write(app, parameters)
        applied += result["applied"]
    skipped, skipped_count = result["skipped"], result["skipped_count"]
    summary = f"Changes re-applied: {len(applied)}. {_describe_skipped(result)}"
    app.print_target()
    app.show_data({"applied": applied, "skipped": skipped, "skipped_count": skipped_count}, lambda: summary)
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


def _write(app: App, parameters: Mapping[str, Any]) -> dict[str, Any]:
    with app.client(attempt_timeout_s=app.config().timeout_s) as client:
        return client.logical.write(_UNSENT, parameters).data or {}


def _read(app: App, parameters: Mapping[str, Any], path: str = _UNSENT) -> dict[str, Any]:
    with app.client(attempt_timeout_s=app.config().timeout_s) as client:  # a node that still compares has not failed
        response = client.logical.read(path, parameters)
    data = response.data or {}
    if "changes" in data and data["changes"] is None:
        raise FailedPrecondition("; ".join(response.warnings))
    return data


def _load_changes(app: App, selection: Mapping[str, str]) -> list[Mapping[str, Any]]:
    parameters = {**selection, "detailed": True, "limit": _PAGE_SIZE, "after": ""}
    page = _read(app, parameters)
    changes = [*page["changes"]]
    while page["next"]:
        page = _read(app, parameters | {"after": page["next"]})
        changes += page["changes"]
    return changes


def _find_change(app: App, change_id: str, path: str) -> Mapping[str, Any]:
    if not change_id.strip():
        raise click.UsageError("-id is empty: pass the ID of a change from `unsent list`.")
    if path:
        raise click.UsageError("-id already selects one change: omit PATH.")
    changes = _load_changes(app, {"id": change_id})
    if not changes:
        raise NotFound("the primary already has this change")
    return changes[0]


def _find_other_changes(app: App, path: str) -> list[Mapping[str, Any]]:
    """Return the changes at exactly a path, unless the only one is a KV secret's, or the caller may not list them."""
    try:
        changes = [one for one in _load_changes(app, {"path": path}) if one["path"].strip("/") == path]
    except FailedPrecondition, PermissionDenied:
        return []
    return changes if any(change["kind"] != "secret" for change in changes) else []


def _show_sides(app: App, change: Mapping[str, Any]) -> None:
    sides = _read(app, {"id": change["id"]}, f"{_UNSENT}/{change['path'].strip('/')}")
    app.show_data(sides, lambda: f"{_table([sides])}\n\n{_compare(sides['primary'], sides['unsent'])}")


def _compare(primary: Mapping[str, Any], unsent_side: Mapping[str, Any]) -> str:
    """Format the fields of two sides, and mark those that differ."""
    sides = {"Primary": primary, "Unsent": unsent_side}
    errors = [f"{title}: {plain(side['error'])}" for title, side in sides.items() if side["error"]]
    columns = {title: side["data"] for title, side in sides.items() if side["data"]}
    if not columns:
        return "\n".join(errors)
    rows = []
    for name in sorted({name for data in columns.values() for name in data}):
        values = [json.dumps(data.get(name), ensure_ascii=False, sort_keys=True) for data in columns.values()]
        rows.append([f"{'*' if len(set(values)) > 1 else ' '} {name}", *values])
    return "\n\n".join([*errors, table(["  Field", *columns], rows)])


def _preview(app: App, parameters: dict[str, Any]) -> None:
    result = _read(app, parameters | {"preview": True})
    applied = _removals_first(result["applied"])
    listed = f"\n\n{_table(applied)}" if applied else ""
    text = f"Dry run: nothing was changed.\nChanges to re-apply: {len(applied)}.{listed}\n\n{_describe_skipped(result)}"
    app.show_data({name: result[name] for name in ("applied", "skipped", "skipped_count")}, lambda: text)


def _describe_skipped(result: Mapping[str, Any]) -> str:
    skipped = _removals_first(result["skipped"])
    summary = f"Skipped: {result['skipped_count']}."
    if result["skipped_count"] > len(skipped):
        summary += f" The first {len(skipped)} follow; `unsent list` shows all of them."
    return f"{summary}\n\n{_table(skipped)}" if skipped else summary


def _removals_first(changes: Sequence[Mapping[str, Any]]) -> list[Mapping[str, Any]]:
    return sorted(changes, key=lambda change: (change["action"] == "write", change["path"]))


def _format_time(change: Mapping[str, Any]) -> str:
    """Format the time of a change in whole seconds or, if it is unknown, its best bound."""
    for field, prefix in (("time", ""), ("not_before", "after "), ("not_after", "by ")):
        if time := change.get(field):
            return f"{prefix}{time.partition('.')[0].removesuffix('Z')}Z"
    return ""


def _table(changes: Sequence[Mapping[str, Any]]) -> str:
    rows: list[dict[str, str]] = []
    for change in changes:
        rows.append(
            {
                "Path": change["path"],
                "Kind": change["kind"],
                "Action": change["action"],
                "Name": change.get("name", ""),
                "Time": _format_time(change),
                "ID": change.get("id", ""),
                "Status": f"{change['status']}: {change['reason']}" if change["reason"] else change["status"],
            }
        )
        if change["kind"] != "policy":
            rows += [{"Path": f"  {name}", "Action": action} for name, action in change["records"].items()]
            if (hidden := change["record_count"] - len(change["records"])) > 0:
                rows.append({"Path": f"  and {hidden} more records"})
    headings = [heading for heading in rows[0] if any(row.get(heading) for row in rows)]
    return table(headings, [[row.get(heading, "") for heading in headings] for row in rows])
