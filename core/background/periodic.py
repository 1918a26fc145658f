"""Runs the periodic tasks of engines on the leader, one mount at a time, each step in a transaction with a timeout.

The mount table is a precondition, so nothing is committed for a disabled mount. A failure is logged with only the
engine type and the error class, and is retried with exponential backoff.
"""

from __future__ import annotations

import asyncio
from collections import deque
from collections.abc import Callable, Mapping
from dataclasses import dataclass
from functools import partial
from typing import Any

import structlog

from holdfast.cluster.raft.consensus import Applied, Consensus
from holdfast.cluster.runtime import Runtime
from holdfast.core.background.garbage_collection import scopes_after
from holdfast.core.background.worker_pool import Memo, WorkerPool
from holdfast.core.mounts.scope import Scope
from holdfast.core.mounts.table import MOUNTS_NAME, Kind, Mount, MountTable
from holdfast.core.namespaces.table import NAMESPACES_MAX
from holdfast.core.plugin import Engine
from holdfast.core.plugin.periodic import PERIOD_S_MIN, PERIODIC_CALL_S, PeriodicContext
from holdfast.core.policy.passwords import generate_password
from holdfast.proto.errors import Fatal
from holdfast.storage.barrier import Barrier
from holdfast.storage.transaction import Transaction

IDLE_S = 2.0
BUSY_S = 0.05
"""The pause between steps, in seconds, when idle and when work is due."""

BACK_OFF_MAX = 64
"""The maximum backoff for a failing mount, in periods."""

_TIMEOUT_S = 10.0

log = structlog.stdlib.get_logger(__name__)


@dataclass
class _Schedule:
    due_s: float
    failures: int = 0


class PeriodicWork:
    """Schedules the periodic tasks of all mounts.

    engines, methods: the secrets engines and auth methods, by type.
    barrier: returns the open barrier; raises Sealed.
    secondary: returns whether this cluster is a replication secondary, which runs tasks only for local mounts.
    check_side_effects: raises Unavailable while this cluster must not change external systems.
    event: records an audit event, given its name and its data as keyword arguments.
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
    ) -> None:
        self._event = event
        self._consensus = consensus
        known = ((Kind.SECRET, engines), (Kind.AUTH, methods))
        self._working: dict[tuple[Kind, str], Any] = {
            (kind, name): engine
            for kind, listed in known
            for name, engine in listed.items()
            if _has_periodic_task(engine)
        }
        self._barrier = barrier
        self._secondary = secondary
        self._check_side_effects = check_side_effects
        self._runtime = runtime
        self._workers = WorkerPool()
        self._schedules: dict[str, _Schedule] = {}
        self._due: deque[tuple[Scope, Mount]] = deque()
        """Mounts found due by the last scan. A scan costs much more than most steps."""

    async def turn(self) -> float:
        """Run one LeaderLoop step and return the pause before the next."""
        return BUSY_S if await self.step() else IDLE_S

    async def step(self) -> bool:
        """Run the most overdue task on the leader, and return whether more may be due.

        Raises Fatal and node-level errors such as Sealed. An engine's errors are only logged.
        """
        if not self._working or not self._consensus.leader_term():
            self._schedules.clear()
            self._due.clear()
            return False
        due = await self._next()
        if due is None:
            return False
        self._check_side_effects()
        scope, mount = due
        if mount.local or not self._secondary():  # it may have been queued while this cluster was the primary
            await self._run_with_backoff(scope, mount)
        return True

    async def _next(self) -> tuple[Scope, Mount] | None:
        """Return the next due mount, and drop the schedules of mounts that no longer exist."""
        if self._due:
            return self._due.popleft()
        txn, now_s = Transaction(self._consensus, self._barrier()), self._runtime.monotonic()
        mounts: dict[str, tuple[Scope, Mount]] = {}
        secondary = self._secondary()
        for scope in await scopes_after(txn, None, NAMESPACES_MAX + 1):
            for mount in (await _table(txn, scope)).mounts.values():
                if (mount.kind, mount.type) in self._working and (mount.local or not secondary):
                    mounts[mount.uuid] = scope, mount
        self._schedules = {uuid: self._schedules.get(uuid) or _Schedule(now_s) for uuid in mounts}
        due = [uuid for uuid, schedule in self._schedules.items() if schedule.due_s <= now_s]
        self._due.extend(mounts[uuid] for uuid in sorted(due, key=lambda uuid: self._schedules[uuid].due_s))
        return self._due.popleft() if self._due else None

    async def _run_with_backoff(self, scope: Scope, mount: Mount) -> None:
        engine, schedule = self._working[mount.kind, mount.type], self._schedules[mount.uuid]
        period_s = PERIOD_S_MIN
        try:
            period_s = max(PERIOD_S_MIN, float(engine.period_s))
            more = await self._run_step(engine, scope, mount)
        except (Fatal, asyncio.CancelledError):
            raise
        except Exception as error:  # noqa: BLE001  (a plug-in may raise anything)
            schedule.failures += 1
            pause_s = period_s * min(BACK_OFF_MAX, 2 ** (schedule.failures - 1))
            # Omit the plug-in's message and traceback, which may contain secrets.
            log.warning("periodic_work_failed", engine=mount.type, error=type(error).__name__, again_s=pause_s)
            schedule.due_s = self._runtime.monotonic() + pause_s
            return
        schedule.failures = 0
        schedule.due_s = self._runtime.monotonic() + (0 if more else period_s)

    async def _run_step(self, engine: Any, scope: Scope, mount: Mount) -> bool:
        """Run and commit one step of a task. Return whether it has more work."""
        txn = Transaction(self._consensus, self._barrier())
        mounts = (await _table(txn, scope)).mounts  # also makes the table a precondition
        mount_path = next((path for path, current in mounts.items() if current == mount), None)
        if mount_path is None:
            return False
        effects: list[tuple[str, str]] = []
        context = PeriodicContext(
            now=self._runtime.now(),
            random_bytes=self._runtime.random_bytes,
            options=mount.options,
            compute=Memo(self._workers),
            make_password=partial(generate_password, txn, scope, self._runtime.random_bytes),
            audit=lambda effect, captures: effects.append((effect.name, mount_path + effect.path(captures))),
        )
        async with asyncio.timeout(PERIODIC_CALL_S):
            more = bool(await engine.periodic(context, txn.view(mount.records(scope))))
        if not txn.writes:
            return more
        outcome = await self._consensus.propose(txn.batch(), timeout_s=_TIMEOUT_S)
        if isinstance(outcome, Applied) and self._event is not None:
            for name, path in effects:
                self._event("periodic_effect", effect=name, namespace=scope.path, path=path)
        return more or not isinstance(outcome, Applied)


def _has_periodic_task(engine: Engine) -> bool:
    return callable(getattr(engine, "periodic", None))


async def _table(txn: Transaction, scope: Scope) -> MountTable:
    record = await txn.get(scope.shared(MOUNTS_NAME))
    return MountTable({}) if record is None else MountTable.decode(record)
