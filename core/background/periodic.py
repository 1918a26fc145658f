"""The work that engines do by themselves, on the leader: mount after mount, each piece one transaction with a bound on
its time. The mount table is among its preconditions: nothing is done for a mount that has gone.

A failure is logged by the engine's type and the kind of error only, and tried again after a growing pause.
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
from holdfast.core.policy.passwords import password_by
from holdfast.proto.errors import Fatal
from holdfast.storage.barrier import Barrier
from holdfast.storage.transaction import Transaction

IDLE_S = 2.0
BUSY_S = 0.05
"""How long the leader rests between two pieces, with nothing due and with something, in seconds."""

BACK_OFF_MAX = 64
"""A mount whose work fails rests for up to so many periods."""

_TIMEOUT_S = 10.0

log = structlog.stdlib.get_logger(__name__)


@dataclass
class _Turn:
    due_s: float
    failures: int = 0


class PeriodicWork:
    """See the module. engines, methods: by type. barrier: the open barrier; raises Sealed. secondary: whether this
    cluster leaves what it shares to another one, and works on local mounts alone."""

    def __init__(
        self,
        consensus: Consensus,
        *,
        engines: Mapping[str, Engine],
        methods: Mapping[str, Engine],
        barrier: Callable[[], Barrier],
        runtime: Runtime,
        secondary: Callable[[], bool] = lambda: False,
    ) -> None:
        self._consensus = consensus
        known = ((Kind.SECRET, engines), (Kind.AUTH, methods))
        self._working: dict[tuple[Kind, str], Any] = {
            (kind, name): engine for kind, listed in known for name, engine in listed.items() if _works(engine)
        }
        self._barrier = barrier
        self._secondary = secondary
        self._runtime = runtime
        self._workers = WorkerPool()
        self._turns: dict[str, _Turn] = {}
        self._due: deque[tuple[Scope, Mount]] = deque()
        """Found due by the last look at all mounts, which costs much more than most pieces do."""

    async def turn(self) -> float:
        """A step of a LeaderLoop."""
        return BUSY_S if await self.step() else IDLE_S

    async def step(self) -> bool:
        """Do the piece that has been due for longest, on the leader. Returns whether there may be more at once. Raises
        Fatal, and what keeps this node from working at all."""
        if not self._working or not self._consensus.reign():
            self._turns.clear()
            self._due.clear()
            return False
        found = await self._next()
        if found is None:
            return False
        await self._piece(*found)
        return True

    async def _next(self) -> tuple[Scope, Mount] | None:
        """The mount that is due, and the turns of mounts that have gone forgotten."""
        if self._due:
            return self._due.popleft()
        txn, now_s = Transaction(self._consensus, self._barrier()), self._runtime.monotonic()
        mounts: dict[str, tuple[Scope, Mount]] = {}
        secondary = self._secondary()
        for scope in await scopes_after(txn, None, NAMESPACES_MAX + 1):
            for mount in (await _table(txn, scope)).mounts.values():
                if (mount.kind, mount.type) in self._working and (mount.local or not secondary):
                    mounts[mount.uuid] = scope, mount
        self._turns = {uuid: self._turns.get(uuid) or _Turn(now_s) for uuid in mounts}
        due = [uuid for uuid, turn in self._turns.items() if turn.due_s <= now_s]
        self._due.extend(mounts[uuid] for uuid in sorted(due, key=lambda uuid: self._turns[uuid].due_s))
        return self._due.popleft() if self._due else None

    async def _piece(self, scope: Scope, mount: Mount) -> None:
        engine, turn = self._working[mount.kind, mount.type], self._turns[mount.uuid]
        period_s = PERIOD_S_MIN
        try:
            period_s = max(PERIOD_S_MIN, float(engine.period_s))
            more = await self._done(engine, scope, mount)
        except (Fatal, asyncio.CancelledError):
            raise
        except Exception as error:  # noqa: BLE001  (a plug-in may raise anything)
            turn.failures += 1
            pause_s = period_s * min(BACK_OFF_MAX, 2 ** (turn.failures - 1))
            # Neither the message nor the traceback: both are the plug-in's, and may hold what it works with.
            log.warning("periodic_work_failed", engine=mount.type, error=type(error).__name__, again_s=pause_s)
            turn.due_s = self._runtime.monotonic() + pause_s
            return
        turn.failures = 0
        turn.due_s = self._runtime.monotonic() + (0 if more else period_s)

    async def _done(self, engine: Any, scope: Scope, mount: Mount) -> bool:
        """One piece. Returns whether there is more."""
        txn = Transaction(self._consensus, self._barrier())
        if mount not in (await _table(txn, scope)).mounts.values():  # also makes the table a precondition
            return False
        context = PeriodicContext(
            now=self._runtime.now(),
            random_bytes=self._runtime.random_bytes,
            options=mount.options,
            compute=Memo(self._workers),
            make_password=partial(password_by, txn, scope, self._runtime.random_bytes),
        )
        async with asyncio.timeout(PERIODIC_CALL_S):
            more = bool(await engine.periodic(context, txn.view(mount.records(scope))))
        if not txn.writes:
            return more
        outcome = await self._consensus.propose(txn.batch(), timeout_s=_TIMEOUT_S)
        return more or not isinstance(outcome, Applied)


def _works(engine: Engine) -> bool:
    return callable(getattr(engine, "periodic", None))


async def _table(txn: Transaction, scope: Scope) -> MountTable:
    record = await txn.get(scope.shared(MOUNTS_NAME))
    return MountTable({}) if record is None else MountTable.decode(record)
