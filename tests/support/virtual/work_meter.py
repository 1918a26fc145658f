"""Counts the storage steps and authorizations of a simulated node, by task and by subject."""

import asyncio
import re
from bisect import bisect_left
from collections import Counter
from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import suppress
from typing import Any

import pytest
from support.node.memory_store import MemoryStore

from holdfast.core.policy.acl import Acl
from holdfast.proto.errors import Corruption
from holdfast.storage.barrier import Barrier
from holdfast.storage.keys import KeyClass, segment_at

_RECORDS = b"d"
"""The store's prefix for the table of records."""


def _task_name() -> str:
    task = asyncio.current_task()
    return "callback" if task is None else re.sub(r"^Task-\d+$", "request", task.get_name())


class WorkMeter:
    """A step is a lookup, a seek or a key that a scan passes. As in RocksDB, scans pass deleted keys too."""

    def __init__(self, monkeypatch: pytest.MonkeyPatch) -> None:
        self._steps: Counter[tuple[str, bytes]] = Counter()
        self.authorizations: Counter[tuple[str, str]] = Counter()
        self._tombstones: list[bytes] = []
        scan = MemoryStore.scan

        def observe(owner: type, name: str, observer: Callable[..., None]) -> None:
            original = getattr(owner, name)

            def observed(instance: Any, *arguments: Any, **named: Any) -> Any:
                observer(*arguments, **named)
                return original(instance, *arguments, **named)

            monkeypatch.setattr(owner, name, observed)

        observe(MemoryStore, "get", lambda key: self._count([key]))
        observe(MemoryStore, "write", self._note_write)
        observe(Acl, "decide", lambda _access: self.authorizations.update([(_task_name(), "authorizations")]))
        monkeypatch.setattr(MemoryStore, "scan", lambda store, *span: self._scan(scan(store, *span), *span))
        monkeypatch.setattr(MemoryStore, "seek", lambda store, *span: next(store.scan(*span), None))

    def reset(self) -> None:
        self._steps.clear()
        self.authorizations.clear()

    def totals(self, barrier: Barrier, subject_of: Callable[[str], str]) -> Counter[tuple[str, str]]:
        """Return the work since `reset`. subject_of: takes a storage path without its class."""
        totals = self.authorizations.copy()
        for (task, key), steps in self._steps.items():
            totals[task, subject_of(_path_of(barrier, key))] += steps
        return totals

    def _count(self, keys: Iterable[bytes]) -> None:
        for key in keys:
            if key.startswith(_RECORDS):
                self._steps[_task_name(), key.removeprefix(_RECORDS)] += 1

    def _note_write(self, puts: Sequence[tuple[bytes, bytes]], deletes: Sequence[bytes] = ()) -> None:
        self._count([*(key for key, _ in puts), *deletes])
        if deletes:
            self._tombstones = sorted({*self._tombstones, *deletes})

    def _scan(
        self, entries: Iterator[tuple[bytes, bytes]], start: bytes, end: bytes | None = None
    ) -> Iterator[tuple[bytes, bytes]]:
        self._count([start])
        for key, value in entries:
            self._count([*self._tombstones_between(start, key), key])
            start = key
            yield key, value
        self._count(self._tombstones_between(start, end or b"\xff"))

    def _tombstones_between(self, start: bytes, end: bytes) -> list[bytes]:
        return self._tombstones[bisect_left(self._tombstones, start) : bisect_left(self._tombstones, end)]


def _path_of(barrier: Barrier, key: bytes) -> str:
    """Decrypt a key. The start of a scan may end in bytes that are not a name."""
    parent = key[:1]
    if parent == KeyClass.CLUSTER.value:
        return "cluster"
    names: list[str] = []
    with suppress(ValueError, Corruption):
        while parent != key:
            segment = segment_at(key, len(parent))
            names += barrier.open_segments(parent, [segment])
            parent += segment
    return "/".join(names)
