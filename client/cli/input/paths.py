"""Checks a path for the spellings that an empty variable leaves behind, before anything normalizes them away."""

import enum
import re
from typing import TYPE_CHECKING

from holdfast.client.cli.differences import Difference
from holdfast.client.cli.invocation import has_stray_slash
from holdfast.client.cli.output.formats import plain
from holdfast.client.local_errors import LocalError

if TYPE_CHECKING:
    from holdfast.client.cli.app import App


class PathUse(enum.Enum):
    """What a command does with a path."""

    READ = enum.auto()
    """It reads one secret."""
    LIST = enum.auto()
    """It lists, searches or exports a folder or a mount."""
    CHANGE = enum.auto()
    """It changes one secret."""
    RECURSIVE = enum.auto()
    """It changes or deletes everything below the path."""
    REVOCATION = enum.auto()
    """It revokes everything below the path. No slash stops it."""


def check_paths(app: App, use: PathUse, *paths: str, mount: str = "", folder_flag: str = "") -> None:
    """Raise LocalError for a path that the command does not take, and report those that are doubtful.

    mount: the value of -mount. folder_flag: the flag that selects a folder, if otherwise a final slash does.
    """
    if app.follows(Difference.PATHS):
        return
    has_mount = bool(mount.strip("/"))
    for path in paths:
        if use is PathUse.RECURSIVE:
            _require_segments(path, mount if has_mount else "")
        elif use is PathUse.REVOCATION:
            _require_segments(re.sub("/+", "/", path), "")
    if use is PathUse.RECURSIVE or (use is PathUse.CHANGE and not has_mount):
        _check_mount(app, mount)
    doubtful = {path: flaw for path in paths if (flaw := _find_flaw(use, path, has_mount=has_mount))}
    if not doubtful:
        return
    from holdfast.client.cli.doubtful import Reaction, report_doubtful

    flaws = " and ".join(f"{plain(path)} {flaw}" for path, flaw in doubtful.items())
    spellings = " and ".join(_spell(path, mount) for path in doubtful)
    report_doubtful(
        app,
        f"the path {flaws}, as if a variable were empty",
        f"if that is deliberate, write {spellings}{f', with {folder_flag}' if folder_flag else ''}",
        Reaction.WARN if use is PathUse.REVOCATION else Reaction.CONFIRM,
    )


def check_changed_name(name: str) -> None:
    """Raise LocalError if the name of a secret or a policy that a command changes ends in a slash or has `//`."""
    if name.rstrip().endswith("/") or "//" in name:
        flaw = "has an empty segment" if "//" in name else "ends in a slash"
        raise LocalError(
            f"{plain(name)} {flaw}, as if a variable were empty. If that is deliberate, write {_spell(name, '')}."
            " Nothing was done.",
            field="path",
        )


def check_api_path(app: App, path: str) -> str:
    """Return the path that `write`, `patch` or `delete` sends. The node decides on a final slash.

    Raises LocalError for `//`, except in a revocation, a seal, a login or a renewal.
    """
    if "//" not in path:
        return path
    from holdfast.client.cli.requests.consequences import Consequence, find_consequence

    if find_consequence(app.command, {"path": path}) is Consequence.CHANGES:
        check_changed_name(path)
    return re.sub("/+", "/", path)


def describe_stray_slash(name: str, value: str, *, instead_of_nothing: str) -> tuple[str, str]:
    """Return the problem and the advice for a flag or a variable whose value has an empty segment.

    instead_of_nothing: the advice if the value has only slashes.
    """
    spelling = plain("/".join(filter(None, value.strip().split("/"))))
    return (
        f"{name}={plain(value)} has a stray slash, as if a variable were empty",
        f"if that is deliberate, {f'write {name}={spelling}' if spelling else instead_of_nothing}",
    )


def _check_mount(app: App, mount: str) -> None:
    if has_stray_slash(mount):
        from holdfast.client.cli.doubtful import Reaction, report_doubtful

        problem, advice = describe_stray_slash("-mount", mount, instead_of_nothing="omit -mount")
        report_doubtful(app, problem, advice, Reaction.CONFIRM)


def _require_segments(path: str, mount: str) -> None:
    """Raise LocalError if the path is empty or has an empty segment."""
    if not (path if mount else path.strip("/")):
        advice = f"To select the whole mount, write {_spell(path, mount)}" if mount else "Check the variables in it"
        raise LocalError(f"the path is empty. {advice}. Nothing was done.", field="path")
    for text in (path, mount):
        if "//" in text:
            raise LocalError(
                f"the path {plain(text)} has an empty segment. Check the variables in it. Nothing was done.",
                field="path",
            )


def _find_flaw(use: PathUse, path: str, *, has_mount: bool) -> str:
    """Return what makes a path doubtful, as the predicate of a sentence, or "" if nothing does."""
    is_recursive = use is PathUse.RECURSIVE
    if use in (PathUse.READ, PathUse.LIST, PathUse.REVOCATION) and "//" in path:
        return "has an empty segment"
    if (is_recursive or use is PathUse.REVOCATION) and path.endswith("/"):
        return "ends in a slash"
    lists_mount = use is PathUse.LIST and path == "/"
    if path.startswith("/") and (has_mount or is_recursive) and not lists_mount:
        return "begins with a slash"
    return ""


def _spell(path: str, mount: str) -> str:
    """Return the unambiguous spelling of a path."""
    return plain(re.sub("/+", "/", path).strip("/") or f"{mount.strip('/')} without -mount")
