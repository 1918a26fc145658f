"""Compares objects in two stores, and records the result without any secret value."""

from collections import Counter
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from concurrent.futures import Executor
from dataclasses import dataclass, field
from itertools import islice

from holdfast.client.migration.verification.reported import ReportedObjects
from holdfast.client.migration.verification.stores import Data, Store
from holdfast.client.migration.verification.values import format_values
from holdfast.common.migration.findings import Finding, Severity
from holdfast.common.migration.properties import find_changed
from holdfast.proto.errors import HoldfastError, Unauthenticated, Unavailable

ONLY_IN_HOLDFAST = "only in Holdfast"

_PENDING_MAX = 256
"""The number of objects that are queued for the threads at a time."""

_PROGRESS_EVERY = 256
_ABSENT = object()
Pair = tuple[Data | None, Data | None]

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
    values: dict[tuple[str, str], dict[str, str]] = field(default_factory=dict)
    """By kind and name, a line for each differing property. An object that one side lacks has none."""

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
        self, kind: str, prefix: str, names: Iterable[str], read: Callable[[str], Pair], *, base: str | None = None
    ) -> None:
        """Compare objects concurrently. read: returns an object's properties in the source and in the cluster."""

        def read_confirmed(name: str) -> Pair | HoldfastError:
            try:
                pair = read(name)  # a difference is read again, because a token can expire between the two reads
                return read(name) if (pair[0] is None) != (pair[1] is None) or find_changed(*pair) else pair
            except Unavailable, Unauthenticated:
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
        names = (prefix + name, (prefix if base is None or not name else base) + name.replace(":", "-"))
        values = {}
        if source is None:
            finding = Finding(Severity.DIFFERENT, kind, prefix + name, ONLY_IN_HOLDFAST)
            is_reported = False
        elif target is None:
            is_accessor = kind in ("token", "secret ID")
            finding = Finding(Severity.DIFFERENT, kind, prefix + name, "only in Vault")
            is_reported = self.reported.explains_absence(kind, (*names, name) if is_accessor else names)
        elif changed := find_changed({**dict.fromkeys(target, _ABSENT), **source} if exact else source, target):
            values = {key: format_values(kind, key, source.get(key), target.get(key)) for key in changed}
            finding = describe_change(kind, prefix + name, values)
            is_reported = self.reported.explains_change(kind, prefix + name, changed)
            is_reported |= self.reported.explains_substitute(kind, names, changed)
        else:
            return
        self.result.values[kind, prefix + name] = values
        (self.result.reported if is_reported else self.result.differences).append(finding)

    def fail(self, kind: str, name: str, problem: str) -> None:
        """Record a difference."""
        self.result.differences.append(Finding(Severity.DIFFERENT, kind, name, problem))


def describe_change(kind: str, name: str, values: Mapping[str, str]) -> Finding:
    """Return the difference for some properties. Their values are no part of its ID."""
    return Finding(Severity.DIFFERENT, kind, name, f"differs in {', '.join(values)}", examples=tuple(values.values()))


def align_all(source: Data | None, target: Data | None) -> Pair:
    """Compare the properties that either side has."""
    return source if source is None or target is None else {**dict.fromkeys(target), **source}, target


def align_common(source: Data | None, target: Data | None) -> Pair:
    """Compare the properties that both sides have. Each product and release returns some of its own."""
    if source is None or target is None:
        return source, target
    return {name: value for name, value in source.items() if name in target}, target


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
        self,
        kind: str,
        prefix: str,
        names: Iterable[str],
        describe: Describe,
        *,
        base: str | None = None,
        align: Callable[[Data | None, Data | None], Pair] = align_all,
    ) -> None:
        """Compare the named objects. See `Recorder.record` for `prefix` and `base`."""

        def read(name: str) -> Pair:
            return align(describe(self.source, name), describe(self.target, name))

        if (kind, prefix) in self._samples:
            names = dict.fromkeys(self._samples[kind, prefix])
        self._recorder.compare_each(kind, prefix, names, read, base=base)

    def list_both(self, kind: str, path: str) -> Sequence[str]:
        """Return the keys under a path in either store. A failure is recorded as a difference."""
        try:
            return sorted({*self.source.list_keys(path), *self.target.list_keys(path)})
        except Unavailable, Unauthenticated:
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
