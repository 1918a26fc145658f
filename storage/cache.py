"""A cache of values computed from stored records, invalidated when one of those records changes.

Each record is watched before it is read. An apply marks the watches of the records that it changed, and a value is
valid as long as none of its watches is marked, which also covers a change during the computation. A cached value is
therefore never older than this node's applied state. As with the records themselves, only a read barrier or a proposal
shows that this state is current.
"""

from __future__ import annotations

from collections import OrderedDict
from collections.abc import Awaitable, Callable, Hashable, Sequence
from typing import Any
from weakref import WeakValueDictionary

from holdfast.storage.folder_cache import FolderCache

VALUES_MAX = 28_000
"""The maximum number of cached values: two per secret read, about 80 MiB. The oldest is evicted first."""

SEALED_MAX = 16_384
"""The maximum number of records cached in their encrypted form. The oldest is evicted first."""

_SEALED_BYTES_MAX = 1024
"""The maximum size of a record that is cached in its encrypted form, which limits that cache to 20 MiB."""


class Watch:
    """Tracks whether a record has changed since it was read. `revision` is 0 if the record does not exist."""

    __slots__ = ("__weakref__", "changed", "key", "revision")

    def __init__(self, key: bytes) -> None:
        self.key = key
        self.revision = 0
        self.changed = False

    def __repr__(self) -> str:
        return f"<Watch revision={self.revision} changed={self.changed}>"


class CachedValue:
    """A value and the watches of the records that it was computed from."""

    __slots__ = ("valid_at", "value", "watches")

    def __init__(self, value: Any, watches: Sequence[Watch]) -> None:
        self.valid_at = -1
        """The value of `RecordCache.applies` when this value was last found valid."""
        self.value = value
        self.watches = watches

    @property
    def is_valid(self) -> bool:
        """Whether none of the records has changed."""
        for watch in self.watches:  # noqa: SIM110 - asked several times a request, and a generator costs thrice as much
            if watch.changed:
                return False
        return True

    def __repr__(self) -> str:
        return f"<CachedValue of {len(self.watches)} records>"


class RecordCache:
    """The cache of one node.

    Call `applied` on every apply, before its changes become visible. Call `forget` when the whole state is replaced or
    the keys are dropped.
    """

    def __init__(self, *, values_max: int = VALUES_MAX) -> None:
        self._values_max = values_max
        self._values: OrderedDict[Hashable, CachedValue] = OrderedDict()
        self._watches: WeakValueDictionary[bytes, Watch] = WeakValueDictionary()
        self._sealed: OrderedDict[bytes, bytes] = OrderedDict()
        self.folders = FolderCache()
        self.applies = 0
        """Counts state changes. All reads made while it has the same value see the same state."""

    def applied(self, _index: int, changed: Sequence[bytes]) -> None:
        """Invalidate the changed records. This is a Consensus listener."""
        self.applies += 1
        self.folders.applied(changed)
        for key in changed:
            self._sealed.pop(key, None)
            watch = self._watches.pop(key, None)
            if watch is not None:
                watch.changed = True

    async def sealed(
        self, keys: Sequence[bytes], read: Callable[[Sequence[bytes]], Awaitable[Sequence[bytes | None]]]
    ) -> Sequence[bytes | None]:
        """Return records in their encrypted form, calling `read` for those that are not cached."""
        values = [*map(self._sealed.get, keys)]
        if None not in values:
            return values
        indexes = [index for index, value in enumerate(values) if value is None]
        applies, missing = self.applies, await read([keys[index] for index in indexes])
        for index, value in zip(indexes, missing, strict=True):
            values[index] = value
            if value is not None and len(value) <= _SEALED_BYTES_MAX and applies == self.applies:
                self._sealed[keys[index]] = value
        while len(self._sealed) > SEALED_MAX:
            self._sealed.popitem(last=False)
        return values

    def watch(self, key: bytes) -> Watch:
        """Return the watch of a record. Call this before reading the record."""
        watch = self._watches.get(key)
        if watch is None:
            watch = self._watches[key] = Watch(key)
        return watch

    def find(self, name: Hashable) -> CachedValue | None:
        """Return the value cached under a name if it is still valid, otherwise None."""
        cached = self._values.get(name)
        if cached is None or cached.valid_at == self.applies:
            return cached
        if cached.is_valid:
            cached.valid_at = self.applies
            return cached
        del self._values[name]
        return None

    def keep(self, name: Hashable, kept: CachedValue) -> None:
        """Cache a value if it is still valid. An invalid one would never be found, and would survive sealing."""
        if not kept.is_valid:
            return
        if len(self._values) >= self._values_max:
            self._values.popitem(last=False)
        self._values[name] = kept

    def forget(self) -> None:
        """Invalidate all values, including those in use or being computed."""
        self.applies += 1
        for watch in self._watches.values():
            watch.changed = True
        self._watches.clear()
        self.folders.forget()
        self._values.clear()
        self._sealed.clear()

    def __len__(self) -> int:
        return len(self._values)

    def __repr__(self) -> str:
        return f"<RecordCache values={len(self._values)} watches={len(self._watches)}>"
