"""The asyncio driver of the `Raft` class: ticks, the sync worker and futures for callers.

Ticks are coalesced: one event loop iteration triggers at most one tick, and a timer triggers a tick at `Raft.due_s`.
Syncs run sequentially in one worker thread. After the first Fatal, all waiters receive the error, the timer stops, and
`on_fatal` is called once.
"""

from __future__ import annotations

import asyncio
import threading
from collections.abc import Callable, Sequence
from functools import partial
from queue import SimpleQueue
from typing import TypeVar

import structlog

from holdfast.cluster.alarms import Alarms
from holdfast.cluster.peer.links import Links
from holdfast.cluster.raft import membership
from holdfast.cluster.raft.consensus import ConsensusStatus, Listener, Member, PeerProgress, Role, RoleListener
from holdfast.cluster.raft.journal import Journal
from holdfast.cluster.raft.membership import Configuration
from holdfast.cluster.raft.messages import MalformedMessage
from holdfast.cluster.raft.outbox import Job, OnJobDone
from holdfast.cluster.raft.raft import EntryListener, Raft
from holdfast.cluster.raft.state_machine import StateMachine
from holdfast.cluster.raft.timing import Limits, Timing
from holdfast.cluster.raft.transport import LinksTransport
from holdfast.cluster.runtime import Runtime
from holdfast.proto.errors import (
    Fatal,
    HoldfastError,
    NoLeader,
    OutcomeUnknown,
    StorageFailed,
    Unavailable,
)
from holdfast.storage.home import StateHome
from holdfast.storage.store import Store


def status_of(machine: Raft, now_s: float) -> ConsensusStatus:
    """Return the consensus status at `now_s`, in seconds on the machine's clock."""
    applied = machine.machine.applied
    comparison = None if machine.leadership is None else machine.leadership.comparison
    return ConsensusStatus(
        node_id=machine.node_id,
        role=machine.role,
        term=machine.term,
        leader_id=machine.leader_id,
        ready=machine.ready,
        last_index=machine.log.last_index,
        commit_index=machine.commit,
        applied_index=applied.index,
        digest=applied.digest.hex(),
        quorum_contact_age_s=machine.quorum_contact_age_s(),
        cluster_time_ms=applied.cluster_time_ms,
        membership_index=machine.log.configurations.index if machine.log.configurations.index > 1 else 0,
        restored_index=machine.machine.restored_at,
        revision=machine.machine.last_revision,
        state_digest=machine.machine.state_digest.hex(),
        state_compared_index=machine.compared_index,
        state_scrubbed_index=machine.scrub.scrubbed_index,
        state_differing=() if comparison is None else tuple(comparison.differing(machine.log.configurations.peers)),
        peers=tuple(_peer(machine, member, now_s) for member in machine.log.configurations.current.members),
    )


def _peer(machine: Raft, member: Member, now_s: float) -> PeerProgress:
    own = member.node_id == machine.node_id
    progress = None if machine.leadership is None else machine.leadership.progress.get(member.node_id)
    if own:
        match, contact_s, eligible = machine.log.synced, now_s, machine.eligible
    elif progress is not None:
        match, contact_s, eligible = progress.match, progress.contact_s, progress.eligible
    else:
        heard_s = machine.leader_contact_s if member.node_id == machine.leader_id else machine.started_s
        match, contact_s, eligible = 0, max(heard_s, machine.started_s), False
    return PeerProgress(
        member=member,
        leader=member.node_id == machine.leader_id,
        match_index=match,
        connected=own or machine.is_connected(member.node_id),
        last_contact_ms=max(0, int((now_s - contact_s) * 1000)),
        eligible=eligible,
    )


class Worker:
    """The thread that runs a node's blocking jobs in order, mainly log syncs, and reports each result on the event
    loop.

    It handles about 100 syncs per second on every node, so it avoids the overhead of an executor and futures.
    """

    def __init__(self, loop: asyncio.AbstractEventLoop) -> None:
        self._loop = loop
        self._jobs: SimpleQueue[tuple[Job, OnJobDone] | None] = SimpleQueue()
        self._ended = asyncio.Event()
        # A daemon thread, so that a hung disk cannot prevent the process from exiting.
        self._thread = threading.Thread(target=self._work, name="raft-sync", daemon=True)
        self._thread.start()

    def run(self, job: Job, on_done: OnJobDone) -> None:
        """Queue a job behind all earlier jobs."""
        self._jobs.put((job, on_done))

    async def end(self, timeout_s: float) -> bool:
        """Stop after the queued jobs finish. Return False on timeout; the thread then keeps running."""
        self._jobs.put(None)
        try:
            async with asyncio.timeout(timeout_s):
                await self._ended.wait()
        except TimeoutError:
            return False
        return True

    def _work(self) -> None:
        while (item := self._jobs.get()) is not None:
            job, on_done = item
            error: BaseException | None = None
            try:
                job()
            except BaseException as raised:  # noqa: BLE001 - whoever gave the job gets it, whatever it is
                error = raised
            self._report(lambda on_done=on_done, error=error: on_done(error))  # type: ignore[misc]
        self._report(self._ended.set)

    def _report(self, callback: Job) -> None:
        try:
            self._loop.call_soon_threadsafe(callback)
        except RuntimeError:
            return  # the loop is closed, so there are no waiters


_EARLY_S = 0.002
"""How early a uvloop timer can fire, in seconds: uvloop counts whole milliseconds. An early tick does nothing and has
to be repeated.
"""

T = TypeVar("T")
_log = structlog.get_logger(__name__)


class RaftDriver:
    """Runs the `Raft` instance of one member.

    initial_members: the members of a new cluster, identical on every node. A node that is not listed starts outside the
        cluster and waits to be contacted. Ignored if the journal already holds a log.
    on_left_behind: called, before the node stops, with the lineage of a recovery that excluded this node. It must
        ensure that the node never starts with this data again.
    """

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
        self._eligible = self._low_on_disk = False
        self._has_led = False
        self._other_lineage = b""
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
        self._announced: tuple[Role, int, str, bool] | None = None
        self._turns = -1
        self._machine: Raft | None = None
        self._transfers: set[asyncio.Future[str]] = set()
        self._alarms = Alarms()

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
        )
        self._machine.set_eligible(eligible=self._eligible)
        self._machine.low_on_disk = self._low_on_disk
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

    def _set_timer(self, machine: Raft) -> None:
        """Set the timer to fire no later than the machine's next deadline."""
        now_s, due_s = self._runtime.monotonic(), machine.due_s
        if due_s <= now_s:  # work that is still overdue after a tick is waiting for an event
            due_s = now_s + self._timing.tick_s
        if due_s < self._timer_due_s and not self._ended:
            if self._timer is not None:
                self._timer.cancel()
            self._timer = self._loop.call_later(due_s - now_s + _EARLY_S, self._on_timer)
            self._timer_due_s = due_s

    def _wake(self) -> None:
        if not self._tick_scheduled and not self._ended:
            self._tick_scheduled = True
            self._loop.call_soon(self._tick)

    def _tick(self) -> None:
        self._tick_scheduled = self._reading_sockets = False
        machine = self._machine
        if machine is not None:
            self._guarded(machine.doTick)
            self._set_timer(machine)

    def _guarded(self, step: Callable[[], None]) -> None:
        """Run one step of the machine and notify the listeners.

        MalformedMessage propagates to the links. Any other exception stops the node, because an interrupted step leaves
        the machine in an undefined state.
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
            settle(future, error)

    def _announce(self) -> None:
        machine = self._running()
        now = (machine.role, machine.term, machine.leader_id, machine.ready)
        if now == self._announced:
            return
        self._announced = now
        self._has_led |= machine.role is Role.LEADER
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
        """Return the machine. Raise the Fatal that stopped it, or Unavailable if the node is not running."""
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

    def contact(self) -> tuple[float, bool]:
        return self._started().contact()

    def _started(self) -> Raft:
        if self._machine is None:
            raise Unavailable("consensus is not running on this node; use another node")
        return self._machine


def settle(future: asyncio.Future[T], result: T | HoldfastError) -> None:
    """Resolve a future unless it is already done."""
    if future.done():
        return
    if isinstance(result, HoldfastError):
        future.set_exception(result)
    else:
        future.set_result(result)
