"""The part of the log that is in memory: the position and size of every entry, and the payloads of recent ones.

The *base* is the position before the first entry: index 0 in a new log, and later the last entry that was compacted or
covered by a snapshot.

Of the applied entries, only the last 2 MiB of payload stay in memory. An older entry is read from the journal when a
lagging member needs it, and must match the digest that stayed in memory; otherwise the node stops.
"""

from abc import ABC, abstractmethod
from bisect import bisect_left, bisect_right

from holdfast.cluster.raft.entries import Entry, Kind, Position, is_empty_noop, position


class LogEntries(ABC):
    """The Raft log entries that have not been compacted. `Journal` adds persistence."""

    def __init__(self) -> None:
        self._base = Position()
        self._entries: list[Entry | Position] = []
        """Only the position remains of an entry that was unloaded."""
        self._unloaded_index = 0
        # For each entry, the cumulative payload size up to and including it, since this object was created.
        self._ends: list[int] = []
        self._trimmed_bytes = 0
        self.last_index = 0
        """The index of the last log entry, or of the last compacted entry if the log is empty."""

    @property
    def base(self) -> Position:
        """The log position before the first retained entry: the last entry that was compacted, or index 0."""
        return self._base

    @property
    def last(self) -> Entry | Position:
        """The position of the last log entry, or of the last compacted entry if the log is empty."""
        return self._entries[-1] if self._entries else self._base

    def entry(self, index: int) -> Entry:
        """Return the log entry at an index that has not been compacted."""
        offset = index - self._base.index - 1
        assert 0 <= offset < len(self._entries), f"no entry {index} in the log"
        held = self._entries[offset]
        return held if isinstance(held, Entry) else self._reload(held)

    @abstractmethod
    def _reload(self, at: Position) -> Entry:
        """Read an unloaded entry from the disk. Raises Corruption."""

    def restore_entries(self) -> list[Entry]:
        """Return the RESTORE entries, without reading the disk."""
        return [held for held in self._entries if isinstance(held, Entry) and held.kind is Kind.RESTORE]

    def find_last_change(self) -> Position:
        """Return the position of the last entry that is not an empty no-op, or else of the base."""
        for held in reversed(self._entries):
            if not (isinstance(held, Entry) and is_empty_noop(held)):
                return position(held)
        return self._base

    def at(self, index: int) -> Entry | Position | None:
        """Return the position of an entry or of the base, or None outside the log. This never reads the disk."""
        offset = index - self._base.index - 1
        if offset == -1:
            return self._base
        return self._entries[offset] if 0 <= offset < len(self._entries) else None

    def between(self, first: int, *, count: int, bytes_max: int) -> tuple[Entry, ...]:
        """Return entries starting at `first`, limited to `count` and to `bytes_max` of payload, but at least one."""
        offset = first - self._base.index - 1
        assert offset >= 0, f"entry {first} was trimmed"
        if offset >= len(self._entries):
            return ()
        fitting = bisect_right(self._ends, self._payload_until(first - 1) + bytes_max, offset) - offset
        return tuple(map(self.entry, range(first, first + min(count, max(fitting, 1)))))

    def _payload_until(self, index: int) -> int:
        offset = index - self._base.index - 1
        assert -1 <= offset < len(self._ends), f"no entry {index} in the log"
        return self._trimmed_bytes if offset == -1 else self._ends[offset]

    def size_between(self, after: int, until: int) -> int:
        """Return the payload bytes of the entries in (`after`, `until`]. Neither may precede the last
        compacted entry.
        """
        return self._payload_until(until) - self._payload_until(after)

    def before_tail(self, end: int, *, count: int, bytes_max: int) -> int:
        """Return the index just before the most recent entries up to `end`, which compaction must retain.

        Those are at most `count` entries and `bytes_max` of payload. The result is never below the last compacted
        entry.
        """
        if end - self._base.index <= 0:
            return self._base.index
        until = self._payload_until(end)
        by_size = self._base.index
        if until - self._trimmed_bytes > bytes_max:
            by_size += bisect_left(self._ends, until - bytes_max) + 1
        return max(self._base.index, end - count, by_size)

    # Changes

    def _hold(self, entry: Entry) -> None:
        self._entries.append(entry)
        self.last_index = entry.index
        self._ends.append((self._ends[-1] if self._ends else self._trimmed_bytes) + len(entry.payload))

    def _unload(self, to_index: int) -> None:
        """Drop the payloads of the BATCHES entries up to and including `to_index`."""
        for offset in range(max(self._unloaded_index - self._base.index, 0), to_index - self._base.index):
            held = self._entries[offset]
            if isinstance(held, Entry) and held.kind is Kind.BATCHES:
                self._entries[offset] = position(held)
            self._unloaded_index = held.index

    def _cut(self, from_index: int) -> None:
        """Drop the entries from `from_index` on."""
        offset = from_index - self._base.index - 1
        assert offset >= 0, "the base is never truncated"
        del self._entries[offset:]
        del self._ends[offset:]
        self.last_index = from_index - 1
        self._unloaded_index = min(self._unloaded_index, self.last_index)

    def _trim(self, to_index: int) -> None:
        """Compact the log: drop the entries up to and including `to_index`."""
        count = to_index - self._base.index
        base = position(self._entries[count - 1])
        self._trimmed_bytes = self._ends[count - 1]
        del self._entries[:count]
        del self._ends[:count]
        self._base = base

    def _begin_at(self, base: Position) -> None:
        """Drop all entries and restart the log after `base`."""
        self._entries.clear()
        self._ends.clear()
        self._base = base
        self.last_index = self._unloaded_index = base.index
