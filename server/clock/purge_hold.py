"""Tracks the forward steps of the cluster's time that may be wrong. Scheduled purges use the time without them.

A step is confirmed after a day of running time. Later steps do not delay that, so purges continue on a machine whose
clock steps every day.

Each node keeps the hold and the latest time in a file, and followers copy the leader's hold. It therefore survives
restarts and elections without an entry in the log, also on a secondary.
"""

import asyncio
from collections.abc import Callable, Iterable
from pathlib import Path

import msgspec
import structlog

from holdfast.cluster.runtime import Runtime
from holdfast.common.files import save_file
from holdfast.common.path_threads import run_for_path
from holdfast.core.plugin.helpers.times import go_duration
from holdfast.proto.errors import FailedPrecondition, StorageFailed
from holdfast.storage.decoding import MALFORMED

FILE = "clock.json"

STEP_S_MAX = 600.0
"""A larger forward step of the time begins a hold."""

SHUTDOWN_S_MAX = 24 * 3600.0
"""A longer shutdown or pause begins a hold. A cluster that is off every night must still purge."""

HOLD_S = 24 * 3600.0
"""The running time after which a step is confirmed."""

STEPS_MAX = 64
"""A further step is added to the latest one, so that the earlier ones are still confirmed in time."""

SAVE_EVERY_S = 600.0

_TURN_S_MAX = 120.0
"""A longer time between two readings was a pause, which is not running time."""

_log = structlog.stdlib.get_logger(__name__)


class Step(msgspec.Struct, frozen=True, kw_only=True):
    """A forward step of the time that is not confirmed yet."""

    time_s: float
    """The time after the step, which identifies it on every node."""
    size_s: float | None
    """None if it is unknown, in which case no time is confirmed."""
    remaining_s: float
    """The running time until it is confirmed."""


class Hold(msgspec.Struct, frozen=True):
    """Why purges wait, and for how much more running time. Both describe the latest step."""

    cause: str
    remaining_s: float
    steps: tuple[Step, ...] = ()
    """Oldest first. Release 0.7.0 drops them, and holds every purge until the latest is confirmed."""

    def list_steps(self) -> tuple[Step, ...]:
        """Return the steps. A hold from release 0.7.0 is one step of unknown size."""
        return self.steps or (Step(time_s=0.0, size_s=None, remaining_s=self.remaining_s),)


def _create_hold(cause: str, steps: Iterable[Step]) -> Hold:
    ordered = tuple(sorted(steps, key=lambda step: step.remaining_s))
    return Hold(cause, ordered[-1].remaining_s, ordered)


class _Saved(msgspec.Struct, frozen=True):
    time_s: float
    hold: Hold | None = None


def _identify_steps(hold: Hold | None) -> set[float]:
    return set() if hold is None else {step.time_s for step in hold.list_steps()}


def _find_last_write_s(directory: Path) -> float | None:
    try:
        return max((file.stat().st_mtime for file in directory.iterdir()), default=None)
    except OSError:
        return None


class PurgeHold:
    """One node's view of the hold. runtime: has the cluster's time, which `check`, `adopt` and `save` need."""

    def __init__(self, data_dir: Path, runtime: Runtime, check_folder: Callable[[], None] = lambda: None) -> None:
        """check_folder: raises StorageFailed if the data directory is no longer this node's."""
        self._check_folder = check_folder
        self._file = data_dir / FILE
        self._runtime = runtime
        self._hold: Hold | None = None
        self._time_s: float | None = None
        """The latest reading of the cluster's time, which may be that of an earlier process."""
        self._read_at_s: float | None = None
        """The monotonic time of this process's latest reading."""
        self._saved: _Saved | None = None
        self._saving = asyncio.Lock()
        self._load()

    def _load(self) -> None:
        try:
            self._saved = msgspec.json.decode(self._file.read_bytes(), type=_Saved)
        except FileNotFoundError, NotADirectoryError:  # releases up to 0.6.0 do not write it
            self._time_s = _find_last_write_s(self._file.with_name("journal"))
            return
        except (OSError, *MALFORMED):
            self._begin(f"{FILE} in the data directory was unreadable, so the length of the shutdown is unknown", None)
            return
        self._time_s = self._saved.time_s
        self._hold = self._saved.hold

    @property
    def latest(self) -> Hold | None:
        """The hold as of the latest reading."""
        return self._hold

    def merge(self, hold: Hold) -> None:
        """Add another node's steps. One that both nodes know waits as long as either requires."""
        both = _create_hold(hold.cause, (*self._list_steps(), *hold.list_steps()))
        distinct = {(step.time_s, step.size_s): step for step in both.steps}
        longer = max(self._hold or hold, hold, key=lambda one: one.remaining_s)
        self._hold = _create_hold(longer.cause, distinct.values())

    def list_unconfirmed_s(self) -> list[float] | None:
        """Read the time, and return the sizes of its unconfirmed steps, or None if one is unknown."""
        self.check()
        steps = self._list_steps()
        sizes_s = [step.size_s for step in steps if step.size_s is not None]
        return sizes_s if len(sizes_s) == len(steps) else None

    def _list_steps(self) -> tuple[Step, ...]:
        return () if self._hold is None else self._hold.list_steps()

    def check(self) -> Hold | None:
        """Read the time, and return the hold that is in effect."""
        earlier_s = self._time_s
        read_at_s = self._read_at_s
        self._read_at_s = self._runtime.monotonic()
        self._time_s = self._runtime.wall_clock()
        if earlier_s is None:
            return self._hold
        advanced_s = self._time_s - earlier_s
        elapsed_s = advanced_s
        running_s = 0.0
        if read_at_s is not None:
            elapsed_s = self._read_at_s - read_at_s
            running_s = min(elapsed_s, _TURN_S_MAX)
            self._count_down(running_s)
        if advanced_s - elapsed_s > STEP_S_MAX:
            cause = f"the cluster's time stepped forward by {go_duration(round(advanced_s - elapsed_s))}"
            self._begin(cause, advanced_s - running_s)
        elif advanced_s > SHUTDOWN_S_MAX:
            cause = f"the cluster's time advanced by {go_duration(round(advanced_s))} during a shutdown or pause"
            self._begin(cause, advanced_s - running_s)
        return self._hold

    def adopt(self, hold: Hold | None) -> None:
        """Copy the leader's hold, which accounts for every change of the time until now."""
        self._read_at_s = self._runtime.monotonic()
        self._time_s = self._runtime.wall_clock()
        self._hold = hold

    def end(self) -> None:
        """End the hold."""
        self._hold = None
        _log.info("purge_hold_ended")

    def _begin(self, cause: str, size_s: float | None) -> None:
        steps = list(self._list_steps())
        if len(steps) >= STEPS_MAX:
            latest_s = steps.pop().size_s
            size_s = None if size_s is None or latest_s is None else size_s + latest_s
        steps.append(Step(time_s=self._time_s or 0.0, size_s=size_s, remaining_s=HOLD_S))
        self._hold = _create_hold(cause, steps)
        _log.warning("purges_held", cause=cause, hold_s=HOLD_S)

    def _count_down(self, running_s: float) -> None:
        if self._hold is None:
            return
        steps = [
            msgspec.structs.replace(step, remaining_s=step.remaining_s - running_s)
            for step in self._hold.list_steps()
            if step.remaining_s > running_s
        ]
        if steps:
            self._hold = _create_hold(self._hold.cause, steps)
        else:
            self.end()

    async def save(self) -> None:
        """Write the file if it is outdated. A failure is logged, and the next change tries again."""
        async with self._saving:
            hold = self.check()
            assert self._time_s is not None, "`check` has read it"
            state = _Saved(self._time_s, hold)
            if not self._is_outdated(state):
                return
            self._saved = state
            try:
                await run_for_path(("clock file", self._file), lambda: self._write(state))
            except (FailedPrecondition, StorageFailed) as error:
                _log.warning("cluster_time_not_saved", problem=error.message)

    def _write(self, state: _Saved) -> None:
        self._check_folder()
        save_file(self._file, msgspec.json.encode(state), mode=0o600)

    def _is_outdated(self, state: _Saved) -> bool:
        if self._saved is None or _identify_steps(self._saved.hold) != _identify_steps(state.hold):
            return True
        return abs(state.time_s - self._saved.time_s) >= SAVE_EVERY_S
