"""Each node's cached replication state, updated as soon as a change is applied."""

from collections.abc import Callable, Mapping, Sequence

from holdfast.cluster.raft.node import RaftNode
from holdfast.cluster.replication.records import (
    BOOKMARK_KEY,
    REPLICATION_STATE_KEY,
    Bookmark,
    Filter,
    Invitation,
    KeyRange,
    Mode,
    ReplicationState,
    Secondary,
    decode,
)
from holdfast.cluster.seal.records import KEYRING_KEY

OnChange = Callable[[ReplicationState | None, ReplicationState | None], None]
"""Called with the old and the new state, before the proposer of the change resumes. Must not block."""


class ReplicationStateTracker:
    """Tracks the ReplicationState record in this node's state machine."""

    def __init__(self, raft: RaftNode, on_change: OnChange) -> None:
        self._raft = raft
        self._on_change = on_change
        self.current: ReplicationState | None = None
        """The cluster's replication role and peers; None in a cluster that does not replicate."""
        self.revision = 0
        """The revision of the replication state record; 0 if it does not exist."""
        self.filters: Mapping[str, Filter] = {}
        """The active filters that this cluster enforces as a primary, by the id of the secondary or invitation."""
        self.is_filtered = False
        """Whether this cluster is a secondary whose primary has, or once had, a paths filter for it."""
        self.whole = True
        """Whether the data is consistent. False only on a secondary during a full copy from its primary."""
        self.incomplete_ranges: tuple[KeyRange, ...] | None = ()
        """The key ranges that cannot be served while they are being copied from the primary; None for all."""

    def start(self) -> None:
        """Load the record and subscribe to changes. Call after consensus has started. Raises Corruption."""
        self._raft.subscribe(self._applied)
        self.refresh()

    def read_revisions(self) -> tuple[int, int]:
        """Return the revisions that a change of the replication state can depend on: its own, and the keyring's."""
        keyring = self._raft.state.get(KEYRING_KEY)
        return self.revision, 0 if keyring is None else keyring.revision

    @property
    def following(self) -> ReplicationState | None:
        """The part of the replication state that describes this cluster as a secondary, or None if it is not one."""
        return None if self.current is None else self.current.following

    @property
    def secondary(self) -> bool:
        """Whether this cluster is a secondary. It may have secondaries of its own."""
        return self.following is not None

    @property
    def closed(self) -> bool:
        """Whether this cluster is a DR secondary, which serves no requests."""
        following = self.following
        return following is not None and following.mode is Mode.DR

    def role(self, mode: Mode) -> str:
        """Return the role for a replication mode: "primary", "secondary" or "disabled"."""
        part = None if self.current is None else self.current.part(mode)
        return "disabled" if part is None else part.role.value

    def refresh(self) -> None:
        """Reload the replication state record. Raises Corruption."""
        record = self._raft.state.get(REPLICATION_STATE_KEY)
        revision = 0 if record is None else record.revision
        if revision == self.revision:
            return
        before, self.revision = self.current, revision
        self.current = None if record is None else decode(record.value, ReplicationState)
        self.filters = {} if self.current is None or self.secondary else _active_filters(self.current)
        self._poll()
        self._on_change(before, self.current)

    def _applied(self, _revision: int, changed: Sequence[bytes]) -> None:
        if REPLICATION_STATE_KEY in changed:
            self.refresh()
        elif self.secondary and BOOKMARK_KEY in changed:
            self._poll()

    def _poll(self) -> None:
        record = self._raft.state.get(BOOKMARK_KEY) if self.secondary else None
        bookmark = None if record is None else decode(record.value, Bookmark)
        self.is_filtered = bookmark is not None and bool(bookmark.extent)
        self.whole = bookmark is None or bookmark.whole
        self.incomplete_ranges = () if bookmark is None or bookmark.whole else bookmark.incomplete_ranges


def _active_filters(replication_state: ReplicationState) -> dict[str, Filter]:
    holders: tuple[Secondary | Invitation, ...] = (*replication_state.invitations, *replication_state.secondaries)
    return {holder.id: holder.filter for holder in holders if holder.filter.active}
