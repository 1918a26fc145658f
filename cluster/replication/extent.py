"""The extent: the keys that a secondary receives. That is all data (DR) or the shared data (performance), minus what a
filter excludes. It is defined on physical keys, so that a sealed node can apply it.
"""

import hashlib
from bisect import bisect_left, bisect_right
from collections.abc import Iterator
from functools import lru_cache
from itertools import pairwise

import msgspec

from holdfast.cluster.raft.state_machine import StateMachine
from holdfast.cluster.replication.records import CANARY_KEY, Filter, KeyRange, Mode
from holdfast.cluster.seal.records import KEYRING_KEY
from holdfast.storage.batch import Change, Put
from holdfast.storage.keyring import split_link
from holdfast.storage.keys import KeyClass, successor

FIRST_KEYS = {Mode.DR: KeyClass.LOCAL.value, Mode.PERFORMANCE: KeyClass.SHARED.value}
"""The first replicated storage key for DR and for performance replication. Below it, only the keyring is replicated."""

_EVERYTHING = Filter()


class Extent:
    """The set of storage keys that a secondary receives, given its replication mode and paths filter."""

    def __init__(self, mode: Mode = Mode.DR, chosen: Filter = _EVERYTHING) -> None:
        self.first = FIRST_KEYS[mode]
        self._parts = _parts(chosen)
        self._starts = [start for start, _ in self._parts]
        self.whole = mode is Mode.DR and len(self._parts) == 1
        """Whether the secondary receives all data, whose checksum is known without a scan."""
        rules = (chosen.without, chosen.within)
        digest = hashlib.blake2b(msgspec.msgpack.encode(rules), digest_size=8).digest() if any(rules) else b""
        self.name = chosen.version or digest
        """Identifies the set of keys that the secondary receives. It changes when the paths filter selects other data.
        """

    def has(self, key: bytes) -> bool:
        """Return whether the secondary receives this key."""
        return key >= self.first and (len(self._parts) == 1 or self._parts[bisect_right(self._starts, key) - 1][1])

    def has_all_below(self, prefix: bytes) -> bool:
        """Return whether the secondary receives every key that starts with a prefix."""
        first, end = bisect_right(self._starts, prefix) - 1, successor(prefix)
        parts = self._parts[first : None if end is None else bisect_left(self._starts, end)]
        return prefix >= self.first and all(passes for _, passes in parts)

    def excluded_ranges(self) -> tuple[KeyRange, ...]:
        """Return the key ranges that the filter excludes."""
        return tuple((start, end) for (start, passes), (end, _) in pairwise(self._parts) if not passes)

    def records(self, state: StateMachine, after: bytes, until: bytes | None = None) -> Iterator[tuple[bytes, bytes]]:
        """Yield the records that the secondary receives with keys in (`after`, `until`]; None is unbounded."""
        first, last = max(after, self.first) + b"\x00", None if until is None else until + b"\x00"
        for (start, passes), end in zip(self._parts, [*self._starts[1:], None], strict=True):
            start = max(start, first)
            end = min((key for key in (end, last) if key is not None), default=None)
            if passes and (end is None or start < end):
                yield from state.stored_between(start, end)

    def of(self, change: Change, *, canary: bool = False) -> Change | None:
        """Return the part of a change that the secondary receives, or None. canary: include the latency probe write."""
        puts = tuple(put for put in change.puts if self.has(put.key) or (canary and put.key == CANARY_KEY))
        if len(puts) < len(change.puts):
            keyring = next((put for put in change.puts if put.key == KEYRING_KEY), None)
            if keyring is not None:
                puts = (Put(KEYRING_KEY, split_link(keyring.value)[1]), *puts)
        deletes = tuple(key for key in change.deletes if self.has(key))
        if not (puts or deletes or change.request):
            return None
        return Change(change.revision, puts, deletes, change.request)


@lru_cache(maxsize=64)
def extent_of(mode: Mode, chosen: Filter) -> Extent:
    """Return the set of keys that a secondary receives. It is cached, because every request of a secondary needs it."""
    return Extent(mode, chosen)


def _parts(chosen: Filter) -> list[tuple[bytes, bool]]:
    """Split the storage key space into the ranges that a paths filter includes and excludes.

    Return (first key, included) pairs. The filter's prefixes are nested or disjoint, and the longest match wins.
    """
    rules = dict.fromkeys(chosen.without, False) | dict.fromkeys(chosen.within, True)
    parts = {b"": True}
    enclosing: list[tuple[bytes | None, bool]] = [(None, True)]

    def leave(before: bytes | None) -> None:
        while (end := enclosing[-1][0]) is not None and (before is None or before >= end):
            enclosing.pop()
            parts[end] = enclosing[-1][1]

    for prefix in sorted(rules):
        leave(prefix)
        enclosing.append((successor(prefix), rules[prefix]))
        parts[prefix] = rules[prefix]
    leave(None)
    return sorted(parts.items())
