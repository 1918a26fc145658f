"""Compares objects in two stores, and records the result without any of their values."""

from __future__ import annotations

import hashlib
from collections import Counter
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from concurrent.futures import Executor
from dataclasses import dataclass, field
from datetime import datetime, timedelta
from itertools import islice
from typing import Any

from holdfast.client.migration.verification.reported import ReportedObjects
from holdfast.client.migration.verification.stores import Data, Store
from holdfast.common import json_codec
from holdfast.common.migration.findings import Finding, Severity
from holdfast.proto.errors import HoldfastError, Unauthenticated, Unavailable

_PENDING_MAX = 256
"""The number of objects that are queued for the threads at a time."""

_PROGRESS_EVERY = 256
_ABSENT = object()
_Pair = tuple[Data | None, Data | None]

_TIME_TOLERANCE = timedelta(seconds=1)
"""Holdfast stores TTLs in whole seconds."""

Describe = Callable[[Store, str], Data | None]
"""Returns the properties of a named object that must be equal in both stores; None if the store lacks the object."""


@dataclass
class Result:
    """The outcome of a verification."""

    compared: Counter[str] = field(default_factory=Counter)
    """The number of objects of each kind."""
    differences: list[Finding] = field(default_factory=list)
    reported: list[Finding] = field(default_factory=list)
    """The differences that the import's report explains. They do not fail the verification."""

    def merge(self, other: Result) -> None:
        """Add the outcome of another comparison of the same objects, or of some of them."""
        self.compared |= other.compared
        for own, more in ((self.differences, other.differences), (self.reported, other.reported)):
            listed = {(item.kind, item.name) for item in own}
            own += [item for item in more if (item.kind, item.name) not in listed]


class Recorder:
    """Builds a `Result`. progress: receives the number of objects compared so far."""

    def __init__(self, pool: Executor, progress: Callable[[int], None], reported: ReportedObjects) -> None:
        self.result = Result()
        self._pool = pool
        self._progress = progress
        self.reported = reported
        self._count = 0

    def compare_each(
        self, kind: str, prefix: str, names: Iterable[str], read: Callable[[str], _Pair], *, base: str | None = None
    ) -> None:
        """Compare objects concurrently. read: returns an object's properties in the source and in the cluster."""

        def read_confirmed(name: str) -> _Pair | HoldfastError:
            try:
                pair = read(name)  # a difference is read again, because a token can expire between the two reads
                return read(name) if (pair[0] is None) != (pair[1] is None) or _find_changed(*pair) else pair
            except (Unavailable, Unauthenticated):
                raise
            except HoldfastError as error:
                return error

        remaining = iter(names)
        while chunk := list(islice(remaining, _PENDING_MAX)):
            for name, outcome in zip(chunk, self._pool.map(read_confirmed, chunk), strict=True):
                if isinstance(outcome, HoldfastError):
                    self.result.compared[kind] += 1
                    self.fail(kind, prefix + name, f"cannot be compared: {outcome.message}")
                else:
                    self.record(kind, prefix, name, *outcome, base=base)

    def record(
        self,
        kind: str,
        prefix: str,
        name: str,
        source: Data | None,
        target: Data | None,
        *,
        base: str | None = None,
        exact: bool = False,
    ) -> None:
        """Compare the properties that the source has for one object. None stands for a missing object.

        prefix: precedes the name in the result. base: precedes it in the import's report, if that differs.
        exact: a property that only the cluster has is a difference too.
        """
        self.result.compared[kind] += 1
        self._count += 1
        if self._count % _PROGRESS_EVERY == 0:
            self._progress(self._count)
        if source == target:
            return
        if source is None:
            problem, is_reported = "only in Holdfast", False
        elif target is None:
            names = (prefix + name, (prefix if base is None else base) + name.replace(":", "-"))
            is_accessor = kind in ("token", "secret ID")
            problem = "only in Vault"
            is_reported = self.reported.explains_absence(kind, (*names, name) if is_accessor else names)
        elif changed := _find_changed({**dict.fromkeys(target, _ABSENT), **source} if exact else source, target):
            problem = f"differs in {', '.join(changed)}"
            is_reported = self.reported.explains_change(kind, prefix + name, changed)
        else:
            return
        found = self.result.reported if is_reported else self.result.differences
        found.append(Finding(Severity.DIFFERENT, kind, prefix + name, problem))

    def fail(self, kind: str, name: str, problem: str) -> None:
        """Record a difference."""
        self.result.differences.append(Finding(Severity.DIFFERENT, kind, name, problem))


class Comparison:
    """Compares the objects of two stores.

    samples: by kind and prefix, the only names to compare. The other objects of that kind are not even listed.
    """

    def __init__(
        self, source: Store, target: Store, recorder: Recorder, samples: Mapping[tuple[str, str], Sequence[str]]
    ) -> None:
        self.source = source
        self.target = target
        self.fail = recorder.fail
        self.reported = recorder.reported
        self._recorder = recorder
        self._samples = samples

    def compare(
        self, kind: str, prefix: str, names: Iterable[str], describe: Describe, *, base: str | None = None
    ) -> None:
        """Compare the named objects. See `Recorder.record` for `prefix` and `base`."""

        def read(name: str) -> _Pair:
            source, target = describe(self.source, name), describe(self.target, name)
            return source if source is None or target is None else {**dict.fromkeys(target), **source}, target

        if (kind, prefix) in self._samples:
            names = dict.fromkeys(self._samples[kind, prefix])
        self._recorder.compare_each(kind, prefix, names, read, base=base)

    def list_both(self, kind: str, path: str) -> Sequence[str]:
        """Return the keys under a path in either store. A failure is recorded as a difference."""
        try:
            return sorted({*self.source.list_keys(path), *self.target.list_keys(path)})
        except (Unavailable, Unauthenticated):
            raise
        except HoldfastError as error:
            self.fail(kind, path, f"cannot be listed: {error.message}")
            return ()

    def walk_both(self, kind: str, path: str, folder: str = "") -> Iterator[str]:
        """Yield the keys at any depth under a path, which ends with a slash, in either store."""
        for key in self.list_both(kind, path + folder):
            if key.endswith("/"):
                yield from self.walk_both(kind, path, folder + key)
            else:
                yield folder + key


def _find_changed(source: Data | None, target: Data | None) -> list[str]:
    if source is None or target is None:
        return []
    return [name for name, value in source.items() if not _is_equal(value, target.get(name))]


def _is_equal(source: Any, target: Any) -> bool:
    if isinstance(source, datetime) and isinstance(target, datetime):
        return abs(source - target) <= _TIME_TOLERANCE
    if isinstance(source, str) and isinstance(target, frozenset):  # an old record has a list as one string
        return {item.strip() for item in source.split(",")} == target
    return bool(source == target)


def digest(value: object) -> bytes:
    """Return the SHA-256 of a JSON value, regardless of the order of its keys."""
    return hashlib.sha256(json_codec.canonical(value).encode(errors="surrogatepass")).digest()


def select(data: Data | None, *names: str) -> dict[str, Any] | None:
    """Return some fields of a response in a comparable form: lists are sets, times are parsed, and empty is None."""
    if data is None:
        return None
    selected = {name: data.get(name) or None for name in names}
    for name, value in selected.items():
        if isinstance(value, list):
            selected[name] = frozenset(value)
        elif isinstance(value, str) and name.endswith("_time"):
            selected[name] = None if value.startswith("0001-") else datetime.fromisoformat(value)
    return selected
