"""What this cluster is to others, as every node of it knows at the moment at which it changes."""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence

from holdfast.cluster.raft.node import RaftNode
from holdfast.cluster.replication.records import (
    BOOKMARK_KEY,
    STANDING_KEY,
    Bookmark,
    Filter,
    Invitation,
    KeyRange,
    Mode,
    ReplicationState,
    Secondary,
    decode,
)

OnChange = Callable[[ReplicationState | None, ReplicationState | None], None]
"""Called with the standing before and after a change, before anybody goes on who waits for it. Must not block."""


class ReplicationStateTracker:
    """Follows the record in this node's state."""

    def __init__(self, raft: RaftNode, on_change: OnChange) -> None:
        self._raft = raft
        self._on_change = on_change
        self.current: ReplicationState | None = None
        """None in a cluster that does not replicate."""
        self.revision = 0
        """Of the record; 0 where there is none."""
        self.filters: Mapping[str, Filter] = {}
        """The active filters that this cluster enforces as a primary, by the id of the secondary or invitation."""
        self.whole = True
        """Whether the state is of one moment, as it always is but on a secondary while a copy is under way."""
        self.unsettled: tuple[KeyRange, ...] | None = ()
        """The key ranges that cannot be served because of a copy; None for all."""

    def start(self) -> None:
        """Follow it from now on. When consensus has started. Raises Corruption."""
        self._raft.subscribe(self._applied)
        self.refresh()

    @property
    def following(self) -> ReplicationState | None:
        """The part by which this cluster is a secondary; None where it is none."""
        return None if self.current is None else self.current.following

    @property
    def secondary(self) -> bool:
        """Whether this cluster is a secondary. It may have secondaries of its own."""
        return self.following is not None

    @property
    def closed(self) -> bool:
        """Whether it serves nothing, because it is one for disaster recovery."""
        following = self.following
        return following is not None and following.mode is Mode.DR

    def role(self, mode: Mode) -> str:
        """What this cluster is to others, as far as it is about secondaries of a kind, in a word."""
        part = None if self.current is None else self.current.part(mode)
        return "disabled" if part is None else part.role.value

    def refresh(self) -> None:
        """Take up the record as it is. Raises Corruption."""
        record = self._raft.state.get(STANDING_KEY)
        revision = 0 if record is None else record.revision
        if revision == self.revision:
            return
        before, self.revision = self.current, revision
        self.current = None if record is None else decode(record.value, ReplicationState)
        self.filters = {} if self.current is None or self.secondary else _active_filters(self.current)
        self._look()
        self._on_change(before, self.current)

    def _applied(self, _revision: int, changed: Sequence[bytes]) -> None:
        if STANDING_KEY in changed:
            self.refresh()
        elif self.secondary and BOOKMARK_KEY in changed:
            self._look()

    def _look(self) -> None:
        record = self._raft.state.get(BOOKMARK_KEY) if self.secondary else None
        bookmark = None if record is None else decode(record.value, Bookmark)
        self.whole = bookmark is None or bookmark.whole
        self.unsettled = () if bookmark is None or bookmark.whole else bookmark.unsettled


def _active_filters(standing: ReplicationState) -> dict[str, Filter]:
    holders: tuple[Secondary | Invitation, ...] = (*standing.invitations, *standing.secondaries)
    return {one.id: one.filter for one in holders if one.filter.active}
