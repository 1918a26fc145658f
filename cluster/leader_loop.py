"""A loop for the leader's background work, which runs one step at a time for the life of the node."""

import asyncio
from collections.abc import Awaitable, Callable
from typing import NamedTuple

import structlog

from holdfast.cluster import beat
from holdfast.cluster.changes import Changes, IdlePause, State
from holdfast.cluster.fail_stop import is_local_damage
from holdfast.cluster.runtime import Runtime
from holdfast.proto.errors import Conflict, OutcomeUnknown, Overloaded, Unavailable

PAUSE_S = 1.0
"""The pause in seconds before the first step, and after a step that hit a seal, a leader change or a full queue."""

PAUSE_S_MAX = 64.0
"""The maximum of the exponential backoff after failures, in seconds."""

log = structlog.stdlib.get_logger(__name__)


class Job(NamedTuple):
    """Background work for a `LeaderLoop`, which describes the fields."""

    name: str
    step: Callable[[], Awaitable[float]]
    rest: Callable[[float], Awaitable[None]] = beat.rest


class LeaderLoop:
    """Runs a step repeatedly. A failed step is logged and retried; only local damage ends the loop.

    step: does some due work if the node is the leader, and returns the seconds to pause. It must be safe to retry.
    rest: sleeps between steps, and may return early when there is work.
    on_failure: called with the loop's name.
    changes: extends an `IdlePause` until something changes. Without it, that is an ordinary pause.
    """

    def __init__(
        self,
        name: str,
        step: Callable[[], Awaitable[float]],
        *,
        runtime: Runtime,
        on_failure: Callable[[str], None],
        rest: Callable[[float], Awaitable[None]] = beat.rest,
        changes: Changes | None = None,
    ) -> None:
        self._name = name
        self._step = step
        self._runtime = runtime
        self._on_failure = on_failure
        self._rest = rest
        self._changes = changes
        self._idle_state: State | None = None
        """The observed values after the previous step, if that was idle."""
        self._task: asyncio.Task[None] | None = None

    def start(self) -> None:
        """Start the loop. Call once."""
        self._task = asyncio.create_task(self._run(), name=self._name)

    async def stop(self) -> None:
        """Stop the loop. Idempotent, and safe without `start`."""
        if self._task is not None:
            self._task.cancel()
            await asyncio.wait({self._task})

    async def _run(self) -> None:
        pause_s = backoff_s = PAUSE_S
        while True:
            try:
                await self._pause(pause_s)
                pause_s, backoff_s = await self._step(), PAUSE_S
            except Unavailable, Overloaded, OutcomeUnknown, Conflict:
                pause_s = PAUSE_S  # sealed, deposed, overloaded or in a race: the next leader or step continues
            except Exception as error:
                if is_local_damage(error):
                    self._runtime.on_fatal(error)
                    return
                pause_s = backoff_s = min(2 * backoff_s, PAUSE_S_MAX)
                log.exception("leader_work_failed", work=self._name, again_s=pause_s)
                self._on_failure(self._name)

    def _pause(self, pause_s: float) -> Awaitable[None]:
        """Sleep until a change only if there was none since the previous step, so that this step has seen them all."""
        before = self._idle_state
        self._idle_state = None
        if self._changes is not None and isinstance(pause_s, IdlePause):
            state = self._idle_state = self._changes.read()
            if state == before:
                return self._changes.interrupt(self._rest(pause_s.longest_s), state)
        return self._rest(pause_s)
