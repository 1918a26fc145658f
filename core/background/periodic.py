"""Runs the periodic tasks of engines on the leader, each step in a transaction with a timeout.

Steps start one at a time, and namespaces take turns. A slow step continues in the background, so that it delays only
its own mount.

The mount table is a precondition, so nothing is committed for a disabled mount. A failure is logged with only the
engine type and the error class, and is retried with exponential backoff. A mount whose `work_folders` are empty is not
polled until something is written there. `item_failures` confines a failure to its item, and reports it.

Run times are not stored: a new leader runs all tasks once. Rejected: storing the last run (a write per period and
mount); an initialization hook (a mount creates what it needs on first use).
"""

import asyncio
import math
from collections.abc import Awaitable, Callable, Mapping
from contextlib import AbstractContextManager
from dataclasses import dataclass
from functools import partial
from typing import Any, NamedTuple, cast

import structlog

from holdfast.cluster.changes import IdlePause
from holdfast.cluster.raft.consensus import Applied, Consensus
from holdfast.cluster.runtime import Runtime
from holdfast.common.clock import is_ahead
from holdfast.core.background import schedule_review
from holdfast.core.background.item_failures import WHOLE_STEP, ItemFailures, StepItems
from holdfast.core.background.mount_index import MountIndex, Tables
from holdfast.core.background.sorted_folders import SortedFolders
from holdfast.core.fairness.limit import Limit
from holdfast.core.fairness.queue import FairQueue, Tenant
from holdfast.core.imports.state import is_activated
from holdfast.core.mounts.scope import Scope
from holdfast.core.mounts.table import MOUNTS_NAME, Kind, Mount, MountTable
from holdfast.core.outbound.caller import calling_for
from holdfast.core.plugin import Engine
from holdfast.core.plugin.internal.hooks import PeriodicStep, hooks_by_type
from holdfast.core.plugin.names import BATCH
from holdfast.core.plugin.periodic import PERIOD_S_MIN, PERIODIC_CALL_S, Attempt, PeriodicContext, deny_subrequest
from holdfast.core.plugin.requester import Requester
from holdfast.core.policy.passwords import generate_password
from holdfast.core.recovery.restore.rotation_holds import find_hold
from holdfast.core.request import Operation
from holdfast.core.scheduling.work_set import WorkSet
from holdfast.core.scheduling.worker_pool import Jobs, WorkerPool
from holdfast.core.vault_mode_setting import is_vault_mode
from holdfast.proto.errors import Fatal
from holdfast.storage.barrier import Barrier
from holdfast.storage.inconsistency import (
    checked_job,
)
from holdfast.storage.transaction import Transaction

IDLE_S = 2.0
BUSY_S = 0.05
"""The pause between steps, in seconds, when idle and when work is due."""

SLOW_S = 0.1
"""After this many seconds, the next mount no longer waits for a step."""

RUNNING_MAX = 256
"""The limit on concurrent steps. A mount runs one at a time."""

BACK_OFF_MAX = 64
"""The maximum backoff for a failing mount, in periods."""

_TIMEOUT_S = 10.0

RunSubrequest = Callable[[Scope, Requester, Operation, str, Mapping[str, Any]], Awaitable[Mapping[str, Any]]]

log = structlog.stdlib.get_logger(__name__)


class _Task(NamedTuple):
    """A mount whose engine has a periodic task."""

    scope: Scope
    path: str
    mount: Mount

    @property
    def tenant(self) -> Tenant:
        return Tenant(self.scope.path, self.path)


@dataclass
class _Schedule:
    due_s: float
    failures: int = 0
    review_due_s: float = float("-inf")
    review_after: str | None = None
    """The position of the running review."""


class PeriodicWork:
    """Schedules the periodic tasks of all mounts.

    engines, methods: the secrets engines and auth methods, by type.
    barrier: returns the open barrier; raises Sealed.
    secondary: returns whether this cluster is a replication secondary, which runs tasks only for local records.
    check_side_effects: raises Unavailable while this cluster must not change external systems.
    event: records an audit event, given its name and its data as keyword arguments.
    index: the index that the node's jobs share.
    run_subrequest: `ScheduledRequests.run`.
    """

    def __init__(
        self,
        consensus: Consensus,
        *,
        engines: Mapping[str, Engine],
        methods: Mapping[str, Engine],
        barrier: Callable[[], Barrier],
        runtime: Runtime,
        secondary: Callable[[], bool] = lambda: False,
        check_side_effects: Callable[[], None] = lambda: None,
        event: Callable[..., None] | None = None,
        index: MountIndex | None = None,
        run_subrequest: RunSubrequest = deny_subrequest,
    ) -> None:
        self._run_subrequest = run_subrequest
        self._event = event
        self._consensus = consensus
        known = ((Kind.SECRET, engines), (Kind.AUTH, methods))
        self._working = {
            (kind, name): hooks.periodic
            for kind, listed in known
            for name, hooks in hooks_by_type(listed).items()
            if hooks.periodic is not None
        }
        self._barrier = barrier
        self._secondary = secondary
        self._check_side_effects = check_side_effects
        self._runtime = runtime
        self._workers = WorkerPool(name="periodic_compute")
        self._schedules: dict[str, _Schedule] = {}
        self._due = FairQueue[tuple[str, Tenant]](RUNNING_MAX)
        """The mounts that scans have found due, by UUID. A scan costs much more than most steps."""
        self._next_scan_s = 0.0
        self._latest_time_s = 0.0
        self._time_read_s = runtime.monotonic()
        self._failures = ItemFailures(runtime.monotonic)
        self._running: dict[str, asyncio.Task[None]] = {}
        self._limit = Limit("periodic_work", RUNNING_MAX, self._running.__len__, self._due.__len__, self._due.consumers)
        self.limits = self._limit, self._workers.share
        self._tasks: dict[str, _Task] = {}
        self._tasks_of: tuple[Tables, bool] | None = None
        self._work = WorkSet[str](consensus)
        self._index = index or MountIndex(consensus, barrier, runtime.on_inconsistent)
        self._index.on_clear(self._clear)
        self._folders = SortedFolders(consensus, self._index)

    async def turn(self) -> float:
        """Run one step of the leader's loop over periodic engine tasks, and return the pause before the next."""
        # While steps wait for a thread, more of them would only run into their timeout.
        more = await self.step(IDLE_S if self._workers.share.waiting() else SLOW_S)
        if more or self._running:
            return BUSY_S
        if self._consensus.leader_term() and not self._failures.is_settled:
            return IDLE_S
        schedules = map(self._schedules.get, self._work.active)
        due_s = min((0.0 if schedule is None else schedule.due_s for schedule in schedules), default=math.inf)
        return IdlePause(IDLE_S, due_s - self._runtime.monotonic())

    async def stop(self) -> None:
        """Cancel the steps that are running in the background."""
        for running in self._running.values():
            running.cancel()
        if self._running:
            await asyncio.wait(self._running.values())

    async def step(self, wait_s: float | None = None) -> bool:
        """Start the next due task on the leader, wait up to `wait_s` for it, and return whether more may be due.

        Raises Fatal and node-level errors such as Sealed. An engine's errors are only logged.
        """
        if not self._working or not self._consensus.leader_term():
            self._clear()
            return False
        txn = Transaction(self._consensus, self._barrier())
        if not await checked_job(txn, is_activated(txn), self._runtime.on_inconsistent):
            return False  # Vault or the original cluster may still be running the same rotations
        self._review_if_time_stepped_back()
        await self._update_tasks()
        await self._failures.publish(self._consensus, txn, self._locate)
        due = await self._next()
        if due is None:
            return False
        self._check_side_effects()
        if step := self._step_function(due.mount):  # it may have been queued while this cluster was the primary
            await self._start(due, step, wait_s)
        return True

    def _review_if_time_stepped_back(self) -> None:
        now_s = self._runtime.wall_clock()
        read_s = self._runtime.monotonic()
        pause_s = max(0.0, read_s - self._time_read_s)
        if is_ahead(self._latest_time_s + pause_s, now_s):
            for schedule in self._schedules.values():
                schedule.review_due_s = float("-inf")
        self._latest_time_s = now_s
        self._time_read_s = read_s

    def _locate(self, uuid: str) -> str | None:
        task = self._tasks.get(uuid)
        return None if task is None else task.scope.path + task.path

    async def _start(self, task: _Task, step: PeriodicStep, wait_s: float | None) -> None:
        if not self._due.take(task.tenant):
            return  # the next scan finds it again

        def release(_running: asyncio.Task[None]) -> None:
            del self._running[task.mount.uuid]
            self._due.release(task.tenant)

        running = asyncio.create_task(self._run_with_backoff(task, step), name="periodic-step")
        self._running[task.mount.uuid] = running
        running.add_done_callback(release)
        await asyncio.wait({running}, timeout=wait_s)
        if running.done():
            running.result()
        else:
            running.add_done_callback(self._report_fatal)

    def _report_fatal(self, running: asyncio.Task[None]) -> None:
        try:
            if not running.cancelled():
                running.result()
        except Fatal as error:
            self._runtime.on_fatal(error)

    def _step_function(self, mount: Mount) -> PeriodicStep | None:
        """Return the engine's method that this cluster calls for a mount, or None."""
        periodic = self._working.get((mount.kind, mount.type))
        if periodic is None:
            return None
        return periodic.step if mount.local or not self._secondary() else periodic.local_step

    def _clear(self) -> None:
        self._tasks, self._tasks_of, self._schedules = {}, None, {}
        self._due.clear()
        self._failures.clear()
        self._work.replace(())

    async def _next(self) -> _Task | None:
        """Return the next due mount that is enabled now and may have work."""
        await self._update_tasks()
        if not self._due or self._runtime.monotonic() >= self._next_scan_s:
            self._scan()
        skipped = 0
        while (due := self._due.pop()) is not None:
            uuid, tenant = due
            self._due.release(tenant)  # only a step that starts holds a slot
            task = self._tasks.get(uuid)
            if task is not None and uuid not in self._running and not await self._is_idle(task):
                return task
            skipped += 1
            if skipped % BATCH == 0:
                await asyncio.sleep(0)
                await self._update_tasks()
        if self._due:
            self._limit.note_reached()
        return None

    def _scan(self) -> None:
        """Queue the mounts that are due, the most overdue first."""
        now_s = self._runtime.monotonic()
        self._next_scan_s = now_s + IDLE_S
        due_s = {uuid: self._schedules.setdefault(uuid, _Schedule(now_s)).due_s for uuid in self._work.active}
        for uuid in sorted((uuid for uuid in due_s if due_s[uuid] <= now_s), key=due_s.__getitem__):
            tenant = self._tasks[uuid].tenant
            if uuid not in self._running and (uuid, tenant) not in self._due:
                self._due.push(tenant, (uuid, tenant))

    async def _update_tasks(self) -> None:
        """Update the set of periodic tasks after a change to the mount tables or to the cluster's replication role."""
        tables, secondary = await self._index.tables(), self._secondary()
        if self._tasks_of == (tables, secondary):
            return
        self._tasks_of = tables, secondary
        self._tasks = {
            mount.uuid: _Task(scope, path, mount)
            for scope, table in tables.mounts.items()
            for path, mount in table.mounts.items()
            if self._step_function(mount)
        }
        self._schedules = {uuid: schedule for uuid, schedule in self._schedules.items() if uuid in self._tasks}
        self._work.replace(self._tasks)

    async def _is_idle(self, task: _Task) -> bool:
        folders = self._working[task.mount.kind, task.mount.type].work_folders
        if folders is None:
            return False
        prefix = task.mount.records(task.scope)
        paths = [f"{prefix}/{folder}".removesuffix("/") for folder in folders]
        return await self._work.is_idle(Transaction(self._consensus, self._barrier()), task.mount.uuid, paths)

    async def _run_with_backoff(self, task: _Task, step: PeriodicStep) -> None:
        mount = task.mount
        schedule = self._schedules.setdefault(mount.uuid, _Schedule(0))
        if self._runtime.monotonic() >= schedule.review_due_s:
            schedule.review_due_s = self._runtime.monotonic() + schedule_review.EVERY_S
            schedule.review_after = ""
        period_s = PERIOD_S_MIN
        items = None
        try:
            period_s = max(PERIOD_S_MIN, float(self._working[mount.kind, mount.type].period_s()))
            pauses_s = [period_s]
            items = StepItems(failures=self._failures, uuid=mount.uuid, engine=mount.type, period_s=period_s)
            more = await self._run_step(step, *task, items=items, schedule=schedule, wake_in=pauses_s.append)
        except Fatal, asyncio.CancelledError:
            raise
        except Exception as error:  # noqa: BLE001  (a plug-in may raise anything)
            if items is not None and items.was_interrupted:
                schedule.due_s = self._runtime.monotonic()  # the other items need not wait
                return
            schedule.failures += 1
            pause_s = period_s * min(BACK_OFF_MAX, 2 ** (schedule.failures - 1))
            # Omit the plug-in's message and traceback, which may contain secrets.
            log.warning("periodic_work_failed", engine=mount.type, error=type(error).__name__, again_s=pause_s)
            schedule.due_s = self._runtime.monotonic() + pause_s
            problem = f"its periodic task raised {type(error).__name__}"
            self._failures.add(mount.uuid, WHOLE_STEP, problem, pause_s=pause_s, period_s=period_s)
            return
        self._failures.discard(mount.uuid, WHOLE_STEP)
        schedule.failures = 0
        schedule.due_s = self._runtime.monotonic() + (0 if more else min(pauses_s))

    async def _run_step(
        self,
        step: PeriodicStep,
        scope: Scope,
        mount_path: str,
        mount: Mount,
        *,
        items: StepItems,
        schedule: _Schedule,
        wake_in: Callable[[float], None],
    ) -> bool:
        """Run and commit one step of a task. Return whether it has more work."""
        txn = self._folders.transaction(self._barrier())
        effects = items.effects
        review = schedule_review.ScheduleReview(schedule.review_after)

        def extend_timeout(seconds: float) -> AbstractContextManager[None]:
            timeout.reschedule(asyncio.get_running_loop().time() + seconds + PERIODIC_CALL_S)
            return calling_for(mount.uuid, Tenant(scope.path, mount_path), seconds)

        jobs = Jobs(self._workers, Tenant(scope.path, mount_path))
        now = self._runtime.now()
        confirmed_time = self._runtime.confirm(now)
        context = PeriodicContext(
            now=now,
            may_purge=confirmed_time == now,
            confirmed_time=confirmed_time,
            review=partial(review.run, txn),
            rotation_hold=partial(find_hold, txn, mount.records(scope), self._runtime.now()),
            random_bytes=self._runtime.random_bytes,
            options=mount.options,
            compute=jobs,
            generate=jobs,
            make_password=partial(generate_password, txn, scope, self._runtime.random_bytes),
            audit=lambda effect, captures: effects.append((effect.name, mount_path + effect.path(captures))),
            vault_mode=await is_vault_mode(txn),
            subrequest_as=partial(self._run_subrequest, scope),
            extend_timeout=extend_timeout,
            wake_in=wake_in,
            attempt=cast("Attempt", partial(items.attempt, txn)),
        )
        async with asyncio.timeout(PERIODIC_CALL_S) as timeout:
            work = step(context, txn.view(mount.records(scope)))
            with calling_for(mount.uuid, Tenant(scope.path, mount_path), PERIODIC_CALL_S):
                more = bool(await checked_job(txn, work, self._runtime.on_inconsistent))
        if not txn.writes:
            schedule.review_after = review.after
            return more
        if (await _table(txn, scope)).mounts.get(mount_path) != mount:  # also makes the table a precondition
            return True
        outcome = await self._consensus.propose(txn.batch(), timeout_s=_TIMEOUT_S)
        if isinstance(outcome, Applied):
            schedule.review_after = review.after
        if isinstance(outcome, Applied) and self._event is not None:
            for name, path in effects:
                self._event("periodic_effect", effect=name, namespace=scope.path, path=path)
        return more or not isinstance(outcome, Applied)


async def _table(txn: Transaction, scope: Scope) -> MountTable:
    record = await txn.get(scope.shared(MOUNTS_NAME))
    return MountTable({}) if record is None else MountTable.decode(record)
