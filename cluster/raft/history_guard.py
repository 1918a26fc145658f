"""Compares a peer's history ID with this node's, before anything from that peer is used. See DESIGN.md, "Histories"."""

from collections.abc import Callable, Iterable

import msgspec
import structlog

from holdfast.cluster.raft.history import FOUNDING_INDEX, NO_HISTORY, History
from holdfast.cluster.raft.journal import Journal
from holdfast.cluster.raft.messages import (
    Append,
    AppendReply,
    Message,
    PreVote,
    PreVoteReply,
    ReadIndex,
    SnapshotChunk,
    SnapshotOffer,
    SnapshotProgress,
    VoteReply,
)
from holdfast.cluster.raft.recent_peers import RecentPeers

_FROM_LEADER = (Append, SnapshotOffer, SnapshotChunk)
_FROM_FOLLOWER = (AppendReply, PreVoteReply, VoteReply, ReadIndex, SnapshotProgress)

_log = structlog.get_logger(__name__)


def describe_foreign_peers(node_ids: Iterable[str]) -> str:
    """Return what the operator must know about peers that have another history."""
    return (
        f"This node and {', '.join(node_ids)} hold the data of separately founded clusters, so they reject each other."
        " Keep every data directory, because either side may have the only copy of some writes, and see"
        " docs/operations/damaged-node.md#nodes-with-different-histories"
    )


class HistoryGuard:
    """Decides which peers this node listens to, and when it takes its leader's history ID.

    commit: returns the commit index.
    on_reset: called before a node without data leaves its founding attempt for a leader's cluster.
    """

    def __init__(
        self, journal: Journal, *, commit: Callable[[], int], clock: Callable[[], float], on_reset: Callable[[], None]
    ) -> None:
        self._journal = journal
        self._commit = commit
        self._on_reset = on_reset
        self._rejected = RecentPeers(clock)
        self._missed = NO_HISTORY
        """The leader's ID, if this node of an upgraded cluster missed its assignment."""

    @property
    def foreign_peers(self) -> tuple[str, ...]:
        """The peers that were recently rejected because they have another history."""
        return self._rejected.names

    def is_foreign(self, peer: History, *, peer_has_data: bool) -> bool:
        """Return whether this node and a peer are known to hold the data of different clusters."""
        own = self._journal.history
        if own.id == peer.id or self.is_blank:
            return False
        if own.committed:
            return peer.committed or (own.since_founding and peer_has_data and not peer.since_founding)
        return peer.committed and (peer.since_founding or self._commit() >= peer.index)

    def shares_history(self, peer: History) -> bool:
        """Return whether this node holds a cluster's data, and a peer has the same ID. Never binds this node."""
        return self._journal.history.id == peer.id and not self.is_blank

    def admits_call(self, peer: History) -> bool:
        """Return whether a call or its response, which may hold a key or a request, is accepted from a peer."""
        own = self._journal.history
        if own.since_founding or peer.since_founding:
            return own.id == peer.id
        return not self.is_foreign(peer, peer_has_data=True)

    def admit(self, node_id: str, peer: History, message: Message) -> Message | None:
        """Return the Raft message to handle, or None to drop it. May bind this node to the sender's history."""
        own = self._journal.history
        if own.id == peer.id and (own.id or not self.is_blank):
            self._rejected.discard(node_id)
            if peer.committed and not own.committed:
                self._journal.bind_history(peer)
            return message
        if self.is_foreign(peer, peer_has_data=_shows_data(message)):
            self._report(node_id, peer)
            return None
        if own.committed:
            return _admit_without_id(own, peer, message)
        if self.is_blank:
            return self._admit_while_blank(peer, message)
        if peer.committed and isinstance(message, _FROM_LEADER):
            self._missed = peer
        return None if peer.since_founding else message

    def bind_if_committed(self) -> None:
        """Bind this node to the ID in its log, once the commit index has reached it."""
        own = self._journal.history
        if own.id and not own.committed and own.index <= self._commit():
            self._journal.bind_history(own)

    def bind_for_snapshot(self, index: int) -> None:
        """Bind this node to its leader's ID, if the snapshot at `index` replaces the entry that assigned it."""
        if self._missed.id and self._missed.index <= index and not self._journal.history.committed:
            self._journal.bind_history(self._missed)

    @property
    def is_blank(self) -> bool:
        """Whether this node has nothing to lose: at most the initial entry and the no-ops of a founding attempt."""
        own = self._journal.history
        return not own.committed and (own.since_founding or self._journal.last_index < FOUNDING_INDEX)

    def _admit_while_blank(self, peer: History, message: Message) -> Message | None:
        journal = self._journal
        if not isinstance(message, _FROM_LEADER):
            return None if peer.id and isinstance(message, AppendReply) else message
        if peer.committed or (journal.history.id and message.term >= journal.getCurrentTerm()):
            self._on_reset()
            if journal.last_index >= FOUNDING_INDEX:
                journal.truncate(FOUNDING_INDEX)
        if peer.committed or not peer.since_founding:
            journal.mark_log_incomplete()  # a founding vote says nothing about what an earlier disk acknowledged
        if peer.committed:
            journal.bind_history(peer)
        return message

    def _report(self, node_id: str, peer: History) -> None:
        if self._rejected.add(node_id):
            _log.error(
                "peer_history_differs",
                peer=node_id,
                history_id=self._journal.history.id.hex(),
                peer_history_id=peer.id.hex(),
                advice=describe_foreign_peers([node_id]),
            )


def _shows_data(message: Message) -> bool:
    """Return whether a message shows that its sender's log goes beyond the initial entry."""
    return isinstance(message, _FROM_LEADER) or (isinstance(message, PreVote) and message.last_index >= FOUNDING_INDEX)


def _admit_without_id(own: History, peer: History, message: Message) -> Message | None:
    """Filter a message from a peer that lacks this node's committed ID, and therefore must never lead it."""
    if isinstance(message, PreVote):
        return msgspec.structs.replace(message, term=0)  # never granted; the response says that the cluster exists
    missed_assignment = not (own.since_founding or peer.since_founding)
    return message if missed_assignment and isinstance(message, _FROM_FOLLOWER) else None
