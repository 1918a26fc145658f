"""The positions from which the watches of a replicating cluster resume.

Revisions are comparable only within one history, and a secondary's shared records carry the primary's revisions. So a
position is the revision of the shared data, with a tag for its history in the upper bits. A client that brings a
position from another history, such as another cluster's or one from before a promotion, is told to resynchronize.

A secondary's watches resume from its bookmark's revision. The tag is a 21-bit hash of the cluster, epoch, filter and
last restore. A heartbeat vouches for this cluster's state, as a read does, and not for the primary's.
"""

import hashlib
from functools import lru_cache

import msgspec

from holdfast.cluster.raft.node import RaftNode
from holdfast.cluster.replication.receiver import Receiver
from holdfast.cluster.replication.state_tracker import ReplicationStateTracker
from holdfast.storage.batch import REVISION_BITS

_TAGS = (1 << 63 - REVISION_BITS) - 1


class WatchPositions:
    """Translates this node's revisions into the positions from which clients resume a watch, also after a failover."""

    def __init__(self, raft: RaftNode, state_tracker: ReplicationStateTracker, receiver: Receiver) -> None:
        self._raft = raft
        self._state_tracker = state_tracker
        self._receiver = receiver

    def at(self, revision: int) -> int:
        """Return the watch resume position of the current state, given this cluster's own latest revision."""
        current, following = self._state_tracker.current, self._state_tracker.following
        if current is None:
            return revision
        if following is None:
            return _tag(current.epoch.id) | revision
        bookmark = self._receiver.current
        if bookmark is None or not bookmark.whole or not bookmark.epoch:
            # A copy brings records with old revisions, so each of its states is a history of its own.
            return _tag(current.epoch.id, following.secondary_id, revision)
        history = bookmark.epoch, bookmark.extent, bookmark.lineage, self._raft.state.restored_at
        return _tag(current.epoch.id, following.secondary_id, *history) | bookmark.revision


@lru_cache(maxsize=4)
def _tag(*history: str | bytes | int) -> int:
    """Return the upper bits of a watch position, which identify the cluster's replication history.

    Never 0, which is the tag of a cluster that does not replicate.
    """
    digest = hashlib.blake2b(msgspec.msgpack.encode(history), digest_size=8).digest()
    return (int.from_bytes(digest) % _TAGS + 1) << REVISION_BITS
