"""The leader's lease loop: checks due leases, marks those of revoked tokens and prefix jobs, and revokes marked leases.

All work is found through time-ordered indexes in storage, so a new leader loads nothing and simply continues.

Each queue is processed in order of time, in fair shares. Requests have priority: marking never outpaces
revocation, and the rate drops as event loop lag or sync time grows, since reads wait for both. The work sleeps for
2 ms after every few leases (`scheduling/throttle.py`). Scans skip the RocksDB tombstones in a slot (10 ms for 10,000),
so with a backlog they fetch 1,000 due leases at a time and pending revocations once a second. A batch that takes over a
second is halved. Metrics report the queue's length and age.
"""

import asyncio
import contextlib
from collections import deque
from collections.abc import Awaitable, Callable, Mapping
from datetime import datetime, timedelta
from functools import partial
from typing import Protocol

import structlog

from holdfast.cluster.beat import until_beat_s
from holdfast.cluster.changes import IdlePause
from holdfast.cluster.raft.consensus import Conflicted, Consensus
from holdfast.cluster.runtime import Runtime
from holdfast.core.fairness.limit import Limit
from holdfast.core.fairness.queue import Tenant
from holdfast.core.imports.state import Phase, import_state, is_activated
from holdfast.core.leases import expiration, revocation_jobs, store, token_prefix_revocation
from holdfast.core.leases.empty_folders import EmptyFolders
from holdfast.core.leases.ended_tokens import EndedTokens
from holdfast.core.leases.entries import LeaseEntry
from holdfast.core.leases.irrevocable import IrrevocableScan
from holdfast.core.leases.revocation import PROPOSE_S, Outcomes, Revoker
from holdfast.core.leases.revocation_queue import RUNNING_MAX, RevocationQueue
from holdfast.core.leases.slot_reader import SlotReader
from holdfast.core.leases.store import LEASES_PREFIX
from holdfast.core.leases.times import SLOT_S
from holdfast.core.leases.upcoming import UpcomingLeases
from holdfast.core.namespaces.table import Namespaces, stored_namespaces
from holdfast.core.plugin import Engine
from holdfast.core.tokens.store import Cleanup
from holdfast.proto.errors import Fatal, HoldfastError, Inconsistent
from holdfast.storage.barrier import Barrier
from holdfast.storage.inconsistency import (
    TornRead,
    checked_job,
)
from holdfast.storage.transaction import Transaction

TICK_S = 1.0
"""The interval between checks for expired leases while there is no work, in seconds."""

BUSY_S = 0.02
"""The minimum pause between steps of lease expiration, in seconds."""

BEGIN_S = 0.1
"""The interval at which queued revocations are started during a pause, in seconds."""

COUNT_S = 15.0
"""The interval between counts of pending revocations, in seconds."""

DUE_MAX = 1000
"""The number of due leases fetched per scan. Each scan also skips the tombstones of deleted entries until they are
compacted.
"""

GRACE_S = 15.0
"""The time after a node becomes the unsealed leader during which no lease expires, in seconds. It lets clients renew
leases that they could not renew without a leader.
"""

PAUSE_S = 2.0
"""The delay before retrying revocations whose result could not be stored, in seconds."""

GAP_S = 5.0
"""A gap between steps that counts as an outage and restarts the grace period, in seconds."""

RATE_PER_S = 250
"""The default limit on revocations started per second."""

_SYNC_WEIGHT = 0.4
"""The factor by which the duration of the leader's disk sync is multiplied to compare it with event loop lag.

The larger of the two values lowers the revocation rate (`RevocationQueue.adapt`). Slow syncs count because reads wait
until the leader's disk has the committed entries. With this factor, syncs for 25 leases each are in progress a tenth of
the time. The duration of a commit would also count the distance to the other nodes, which is no load.
"""

_MOUNTS = 100
"""The number of mounts whose pending revocations one step fetches."""

QUEUES = ("revoked_tokens", "expired_tokens", "revoked_leases", "expired_leases")

log = structlog.stdlib.get_logger(__name__)


class Observer(Outcomes, Protocol):
    """Receives lease metrics."""

    def leases_waiting(self, *, overdue_s: float, irrevocable: int, waiting: int) -> None:
        """Report the age of the oldest overdue lease and the latest counts of irrevocable and pending leases."""
        ...

    def revocation_queue(self, queue: str, length: int) -> None:
        """Report the length of one of the QUEUES."""
        ...


class ExpirationManager:
    """Expires and revokes leases on the leader.

    barrier: returns the open barrier; raises Sealed.
    engines, methods: the secrets engines and auth methods, by type.
    rate_per_s: the limit on revocations started per second.
    """

    def __init__(
        self,
        consensus: Consensus,
        *,
        barrier: Callable[[], Barrier],
        engines: Mapping[str, Engine],
        runtime: Runtime,
        observer: Observer,
        methods: Mapping[str, Engine] | None = None,
        grace_s: float = GRACE_S,
        rate_per_s: float = RATE_PER_S,
        check_side_effects: Callable[[], None] = lambda: None,
    ) -> None:
        self._consensus = consensus
        self._barrier = barrier
        self._revoker = Revoker(
            consensus,
            barrier=barrier,
            engines=engines,
            methods=methods or {},
            runtime=runtime,
            outcomes=observer,
            check_side_effects=check_side_effects,
        )
        self._runtime = runtime
        self._observer = observer
        self._grace_s = grace_s
        self._term = -1
        self._since = self._last_step_s = runtime.monotonic()
        self._folders = EmptyFolders()
        consensus.subscribe(self._folders.applied)
        self._slots = SlotReader(consensus)
        consensus.subscribe(self._slots.applied)
        self._ended_tokens: list[EndedTokens] = []
        self._tokens_counted_s = -COUNT_S
        self._explicit_count = 0
        self._irrevocable = IrrevocableScan()
        self._job: revocation_jobs.RunningJob | None = None
        self._queue = RevocationQueue(rate_per_s, runtime.monotonic())
        self._running: set[asyncio.Task[None]] = set()
        slots = self._queue.slots
        self.limit = Limit("lease_revocation", RUNNING_MAX, self._running.__len__, slots.__len__, slots.consumers)
        self._after, self._overdue_s = "", 0.0
        self._due = deque[tuple[str, datetime]]()
        self._upcoming = UpcomingLeases()
        self._search_at_s = 0.0
        self._any, self._count, self._counted_s = False, 0, -COUNT_S
        self._found = False
        """Whether the last scan of all mounts, or the steps before it, found any lease to expire or revoke."""
        self._marked, self._write_s = 0, 0.0
        self._at: tuple[int, int | None, int] | None = None
        self._done = False
        """Whether the last step found no lease to expire or revoke, in the state that `_at` identifies."""
        self._wake = asyncio.Event()
        self._stopped = False

    async def stop(self) -> None:
        """Cancel running revocations and start no more. Idempotent."""
        self._stopped = True
        for task in self._running:
            task.cancel()
        await self.wait_for_revocations()

    async def turn(self) -> float:
        """Run one step of the leader's lease expiration loop, and return the pause to pass to `rest`."""
        self._wake.clear()  # a revocation that finishes from now on triggers another step
        self._marked = 0
        if await self.step():
            return BUSY_S
        if self._term < 0:  # not the leader
            return IdlePause(TICK_S)
        return min(TICK_S, max(BEGIN_S, self._upcoming.until_next_s(self._runtime.now())))

    async def step(self) -> bool:
        """Do one step of due work on the leader, and return whether more may be ready.

        Revocations continue in the background. After an error, no work is lost.
        """
        if not self._is_leader():
            return False
        at = self._work_marker()
        if at != self._at:
            self._at, self._done = at, False
            for tokens in self._ended_tokens:
                tokens.begin_round()
        if self._done:
            return False
        txn = self._transaction()
        state = await checked_job(txn, import_state(txn), self._runtime.on_inconsistent)
        if state.phase is Phase.IMPORTING:  # a lease's token may not have been imported yet
            return False
        more = False
        for tokens in self._ended_tokens:
            more = await self._run_stage(partial(self._clear_ended_tokens, tokens)) or more
        await self._run_stage(self._count_ended_tokens)
        more = await self._run_stage(self._run_job_step) or more
        more = await self._run_stage(self._revoke_tokens) or more
        await self._run_stage(self._mark_postponed)
        grace = self._runtime.monotonic() - self._since < self._grace_s
        if not grace:
            more = await self._run_stage(self._check_due) or more
        more = await self._run_stage(self._queue_pending) or more
        await self._run_stage(self._queue_irrevocable)
        self._begin()
        has_work = more or self._found or self._irrevocable.in_round or self._queue.busy or not self._upcoming.is_idle
        self._done = all(each.all_clear for each in self._ended_tokens) and not (has_work or grace or at[1] is None)
        return more

    async def _run_stage(self, stage: Callable[[Transaction], Awaitable[bool]]) -> bool:
        """Run one kind of work in its own transaction. A record that it cannot use does not stop the other kinds."""
        txn = self._transaction()
        try:
            return await checked_job(txn, stage(txn), self._runtime.on_inconsistent)
        except Inconsistent:
            return False
        except TornRead:
            return True

    def _work_marker(self) -> tuple[int, int | None, int]:
        """Return a value that changes on a write, in a new Raft term, and in each five-second lease expiry slot.

        While the value is unchanged, there can be no new lease to expire or revoke, except the upcoming ones.
        """
        return self._term, self._consensus.stable_position(()), int(self._runtime.now().timestamp()) // SLOT_S

    async def wait_for_revocations(self) -> None:
        """Wait for running revocations to finish."""
        while self._running:
            await asyncio.wait(self._running)

    # --- leadership

    def _is_leader(self) -> bool:
        """Return whether this node is the unsealed leader, and track since when it has been without interruption."""
        term, clock = self._consensus.leader_term(), self._runtime.monotonic()
        if not term:
            self._slots.clear()
            self._upcoming = UpcomingLeases()
            if self._term >= 0:
                self._observer.leases_waiting(overdue_s=0.0, irrevocable=0, waiting=0)
                for name in QUEUES:
                    self._observer.revocation_queue(name, 0)
            self._term = -1
            self._queue.clear()
            return False
        try:
            self._barrier()
        except HoldfastError:
            self._term = -1
            self._queue.clear()
            raise
        if term != self._term or clock - self._last_step_s > GAP_S:
            self._term, self._since = term, clock
            self._folders.clear()
            self._slots.clear()
            self._upcoming = UpcomingLeases()
            self._ended_tokens = [EndedTokens(queue, self._folders) for queue in Cleanup]
            self._job = None
            self._due.clear()
            self._queue.clear()
            self._after, self._overdue_s = "", 0.0
        self._last_step_s = clock
        return True

    # --- marking

    async def _check_due(self, txn: Transaction) -> bool:
        if not self._due:
            self._due.extend(
                await txn.unchecked(store.due(txn.view(LEASES_PREFIX), self._runtime.now(), limit=DUE_MAX))
            )
        due = [self._due.popleft() for _ in range(min(len(self._due), expiration.PAGE))]
        if due:
            ended = due[0][1] + timedelta(seconds=SLOT_S)
            self._overdue_s = max(self._overdue_s, (self._runtime.now() - ended).total_seconds())
        ids = [lease_id for lease_id, _ in due]
        if len(ids) < expiration.PAGE:  # there is no backlog
            view = txn.view(LEASES_PREFIX)
            await txn.unchecked(self._upcoming.refresh(view, self._runtime.now(), self._runtime.monotonic()))
            ids += self._upcoming.pop_due(self._runtime.now(), limit=expiration.PAGE - len(ids))
            if ids:
                self._search_at_s = 0.0
        self._any = self._any or bool(ids)
        self._marked += len(ids)
        await expiration.check_due(txn, ids, self._runtime.now())
        return not await self._commit(txn) or len(ids) >= expiration.PAGE

    async def _clear_ended_tokens(self, tokens: EndedTokens, txn: Transaction) -> bool:
        more = await tokens.run_step(txn, self._runtime.now())
        if not await self._commit(txn):
            return True
        tokens.done()
        return more

    async def _count_ended_tokens(self, txn: Transaction) -> bool:
        if self._runtime.monotonic() - self._tokens_counted_s >= COUNT_S:
            self._tokens_counted_s = self._runtime.monotonic()
            for tokens in self._ended_tokens:
                self._observer.revocation_queue(f"{tokens.queue.name.lower()}_tokens", await tokens.count(txn))
        return False

    async def _run_job_step(self, txn: Transaction) -> bool:
        if self._job is None:
            due = await txn.unchecked(revocation_jobs.first(txn.view(LEASES_PREFIX)))
            if due is None:
                return False
            self._job = revocation_jobs.RunningJob(*due)
        job = self._job
        self._job = None  # restart the job unless this step commits
        more = await job.run_step(txn, self._runtime.now())
        self._marked += expiration.PAGE if txn.writes else 0
        if await self._commit(txn) and more:
            self._job = job
        return True

    async def _mark_postponed(self, txn: Transaction) -> bool:
        await expiration.mark_postponed(txn, self._runtime.now())
        return not await self._commit(txn)

    async def _revoke_tokens(self, txn: Transaction) -> bool:
        more = await token_prefix_revocation.run_step(txn)
        await self._commit(txn)
        return more

    async def _commit(self, txn: Transaction) -> bool:
        if not txn.writes:
            return True
        began = self._runtime.monotonic()
        outcome = await self._consensus.propose(txn.batch(), timeout_s=PROPOSE_S)
        took_s = self._runtime.monotonic() - began
        self._write_s += took_s
        if took_s <= PROPOSE_S:
            # A slow disk is not an outage: it must not extend the grace period forever.
            self._last_step_s = self._runtime.monotonic()
        return not isinstance(outcome, Conflicted)

    # --- revocation

    async def _queue_pending(self, txn: Transaction) -> bool:
        """Queue the oldest pending revocations of some mounts. Return whether more mounts remain.

        Only IDs are queued; each lease is read again before it is revoked.
        Until the cluster is activated, revocations that would change an external system stay pending.
        """
        clock = self._runtime.monotonic()
        if not self._after and clock < self._search_at_s:
            return False
        pauses_s = set[float]()
        hold_external = not await is_activated(txn)
        view, now = txn.view(LEASES_PREFIX), self._runtime.now()
        mounts = await view.list("revoke", after=self._after, limit=_MOUNTS)
        namespaces = None
        for mount in (name.removesuffix("/") for name in mounts):
            room = self._queue.capacity(mount)
            due = await store.pending_revocations(view, mount, now, limit=max(1, room))
            if not due:
                continue
            self._any = True
            pauses_s.add(0.0 if 0 < room <= len(due) else TICK_S)  # more may remain that did not fit
            self._overdue_s = max(self._overdue_s, (now - due[0][1]).total_seconds())
            entry = await store.load(view, due[0][0])
            if room and entry is not None and not (hold_external and self._revoker.is_external(entry)):
                ids = [lease_id for lease_id, _ in due]
                namespaces = namespaces or await stored_namespaces(txn)
                self._enqueue(entry, ids, namespaces)
        self._search_at_s = clock + min(pauses_s, default=0.0)
        self._after = mounts[-1].removesuffix("/") if len(mounts) >= _MOUNTS else ""
        if not self._after:
            irrevocable = len(await view.list("irrevocable", limit=1000))
            if not self._any:
                self._count = self._explicit_count = 0
                self._counted_s = -COUNT_S
            elif clock - self._counted_s >= COUNT_S:
                self._count, self._explicit_count = await store.count_waiting(self._transaction(), now)
                self._counted_s = clock
            self._observer.leases_waiting(overdue_s=self._overdue_s, irrevocable=irrevocable, waiting=self._count)
            self._observer.revocation_queue("revoked_leases", self._explicit_count)
            self._observer.revocation_queue("expired_leases", self._count - self._explicit_count)
            self._overdue_s, self._found, self._any = 0.0, self._any, False
        return bool(self._after)

    async def _queue_irrevocable(self, txn: Transaction) -> bool:
        """Queue the irrevocable leases whose retry is due. They stay listed as irrevocable until it succeeds."""
        due = await self._irrevocable.next_due(txn.view(LEASES_PREFIX), self._runtime.now(), self._runtime.monotonic())
        if due and await is_activated(txn):
            namespaces = await stored_namespaces(txn)
            for entry in due:
                if self._queue.capacity(entry.queue):
                    self._enqueue(entry, [entry.id], namespaces)
        return False

    def _enqueue(self, first: LeaseEntry, ids: list[str], namespaces: Namespaces) -> None:
        """Queue leases of the mount that issued `first`."""
        place = namespaces.locate("", first.mount_path)
        tenant = Tenant(place.scope.path, place.path)
        batchable = self._revoker.batchable(first)
        self._queue.add(first.queue, ids, self._runtime.monotonic(), batchable=batchable, tenant=tenant)

    def _begin(self) -> None:
        """Start as many queued revocations as the limits allow, if this node is the leader."""
        if not self._consensus.leads():
            return
        while (chosen := self._queue.next(self._runtime.monotonic())) is not None:
            self._begin_one(*chosen)
        if self._queue.lacks_slots:
            self.limit.note_reached()

    def _begin_one(self, mount: str, ids: list[str]) -> None:
        task = asyncio.create_task(self._revoke(ids), name="lease-revocation")
        self._running.add(task)
        began_s = self._runtime.monotonic()

        def ended(_: asyncio.Task[None]) -> None:
            self._running.discard(task)
            self._queue.ended(mount, ids, self._runtime.monotonic() - began_s)
            if not self._stopped:
                self._begin()
            if not self._queue.queued(mount):
                self._wake.set()

        task.add_done_callback(ended)

    async def _revoke(self, ids: list[str]) -> None:
        try:
            await self._revoker.revoke_leases(ids)
        except Fatal as error:
            self._runtime.on_fatal(error)
        except HoldfastError:
            # Sealed, deposed, overloaded or outcome unknown: a later scan finds the leases again. Delay the retry,
            # because the engine has already been called.
            self._queue.clear()
            self._queue.put_off(ids, self._runtime.monotonic() + PAUSE_S)
        except Exception as error:  # noqa: BLE001  (whatever it is, it must not end the keeper)
            log.error("lease_revocation_failed", engine="", problem=type(error).__name__, tries=0)
            self._queue.put_off(ids, self._runtime.monotonic() + PAUSE_S)

    # --- pacing

    async def rest(self, seconds: float) -> None:
        """Pause until the time is up or a mount's queue is empty, starting revocations as the rate allows.

        The pause also keeps the rate of marking at or below the rate of revocation.
        """
        began_s = self._runtime.monotonic()
        deadline_s = began_s + until_beat_s(seconds)
        pause_s = min(max(BUSY_S, self._marked / self._queue.rate_per_s - self._write_s), GAP_S / 2)
        if self._done:  # idle: wake up only once, on the shared beat
            pause_s = deadline_s - began_s
        await asyncio.sleep(pause_s)
        sync_s = self._consensus.status().sync_s if self._write_s else 0.0
        self._queue.adapt(max(self._runtime.monotonic() - began_s - pause_s, sync_s * _SYNC_WEIGHT))
        self._write_s = 0.0
        while not self._wake.is_set() and (left_s := deadline_s - self._runtime.monotonic()) > 0:
            self._begin()
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(min(left_s, BEGIN_S) if self._queue.busy else left_s):
                    await self._wake.wait()

    def _transaction(self) -> Transaction:
        return self._slots.transaction(self._barrier())
