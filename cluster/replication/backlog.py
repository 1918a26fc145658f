"""What a node has applied of late, to be sent to other clusters. Entries stand here as in the log, which holds the
newest of them anyway; what their batches did is worked out when somebody asks."""

from __future__ import annotations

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
"""How many bytes of entries are kept: about as much as the log itself keeps in memory, which are the same entries."""

COUNT_MAX = 262_144

FIRST_KEY = KeyClass.LOCAL.value
"""Keys from here on are data. Those before are of the cluster's own records."""


class InconsistentState(Exception):
    """This cluster was sent a copy itself: the state after these entries is of no single moment."""


class BacklogPart(msgspec.Struct, frozen=True):
    """What some entries did. at: the last of them. ahead: by how much revisions were ahead of indexes there."""

    changes: tuple[Change, ...]
    at: Position
    ahead: int


class Backlog:
    """See the module. start: what the node had applied before. ahead: see BacklogPart."""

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
        """Entries were applied."""
        for entry, of_batches in zip(entries, outcomes, strict=True):
            applied = next((outcome for outcome in reversed(of_batches) if isinstance(outcome, Applied)), None)
            if applied is not None:
                self._ahead = applied.revision - entry.index
            self._entries.append((entry, of_batches, self._ahead))
            self._bytes += len(entry.payload)
        while self._bytes > self._bytes_max or len(self._entries) > self._count_max:
            gone, *_ = self._entries.popleft()
            self._bytes -= len(gone.payload)
            self._before = gone.index, gone.digest

    def knows(self, index: int, digest: bytes) -> bool:
        """Whether this place is in this log, and everything after it is here."""
        place = index - self._before[0]
        if place == 0:
            return digest == self._before[1]
        return 0 < place <= len(self._entries) and self._entries[place - 1][0].digest == digest

    def after(self, index: int, extent: Extent, *, bytes_max: int) -> BacklogPart | None:
        """What the entries after `index` did, up to about so many bytes: whole entries, and at least one. None when
        there is none. To be asked for a place that `knows` knows. Raises Torn."""
        changes: list[Change] = []
        size = ahead = 0
        last: Entry | None = None
        for place in range(index - self._before[0], len(self._entries)):
            entry, outcomes, ahead_here = self._entries[place]
            if last is not None and size + len(entry.payload) > bytes_max:
                break
            changes += changes_of(entry, outcomes, extent)
            size += len(entry.payload)
            last, ahead = entry, ahead_here
        if last is None:
            return None
        return BacklogPart(tuple(changes), Position(last.index, last.term, last.cluster_time_ms, last.digest), ahead)


def changes_of(entry: Entry, outcomes: Sequence[Outcome], extent: Extent) -> Iterator[Change]:
    """What the batches of an entry did that took effect, as far as a secondary gets it. Raises Torn."""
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
