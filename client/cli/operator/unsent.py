"""`holdfast operator replication unsent`: the changes that this cluster had and a promoted cluster lacked."""

import json
import re
from collections.abc import Mapping, Sequence
from itertools import batched
from typing import Any

import click

from holdfast.client.cli.app import App, pass_app
from holdfast.client.cli.differences import Difference
from holdfast.client.cli.flags import yes_option
from holdfast.client.cli.groups import SETTINGS, Group
from holdfast.client.cli.output.errors import EXIT_REMOTE
from holdfast.client.cli.output.formats import plain, table
from holdfast.client.replication import DR
from holdfast.proto.errors import FailedPrecondition, NotFound, PermissionDenied

_UNSENT = f"{DR}/unsent"
_PAGE_SIZE = 1000

_ID = re.compile("[0-9a-f]{12}")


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
@click.option("--id", "change_id", metavar="ID", help="Select the change with this ID in `unsent list`.")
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
@click.option("--id", "ids", multiple=True, metavar="ID", help="Select these changes. Repeat it, or use commas.")
@click.option("--force", is_flag=True, help="Also re-apply changes that have a conflict. Requires PATH or -id.")
@click.option(
    "--skip",
    multiple=True,
    metavar="ID|PATH",
    help="Leave out a change, or the conflicts and blocked changes at or below a path, now and later. Repeatable.",
)
@click.option("--recover-as", default="", metavar="NAME", help="Store the colliding key at PATH under this name.")
@click.option("--dry-run", is_flag=True, help="List what would be re-applied. Change nothing.")
@yes_option
@pass_app
def apply(
    app: App,
    path: str,
    *,
    ids: Sequence[str],
    force: bool,
    skip: Sequence[str],
    recover_as: str,
    dry_run: bool,
    yes: bool,
) -> None:
    """Re-apply unsent changes at the primary.

    Without -force, it only repeats revocations and removals of people, adds keys for decryption, and adds KV versions.
    Force or skip every other change: the exit code is 2 while any remains. No flag overwrites a key: where both
    clusters created the same version, the primary's stays, and -recover-as stores the other key, disabled.

    \b
    Examples:
      holdfast operator replication unsent apply -dry-run
      holdfast operator replication unsent apply
      holdfast operator replication unsent apply -force -id=5f0c2a9be417,77d1e0c4a923
      holdfast operator replication unsent apply -force secret/myapp
      holdfast operator replication unsent apply -skip=auth/token -skip=0b6e41d29c58
      holdfast operator replication unsent apply -recover-as=orders-london transit/keys/orders
    """
    ids = [one.strip() for several in ids for one in several.split(",")]
    if ids and path:
        raise click.UsageError("-id already selects the changes: omit PATH.")
    if not all(map(_ID.fullmatch, ids)):
        raise click.UsageError("-id is empty or malformed: pass the IDs of changes from `unsent list`.")
    _reject_earlier_release(app)
    skipped = _find_skipped(app, skip)
    parameters: dict[str, Any] = {"path": path, "force": force} | ({"recover_as": recover_as} if recover_as else {})
    if ids:
        parameters["ids"] = ids
    if skipped:
        parameters["skip"] = [change["id"] for change in skipped]
        if both := set(ids).intersection(parameters["skip"]):
            raise click.UsageError(f"the change {min(both)} is both selected and skipped.")
    if not (dry_run or force or skipped):
        app.confirm("The pending changes, including revocations, take effect at the primary.", yes=yes)
        _apply(app, [parameters])
        return
    preview = (_write if skipped else _read)(app, parameters | {"preview": True})
    text = _list("to re-apply", preview["applied"]) + (f"\n\n{_list('to skip', skipped)}" if skipped else "")
    if dry_run:
        app.show_data(
            _select_fields(preview), lambda: f"Dry run: nothing was changed.\n{text}\n\n{_describe_rest(preview)}"
        )
        return
    selected = [change["id"] for change in preview["applied"]]
    asks = app.interactive and not app.follows(Difference.PROMPTS)
    if force and path and len(selected) > 1 and not (yes or asks):
        raise click.UsageError(f"the path selects several changes: pass -yes, or select them with -id.\n\n{text}")
    app.confirm(f"{text}\n\n", yes=yes)
    if not (force and path):
        _apply(app, [parameters])
    elif selected:  # only what the preview has listed
        _apply(
            app,
            [parameters | {"path": "", "ids": some} for some in batched(selected, _PAGE_SIZE, strict=False)],
            preview,
        )
    else:
        _apply(app, [parameters | {"force": False}], preview)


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


def _reject_earlier_release(app: App) -> None:
    """Such a node ignores `ids` and `skip`, and applies changes of access that nobody has selected."""
    if any("effect" not in change for change in _read(app, {"limit": 1})["changes"]):
        raise FailedPrecondition(
            "the node runs an earlier release, which would apply changes that you have not selected: upgrade this"
            " cluster first, or use the command of that release"
        )


def _find_skipped(app: App, selectors: Sequence[str]) -> list[Mapping[str, Any]]:
    """Return the changes that `-skip` names. A path leaves out the pending ones, which may be revocations."""
    names = [name.strip() for selector in selectors for name in selector.split(",")]
    if not all(name.strip("/") for name in names):
        raise click.UsageError("-skip is empty: pass an ID or a path from `unsent list`.")
    ids = [name for name in names if _ID.fullmatch(name)]
    changes = _load_changes(app, {"ids": ids}) if ids else []
    for path in (name for name in names if name not in ids):
        if not (found := _load_changes(app, {"path": path})):
            raise NotFound(f"no unsent change is at or below {path}: see `unsent list`")
        changes += [change for change in found if change["status"] in ("conflict", "blocked")]
    return list({change["id"]: change for change in changes}.values())


def _apply(app: App, requests: Sequence[Mapping[str, Any]], preview: Mapping[str, Any] | None = None) -> None:
    """Send the requests, and report the result. preview: knows which selected changes the requests leave out."""
    applied: list[Mapping[str, Any]] = []
    for parameters in requests:
        result: dict[str, Any] = {"more": True}
        while result["more"]:
            result = _write(app, parameters)
            applied += result["applied"]
    result = _select_fields({**(preview or result), "applied": applied, "remaining": result.get("remaining", 0)})
    app.print_target()
    app.show_data(result, lambda: f"Changes re-applied: {len(applied)}.\n{_describe_rest(result)}")
    if result["remaining"]:
        click.get_current_context().exit(EXIT_REMOTE)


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


def _load_changes(app: App, selection: Mapping[str, Any]) -> list[Mapping[str, Any]]:
    parameters = {**selection, "limit": _PAGE_SIZE, "after": ""}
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


def _select_fields(result: Mapping[str, Any]) -> dict[str, Any]:
    return {name: result[name] for name in ("applied", "skipped", "skipped_count")} | {
        "remaining": result.get("remaining", 0)
    }


def _list(title: str, changes: Sequence[Mapping[str, Any]]) -> str:
    return f"Changes {title}: {len(changes)}." + (f"\n\n{_table(_removals_first(changes))}" if changes else "")


def _describe_rest(result: Mapping[str, Any]) -> str:
    if not result.get("remaining"):
        return "No change remains."
    summary = f"Changes that remain: {result['remaining']}. Decide each in `unsent list` with -force or -skip."
    return f"{summary}\n\n{_table(_removals_first(result['skipped']))}" if result["skipped"] else summary


def _removals_first(changes: Sequence[Mapping[str, Any]]) -> list[Mapping[str, Any]]:
    return sorted(changes, key=lambda one: (one["status"] == "skipped", one["action"] == "write", one["path"]))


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
                "Effect": change.get("effect", ""),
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
