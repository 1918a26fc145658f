"""The base for changes of the replication state. Each change is one batch with the current state as a precondition, so
concurrent changes cannot overwrite each other.
"""

import functools
from collections.abc import Awaitable, Callable, Coroutine, Sequence
from typing import Any, Concatenate

from msgspec.structs import replace

from holdfast.cluster.raft.consensus import Applied
from holdfast.cluster.raft.node import RaftNode
from holdfast.cluster.replication import epochs
from holdfast.cluster.replication.records import (
    REPLICATION_STATE_KEY,
    Epoch,
    Mode,
    ReplicationState,
    Role,
    encode,
)
from holdfast.cluster.replication.state_tracker import ReplicationStateTracker
from holdfast.cluster.runtime import Runtime
from holdfast.cluster.seal.records import KEYRING_KEY
from holdfast.cluster.seal.retained_keyrings import retention_puts
from holdfast.proto.errors import Conflict, FailedPrecondition
from holdfast.storage.batch import Batch, Precondition, Put

COMMIT_S = 10.0
EVALUATIONS_MAX = 4


async def reevaluate[T](state_tracker: ReplicationStateTracker, change: Callable[[], Awaitable[T]]) -> T:
    """Run a change, and run it again if it conflicts with another change of the replication state or the keyring.

    The leader stores other clusters' reports and rotates keys in the background, which must not fail a request.
    `change` must read the state itself and check all its conditions each time.
    """
    for _ in range(EVALUATIONS_MAX - 1):
        revisions = state_tracker.read_revisions()
        try:
            return await change()
        except Conflict:
            if state_tracker.read_revisions() == revisions:
                raise
    return await change()


def reevaluated[Writer: "ReplicationStateWriter", **P, T](
    method: Callable[Concatenate[Writer, P], Awaitable[T]],
) -> Callable[Concatenate[Writer, P], Coroutine[Any, Any, T]]:
    """Apply `reevaluate` to a method of a ReplicationStateWriter."""

    @functools.wraps(method)
    async def run(writer: Writer, /, *arguments: P.args, **options: P.kwargs) -> T:
        state_tracker = writer._state_tracker  # noqa: SLF001  (this is one of its methods)
        return await reevaluate(state_tracker, lambda: method(writer, *arguments, **options))

    return run


class ReplicationStateWriter:
    """Writes the replication state on the leader. Methods raise NotLeader and the other errors of `propose`."""

    def __init__(self, raft: RaftNode, state_tracker: ReplicationStateTracker, runtime: Runtime) -> None:
        self._raft = raft
        self._state_tracker = state_tracker
        self._runtime = runtime

    def _primary(self, mode: Mode = Mode.DR) -> ReplicationState:
        """Return the state, or raise FailedPrecondition unless this cluster can be a primary for `mode`."""
        replication_state = self._state_tracker.current
        if (
            replication_state is not None
            and (part := replication_state.part(mode)) is not None
            and part is replication_state.upstream
        ):
            raise FailedPrecondition("this cluster is a performance secondary, so it can have only DR secondaries")
        if replication_state is None or replication_state.role is not Role.PRIMARY:
            raise FailedPrecondition(
                "this cluster is not a primary: run `holdfast operator replication enable-primary`, or"
                " `promote` on a secondary"
            )
        return replication_state

    def _secondary(self, mode: Mode) -> tuple[ReplicationState, ReplicationState]:
        """Return the state and its secondary part, or raise FailedPrecondition unless this is a secondary of `mode`."""
        replication_state = self._state_tracker.current
        part = None if replication_state is None else replication_state.following
        if replication_state is None or part is None:
            raise FailedPrecondition("this cluster is not a secondary: see `holdfast operator replication status`")
        if part.mode is not mode:
            raise FailedPrecondition(
                f"this cluster is a {part.mode.value} secondary: use the paths under sys/replication/{part.mode.value}/"
            )
        return replication_state, part

    def _next(self, before: Sequence[Epoch], *, after: int) -> tuple[Epoch, ...]:
        return epochs.successor(before, after=after, random_bytes=self._runtime.random_bytes)

    def _fence(self) -> Batch:
        """Return a batch that rewrites the keyring record, so that all writes in flight conflict.

        Every write has that record's revision as a precondition. So has this batch, or it would undo a key rotation
        that is in flight.
        """
        keyring = self._raft.state.get(KEYRING_KEY)
        assert keyring is not None, "a cluster that replicates has keys"
        unchanged = Precondition(KEYRING_KEY, keyring.revision)
        return Batch(puts=(Put(KEYRING_KEY, keyring.value),), preconditions=(unchanged,))

    async def _store(self, replication_state: ReplicationState, more: Batch | None = None) -> ReplicationState:
        more = more or Batch()
        fences = replication_state.role is Role.PRIMARY and replication_state.stop_writes_after_s
        if fences and not replication_state.can_bound_loss():  # the first copy of the next secondary must not stop it
            replication_state = replace(replication_state, awaiting_secondary=True)
        await self._commit(replace(more, puts=(Put(REPLICATION_STATE_KEY, encode(replication_state)), *more.puts)))
        return replication_state

    async def _commit(self, batch: Batch) -> None:
        if batch.replicated is not None:  # rolling back a copy also rolls back the keyring
            retention = {
                put.key: put for puts in retention_puts(self._raft.state, batch.replicated.changes) for put in puts
            }
            batch = replace(batch, puts=(*batch.puts, *retention.values()))
        seen = Precondition(REPLICATION_STATE_KEY, self._state_tracker.revision)
        outcome = await self._raft.propose(
            replace(batch, preconditions=(seen, *batch.preconditions)), timeout_s=COMMIT_S
        )
        if not isinstance(outcome, Applied):
            raise Conflict("the replication state was changed concurrently: check the status and retry")
