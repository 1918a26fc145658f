"""The checksum of all replicated records, with which a primary and a secondary compare their data.

It is the state machine's sum of the hashes of all records, minus the hashes of the per-cluster records, which are not
replicated. Those hashes are cached, because the per-cluster records can be large: they include the unreplicated changes
that a former primary saved after a failover.
"""

from collections.abc import Sequence

from holdfast.cluster.raft.node import RaftNode
from holdfast.cluster.raft.state_digest import record_hash
from holdfast.cluster.replication.backlog import FIRST_KEY


class ReplicatedTotal:
    """Maintains the checksum of all replicated records on one node."""

    def __init__(self, raft: RaftNode) -> None:
        self._raft = raft
        self._own: dict[bytes, int] | None = None

    def start(self) -> None:
        """Subscribe to changes. Call after consensus has started."""
        self._raft.subscribe(self._applied)

    def begin(self) -> None:
        """Clear the cache after the state was replaced."""
        self._own = None

    def _applied(self, _revision: int, changed: Sequence[bytes]) -> None:
        if self._own is not None:
            for key in changed:
                if key < FIRST_KEY:
                    stored = self._raft.state.stored(key)
                    if stored is None:
                        self._own.pop(key, None)
                    else:
                        self._own[key] = record_hash(key, stored)

    def now(self) -> bytes:
        """Return the checksum of the replicated records in the applied state."""
        state = self._raft.state
        if self._own is None:
            self._own = {key: record_hash(key, stored) for key, stored in state.stored_after(b"", FIRST_KEY)}
        total = int.from_bytes(state.content, "big") - sum(self._own.values())
        return (total % (1 << (8 * len(state.content)))).to_bytes(len(state.content), "big")
