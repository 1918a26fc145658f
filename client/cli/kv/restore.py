"""`holdfast kv restore`: previews a point-in-time restore, and then applies what the preview showed."""

from dataclasses import dataclass, field
from datetime import UTC, datetime
from pathlib import Path
from typing import TYPE_CHECKING, Any

import click

from holdfast.client.cli.app import App, pass_app
from holdfast.client.cli.completion import completers
from holdfast.client.cli.flags import mount_option, yes_option
from holdfast.client.cli.groups import SETTINGS, Command
from holdfast.client.cli.input.times import FORMS, parse_time
from holdfast.client.cli.kv.folders.options import recursive_option
from holdfast.client.cli.kv.pages import count_secrets, pages, preview_option, select_paths
from holdfast.client.cli.output.errors import Declined
from holdfast.client.cli.output.formats import Format, plain, table, timestamp
from holdfast.common.file_kinds import is_file
from holdfast.proto.errors import FailedPrecondition, NotFound

if TYPE_CHECKING:
    from holdfast.client.sync import Client

_PATH = "sys/kv/restore"
_SECRETS_PER_REQUEST = 50


@dataclass
class _Report:
    """The results of a preview or a restore, by path."""

    results: dict[str, dict[str, Any]] = field(default_factory=dict)
    enables_mount: bool = False
    warnings: list[str] = field(default_factory=list)

    def collect(self, client: Client, parameters: dict[str, Any]) -> None:
        """Send a request with all its pages, and add its results."""
        for page in pages(client, _PATH, parameters):
            self.results |= {result["path"]: result for result in page["results"]}
            self.enables_mount |= page["enables_mount"]
            self.warnings += [warning for warning in page["warnings"] if warning not in self.warnings]

    def having(self, *actions: str) -> list[dict[str, Any]]:
        """Return the results with one of these actions, sorted by path."""
        return [result for _, result in sorted(self.results.items()) if result["action"] in actions]


@click.command(cls=Command, context_settings=SETTINGS)
@click.argument("path", shell_complete=completers.kv_paths)
@click.option("--at", required=True, metavar="TIME", help=f"The time to restore: {FORMS}.")
@recursive_option
@preview_option
@click.option("--prune", is_flag=True, help="Confirm that new versions may push old ones beyond max_versions.")
@click.option("--keep-newer", is_flag=True, help="Do not soft-delete the secrets that had no value at that time.")
@click.option(
    "--snapshot",
    default="auto",
    show_default=True,
    metavar="SNAPSHOT",
    help="Where history is gone, use this snapshot file or scheduled snapshot, the nearest ones (auto), or none.",
)
@click.option(
    "--recover-destroyed", is_flag=True, help="Also recover destroyed and purged values. Requires a root token."
)
@mount_option
@yes_option
@pass_app
def restore(app: App, /, path: str, at: str, snapshot: str, mount: str, **flags: bool) -> None:
    """Restore a secret, folder or mount to an earlier time.

    Earlier values are written as new versions, and secrets that had no value then are soft-deleted, so another restore
    can undo this one. Pruned versions and disabled mounts come from a snapshot, which needs sudo on sys/kv/restore. On
    a terminal, the changes are shown and must be confirmed.

    In a script, write ${NAME:?} for a variable in PATH, so that an empty one cannot select the parent.

    \b
    Examples:
      holdfast kv restore -at="10m ago" secret/myapp/db
      holdfast kv restore -recursive -preview -at=2026-03-22T14:05:00+01:00 secret/myapp
      holdfast kv restore -recursive -at="2026-03-22 14:05 UTC" -snapshot=holdfast.hfsnap secret
    """
    moment = timestamp(parse_time(at, datetime.now(UTC), field="-at"))
    [path] = select_paths(app, mount, path, recursive=flags["recursive"])
    parameters: dict[str, Any] = {"path": path, "at": moment, "snapshot": snapshot}
    parameters |= {name: True for name in ("keep_newer", "recover_destroyed") if flags[name]}
    report = _Report()
    if snapshot not in ("auto", "none") and is_file(Path(snapshot)):
        with app.grpc_client(namespace="") as client:  # only the root namespace accepts an upload
            parameters["snapshot"] = client.snapshots.load(snapshot)
    with app.grpc_client() as client:
        report.collect(client, {**parameters, "preview": True})
        if not (report.results or report.enables_mount):
            raise NotFound(f"no secrets were found below {parameters['path']}.")
        if not flags["preview"] and (report.enables_mount or report.having("write", "delete")):
            prunes = _confirm(app, report, moment, prune=flags["prune"], yes=flags["yes"])
            _apply(client, report, {**parameters, "prune": prunes})
    facts = {"at": moment, "preview": flags["preview"], "enables_mount": report.enables_mount}
    results = [result for _, result in sorted(report.results.items())]
    value = {"data": {**facts, "results": results}, "warnings": report.warnings or None}
    if parameters["path"].endswith("/"):
        app.print_target()
    app.show(value, lambda: _text(report, moment, preview=flags["preview"]))
    if failed := report.having("failed"):
        raise FailedPrecondition(f"{count_secrets(len(failed))} cannot be restored: see the results.")


def _confirm(app: App, report: _Report, moment: str | None, *, prune: bool, yes: bool) -> bool:
    """Have the previewed changes confirmed, and return whether that includes pruning. Raises Declined."""
    pruned = sum(len(result["prunes"]) for result in report.having("write"))
    loss = f"This permanently removes {pruned} old version{'' if pruned == 1 else 's'}."
    asks = app.interactive and not yes
    if asks or (pruned and not prune):
        click.echo(_text(report, moment, preview=True), err=app.format is not Format.TABLE)
    if pruned and not (prune or asks):
        app.print_target()
        raise Declined(f"{loss} Nothing was done. Add -prune to confirm it, or raise max_versions first.")
    app.confirm(loss if pruned else "This applies the changes above.", yes=yes)
    return bool(pruned)


def _apply(client: Client, report: _Report, parameters: dict[str, Any]) -> None:
    """Restore the secrets that the preview would change, unless they have changed since, and update their results."""
    changes = report.having("write", "delete")
    for start in range(0, len(changes) or 1, _SECRETS_PER_REQUEST):  # an empty mount needs one request too
        cas = {result["path"]: result["current_version"] for result in changes[start : start + _SECRETS_PER_REQUEST]}
        report.collect(client, {**parameters, "cas": cas})


def _text(report: _Report, moment: str | None, *, preview: bool) -> str:
    """Format the changes, the failures, the notes and a summary."""
    changes, failed = report.having("write", "delete"), report.having("failed")
    rows = [
        [
            result["path"],
            f"write version {result['from_version']} as {result['new_version']}"
            if result["action"] == "write"
            else f"soft-delete version {result['current_version']}",
            result["source"],
            ", ".join(map(str, result["prunes"])) or "none",
        ]
        for result in changes
    ]
    parts = [table(["Path", "Change", "Source", "Pruned Versions"], rows)] if rows else []
    notes = [(result["path"], note) for _, result in sorted(report.results.items()) for note in result["notes"]]
    for title, lines in (
        ("Not exact:", notes),
        ("Cannot be restored:", [(result["path"], result["error"]) for result in failed]),
    ):
        if lines:
            parts.append("\n".join([title, *(plain(f"  {path}: {text}") for path, text in lines)]))
    summary = f"{count_secrets(len(changes))} to {moment}; {len(report.having('unchanged'))} unchanged."
    if report.enables_mount:
        parts.append("The mount would be enabled again." if preview else "The mount was enabled again.")
    return "\n\n".join([*parts, f"Would restore {summary}" if preview else f"Restored {summary}"])
