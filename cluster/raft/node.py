"""`RaftNode`: runs a `Raft` instance on the event loop and provides proposals, reads and membership changes.

Ticks are coalesced: one event loop iteration triggers at most one tick, and a timer triggers a tick at `Raft.due_s`.
Syncs run sequentially in one worker thread. After the first Fatal, all waiters receive the error, the timer stops, and
`on_fatal` is called once.

An entry costs each node one message in, one message out, a sync in the worker thread and a tick, however many writes
share it. Therefore:
- Writes share entries. While an entry is being replicated, new proposals wait for the next one (`groups_in_flight`),
  unless they fill an entry. Occasional writes also wait for each other (DESIGN.md, "Sharing entries"). Only a leader
  whose quorum is far pipelines entries (DESIGN.md, "Distance").
- Ticks run only when there is work. A heartbeat, or an acknowledgement of a committed entry, triggers none.
- Maintenance is deferred (`_maintain`) and runs at most every 10 ms: autopilot, compaction, state comparison, snapshots
  and scrubbing. Infrequent events request it immediately (`_request_maintenance`). Once all members have all entries,
  it runs on every second heartbeat.
- Timers fire only when something is due (`due_s`): a leader's next heartbeat or a follower's election, and at least
  every 0.25 s.
- Timeouts share one timer (`cluster/alarms.py`). Every write and read barrier has one, and nearly all are cancelled.
- Periodic tasks are aligned (`cluster/beat.py`) to two wakeups per second, because a wakeup costs an idle node more
  than the task.
- Frequent callers use cheap accessors (`leader_id`, `leads`, `leader_term`, `contact`). The full status costs 100 times
  as much.

A leader that is short of CPU stays leader. Once a timer is late (`overdue`), requests yield at their next step until
the tick has run, so heartbeats do not queue behind them. That tick runs after the sockets have been read.

`make bench-consensus` measures all of this.
"""

import asyncio
from collections.abc import AsyncIterator, Callable, Iterable, Sequence
from contextlib import asynccontextmanager
from functools import partial

import msgspec
import structlog

from holdfast.cluster.alarms import Alarms
from holdfast.cluster.peer.links import Links
from holdfast.cluster.raft import membership
from holdfast.cluster.raft.admission import admit
from holdfast.cluster.raft.autopilot import AutopilotConfig, AutopilotState, validate_config
from holdfast.cluster.raft.consensus import (
    LARGE_RECORD_BYTES,
    Conflicted,
    ConsensusStatus,
    Contact,
    Listener,
    Member,
    Outcome,
    Outdated,
    Role,
    RoleListener,
    TransitionListener,
)
from holdfast.cluster.raft.entries import Position
from holdfast.cluster.raft.exclusive import Exclusion
from holdfast.cluster.raft.fitness import Impairment
from holdfast.cluster.raft.history import NO_HISTORY, History, encode_header, split_header
from holdfast.cluster.raft.journal import Journal
from holdfast.cluster.raft.leader import Leadership
from holdfast.cluster.raft.lineage import PeerDecision, decode_opening
from holdfast.cluster.raft.membership import Configuration
from holdfast.cluster.raft.messages import MalformedMessage
from holdfast.cluster.raft.outbox import Job, OnJobDone
from holdfast.cluster.raft.proposals import not_leader
from holdfast.cluster.raft.raft import EntryListener, Raft, no_leader
from holdfast.cluster.raft.restore import Restoration, decode
from holdfast.cluster.raft.state_copy import CopiedState
from holdfast.cluster.raft.state_machine import DATA, StateMachine
from holdfast.cluster.raft.status import status_of
from holdfast.cluster.raft.succession import AuditTester
from holdfast.cluster.raft.timing import Limits, Timing
from holdfast.cluster.raft.transport import LinksTransport
from holdfast.cluster.raft.worker import Worker
from holdfast.cluster.raft.written_keys import list_written_keys
from holdfast.cluster.runtime import Runtime
from holdfast.proto.errors import (
    AlreadyExists,
    Diverged,
    FailedPrecondition,
    Fatal,
    HoldfastError,
    InvalidArgument,
    NoLeader,
    NotFound,
    OutcomeUnknown,
    Overloaded,
    StorageFailed,
    Unavailable,
)
from holdfast.storage.batch import Batch, Record
from holdfast.storage.home import Reception, StateCopy, StateHome
from holdfast.storage.listing import children
from holdfast.storage.store import Store

_log = structlog.get_logger(__name__)

_VALUES_AT_ONCE = 16
"""The number of records that are fetched before their size is known."""

_EARLY_S = 0.002
"""How early a uvloop timer can fire, in seconds: uvloop counts whole milliseconds. An early tick does nothing and has
to be repeated.
"""


class RaftNode:
    """One cluster member. Runs its `Raft` instance and implements `Consensus`, which documents the methods.

    initial_members: the members of a new cluster, identical on every node. A node that is not listed starts outside the
        cluster and waits to be contacted. Ignored if the journal already holds a log.
    on_left_behind: called, before the node stops, if the cluster was recovered from quorum loss without this node. It
        receives the ids of the cluster's recoveries, and must ensure that the node never starts with this data again.
    """

    amend: Callable[[Batch], Batch] | None = None
    """Called with each batch before it is proposed, to add writes that must be atomic with it."""

    def __init__(
        self,
        *,
        member: Member,
        initial_members: Sequence[Member],
        journal_store: Store,
        state: StateHome,
        links: Links,
        runtime: Runtime,
        on_left_behind: Callable[[bytes], None] = lambda _lineage: None,
        timing: Timing | None = None,
        limits: Limits | None = None,
    ) -> None:
        self._member = member
        self._initial_members = initial_members
        self._journal_store = journal_store
        self._state = state
        self._links = links
        self._runtime = runtime
        self._on_left_behind = on_left_behind
        self._timing = timing or Timing()
        self._limits = limits or Limits()
        self._eligible = False
        self._impairments: dict[Impairment, bool] = {}
        self._stopped = self._ended = False
        self._fatal: Fatal | None = None
        self._tick_scheduled = False
        self._timer: asyncio.TimerHandle | None = None
        self._timer_due_s = float("inf")
        self._reading_sockets = False
        self._listeners: list[Listener] = []
        self._entry_listener: EntryListener | None = None
        self._role_listeners: list[RoleListener] = []
        self._replaced_listeners: list[Callable[[bool], None]] = []
        self.on_content_wanted: Callable[[bytes], None] = lambda _sha256: None
        """Called with the SHA-256 of the snapshot file that this node needs to apply a RESTORE entry. Set it before
        `start`, and supply the content with `prepare_content`.
        """
        self.on_transitions: TransitionListener = lambda _transitions: None
        """Receives every committed write. A restore or a snapshot reports none: see `on_replaced`."""
        self.test_audit: AuditTester = lambda _node_ids, _on_tested: None
        """Called by an impaired leader before it transfers leadership to a member that may be unable to audit."""
        self.on_write_limit: Callable[[], None] = lambda: None
        self.on_read_limit: Callable[[], None] = lambda: None
        """Called when the queue of proposals, or that of reads, rejects one."""
        self._announced: tuple[Role, int, str, bool, Outdated] | None = None
        self._turns = -1
        self._machine: Raft | None = None
        self._transfers: set[asyncio.Future[str]] = set()
        self._alarms = Alarms()
        self._exclusion = Exclusion(lambda: self._running().term)

    # Lifecycle

    async def start(self) -> None:
        """Load the stored log and state and start participating. Raises Fatal (Corruption, ChassisMismatch)."""
        self._loop = asyncio.get_running_loop()
        self._worker = Worker(self._loop)
        transport = LinksTransport(self._links)
        self._machine = Raft(
            self._member.node_id,
            journal=Journal(self._journal_store, initial=self._initial_configuration()),
            machine=StateMachine(self._state.store),
            home=self._state,
            transport=transport,
            clock=self._runtime.monotonic,
            rng=self._runtime.rng,
            run_job=self._run_job,
            wake=self._wake,
            on_applied=self._applied,
            timing=self._timing,
            limits=self._limits,
            on_content_wanted=lambda sha256: self.on_content_wanted(sha256),
            on_replaced=self._replaced,
            on_transitions=lambda transitions: self.on_transitions(transitions),
            test_audit=lambda node_ids, on_tested: self.test_audit(node_ids, on_tested),
            address=self._member.cluster_address,
        )
        self._machine.set_eligible(eligible=self._eligible)
        for impairment, is_impaired in self._impairments.items():
            self._machine.set_impaired(impairment, is_impaired=is_impaired)
        self._machine.on_entries = self._entry_listener
        self._links.bind(
            on_message=lambda node_id, payload: self._guarded(partial(transport.receive, node_id, payload)),
            on_connected=lambda node_id: self._guarded(lambda: transport.connected(node_id)),
            on_disconnected=lambda node_id: self._guarded(lambda: transport.disconnected(node_id)),
        )
        self._on_timer()

    def _initial_configuration(self) -> Configuration | None:
        if all(member.node_id != self._member.node_id for member in self._initial_members):
            return None
        return membership.initial(self._initial_members)

    def applied_index(self) -> int:
        """Return the index of the last applied entry. Cheaper than `status`."""
        return 0 if self._machine is None else self._machine.applied

    def list_written_keys(self, after: int, until: int) -> list[bytes] | None:
        """Return the keys that some applied entries may have written, or None if that is unknown."""
        return list_written_keys(self._running().log, after, until)

    def found_cluster(self) -> bool:
        """Make this node the only member of a new cluster. Return False if it has ever heard from a cluster."""
        return self._running().found_cluster(membership.initial([self._member]))

    async def stop(self) -> None:
        """Stop participating and fail all waiters. The stores belong to the caller and stay open.

        Raise StorageFailed if a sync takes longer than `Timing.stop_s`; the process should then exit.
        """
        if self._stopped:
            return
        self._stopped = self._ended = True
        if self._timer is not None:
            self._timer.cancel()
        if self._machine is not None:
            self._machine.fail_all(
                lambda: OutcomeUnknown(
                    "the node is stopping; retry the write on another node with the same request id"
                ),
                reads=lambda: NoLeader("the node is stopping; read from another node"),
            )
            self._end_transfers(Unavailable("the node is stopping; query another node for the current leader"))
            await self._end_worker()

    async def _end_worker(self) -> None:
        """Wait for the sync in progress, and raise StorageFailed if the disk hangs.

        The unsynced data was not acknowledged. The stores must not be closed during a sync.
        """
        if not await self._worker.end(self._timing.stop_s):
            raise StorageFailed(
                "the disk did not finish a sync in time; the process must exit without closing its files"
            )

    # Ticks and timers

    def _on_timer(self) -> None:
        late = self.overdue()
        self._timer_due_s = float("inf")
        if late:
            # The process was starved of CPU. Read the sockets before concluding that a peer is silent: the loop polls
            # them between the two `call_soon` callbacks.
            self._reading_sockets = True
            self._loop.call_soon(self._loop.call_soon, self._tick)
        else:
            self._tick()

    def _set_timer(self, machine: Raft, *, ticked_s: float) -> None:
        """Set the tick timer to fire no later than the Raft algorithm's next deadline."""
        now_s, due_s = self._runtime.monotonic(), machine.due_s
        if due_s <= ticked_s:  # work that was already due when the last tick began is waiting for an event
            due_s = now_s + self._timing.tick_s
        if due_s < self._timer_due_s and not self._ended:
            if self._timer is not None:
                self._timer.cancel()
            self._timer = self._loop.call_later(max(0.0, due_s - now_s) + _EARLY_S, self._on_timer)
            self._timer_due_s = due_s

    def _wake(self) -> None:
        if not self._tick_scheduled and not self._ended:
            self._tick_scheduled = True
            self._loop.call_soon(self._tick)

    def _tick(self) -> None:
        self._tick_scheduled = self._reading_sockets = False
        machine = self._machine
        if machine is not None:
            began_s = self._runtime.monotonic()
            self._guarded(machine.doTick)
            self._set_timer(machine, ticked_s=began_s)

    def _guarded(self, step: Callable[[], None]) -> None:
        """Run one step of the Raft algorithm and notify the listeners.

        MalformedMessage propagates to the peer connection. Any other exception stops the node, because an interrupted
        step leaves the Raft state undefined.
        """
        machine = self._machine
        if machine is None or self._ended:
            return
        try:
            step()
            if machine.turns != self._turns and not self._ended:
                self._turns = machine.turns
                self._announce()
        except MalformedMessage:
            raise
        except Fatal as error:
            self._fail(error)
        except Exception as error:  # noqa: BLE001 - whatever it is, the node must not carry on
            fatal = Fatal("the consensus module failed unexpectedly; the node must stop")
            fatal.__cause__ = error
            self._fail(fatal)

    def _fail(self, error: Fatal) -> None:
        self._fatal, self._ended = error, True
        _log.critical("consensus_failed", reason=error.reason, message=error.message)
        if self._timer is not None:
            self._timer.cancel()
        if self._machine is not None:
            self._machine.fail_all(lambda: error)
        self._end_transfers(error)
        self._runtime.on_fatal(error)

    def _run_job(self, job: Job, on_done: OnJobDone) -> None:
        self._worker.run(job, lambda error: self._guarded(lambda: on_done(error)))

    def _end_transfers(self, error: HoldfastError) -> None:
        for future in self._transfers:
            resolve_future(future, error)

    def _announce(self) -> None:
        machine = self._running()
        now = (machine.role, machine.term, machine.leader_id, machine.ready, machine.outdated.state)
        if now == self._announced:
            return
        self._announced = now
        _log.info("raft_state", role=now[0].value, term=now[1], leader=now[2], ready=now[3])
        status = self.status()
        for listener in list(self._role_listeners):
            listener(status)

    def _applied(self, index: int, changed: Sequence[bytes]) -> None:
        revision = index if self._machine is None else index + self._machine.machine.ahead
        for listener in list(self._listeners):
            listener(revision, changed)

    def _replaced(self, keys_replaced: bool) -> None:  # noqa: FBT001 - what it is called with
        for listener in list(self._replaced_listeners):
            listener(keys_replaced)

    def _running(self) -> Raft:
        """Return the running `Raft` instance. Raise the Fatal that stopped it, or Unavailable if it is not running."""
        if self._fatal is not None:
            raise self._fatal
        if self._stopped:
            raise Unavailable("consensus has stopped on this node; use another node")
        return self._started()

    def overdue(self) -> bool:
        return (
            self._reading_sockets or self._runtime.monotonic() - self._timer_due_s > self._timing.tick_s + _EARLY_S
        ) and not self._ended

    # These methods raise Unavailable before `start`, and keep working after a Fatal.

    def status(self) -> ConsensusStatus:
        return status_of(self._started(), self._runtime.monotonic())

    def contact(self) -> Contact:
        return self._started().contact()

    def confirm_contact(self) -> None:
        self._started().confirm_contact()

    def doubt_members(self) -> None:
        self._started().doubt_members()

    def set_abandoned(self, *, is_abandoned: bool) -> None:
        self._started().set_abandoned(is_abandoned=is_abandoned)

    def _started(self) -> Raft:
        if self._machine is None:
            raise Unavailable("consensus is not running on this node; use another node")
        return self._machine

    # Consensus

    async def propose(
        self, batch: Batch, *, timeout_s: float, stable_at: int | None = None, may_wait: bool = False
    ) -> Outcome:
        if self._exclusion.holder is not None:
            timeout_s = await self._exclusion.wait_for_turn(timeout_s=timeout_s)
        machine = self._running()
        if stable_at is not None and stable_at != machine.moment:
            return Conflicted(b"")
        if self.amend is not None:
            batch = self.amend(batch)
        encoded = admit(batch)
        future: asyncio.Future[Outcome] = self._loop.create_future()
        try:
            proposal = machine.propose(encoded, partial(resolve_future, future), batch.written, may_wait=may_wait)
            return await self._within(future, timeout_s, proposal.abandon)
        except Overloaded:
            self.on_write_limit()
            raise

    def count_queued_writes(self) -> int:
        """Return the number of proposals that wait to be appended."""
        return 0 if self._machine is None else self._machine.proposals.queued

    def count_waiting_reads(self) -> int:
        """Return the number of reads that wait for a read barrier."""
        return 0 if self._machine is None else self._machine.barriers.count

    @asynccontextmanager
    async def exclusive(self, *, timeout_s: float) -> AsyncIterator[None]:
        """Within the block, the state includes every earlier proposal, and only the current task's proposals change it.

        Other tasks' proposals wait for the end of the block. Raises the errors of `propose`.
        """
        async with self._exclusion.held(timeout_s=timeout_s):
            await self.propose(Batch(), timeout_s=timeout_s)
            yield

    def stable_position(self, keys: Iterable[bytes]) -> int | None:
        return None if self._machine is None else self._machine.stable_position(keys)

    def current(self) -> bool:
        return self._machine is not None and self._machine.current()

    def is_outdated(self) -> bool:
        return self._machine is not None and self._machine.outdated.state is not Outdated.NO

    def is_member(self) -> bool:
        machine = self._machine
        return machine is not None and machine.node_id in machine.log.configurations.peers

    def leader_id(self) -> str:
        return "" if self._machine is None else self._machine.leader_id

    def is_far(self) -> bool:
        return self._machine is not None and self._machine.is_far()

    def has_slower_disk(self) -> bool:
        return self._machine is not None and self._machine.has_slower_disk()

    def leads(self) -> bool:
        return self._machine is not None and self._machine.leadership is not None

    def leader_term(self) -> int:
        machine = self._machine
        return machine.term if machine is not None and machine.ready else 0

    async def read_barrier(self, *, timeout_s: float) -> int:
        machine = self._running()
        if machine.current():
            return machine.machine.last_revision
        future: asyncio.Future[int] = self._loop.create_future()
        try:
            barrier = machine.read(lambda result: resolve_future(future, result))
        except Overloaded:
            self.on_read_limit()
            raise
        index = await self._within(future, timeout_s, lambda: barrier.resolve(no_leader(machine.leader_id)))
        return index + machine.machine.ahead

    async def _within[T](self, future: asyncio.Future[T], timeout_s: float, give_up: Callable[[], None]) -> T:
        """Wait for the future. `give_up` resolves it on timeout or when the waiter is cancelled."""
        self._alarms.set(give_up, self._loop.time() + timeout_s)
        try:
            return await future
        except asyncio.CancelledError:
            give_up()
            raise
        finally:
            self._alarms.clear(give_up)

    async def get(self, key: bytes) -> Record | None:
        record = self._running().machine.get(key)
        if record is not None and len(record.value) > LARGE_RECORD_BYTES:
            await asyncio.sleep(0)
        return record

    async def values(self, keys: Sequence[bytes]) -> list[bytes | None]:
        values: list[bytes | None] = []
        for first in range(0, len(keys), _VALUES_AT_ONCE):
            part = self._running().machine.values(keys[first : first + _VALUES_AT_ONCE])
            values += part
            if sum(map(len, filter(None, part))) > LARGE_RECORD_BYTES:
                await asyncio.sleep(0)
        return values

    @property
    def state(self) -> StateMachine:
        """The applied state, for synchronous reads."""
        return self._running().machine

    @property
    def cluster_time_ms(self) -> int:
        """The current cluster time (see ConsensusStatus), or 0 if this node is not the leader."""
        return self._running().log.cluster_time_ms()

    async def children(self, prefix: bytes, after: bytes, limit: int) -> list[tuple[bytes, bool, bool]]:
        self._running()
        return children(self._state.store, DATA, prefix, after, limit)

    async def scan(self, after: bytes, limit: int) -> list[tuple[bytes, Record]]:
        return self._running().machine.scan(after, limit)

    async def duplicate_of(self, request_key: bytes) -> bytes | None:
        return self._running().machine.duplicate_of(request_key)

    def subscribe(self, listener: Listener) -> Callable[[], None]:
        self._listeners.append(listener)
        return lambda: _remove(self._listeners, listener)

    def on_entries(self, listener: EntryListener | None) -> None:
        """Set the single listener that receives every applied entry, or remove it with None."""
        self._entry_listener = listener
        if self._machine is not None:
            self._machine.on_entries = listener

    def on_role_change(self, listener: RoleListener) -> Callable[[], None]:
        self._role_listeners.append(listener)
        return lambda: _remove(self._role_listeners, listener)

    def on_replaced(self, listener: Callable[[bool], None]) -> None:
        """Register a listener that is called when a restore or a snapshot replaces the whole state, before the new
        state can be read. Its argument is whether the cluster's keys were replaced too.
        """
        self._replaced_listeners.append(listener)

    # Snapshot files

    async def copy_state(self) -> CopiedState:
        """Return a copy of this node's current state. Raise Conflict while another copy is being created."""
        machine = self._running()
        future: asyncio.Future[CopiedState] = self._loop.create_future()

        def copied(at: Position, _digest: bytes, copy: StateCopy) -> None:
            if future.done():
                self._run_job(copy.discard, lambda _error: None)
            else:
                future.set_result(CopiedState(at, machine.log.configurations.at(at.index).configuration, copy))

        machine.copy_state(copied)
        return await future

    def stage_content(self) -> Reception:
        """Return a staging store into which a snapshot file is unpacked for a restore. Drops any
        earlier staged data.
        """
        self._running().restores.drop()
        return self._state.stage()

    def prepare_content(self, sha256: bytes, content: Reception) -> None:
        """Register an unpacked snapshot file as ready to restore. Its staging store must be complete, synced and
        closed.
        """
        machine = self._running()
        self._guarded(lambda: machine.prepare_content(sha256, content))

    def content_prepared(self, sha256: bytes) -> bool:
        """Return whether a snapshot file has been unpacked and is ready to restore."""
        return self._running().restores.has(sha256)

    def give_up_content(self, sha256: bytes) -> Reception | None:
        """Release the staging store of an unpacked snapshot file, unless a restore is waiting for that file.

        Return the released store, or None. The caller must discard it before unpacking another file.
        """
        restores = self._running().restores
        return restores.drop() if restores.has(sha256) and restores.wanted != sha256 else None

    def content_wanted(self) -> bytes:
        """Return the SHA-256 of the snapshot file that this node is waiting for, or empty bytes."""
        return self._running().restores.wanted

    def content_in_log(self, sha256: bytes) -> bool:
        """Return whether the log holds a restore of this snapshot file, which a member may still have to apply."""
        return any(decode(entry).sha256 == sha256 for entry in self._running().log.restore_entries())

    async def restore(self, restoration: Restoration, *, timeout_s: float) -> int:
        """Replace the cluster's state with a snapshot file that was already unpacked, and return the restore's log
        index.

        Raises NotLeader, Conflict or OutcomeUnknown.
        """
        future: asyncio.Future[int] = self._loop.create_future()
        self._running().restore(restoration, lambda result: resolve_future(future, result))
        late = OutcomeUnknown(
            "the restore was not confirmed in time and may still take effect; check the cluster's data before you retry"
        )
        return await self._within(future, timeout_s, lambda: resolve_future(future, late))

    def accepts_unknown_peers(self) -> bool:
        """Return whether this node has no leader contact, and so accepts messages from nodes that its log does not
        list.
        """
        machine = self._machine
        return machine is not None and self._fatal is None and machine.has_no_leader and not machine.outdated.keeps_data

    @property
    def lineage(self) -> bytes:
        """The ids of this cluster's past recoveries from quorum loss."""
        return b"" if self._machine is None else self._machine.log.configurations.current.lineage

    @property
    def _history(self) -> History:
        return NO_HISTORY if self._machine is None else self._machine.log.history

    def history_header(self) -> bytes:
        """Return the history ID that is sent with every call to a member, and with every response."""
        return encode_header(self._history)

    def admits_history(self, header: bytes) -> bool:
        """Return whether to accept a call or a response from a member with this `history_header`."""
        history, _ = split_header(header)
        return self._machine is not None and self._machine.history_guard.admits_call(history)

    def greeting(self) -> bytes:
        """Return what each end of a Raft session sends first; empty before `start`."""
        return b"" if self._machine is None else self._machine.greeting()

    def greeted(self, peer: str, greeting: bytes) -> None:
        """Handle a peer's `greeting`. Raises MalformedMessage."""
        if greeting:
            self._guarded(lambda: self._started().greeted(peer, greeting))

    def opening(self) -> bytes:
        """Return what every peer that connects is sent for its `judge`."""
        return b"" if self._machine is None else self._machine.opening()

    def judge(self, peer: str, opening: bytes) -> bool:
        """Return whether this node may talk to a dialled peer.

        Stop the node if the peer shows that the cluster was recovered from quorum loss without this node.
        """
        machine = self._machine
        if machine is None or self._ended:
            return False
        verdict = machine.judge(peer, opening)
        if verdict is PeerDecision.LEFT_BEHIND:
            lineage, _ = decode_opening(opening)
            self._stop_excluded(lineage)
        return verdict in (PeerDecision.SPEAK, PeerDecision.FOUNDED)

    def _stop_excluded(self, lineage: bytes) -> None:
        try:
            self._on_left_behind(lineage)
        except Fatal as error:
            self._fail(error)
        else:
            self._fail(
                Diverged(
                    "the cluster was recovered from a lost quorum without this node, which is no longer a"
                    " member. Move its data directory aside, set initial_members: [], start it, and join it"
                    " as a new node. If the recovery was a mistake, restart no other node, and see"
                    " docs/operations/quorum-recovery.md#two-clusters"
                )
            )

    def set_eligible(self, *, eligible: bool) -> None:
        self._eligible = eligible
        if self._machine is not None:
            self._machine.set_eligible(eligible=eligible)

    def set_impaired(self, impairment: Impairment, *, is_impaired: bool) -> None:
        self._impairments[impairment] = is_impaired
        if self._machine is not None:
            self._machine.set_impaired(impairment, is_impaired=is_impaired)

    def low_on_disk(self) -> frozenset[str]:
        leadership = None if self._machine is None else self._machine.leadership
        return frozenset() if leadership is None else leadership.low_on_disk()

    async def transfer_leadership(self, target: str = "", *, timeout_s: float) -> str:
        machine = self._running()
        if machine.leadership is None:
            raise not_leader(machine.leader_id)
        if target and machine.log.configurations.current.member(target) is None:
            raise FailedPrecondition("no member has this node id; see the list of peers")
        successors = machine.succession.rank(machine.leadership, self._runtime.monotonic())
        chosen = target or next(iter(successors), "")
        if chosen == machine.node_id:
            return chosen
        if chosen not in successors:
            raise FailedPrecondition(
                "leadership cannot be transferred: no suitable voter is connected and has caught up"
            )
        future: asyncio.Future[str] = self._loop.create_future()

        def check_status(status: ConsensusStatus) -> None:
            if status.leader_id not in ("", machine.node_id) and not future.done():
                future.set_result(status.leader_id)

        unsubscribe = self.on_role_change(check_status)
        self._transfers.add(future)
        try:
            machine.transfer(chosen)
            asked = machine.leadership
            return await self._within(future, timeout_s, lambda: resolve_future(future, _transfer_timeout_error(asked)))
        finally:
            self._transfers.discard(future)
            unsubscribe()

    async def add_member(self, member: Member, *, timeout_s: float) -> int:
        """Add a member as a learner. If `voter` is set, it is promoted once it has caught up.

        The member receives a snapshot if the log has been compacted.
        """

        def change(configuration: Configuration) -> Configuration:
            if configuration.member(member.node_id) is not None:
                raise AlreadyExists("a member with this node id already exists; remove it first or choose another id")
            if len(configuration.members) >= membership.MEMBERS_MAX:
                raise FailedPrecondition(f"the cluster already has the maximum of {membership.MEMBERS_MAX} members")
            # This is the last chance to record a new address, if `update_sole_member` has not run yet.
            return configuration.with_sole_member(self._member).with_learner(member)

        if not (member.node_id and member.cluster_address):
            raise InvalidArgument("a member needs a node id and a cluster address", field="member")
        return await self._change_members(change, timeout_s)

    async def remove_member(self, node_id: str, *, force: bool = False, timeout_s: float) -> int:
        """Remove a member. The leader may remove itself, and steps down once the change is committed."""

        def change(configuration: Configuration) -> Configuration:
            if configuration.member(node_id) is None:
                raise NotFound("no member has this node id; see the list of peers")
            if configuration.voters == (node_id,):
                raise FailedPrecondition("the last voter cannot be removed or demoted; add another voter first")
            return configuration.without(node_id)

        return await self._change_members(change, timeout_s, force=force)

    async def set_voter(self, node_id: str, *, voter: bool, timeout_s: float) -> int:
        """Demote a member, or promote it once it has caught up. Returns and raises like `remove_member`."""

        def change(configuration: Configuration) -> Configuration:
            if configuration.member(node_id) is None:
                raise NotFound("no member has this node id; see the list of peers")
            if not voter and configuration.voters == (node_id,):
                raise FailedPrecondition("the last voter cannot be removed or demoted; add another voter first")
            return configuration.with_vote(node_id, voter=voter)

        return await self._change_members(change, timeout_s)

    async def set_api_address(self, node_id: str, api_address: str, *, timeout_s: float) -> int:
        """Change the address at which clients reach a member. Returns and raises like `remove_member`."""

        def change(configuration: Configuration) -> Configuration:
            if configuration.member(node_id) is None:
                raise NotFound("no member has this node id; see the list of peers")
            return configuration.with_api_address(node_id, api_address)

        return await self._change_members(change, timeout_s)

    async def update_sole_member(self, *, timeout_s: float) -> int:
        """Record the addresses that this node was started with. Returns and raises like `remove_member`."""

        def change(configuration: Configuration) -> Configuration:
            if len(configuration.members) > 1:
                raise FailedPrecondition("only a cluster's sole member can change its cluster address")
            return configuration.with_sole_member(self._member)

        return await self._change_members(change, timeout_s)

    def autopilot_state(self) -> AutopilotState:
        """Return the leader's view of the members' health. Raises NotLeader."""
        machine = self._running()
        if machine.leadership is None:
            raise not_leader(machine.leader_id)
        return machine.autopilot.state(machine.leadership)

    def autopilot_config(self) -> AutopilotConfig:
        """Return the autopilot configuration."""
        return self._running().autopilot.config

    async def set_autopilot(
        self, change: Callable[[AutopilotConfig], AutopilotConfig], *, timeout_s: float
    ) -> AutopilotConfig:
        """Change the autopilot configuration, which is replicated with the membership.

        Raises InvalidArgument and the errors of `add_member`.
        """
        config = validate_config(change(self.autopilot_config()))
        await self._change_members(
            lambda configuration: msgspec.structs.replace(configuration, autopilot=config), timeout_s
        )
        return config

    async def _change_members(
        self, change: Callable[[Configuration], Configuration], timeout_s: float, *, force: bool = False
    ) -> int:
        future: asyncio.Future[int] = self._loop.create_future()
        self._running().change_members(change, lambda result: resolve_future(future, result), force=force)
        late = OutcomeUnknown(
            "the membership change was not confirmed in time and may still take effect; check the list of peers"
        )
        return await self._within(future, timeout_s, lambda: resolve_future(future, late))


def _transfer_timeout_error(leadership: Leadership | None) -> HoldfastError:
    """Return the error for a leadership transfer that timed out.

    If the target was already told to campaign (TimeoutNow), the transfer may still happen.
    """
    if leadership is None or leadership.successor_notified:
        return OutcomeUnknown(
            "the leadership transfer was not confirmed in time and may still happen; check which node is the"
            " leader before you retry"
        )
    return Unavailable("the leadership transfer timed out: the target did not catch up; try again")


def _remove[T](listeners: list[T], listener: T) -> None:
    if listener in listeners:
        listeners.remove(listener)


def resolve_future[T](future: asyncio.Future[T], result: T | HoldfastError) -> None:
    """Resolve a future unless it is already done."""
    if future.done():
        return
    if isinstance(result, HoldfastError):
        future.set_exception(result)
    else:
        future.set_result(result)
