"""Writes on a performance secondary.

The secondary evaluates a request on its copy, and the primary commits the changes to shared data. The copy has the
primary's revisions, so a request that read stale data conflicts as usual. The response waits until the write has been
replicated back, which gives read-your-writes consistency.

The primary's commit decides a write that has a shared and a local part. The local preconditions are checked before the
shared part is sent. The shared part's request record holds the encrypted local part, under a derived key, and only the
local part records the response. A retry therefore commits the local part before it gets the response. If the local part
conflicts, or the retry goes to another cluster, the outcome is unknown. Rejected alternative: committing the local part
first. A crash would then lose a revocation whose lease is already deleted.
"""

import asyncio
import hashlib
from typing import Protocol

import msgspec

from holdfast.cluster.raft.consensus import Applied, Conflicted, Duplicate, Outcome
from holdfast.cluster.raft.node import RaftNode
from holdfast.cluster.replication import wire
from holdfast.cluster.replication.extent import FIRST_KEYS
from holdfast.cluster.replication.receiver import COMMIT_S, Receiver
from holdfast.cluster.replication.records import Mode
from holdfast.cluster.replication.remote_primary import PrimaryError, RemotePrimary
from holdfast.cluster.replication.state_tracker import ReplicationStateTracker
from holdfast.cluster.seal.records import KEYRING_KEY
from holdfast.proto.errors import FENCED, NoLeader, NotLeader, OutcomeUnknown, Overloaded, Unavailable
from holdfast.storage.batch import Batch, Precondition, RequestRecord

_SHARED = FIRST_KEYS[Mode.PERFORMANCE]

PAUSE_S = 0.1

LAG_MAX_S = 5.0
"""When this secondary lags behind its primary by more seconds than this, the primary counts as unreachable."""


class FolderQueues(Protocol):
    """Keeps writes that list a busy folder from starving, at the primary's leader (`core/pipeline/contention.py`)."""

    async def wait_for_folders(self, secondary: str, batch: Batch, timeout_s: float) -> None:
        """Wait until a secondary's batch writes below no folder that is reserved for another write."""
        ...

    def note_outcome(self, secondary: str, batch: Batch, outcome: Outcome) -> None:
        """Reserve or release the folders that a secondary's batch has listed."""
        ...


def split(batch: Batch) -> tuple[Batch, Batch]:
    """Split a performance secondary's batch into the part that the primary commits and the part that stays local.

    The request id, which deduplicates retries, goes with the primary's part if that writes anything.
    """
    keep = msgspec.structs.replace
    shared = keep(
        batch,
        puts=tuple(put for put in batch.puts if put.key >= _SHARED),
        deletes=tuple(key for key in batch.deletes if key >= _SHARED),
        preconditions=tuple(c for c in batch.preconditions if c.key >= _SHARED or c.key == KEYRING_KEY),
        ranges=tuple(listed for listed in batch.ranges if listed.prefix >= _SHARED),
    )
    if not (shared.puts or shared.deletes):
        return Batch(), batch
    own = keep(
        batch,
        puts=tuple(put for put in batch.puts if put.key < _SHARED),
        deletes=tuple(key for key in batch.deletes if key < _SHARED),
        preconditions=tuple(c for c in batch.preconditions if c.key < _SHARED and c.key != KEYRING_KEY),
        ranges=tuple(listed for listed in batch.ranges if listed.prefix < _SHARED),
        request=None,
    )
    return shared, own


class _LocalPart(msgspec.Struct, frozen=True):
    """The local half of a write that changes both the primary's data and a performance secondary's own.

    The primary stores it in place of the request's response, so that a retry can complete the write.

    secondary: the id of the cluster that must commit `batch`. That batch records the real response.
    """

    secondary: str
    batch: Batch


def _local_part_key(request_key: bytes) -> bytes:
    return hashlib.sha256(b"local part:" + request_key).digest()


def _half_committed() -> OutcomeUnknown:
    return OutcomeUnknown(
        "the primary committed the shared part of the write, but its tokens and leases were not stored in this cluster:"
        " check what the write changed before you send it under a new request id"
    )


class SharedWrites:
    """Commits the writes of a performance secondary: changes to shared data at the primary, and the rest locally."""

    def __init__(self, raft: RaftNode, receiver: Receiver, state_tracker: ReplicationStateTracker) -> None:
        self._raft = raft
        self._receiver = receiver
        self._state_tracker = state_tracker

    @property
    def reachable(self) -> bool:
        """Whether this secondary is currently receiving changes from its primary."""
        return not self._receiver.progress.trouble and self._receiver.lag_s < LAG_MAX_S

    @property
    def accepts_writes(self) -> bool:
        """False if the primary is known to be fenced, or at a lower feature level."""
        return not (self._receiver.progress.primary_fenced or self._is_above_primary_level)

    @property
    def is_filtered(self) -> bool:
        """False if this secondary certainly has no paths filter."""
        return self._state_tracker.is_filtered

    @property
    def _is_above_primary_level(self) -> bool:
        return self._raft.state.feature_level > self._receiver.progress.primary_level

    async def catch_up(self, *, timeout_s: float, mount: bytes = b"") -> None:
        """Wait until this node has every write that the primary acknowledged before the call.

        Raise Unavailable if the primary does not respond in time. Raise FailedPrecondition if `mount`, the storage key
        prefix of a mount, is given and this secondary's paths filter excludes that mount.
        """
        self._check_leads()
        empty = Batch(preconditions=(Precondition(mount, 0),) if mount else ())
        try:
            async with asyncio.timeout(timeout_s):
                await self._shared(empty, timeout_s)
        except TimeoutError, OutcomeUnknown:
            raise Unavailable("the primary did not respond in time, and nothing was changed: retry") from None

    async def propose(
        self, batch: Batch, *, timeout_s: float, stable_at: int | None = None, may_wait: bool = False
    ) -> Outcome:
        """Commit the shared part of a batch at the primary, and then the local part here. Raise OutcomeUnknown if only
        the first is committed; a retry under the same request id then commits the second."""
        del stable_at  # refers to this cluster's log, not the primary's
        shared, own = split(batch)
        if not (shared.puts or shared.deletes):
            return await self._raft.propose(own, timeout_s=timeout_s, may_wait=may_wait)
        self._check_leads()
        if self._is_above_primary_level:
            raise Unavailable(
                "this secondary is at a higher feature level than its primary, which might misread its writes: run"
                " `holdfast operator feature-level raise` at the primary"
            )
        for precondition in own.preconditions:  # the primary cannot check these
            if self._raft.state.revision(precondition.key) != precondition.revision:
                return Conflicted(precondition.key)
        for listed in own.ranges:
            if not self._raft.state.holds(listed):
                return Conflicted(listed.prefix)
        two_parts = bool(own.puts or own.deletes)
        if two_parts and batch.request is not None:
            own = msgspec.structs.replace(own, request=batch.request)
            recorded = msgspec.msgpack.encode(_LocalPart(self._secondary_id, own))
            shared = msgspec.structs.replace(
                shared, request=RequestRecord(_local_part_key(batch.request.key), recorded)
            )
        try:
            async with asyncio.timeout(timeout_s):
                outcome = await self._shared(shared, timeout_s)
        except TimeoutError:
            raise OutcomeUnknown(
                "the primary did not confirm the write in time, or the write has not been replicated back to"
                " this secondary yet: retry it with the same request id"
            ) from None
        if two_parts and isinstance(outcome, Duplicate):
            return Duplicate(await self._resume(outcome.response))
        if two_parts and isinstance(outcome, Applied):
            await self._commit_local_part(own)
        return outcome

    async def duplicate_of(self, request_key: bytes) -> bytes | None:
        """Return the response that was recorded for an already applied request id, to answer a retry.

        If an earlier attempt was committed only at the primary, the leader first commits its local part, and raises
        OutcomeUnknown if it cannot.
        """
        response = self._raft.state.duplicate_of(request_key)
        if response is not None or not self._raft.leader_term():
            return response
        recorded = self._raft.state.duplicate_of(_local_part_key(request_key))
        return None if recorded is None else await self._resume(recorded)

    async def _resume(self, recorded: bytes) -> bytes:
        """Finish a write that an earlier attempt committed only at the primary, and return that attempt's response."""
        part = wire.decode(recorded, _LocalPart)
        batch = part.batch
        local = batch.replicated is None and all(key < _SHARED for key in batch.written)
        if part.secondary != self._secondary_id or batch.request is None or not local:
            raise _half_committed()
        await self._commit_local_part(batch)
        return batch.request.response

    async def _commit_local_part(self, batch: Batch) -> None:
        try:
            outcome = await self._raft.propose(batch, timeout_s=COMMIT_S)
        except Unavailable, Overloaded:  # either would tell the caller that nothing has changed
            raise _half_committed() from None
        if isinstance(outcome, Conflicted):
            raise _half_committed()

    @property
    def _secondary_id(self) -> str:
        following = self._state_tracker.following
        return "" if following is None else following.secondary_id

    def _check_leads(self) -> None:
        if not self._raft.status().ready:
            raise NotLeader("this node is not the leader", details={"leader_id": self._raft.leader_id()})

    async def _shared(self, batch: Batch, timeout_s: float) -> Outcome:
        primary, replication_state = self._receiver.primary, self._state_tracker.following
        if primary is None or replication_state is None:
            raise Unavailable(
                "this secondary cannot write shared data without its primary, and is not connected to one: see"
                " `holdfast operator replication status`"
            )
        request = wire.Propose(replication_state.secondary_id, replication_state.epoch.id, batch, int(timeout_s * 1000))
        proposed = await self._ask(primary, request, timeout_s)
        await self._receiver.reached(proposed.revision)
        if proposed.duplicate is not None:
            return Duplicate(proposed.duplicate)
        return Conflicted(proposed.conflict) if proposed.conflict is not None else Applied(proposed.applied)

    async def _ask(self, primary: RemotePrimary, question: wire.Propose, timeout_s: float) -> wire.Proposed:
        """Send a proposal to the primary's leader, and retry during an election."""
        while True:
            electing = False
            for node in primary.leader_first:
                try:
                    response = await primary.send_to_node(
                        node, wire.PROPOSE, question, wire.Proposed, timeout_s=timeout_s
                    )
                except PrimaryError as trouble:
                    if isinstance(trouble.error, NotLeader | NoLeader):
                        electing = True
                    elif type(trouble.error) is not Unavailable:
                        raise trouble.error from None
                else:
                    primary.leader = node
                    return response
            if self._receiver.progress.primary_fenced:
                raise Unavailable(
                    "this secondary cannot write shared data, because stop-writes-after has stopped its primary: see"
                    " `holdfast operator replication status` there",
                    details={FENCED: "true"},
                )
            if not electing:
                raise Unavailable(
                    "this secondary cannot write shared data without its primary, and no node of the primary is"
                    " reachable"
                )
            await asyncio.sleep(PAUSE_S)
