"""An in-memory, single-node Consensus for tests of the layers above it.

It provides the protocol's guarantees: preconditions, revisions, request records for 120 s of cluster time, the batch
limit, listing, listeners, roles and readiness. Like the real one, it yields to the event loop before and after each
apply, which exposes races between callers. Faults are injected by name. For tests with several nodes, `attach` adds a
follower.
"""

import asyncio
import enum
import hashlib
from collections import deque
from collections.abc import Callable, Iterable, Sequence

import msgspec
from support.node.memory_store import MemoryStore

from holdfast.cluster.raft.admission import check_ranges
from holdfast.cluster.raft.consensus import (
    Applied,
    Conflicted,
    ConsensusStatus,
    Contact,
    Duplicate,
    Listener,
    Member,
    Outcome,
    Outdated,
    PeerProgress,
    Role,
    RoleListener,
    Transition,
    TransitionListener,
)
from holdfast.cluster.raft.fitness import Impairment
from holdfast.proto.errors import (
    AlreadyExists,
    FailedPrecondition,
    InvalidArgument,
    NoLeader,
    NotFound,
    NotLeader,
    OutcomeUnknown,
    Overloaded,
    Unavailable,
)
from holdfast.storage.batch import MAX_BATCH_BYTES, Batch, Record
from holdfast.storage.listing import children
from holdfast.storage.ranges import range_holds

REQUEST_RECORD_LIFE_MS = 120_000


class Fault(enum.Enum):
    """A fault to inject into the next `propose`.

    NOT_LEADER, OVERLOADED: rejected, nothing appended. LOST_PROPOSAL: OutcomeUnknown, and it never takes effect.
    LOST_REPLY: it takes effect, and the caller gets OutcomeUnknown. LATE: OutcomeUnknown, and it takes effect at
    `deliver_late()`.
    """

    NOT_LEADER = "not leader"
    OVERLOADED = "overloaded"
    LOST_PROPOSAL = "lost proposal"
    LOST_REPLY = "lost reply"
    LATE = "late"


def written(batch: Batch) -> list[bytes]:
    """The keys that a batch writes."""
    return [*(put.key for put in batch.puts), *batch.deletes]


class LocalConsensus:
    """A single-node cluster, by default a ready leader. Tests may use these attributes:

    records: each Record by its physical key.
    applied_index, cluster_time_ms, eligible: the node's state; tests may advance the time freely.
    overdue_turns: the number of event loop iterations for which consensus has priority.
    stopped: if set, every call raises Unavailable.
    faults: the faults for the next proposals, in order.
    proposed: every batch passed to `propose`.
    most_at_once: the peak number of concurrent proposals.
    """

    def __init__(self, node_id: str = "node-1", *, role: Role = Role.LEADER, leader_id: str | None = None) -> None:
        self.node_id = node_id
        self.records: dict[bytes, Record] = {}
        self.applied_index = 1  # the no-op of the first term
        self.restored_index = 0
        self.term = 1
        self.cluster_time_ms = 0
        self.eligible = False
        self.says_low_on_room = False
        self.low_members: frozenset[str] = frozenset()
        self.stopped = False
        self.holds_lease = False
        self.overdue_turns = 0
        self.quorum_contact_age_s = 0.0
        self.is_answered = self.is_current = True
        self.majority_responds = False
        self.outdated = Outdated.NO
        self.is_abandoned = False
        self.has_met_members = True
        self.is_in_doubt = False
        self.recovery_age_s = float("inf")
        self.faults: deque[Fault] = deque()
        self.proposed: list[Batch] = []
        self.most_at_once = 0
        self.commit_turns = 1  # the event loop iterations that a commit takes
        self.members: dict[str, Member] = {
            node_id: Member(node_id=node_id, cluster_address="127.0.0.1:8201", api_address="127.0.0.1:8200")
        }
        self._role = role
        self._leader_id = (node_id if role is Role.LEADER else "") if leader_id is None else leader_id
        self._ready = role is Role.LEADER
        self._names = MemoryStore()  # the keys of `records`, for listing
        self._requests: dict[bytes, tuple[bytes, int]] = {}
        self._digest = hashlib.sha256()
        self._late: list[Batch] = []
        self._on_their_way: list[Batch] = []
        self._listeners: list[Listener] = []
        self._role_listeners: list[RoleListener] = []
        self._followers: list[LocalConsensus] = []
        self.on_transitions: TransitionListener | None = None

    # --- test controls

    def set_role(self, role: Role, *, leader_id: str = "", ready: bool | None = None) -> None:
        """Change role, known leader and readiness, and notify the role listeners."""
        self._role = role
        self._leader_id = self.node_id if role is Role.LEADER else leader_id
        self._ready = role is Role.LEADER if ready is None else ready
        self.term += 1
        status = self.status()
        for listener in list(self._role_listeners):
            listener(status)

    def attach(self, follower: LocalConsensus) -> None:
        """Replicate all further writes to `follower`."""
        self._followers.append(follower)

    def fail_next(self, *faults: Fault) -> None:
        """Inject faults into the next proposals, one each, in order."""
        self.faults.extend(faults)

    def deliver_late(self) -> list[Outcome]:
        """Apply the proposals that `Fault.LATE` delayed."""
        late, self._late = self._late, []
        return [self.apply(batch) for batch in late]

    def restarted(self) -> LocalConsensus:
        """The node after a restart of its process: the same durable state, no listeners, not eligible."""
        fresh = LocalConsensus(self.node_id, role=self._role, leader_id=self._leader_id)
        fresh.records = dict(self.records)
        fresh._names.write([(key, b"") for key in self.records])
        fresh._requests = dict(self._requests)
        fresh._digest = self._digest.copy()
        fresh.applied_index, fresh.term = self.applied_index, self.term
        fresh.cluster_time_ms, fresh.members = self.cluster_time_ms, dict(self.members)
        return fresh

    def rewind(self, records: dict[bytes, Record]) -> None:
        """Reset the state to a copy of `records`. Indexes keep increasing."""
        gone = [key for key in self.records if key not in records]
        self._names.write([(key, b"") for key in records if key not in self.records], gone)
        self.records = dict(records)

    def restore(self, records: dict[bytes, Record]) -> None:
        """Replace the state with a snapshot's records, as a RESTORE entry does. Each gets the entry's revision."""
        self.applied_index += 1
        self.restored_index = self.applied_index
        self.rewind({key: Record(record.value, self.applied_index) for key, record in records.items()})

    def corrupt(self, key: bytes, value: bytes) -> None:
        """Replace a stored value directly, without changing its revision."""
        self.records[key] = Record(value, self.records[key].revision)

    def apply(self, batch: Batch) -> Outcome:
        """Append and apply a batch as the cluster would, regardless of its proposer."""
        self.applied_index += 1
        self._digest.update(msgspec.msgpack.encode(batch))
        outcome = self._evaluate(batch)
        changed: list[bytes] = []
        before = {key: self._stored(key) for key in written(batch)} if self.on_transitions else {}
        if isinstance(outcome, Applied):
            for put in batch.puts:
                self.records[put.key] = Record(put.value, self.applied_index)
            for key in batch.deletes:
                self.records.pop(key, None)
            self._names.write([(put.key, b"") for put in batch.puts], batch.deletes)
            if batch.request is not None:
                self._requests[batch.request.key] = (batch.request.response, self.cluster_time_ms)
            changed = written(batch)
        for listener in list(self._listeners):
            listener(self.applied_index, changed)
        if self.on_transitions:
            self.on_transitions([Transition(key, before[key], self._stored(key)) for key in changed])
        for follower in self._followers:
            follower.apply(batch)
        return outcome

    def _stored(self, key: bytes) -> bytes | None:
        record = self.records.get(key)
        return None if record is None else record.revision.to_bytes(8) + record.value

    # --- the protocol

    async def propose(
        self, batch: Batch, *, timeout_s: float, stable_at: int | None = None, may_wait: bool = False
    ) -> Outcome:
        assert timeout_s > 0
        self._check_running()
        if stable_at is not None and stable_at != self._moment:
            return Conflicted(b"")
        touched = written(batch)
        assert len(set(touched)) == len(touched), "a key is put or deleted twice in one batch"
        check_ranges(batch.ranges)
        self.proposed.append(batch)
        if len(msgspec.msgpack.encode(batch)) > MAX_BATCH_BYTES:
            raise InvalidArgument(f"the request is larger than {MAX_BATCH_BYTES} bytes")
        fault = self.faults.popleft() if self.faults else None
        if self._role is not Role.LEADER or fault is Fault.NOT_LEADER:
            leader = self._leader_id if self._role is not Role.LEADER else ""
            raise NotLeader("this node does not lead", details={"leader_id": leader})
        if fault is Fault.OVERLOADED:
            raise Overloaded("the proposal queue is full")
        self._on_their_way.append(batch)
        self.most_at_once = max(self.most_at_once, len(self._on_their_way))
        try:
            for _ in range(self.commit_turns):
                await asyncio.sleep(0)
        finally:
            self._on_their_way.remove(batch)
        if fault is Fault.LATE:
            self._late.append(batch)
        if fault in (Fault.LATE, Fault.LOST_PROPOSAL):
            raise OutcomeUnknown("the outcome of the write is not known")
        outcome = self.apply(batch)
        await asyncio.sleep(0)
        if fault is Fault.LOST_REPLY:
            raise OutcomeUnknown("the outcome of the write is not known")
        return outcome

    def is_member(self) -> bool:
        return self.node_id in self.members

    def leader_id(self) -> str:
        return self._leader_id

    def is_far(self) -> bool:
        return False

    def has_slower_disk(self) -> bool:
        return False

    def leads(self) -> bool:
        return self._role is Role.LEADER

    def leader_term(self) -> int:
        return self.term if self._role is Role.LEADER and self._ready else 0

    def contact(self) -> Contact:
        self._check_running()
        return Contact(
            leader_age_s=self.quorum_contact_age_s,
            majority_age_s=0.0 if self.majority_responds else self.quorum_contact_age_s,
            alone=[one.node_id for one in self.members.values() if one.voter] == [self.node_id],
            is_answered=self.is_answered,
            is_current=self.is_current,
            has_met_members=self.has_met_members,
            has_peers=len(self.members) > 1,
            recovery_age_s=self.recovery_age_s,
            is_in_doubt=self.is_in_doubt,
        )

    def confirm_contact(self) -> None:
        self.is_answered = self.is_current = False

    def is_outdated(self) -> bool:
        return self.outdated is not Outdated.NO

    def doubt_members(self) -> None:
        pass

    def set_abandoned(self, *, is_abandoned: bool) -> None:
        self.is_abandoned = is_abandoned

    def overdue(self) -> bool:
        self.overdue_turns -= 1
        return self.overdue_turns >= 0

    def current(self) -> bool:
        return self.holds_lease and self._role is Role.LEADER and self._ready

    @property
    def _moment(self) -> int:
        return self.applied_index + len(self.proposed)

    def stable_position(self, keys: Iterable[bytes]) -> int | None:
        writing = {key for batch in [*self._on_their_way, *self._late] for key in written(batch)}
        leads = self._role is Role.LEADER and self._ready
        return self._moment if leads and writing.isdisjoint(keys) else None

    async def read_barrier(self, *, timeout_s: float) -> int:
        assert timeout_s > 0
        self._check_running()
        await asyncio.sleep(0)
        if not self._leader_id or (self._role is Role.LEADER and not self._ready):
            raise NoLeader("no leader is known")
        return self.applied_index

    async def get(self, key: bytes) -> Record | None:
        self._check_running()
        return self.records.get(key)

    async def values(self, keys: Sequence[bytes]) -> list[bytes | None]:
        return [None if (record := await self.get(key)) is None else record.value for key in keys]

    async def children(self, prefix: bytes, after: bytes, limit: int) -> list[tuple[bytes, bool, bool]]:
        self._check_running()
        return children(self._names, b"", prefix, after, limit)

    async def scan(self, after: bytes, limit: int) -> list[tuple[bytes, Record]]:
        self._check_running()
        return [(key, self.records[key]) for key in sorted(self.records) if key > after][:limit]

    async def duplicate_of(self, request_key: bytes) -> bytes | None:
        self._check_running()
        return self._remembered(request_key)

    def subscribe(self, listener: Listener) -> Callable[[], None]:
        self._listeners.append(listener)
        return lambda: self._listeners.remove(listener)

    def on_role_change(self, listener: RoleListener) -> Callable[[], None]:
        self._role_listeners.append(listener)
        return lambda: self._role_listeners.remove(listener)

    def status(self) -> ConsensusStatus:
        return ConsensusStatus(
            node_id=self.node_id,
            role=self._role,
            term=self.term,
            leader_id=self._leader_id,
            ready=self._ready,
            last_index=self.applied_index,
            commit_index=self.applied_index,
            applied_index=self.applied_index,
            digest=self._digest.hexdigest(),
            quorum_contact_age_s=self.quorum_contact_age_s,
            cluster_time_ms=self.cluster_time_ms,
            restored_index=self.restored_index,
            outdated=self.outdated,
            is_abandoned=self.is_abandoned,
            peers=tuple(self._progress(self.members.values())),
        )

    def set_eligible(self, *, eligible: bool) -> None:
        self.eligible = eligible

    def set_impaired(self, impairment: Impairment, *, is_impaired: bool) -> None:
        if impairment is Impairment.DISK_LOW:
            self.says_low_on_room = is_impaired

    def low_on_disk(self) -> frozenset[str]:
        return self.low_members

    async def transfer_leadership(self, target: str = "", *, timeout_s: float) -> str:
        assert timeout_s > 0
        if self._role is not Role.LEADER:
            raise NotLeader("this node does not lead", details={"leader_id": self._leader_id})
        raise FailedPrecondition("no other member has caught up and can lead")

    async def add_member(self, member: Member, *, timeout_s: float) -> int:
        self._change_allowed(timeout_s)
        if member.node_id in self.members:
            raise AlreadyExists(f"{member.node_id} is a member already")
        self.members[member.node_id] = member
        self.applied_index += 1
        return self.applied_index

    async def remove_member(self, node_id: str, *, force: bool = False, timeout_s: float) -> int:
        del force  # there is no other member that could be behind
        self._change_allowed(timeout_s)
        if node_id not in self.members:
            raise NotFound(f"{node_id} is not a member")
        del self.members[node_id]
        self.applied_index += 1
        return self.applied_index

    # --- helpers

    def _evaluate(self, batch: Batch) -> Outcome:
        if batch.request is not None:
            response = self._remembered(batch.request.key)
            if response is not None:
                return Duplicate(response)
        for condition in batch.preconditions:
            record = self.records.get(condition.key)
            if (record.revision if record else 0) != condition.revision:
                return Conflicted(condition.key)
        for listed in batch.ranges:
            if not range_holds(listed, self._names, b""):
                return Conflicted(listed.prefix)
        return Applied(self.applied_index)

    def _remembered(self, request_key: bytes) -> bytes | None:
        entry = self._requests.get(request_key)
        if entry is None or self.cluster_time_ms - entry[1] > REQUEST_RECORD_LIFE_MS:
            return None
        return entry[0]

    def _check_running(self) -> None:
        if self.stopped:
            raise Unavailable("consensus is not running on this node")

    def _change_allowed(self, timeout_s: float) -> None:
        assert timeout_s > 0
        if self._role is not Role.LEADER:
            raise NotLeader("this node does not lead", details={"leader_id": self._leader_id})

    def _progress(self, members: Iterable[Member]) -> Iterable[PeerProgress]:
        for member in members:
            own = member.node_id == self.node_id
            yield PeerProgress(
                member=member,
                leader=member.node_id == self._leader_id,
                match_index=self.applied_index if own else 0,
                connected=own,
                last_contact_ms=0,
                eligible=own and self.eligible,
            )
