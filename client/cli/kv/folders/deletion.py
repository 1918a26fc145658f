"""`kv delete`, `kv undelete` and `kv destroy` with -recursive: each previews, and then applies what it showed."""

import contextlib
from collections.abc import Callable, Mapping
from dataclasses import dataclass
from datetime import UTC, datetime
from typing import Any

from holdfast.client.cli.app import App
from holdfast.client.cli.input.times import parse_time
from holdfast.client.cli.kv.folders.folder import Folder, open_folder, process
from holdfast.client.cli.kv.folders.report import CHANGED, Report, Result, Status, attempting, showing_if_unfinished
from holdfast.client.cli.kv.folders.soft_deletion import SoftDeletion
from holdfast.client.cli.kv.pages import count_secrets
from holdfast.client.cli.output.formats import timestamp
from holdfast.client.local_errors import LocalError
from holdfast.proto.errors import FailedPrecondition, HoldfastError

type _Details = dict[str, Any]

_VERSIONS_PER_REQUEST = 1000


@dataclass(frozen=True)
class _Action:
    """What a command does to each secret."""

    verb: str
    past: str
    skipped: str
    select: Callable[[_Details], list[_Details]] | None
    """Picks the versions from a secret's metadata. None on version 1."""
    apply: Callable[[str, list[int]], object]
    """Changes these versions of the secret with this name."""
    show: Callable[[Report], None]
    """Prints the outcome, also of an unfinished command."""
    is_permanent: bool = False
    find_protected: Callable[[list[str]], set[str]] | None = None
    """Picks the names of the secrets that a rule on data/ protects."""


def delete_folder(app: App, mount: str, path: str, flags: Mapping[str, Any]) -> None:
    """Soft-delete the current version of each secret or, on version 1, delete each secret permanently."""
    with open_folder(app, mount, path) as folder:
        first_times: list[datetime] = []
        deletion = SoftDeletion(folder)

        def soft_delete(name: str, versions: list[int]) -> None:
            may_be_first = not first_times
            deletion.delete(name, versions)
            if may_be_first:  # ask now, because the command may end in an outage
                first_times.extend(_read_deletion_times(folder, name, versions))

        def delete(name: str, _versions: list[int]) -> None:
            folder.client.logical.delete(folder.locate(name).path)

        def show(report: Report) -> None:
            since = timestamp(min(first_times, default=None)) if folder.location.versioned else None
            report.show(preview=flags["preview"], since=since)
            if since:
                undo = f"holdfast kv undelete -recursive{app.target_flags()} -since={since}"
                app.print_message(f"To undo this, run `{undo}` on the same folder.")

        if folder.location.versioned:
            action = _Action(
                "delete",
                "Deleted",
                "already deleted",
                _select_readable,
                soft_delete,
                show,
                find_protected=deletion.find_protected,
            )
        else:
            action = _Action("delete", "Permanently deleted", "", None, delete, show, is_permanent=True)
        _run(app, folder, action, flags)


def undelete_folder(app: App, mount: str, path: str, flags: Mapping[str, Any]) -> None:
    """Undelete the current versions that were deleted since a time."""
    if not flags["since"]:
        raise LocalError('specify since when to undelete, such as -since="1h ago".', field="since")
    since = parse_time(flags["since"], datetime.now(UTC), field="-since")

    def select(details: _Details) -> list[_Details]:
        if details["deleted_time"] and datetime.fromisoformat(details["deleted_time"]) >= since:
            raise FailedPrecondition("the whole secret is in its recovery window: write to recover/PATH to restore it")
        return [
            version
            for version in _select_current(details)
            if not (details["deleted_time"] or version["has_value"] or version["destroyed"])
            and datetime.fromisoformat(version["deletion_time"]) >= since
        ]

    with open_folder(app, mount, path) as folder:
        _require_versioning(folder)

        def undelete(name: str, versions: list[int]) -> None:
            location = folder.locate(name)
            folder.client.kv.undelete(location.name, versions, mount=location.mount)

        def show(report: Report) -> None:
            report.show(preview=flags["preview"], since=timestamp(since))

        _run(app, folder, _Action("undelete", "Undeleted", "left as they are", select, undelete, show), flags)


def destroy_folder(app: App, mount: str, path: str, flags: Mapping[str, Any]) -> None:
    """Destroy all versions of each secret."""
    with open_folder(app, mount, path) as folder:
        _require_versioning(folder)

        def destroy(name: str, versions: list[int]) -> None:
            location = folder.locate(name)
            for start in range(0, len(versions), _VERSIONS_PER_REQUEST):
                part = versions[start : start + _VERSIONS_PER_REQUEST]
                folder.client.kv.destroy(location.name, part, mount=location.mount)

        def show(report: Report) -> None:
            report.show(preview=flags["preview"])

        action = _Action("destroy", "Destroyed", "already destroyed", _select_stored, destroy, show, is_permanent=True)
        _run(app, folder, action, flags)


def _require_versioning(folder: Folder) -> None:
    if not folder.location.versioned:
        raise LocalError(
            f"{folder.location.mount}/ has no versions to undelete or destroy. See `holdfast kv delete` and"
            " `holdfast kv restore`.",
            field="path",
        )


def _select_current(details: _Details) -> list[_Details]:
    return [version for version in details["versions"] if version["version"] == details["current_version"]]


def _select_readable(details: _Details) -> list[_Details]:
    return [version for version in _select_current(details) if version["has_value"]]


def _select_stored(details: _Details) -> list[_Details]:
    return [version for version in details["versions"] if not version["destroyed"]]


def _run(app: App, folder: Folder, action: _Action, flags: Mapping[str, Any]) -> None:
    """Preview an action and, unless only that was requested, have it confirmed and apply it. Show the outcome."""
    names, failures = folder.walk(app)
    protected = action.find_protected(names) if action.find_protected else set()

    def plan(name: str) -> tuple[str, str, Result]:
        """Return the name, the ID, which a recreated secret does not keep, and the planned result."""
        with attempting(Result(folder.locate(name).path, action.verb)) as result:
            if action.select is not None:
                details = folder.read_details(name)
                _describe_versions(result, action.select(details))
                if name in protected and result.status is Status.PLANNED:
                    path = folder.locate(name).api_path("data")
                    result.fail(f"permission denied: the token's policies withhold delete on {path}")
                return name, details["id"], result
        return name, "", result

    def apply(planned: tuple[str, str, Result]) -> None:
        name, _, result = planned
        with attempting(result):
            if (again := plan(name)) != planned:
                result.fail(again[2].error or CHANGED)
                return
            action.apply(name, result.facts.get("versions", []))
            result.status = Status.DONE

    plans = list(process(plan, names, "Checked", len(names)))
    report = Report(app, action.verb, action.past, action.skipped, failures + [result for _, _, result in plans])
    changes = [planned for planned in plans if planned[2].status is Status.PLANNED]
    if changes and not flags["preview"]:
        loss = f"This permanently {action.verb}s {count_secrets(len(changes))} below {folder.location.path}/."
        has_flag = bool(flags.get("permanent"))
        report.confirm(yes=flags["yes"], loss=loss if action.is_permanent else "", flag="-permanent", has_flag=has_flag)
        with showing_if_unfinished(lambda: action.show(report)):
            for _ in process(apply, changes, action.past, len(changes)):
                pass
    action.show(report)
    report.require_complete()


def _describe_versions(result: Result, versions: list[_Details]) -> None:
    numbers = [version["version"] for version in versions]
    result.facts["versions"] = numbers
    result.description = f"version{'s' if len(numbers) > 1 else ''} {', '.join(map(str, numbers))}"
    if not numbers:
        result.status = Status.SKIPPED
    elif result.action == "undelete":
        result.facts["deletion_time"] = versions[0]["deletion_time"]
        result.description += f", deleted at {versions[0]['deletion_time']}"


def _read_deletion_times(folder: Folder, name: str, previewed: list[int]) -> list[datetime]:
    """Return when the previewed version or a later one was deleted, by the cluster's clock; nothing if unknown."""
    with contextlib.suppress(HoldfastError):
        versions = folder.read_details(name)["versions"]
        deleted = [version for version in versions if version["version"] >= previewed[0] and not version["has_value"]]
        return [datetime.fromisoformat(when) for version in deleted if (when := version["deletion_time"])]
    return []
