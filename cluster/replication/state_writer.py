"""What all changes of a cluster's standing share: each is one batch on its leader, with the present standing as
precondition, so that of two that race one changes nothing."""

from __future__ import annotations

from collections.abc import Sequence

from msgspec.structs import replace

from holdfast.cluster.raft.consensus import Applied
from holdfast.cluster.raft.node import RaftNode
from holdfast.cluster.replication import epochs
from holdfast.cluster.replication.extent import FIRST_KEYS
from holdfast.cluster.replication.records import BOOKMARK_KEY, STANDING_KEY, Epoch, Mode, ReplicationState, Role, encode
from holdfast.cluster.replication.state_tracker import ReplicationStateTracker
from holdfast.cluster.runtime import Runtime
from holdfast.cluster.seal.records import KEYRING_KEY
from holdfast.cluster.seal.retained_keyrings import retention_puts
from holdfast.proto.errors import Conflict, FailedPrecondition
from holdfast.storage.batch import Batch, Precondition, Put

COMMIT_S = 10.0


class ReplicationStateWriter:
    """See the module. All methods are for the leader, and raise NotLeader and what else `propose` raises."""

    def __init__(self, raft: RaftNode, standings: ReplicationStateTracker, runtime: Runtime) -> None:
        self._raft = raft
        self._standings = standings
        self._runtime = runtime

    def _primary(self, mode: Mode = Mode.DR) -> ReplicationState:
        """mode: of the secondaries that this is about."""
        standing = self._standings.current
        if standing is not None and (part := standing.part(mode)) is not None and part is standing.upstream:
            raise FailedPrecondition(
                "this cluster is a performance secondary: its own secondaries can be for disaster recovery only"
            )
        if standing is None or standing.role is not Role.PRIMARY:
            raise FailedPrecondition(
                "this cluster is no primary: `holdfast operator replication enable-primary` makes it one, and on a"
                " secondary promote does"
            )
        return standing

    def _secondary(self, mode: Mode) -> tuple[ReplicationState, ReplicationState]:
        """The standing, and the part of it by which this cluster is a secondary."""
        standing = self._standings.current
        part = None if standing is None else standing.following
        if standing is None or part is None:
            raise FailedPrecondition("this cluster is no secondary: it serves already")
        if part.mode is not mode:
            raise FailedPrecondition(f"this is a secondary for {part.mode.value}: use the paths of that")
        return standing, part

    def _next(self, before: Sequence[Epoch], *, after: int) -> tuple[Epoch, ...]:
        return epochs.successor(before, after=after, random_bytes=self._runtime.random_bytes)

    def _fence(self, mode: Mode = Mode.DR) -> Batch:
        """Has every write that is under way conflict: each expects the keyring at the revision that it has now. And
        gives revisions to the cluster's own records that have that of a restore: the primary says when that was from
        now on."""
        end = FIRST_KEYS[mode]
        own = {key: stored[8:] for key, stored in self._raft.state.stored_after(b"", end) if not any(stored[:8])}
        keyring = self._raft.state.get(KEYRING_KEY)
        assert keyring is not None, "a cluster that replicates has keys"
        own[KEYRING_KEY] = keyring.value
        replaced = (STANDING_KEY, BOOKMARK_KEY)
        return Batch(puts=tuple(Put(key, value) for key, value in own.items() if key not in replaced))

    async def _store(self, standing: ReplicationState, more: Batch | None = None) -> ReplicationState:
        more = more or Batch()
        await self._commit(replace(more, puts=(Put(STANDING_KEY, encode(standing)), *more.puts)))
        return standing

    async def _commit(self, batch: Batch) -> None:
        if batch.replicated is not None:  # rolling back a copy also rolls back the keyring
            retention = {
                put.key: put for puts in retention_puts(self._raft.state, batch.replicated.changes) for put in puts
            }
            batch = replace(batch, puts=(*batch.puts, *retention.values()))
        seen = Precondition(STANDING_KEY, self._standings.revision)
        outcome = await self._raft.propose(
            replace(batch, preconditions=(seen, *batch.preconditions)), timeout_s=COMMIT_S
        )
        if not isinstance(outcome, Applied):
            raise Conflict("the replication was changed by someone else at the same time: look at its status")
