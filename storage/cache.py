"""A cache of values computed from stored records, invalidated when one of those records changes.

Each record is watched before it is read. An apply marks the watches of the records that it changed, and a value is
valid as long as none of its watches is marked, which also covers a change during the computation. A cached value is
therefore never older than this node's applied state. As with the records themselves, only a read barrier or a proposal
shows that this state is current.
"""

from collections import OrderedDict
from collections.abc import Awaitable, Callable, Hashable, Sequence
from dataclasses import dataclass
from typing import Any
from weakref import WeakValueDictionary

from holdfast.storage.folder_cache import FolderCache
from holdfast.storage.keys import ancestors_of
from holdfast.storage.shared_values import SharedValues

BUDGET_BYTES = 128 * 2**20
"""The default memory budget. Sizes are estimated from the records that a value was computed from."""

EXPANSION = 4
"""The approximate size of a parsed record, as a multiple of its stored size."""

_ENTRY_BYTES = 500
"""The approximate overhead of a cached value in bytes: its key, its bookkeeping and one record's change tracker."""

_ENGINE_SHARE = 4
"""Cached secrets engine data is evicted first while it uses more than 1/N of the memory budget. This is N."""

_SEALED_SHARE = 16
"""Records cached in their encrypted form may use 1/N of the memory budget, oldest evicted first. This is N."""

_SEALED_BYTES_MAX = 1024
"""The maximum size of a record that is cached in its encrypted form."""

_SEALED_ENTRY_BYTES = 200

_CANDIDATES_MAX = 8192
"""The number of names that a full cache remembers, to admit their values when they are needed again."""

_SECOND_CHANCES_MAX = 32
"""The number of recently used values that one insertion may skip when it evicts."""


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
    """A value and the watches of the records that it was computed from.

    size_bytes: the approximate size of the value alone.
    of_engine: whether the value describes an engine's data, such as one secret, or is only a step towards another
        cached value. There are too many to cache them all, so they must not displace tokens and policies.
    """

    __slots__ = ("of_engine", "size_bytes", "used", "valid_at", "value", "watches")

    def __init__(self, value: Any, watches: Sequence[Watch], size_bytes: int = 0, *, of_engine: bool = False) -> None:
        self.size_bytes = _ENTRY_BYTES + 8 * len(watches) + size_bytes
        self.of_engine = of_engine
        self.used = False
        self.valid_at = -1
        """The cache's count of state changes (`RecordCache.applies`) when this value was last found valid."""
        self.value = value
        self.watches = watches

    @property
    def is_valid(self) -> bool:
        """Whether none of the records that the cached value was computed from has changed."""
        for watch in self.watches:  # noqa: SIM110 - asked several times a request, and a generator costs thrice as much
            if watch.changed:
                return False
        return True

    def __repr__(self) -> str:
        return f"<CachedValue of {len(self.watches)} records>"


class _EvictionQueue:
    """Cached values, oldest first, and their total size."""

    __slots__ = ("size_bytes", "values")

    def __init__(self) -> None:
        self.values: OrderedDict[Hashable, CachedValue] = OrderedDict()
        self.size_bytes = 0


@dataclass(slots=True)
class CacheCounts:
    """How often a cache's values were looked up and added."""

    hits: int = 0
    misses: int = 0
    insertions: int = 0


class RecordCache:
    """The cache of one node.

    Call `applied` on every apply, before its changes become visible. Call `clear` when the whole state is replaced or
    the keys are dropped.

    budget_bytes: the approximate limit on the memory of all cached values. The oldest value that was not used since the
        previous eviction pass is evicted first.
    """

    def __init__(self, *, budget_bytes: int = BUDGET_BYTES, counts: CacheCounts | None = None) -> None:
        self._counts = counts or CacheCounts()
        self._sealed_bytes_max = budget_bytes // _SEALED_SHARE
        self._value_bytes_max = budget_bytes - self._sealed_bytes_max
        self._nearly_full_bytes = self._value_bytes_max * 31 // 32
        self._values: dict[Hashable, CachedValue] = {}
        self._core, self._engines = _EvictionQueue(), _EvictionQueue()
        self._sealed_bytes = 0
        self._candidates: set[int] = set()
        self._watches: WeakValueDictionary[bytes, Watch] = WeakValueDictionary()
        self._folder_watches: WeakValueDictionary[bytes, Watch] = WeakValueDictionary()
        self._sealed: OrderedDict[bytes, bytes] = OrderedDict()
        self.folders = FolderCache()
        self.shared_values = SharedValues()
        self.applies = 0
        """Counts state changes. All reads made while it has the same value see the same state."""

    def applied(self, _index: int, changed: Sequence[bytes]) -> None:
        """Invalidate the changed records. This is a Consensus listener."""
        self.applies += 1
        self.folders.applied(changed)
        for key in changed:
            self._drop_sealed(key)
            watch = self._watches.pop(key, None)
            if watch is not None:
                watch.changed = True
        if self._folder_watches:
            for folder in {folder for key in changed for folder in ancestors_of(key)}:
                if (watch := self._folder_watches.pop(folder, None)) is not None:
                    watch.changed = True

    async def sealed(
        self,
        keys: Sequence[bytes],
        read: Callable[[Sequence[bytes]], Awaitable[Sequence[bytes | None]]],
        bytes_max: int,
    ) -> Sequence[bytes | None]:
        """Return records in their encrypted form, calling `read` for those that are not cached.

        bytes_max: a larger record is returned empty, and is not read again until it changes. It must not vary.
        """
        found = {key: self._sealed.get(key) for key in keys}
        if None in found.values():
            applies = self.applies
            missing = [key for key, value in found.items() if value is None]
            for key, stored in zip(missing, await read(missing), strict=True):
                if stored is None:
                    continue
                value = found[key] = stored if len(stored) <= bytes_max else b""
                if len(value) <= _SEALED_BYTES_MAX and applies == self.applies and key not in self._sealed:
                    self._sealed[key] = value
                    self._sealed_bytes += _SEALED_ENTRY_BYTES + len(key) + len(value)
            while self._sealed_bytes > self._sealed_bytes_max:
                self._drop_sealed(next(iter(self._sealed)))
        return [*map(found.get, keys)]

    def _drop_sealed(self, key: bytes) -> None:
        if (value := self._sealed.pop(key, None)) is not None:
            self._sealed_bytes -= _SEALED_ENTRY_BYTES + len(key) + len(value)

    def watch(self, key: bytes) -> Watch:
        """Return the object that tracks whether a record changes. Call this before reading the record."""
        watch = self._watches.get(key)
        if watch is None:
            watch = self._watches[key] = Watch(key)
        return watch

    def watch_folder(self, key: bytes) -> Watch:
        """Like `watch`, for every record below a key. The result cannot become a precondition."""
        return self._folder_watches.setdefault(key, Watch(key))

    def find(self, name: Hashable) -> CachedValue | None:
        """Return the value cached under a name if it is still valid, otherwise None."""
        cached = self._values.get(name)
        if cached is None:
            self._counts.misses += 1
            return None
        if cached.valid_at != self.applies:
            if not cached.is_valid:
                self._drop(name)
                self._counts.misses += 1
                return None
            cached.valid_at = self.applies
        cached.used = True
        self._counts.hits += 1
        return cached

    def value(self, name: Hashable) -> Any:
        """Like `find`, but return only the value."""
        cached = self._values.get(name)
        if cached is None:
            self._counts.misses += 1
            return None
        if cached.valid_at != self.applies:
            return None if self.find(name) is None else cached.value
        cached.used = True
        self._counts.hits += 1
        return cached.value

    def admits(self, name: Hashable) -> bool:
        """Return whether an `of_engine` value should be cached: there is room, or it was recently needed before.

        When reads are spread over more secrets than fit, most values would be evicted before their first use.
        """
        if self._core.size_bytes + self._engines.size_bytes < self._nearly_full_bytes:
            return True
        if (candidate := hash(name)) in self._candidates:
            return True
        if len(self._candidates) >= _CANDIDATES_MAX:
            self._candidates.clear()
        self._candidates.add(candidate)
        return False

    def keep(self, name: Hashable, kept: CachedValue) -> None:
        """Cache a value, unless it has already been invalidated.

        Sealing invalidates the values that are still being computed. Caching one of them afterwards would leave
        decrypted data in the memory of a sealed node.
        """
        if not kept.is_valid:
            return
        if name in self._values:
            self._drop(name)
        self._make_room(kept.size_bytes)
        queue = self._engines if kept.of_engine else self._core
        self._values[name] = queue.values[name] = kept
        queue.size_bytes += kept.size_bytes
        self._counts.insertions += 1

    def _make_room(self, size_bytes: int) -> None:
        core = self._core
        engines = self._engines
        chances = _SECOND_CHANCES_MAX
        while self._values and core.size_bytes + engines.size_bytes + size_bytes > self._value_bytes_max:
            over_share = engines.size_bytes * _ENGINE_SHARE > self._value_bytes_max
            queue = engines if over_share or not core.values else core
            name, oldest = next(iter(queue.values.items()))
            if oldest.used and chances:
                oldest.used, chances = False, chances - 1
                queue.values.move_to_end(name)
            else:
                self._drop(name)

    def _drop(self, name: Hashable) -> None:
        cached = self._values.pop(name)
        queue = self._engines if cached.of_engine else self._core
        del queue.values[name]
        queue.size_bytes -= cached.size_bytes

    @property
    def size_bytes(self) -> int:
        """The estimated memory of everything that is cached."""
        return self._core.size_bytes + self._engines.size_bytes + self._sealed_bytes

    def clear(self) -> None:
        """Invalidate all values, including those in use or being computed."""
        self.applies += 1
        for watches in (self._watches, self._folder_watches):
            for watch in watches.values():
                watch.changed = True
            watches.clear()
        self.folders.clear()
        self.shared_values = SharedValues()  # a transaction in flight can only add to the old one
        self._values.clear()
        self._candidates.clear()
        self._core, self._engines = _EvictionQueue(), _EvictionQueue()
        self._sealed.clear()
        self._sealed_bytes = 0

    def __len__(self) -> int:
        return len(self._values)

    def __repr__(self) -> str:
        return f"<RecordCache values={len(self._values)} watches={len(self._watches)}>"
