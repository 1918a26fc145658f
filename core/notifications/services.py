"""What the leader's job needs of its node."""

from collections.abc import Callable
from dataclasses import dataclass, field

from holdfast.cluster.raft.consensus import Consensus
from holdfast.cluster.runtime import Runtime
from holdfast.core.notifications.outbox import Counts
from holdfast.core.notifications.records import Position
from holdfast.core.notifications.rights import OwnerRights
from holdfast.core.notifications.survey import Survey
from holdfast.core.notifications.tail import Log
from holdfast.core.watch.event_source import EventSource
from holdfast.storage.transaction import Transaction


@dataclass(frozen=True, kw_only=True, eq=False, repr=False)
class Services:
    """The components, which outlive a leader's term."""

    consensus: Consensus
    log: Log
    transaction: Callable[[], Transaction]
    """Begins a transaction without the caches. Raises Sealed."""
    source: EventSource
    rights: OwnerRights
    survey: Survey
    check_side_effects: Callable[[], None]
    """Raises Unavailable while another cluster may have been promoted."""
    runtime: Runtime
    cluster_name: str
    counts: Counts = field(default_factory=Counts)

    async def find_position(self, txn: Transaction) -> Position:
        """Return the end of what this node has applied."""
        restore_id = await txn.restore_id()
        status = self.consensus.status()
        return Position(history_id=status.history_id, restore_id=restore_id, index=status.applied_index)
