"""Commits, at the primary, the changes that a failover left unreplicated and that an operator re-applies.

A DR secondary cannot forward ordinary writes, so it uses a dedicated call.
"""

import asyncio
from collections.abc import Awaitable, Callable

from holdfast.cluster.raft.consensus import Applied, Outcome
from holdfast.cluster.raft.node import RaftNode
from holdfast.cluster.replication import wire
from holdfast.cluster.replication.backlog import FIRST_KEY
from holdfast.cluster.replication.receiver import Receiver
from holdfast.cluster.replication.remote_primary import PrimaryError
from holdfast.cluster.replication.source import Source
from holdfast.cluster.replication.state_tracker import ReplicationStateTracker
from holdfast.proto.errors import FailedPrecondition, NoLeader, NotLeader, OutcomeUnknown, Unavailable
from holdfast.storage.batch import Batch

CALL = "replication.reapply"
COMMIT_S = 10.0


class Reapplier:
    """Sends and serves the call that commits, at the primary, changes that a failover left unreplicated.

    propose: commits a batch the way a request to this cluster does.
    """

    def __init__(
        self,
        raft: RaftNode,
        state_tracker: ReplicationStateTracker,
        receiver: Receiver,
        source: Source,
        propose: Callable[..., Awaitable[Outcome]],
    ) -> None:
        self._raft = raft
        self._state_tracker = state_tracker
        self._receiver = receiver
        self._source = source
        self._propose = propose

    async def commit(self, batch: Batch) -> bool:
        """Commit a batch and wait until this cluster has the result. Returns False if a precondition failed."""
        if not self._state_tracker.closed:
            return isinstance(await self._propose(batch, timeout_s=COMMIT_S), Applied)
        proposed = await self._send(batch)
        try:
            async with asyncio.timeout(COMMIT_S):
                await self._receiver.reached(proposed.revision)
        except TimeoutError:
            raise OutcomeUnknown(
                "the primary processed the re-applied changes, but its result has not been replicated back"
                " yet: list the changes again"
            ) from None
        return bool(proposed.applied)

    async def serve(self, caller: str, payload: bytes) -> bytes:
        """Commit a DR secondary's batch of changes that a failover left unreplicated.

        That secondary holds every key and can be promoted to replace this cluster, so the call gives it no new
        authority.
        """
        request = wire.decode(payload, wire.Propose)
        extent, batch = self._source.check(request, caller), request.batch
        if extent.first != FIRST_KEY or batch.replicated is not None or not all(map(extent.has, batch.written)):
            raise FailedPrecondition(
                "this secondary may not write these records, because they are outside the data that it"
                " replicates: send the request to the primary"
            )
        outcome = await self._propose(batch, timeout_s=COMMIT_S)
        # The caller waits for a revision of this cluster. On a performance secondary, the outcome has its primary's.
        applied = outcome.revision if isinstance(outcome, Applied) else 0
        return wire.encode(wire.Proposed(self._raft.state.last_revision, applied=applied))

    async def _send(self, batch: Batch) -> wire.Proposed:
        primary, replication_state = self._receiver.primary, self._state_tracker.following
        if primary is not None and replication_state is not None:
            request = wire.Propose(
                replication_state.secondary_id, replication_state.epoch.id, batch, int(COMMIT_S * 1000)
            )
            for node in primary.leader_first:
                try:
                    proposed = await primary.send_to_node(node, CALL, request, wire.Proposed, timeout_s=2 * COMMIT_S)
                except PrimaryError as trouble:
                    if isinstance(trouble.error, OutcomeUnknown):
                        raise trouble.error from None
                    if trouble.may_have_arrived and not isinstance(trouble.error, NotLeader | NoLeader):
                        raise FailedPrecondition(f"the primary rejected the change: {trouble}") from None
                else:
                    primary.leader = node
                    return proposed
        raise Unavailable("no node of the primary accepts writes: see `holdfast operator replication status`")
