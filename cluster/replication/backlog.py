"""A node's recently applied log entries, from which the feed for secondaries is computed on request."""

from collections import deque
from collections.abc import Iterator, Sequence

import msgspec

from holdfast.cluster.raft.consensus import Applied, Outcome
from holdfast.cluster.raft.entries import Entry, Kind, Position, split_batches
from holdfast.cluster.replication.extent import Extent
from holdfast.cluster.replication.records import BOOKMARK_KEY, Bookmark, decode
from holdfast.storage.batch import Change
from holdfast.storage.keys import KeyClass

BYTES_MAX = 64 * 1024 * 1024
"""The size limit, in bytes, of the recent log entries that a node buffers for secondaries to pull.

It is about the size of the log's in-memory cache, which holds the same entries.
"""

COUNT_MAX = 262_144

FIRST_KEY = KeyClass.LOCAL.value
"""The first storage key of the replicated data. Smaller keys hold per-cluster records, such as the seal's."""


class InconsistentState(Exception):
    """The requested log entries cannot be sent to a secondary, because they are part of a full copy.

    This cluster wrote them while it was copying the data of its own primary, so its data was inconsistent at the time.
    """


class BacklogPart(msgspec.Struct, frozen=True):
    """The changes of consecutive log entries, to be sent to a secondary.

    at: the position of the last of those entries.
    ahead: the revision minus the log index at that entry.
    """

    changes: tuple[Change, ...]
    at: Position
    ahead: int


class Backlog:
    """A bounded queue of recently applied log entries, from which secondaries pull changes.

    start: the log position before the first entry.
    ahead: the revision minus the log index at that position.
    """

    def __init__(
        self, start: Position, *, ahead: int = 0, bytes_max: int = BYTES_MAX, count_max: int = COUNT_MAX
    ) -> None:
        self._bytes_max = bytes_max
        self._count_max = count_max
        self._before = (start.index, start.digest)
        self._entries: deque[tuple[Entry, Sequence[Outcome], int]] = deque()
        self._ahead = ahead
        self._bytes = 0

    @property
    def last(self) -> int:
        """The index of the newest entry."""
        return self._before[0] + len(self._entries)

    def add(self, entries: Sequence[Entry], outcomes: Sequence[Sequence[Outcome]]) -> None:
        """Append applied entries, and evict the oldest ones beyond the limits."""
        for entry, entry_outcomes in zip(entries, outcomes, strict=True):
            applied = next((outcome for outcome in reversed(entry_outcomes) if isinstance(outcome, Applied)), None)
            if applied is not None:
                self._ahead = applied.revision - entry.index
            self._entries.append((entry, entry_outcomes, self._ahead))
            self._bytes += len(entry.payload)
        while self._bytes > self._bytes_max or len(self._entries) > self._count_max:
            evicted, *_ = self._entries.popleft()
            self._bytes -= len(evicted.payload)
            self._before = evicted.index, evicted.digest

    def knows(self, index: int, digest: bytes) -> bool:
        """Return whether a secondary can resume from this log position: it matches this log, and no later entry was
        evicted.
        """
        offset = index - self._before[0]
        if offset == 0:
            return digest == self._before[1]
        return 0 < offset <= len(self._entries) and self._entries[offset - 1][0].digest == digest

    def after(self, index: int, extent: Extent, *, bytes_max: int) -> BacklogPart | None:
        """Return the changes after log index `index` for a secondary, or None if there are no later entries.

        `knows` must have accepted the index. The result covers whole entries, at least one, up to about `bytes_max`.
        Raise InconsistentState if an entry is part of a full copy that this cluster received from its own primary.
        """
        changes: list[Change] = []
        size = ahead = 0
        last: Entry | None = None
        for offset in range(index - self._before[0], len(self._entries)):
            entry, outcomes, ahead_here = self._entries[offset]
            if last is not None and size + len(entry.payload) > bytes_max:
                break
            changes += changes_of(entry, outcomes, extent)
            size += len(entry.payload)
            last, ahead = entry, ahead_here
        if last is None:
            return None
        return BacklogPart(tuple(changes), Position(last.index, last.term, last.cluster_time_ms, last.digest), ahead)


def changes_of(entry: Entry, outcomes: Sequence[Outcome], extent: Extent) -> Iterator[Change]:
    """Yield the changes of a log entry's applied batches, limited to the keys that the secondary receives.

    Raise InconsistentState if the entry is part of a full copy that this cluster received from its own primary.
    """
    if entry.kind is not Kind.BATCHES:
        return
    for batch, outcome in zip(split_batches(entry.payload), outcomes, strict=True):
        if not isinstance(outcome, Applied):
            continue
        if batch.replicated is not None:
            if any(put.key == BOOKMARK_KEY and not decode(put.value, Bookmark).whole for put in batch.puts):
                raise InconsistentState
            yield from filter(None, map(extent.of, batch.replicated.changes))
        own = Change(outcome.revision, batch.puts, batch.deletes, batch.request)
        if (change := extent.of(own, canary=True)) is not None:
            yield change
