"""Compares the secrets below two folders, as the web UI does. What cannot be read is never reported as missing."""

from collections.abc import Iterator, Mapping
from dataclasses import dataclass, field, replace
from functools import partial
from typing import Any

from holdfast.client.cli.kv.comparing.keys import Kind, Mismatch, compare_keys
from holdfast.client.cli.kv.folders.folder import Folder, process
from holdfast.client.cli.kv.paths import short_path_hint
from holdfast.client.cli.project.layers import read_secret
from holdfast.proto.errors import FailedPrecondition, HoldfastError, NotFound, PermissionDenied

type _Sides = tuple[Folder, Folder]
type _Listed = tuple[bool, ...]
"""Whether each of the two folders lists a name."""


@dataclass
class Comparison:
    """The result of comparing two sides."""

    mismatches: list[Mismatch] = field(default_factory=list)
    matching: int = 0
    """The number of secrets without a mismatch."""
    failures: dict[str, str] = field(default_factory=dict)
    """Why each path could not be compared."""
    is_filtered: bool = False
    """A list filter may have hidden a secret on both sides."""


def compare_folders(folders: _Sides, *, keys_only: bool) -> Comparison:
    """Compare two folders at every depth. One that lists nothing is a failure, because its path may be misspelled."""
    total = Comparison()
    secrets = list(_walk(folders, "", (True, True), total))
    for part in process(partial(_compare_secret, folders, keys_only=keys_only), secrets, "Comparing", len(secrets)):
        total.mismatches += part.mismatches
        total.matching += part.matching
        total.failures |= part.failures
    return total


def _walk(folders: _Sides, prefix: str, listed: _Listed, total: Comparison) -> Iterator[tuple[str, _Listed]]:
    """Yield the secrets of either side, and record in `total` the subfolders that cannot be listed."""
    sides: list[set[str]] = []
    for folder, is_listed in zip(folders, listed, strict=True):
        path = f"{folder.locate(prefix).path}/"
        try:
            names, may_hide = folder.list_keys(prefix) if is_listed else ([], False)
        except (PermissionDenied, FailedPrecondition) as error:
            total.failures[path] = _describe(error)
            continue
        if not prefix and not names:
            total.failures[path] = f"no secrets are listed here. {short_path_hint(folder.location)}".rstrip()
        total.is_filtered |= may_hide and bool(names)
        sides.append(set(names))
    if len(sides) < len(folders):
        return
    for name in sorted(sides[0] | sides[1]):
        with_name = tuple(name in side for side in sides)
        if name.endswith("/"):
            yield from _walk(folders, name, with_name, total)
        else:
            yield name, with_name


def _compare_secret(folders: _Sides, secret: tuple[str, _Listed], *, keys_only: bool) -> Comparison:
    """Compare one secret. The side that does not list it is read too, because a list filter can omit one."""
    name, listed = secret
    result = Comparison()
    sides: list[Mapping[str, Any] | None] = []
    may_be_hidden = False
    for folder, is_listed in zip(folders, listed, strict=True):
        try:
            sides.append(_read(folder, name, keys_only=keys_only))
        except (PermissionDenied, FailedPrecondition) as error:
            if is_listed or not isinstance(error, PermissionDenied):
                result.failures[folder.locate(name).path] = _describe(error)
            may_be_hidden = True
            sides.append(None)
    first, second = sides
    if result.failures:
        return result
    if first is not None and second is not None:
        result.mismatches = [replace(mismatch, secret=name) for mismatch in compare_keys(first, second)]
        result.matching = int(not result.mismatches)
    elif first is not None or second is not None:
        kind = Kind.ADDED if first is None else Kind.REMOVED
        result.mismatches = [Mismatch(kind, secret=name, may_be_hidden=may_be_hidden)]
    return result


def _read(folder: Folder, name: str, *, keys_only: bool) -> Mapping[str, Any] | None:
    """Return a secret's data, or None if it is missing or deleted."""
    if not keys_only:
        return folder.read(name).data
    try:
        return read_secret(folder.client, folder.locate(name), keys_only=True).data
    except NotFound:
        return None


def _describe(error: HoldfastError) -> str:
    access = getattr(error, "access", "")
    return f"permission denied: {access}" if access else error.message
