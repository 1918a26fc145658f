"""Compares objects in two stores, and records the result without any of their values."""

from __future__ import annotations

import hashlib
from collections import Counter
from collections.abc import Callable, Iterable, Iterator, Sequence
from concurrent.futures import Executor
from dataclasses import dataclass, field
from datetime import datetime, timedelta
from itertools import islice
from typing import Any

from holdfast.client.migration.verification.stores import Data, Store
from holdfast.common import json_codec
from holdfast.proto.errors import HoldfastError, Unauthenticated, Unavailable

_PENDING_MAX = 256
"""The number of objects that are queued for the threads at a time."""

_TIME_TOLERANCE = timedelta(seconds=1)
"""Holdfast stores TTLs in whole seconds."""

Describe = Callable[[Store, str], Data | None]
"""Returns the properties of a named object that must be equal in both stores; None if the store lacks the object."""


@dataclass(frozen=True)
class Difference:
    """An object that differs, or that could not be compared."""

    kind: str
    name: str
    problem: str


@dataclass
class Result:
    """The outcome of a verification. compared: the number of objects of each kind."""

    compared: Counter[str] = field(default_factory=Counter)
    differences: list[Difference] = field(default_factory=list)


class Comparison:
    """Compares objects concurrently. progress: receives the number of objects compared so far."""

    def __init__(self, source: Store, target: Store, pool: Executor, progress: Callable[[int], None]) -> None:
        self.source = source
        self.target = target
        self.result = Result()
        self._pool = pool
        self._progress = progress

    def compare(self, kind: str, prefix: str, names: Iterable[str], describe: Describe) -> None:
        """Compare the named objects. prefix: precedes each name in the report."""
        remaining = iter(names)
        while chunk := list(islice(remaining, _PENDING_MAX)):
            problems = self._pool.map(lambda name: self._find_problem(describe, name), chunk)
            for name, problem in zip(chunk, problems, strict=True):
                self.result.compared[kind] += 1
                if problem:
                    self.fail(kind, prefix + name, problem)
            self._progress(self.result.compared.total())

    def fail(self, kind: str, name: str, problem: str) -> None:
        """Record a difference."""
        self.result.differences.append(Difference(kind, name, problem))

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

    def _find_problem(self, describe: Describe, name: str) -> str:
        """Compare one object. A difference is confirmed, because a token can expire between the two reads."""

        def compare_once() -> str:
            return _explain(describe(self.source, name), describe(self.target, name))

        try:
            return compare_once() and compare_once()
        except (Unavailable, Unauthenticated):
            raise
        except HoldfastError as error:
            return f"cannot be compared: {error.message}"


def _explain(source: Data | None, target: Data | None) -> str:
    if source is None or target is None:
        return "" if source is target else "only in Holdfast" if source is None else "only in Vault"
    names = [name for name in {**source, **target} if not _is_equal(source.get(name), target.get(name))]
    return f"differs in {', '.join(names)}" if names else ""


def _is_equal(source: Any, target: Any) -> bool:
    if isinstance(source, datetime) and isinstance(target, datetime):
        return abs(source - target) <= _TIME_TOLERANCE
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
