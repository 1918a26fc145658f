"""Holds scheduled purges after the cluster's time has jumped forward, because the new time may be wrong.

Each node keeps the hold and the latest time in a file, and followers copy the leader's hold. It therefore survives
restarts and elections without an entry in the log, also on a secondary.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from pathlib import Path

import msgspec
import structlog

from holdfast.cluster.runtime import Runtime
from holdfast.common.files import save_file
from holdfast.core.plugin.helpers.times import go_duration
from holdfast.proto.errors import FailedPrecondition, StorageFailed
from holdfast.storage.decoding import MALFORMED

FILE = "clock.json"

STEP_S_MAX = 600.0
"""A larger forward step of the time begins a hold."""

SHUTDOWN_S_MAX = 24 * 3600.0
"""A longer shutdown or pause begins a hold. A cluster that is off every night must still purge."""

HOLD_S = 24 * 3600.0
"""The running time after which a hold ends."""

SAVE_EVERY_S = 600.0

_TURN_S_MAX = 120.0
"""A longer time between two readings was a pause, which is not running time."""

_log = structlog.stdlib.get_logger("holdfast.server.purge_hold")


class Hold(msgspec.Struct, frozen=True):
    """Why purges wait, and for how much more running time."""

    cause: str
    remaining_s: float


class _Saved(msgspec.Struct, frozen=True):
    time_s: float
    hold: Hold | None = None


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
        except (FileNotFoundError, NotADirectoryError):  # releases up to 0.6.0 do not write it
            self._time_s = _find_last_write_s(self._file.with_name("journal"))
            return
        except (OSError, *MALFORMED):
            self._begin(f"{FILE} in the data directory was unreadable, so the length of the shutdown is unknown")
            return
        self._time_s = self._saved.time_s
        self._hold = self._saved.hold

    @property
    def latest(self) -> Hold | None:
        """The hold as of the latest reading."""
        return self._hold

    def merge(self, hold: Hold) -> None:
        """Take over another node's hold, if it lasts longer."""
        if self._hold is None or hold.remaining_s > self._hold.remaining_s:
            self._hold = hold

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
        if read_at_s is not None:
            elapsed_s = self._read_at_s - read_at_s
            self._count_down(min(elapsed_s, _TURN_S_MAX))
        if advanced_s - elapsed_s > STEP_S_MAX:
            self._begin(f"the cluster's time stepped forward by {go_duration(round(advanced_s - elapsed_s))}")
        elif advanced_s > SHUTDOWN_S_MAX:
            self._begin(f"the cluster's time advanced by {go_duration(round(advanced_s))} during a shutdown or pause")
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

    def _begin(self, cause: str) -> None:
        self._hold = Hold(cause, HOLD_S)
        _log.warning("purges_held", cause=cause, hold_s=HOLD_S)

    def _count_down(self, running_s: float) -> None:
        if self._hold is None:
            return
        self._hold = Hold(self._hold.cause, self._hold.remaining_s - running_s)
        if self._hold.remaining_s <= 0:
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
                await asyncio.to_thread(self._write, state)
            except (FailedPrecondition, StorageFailed) as error:
                _log.warning("cluster_time_not_saved", problem=error.message)

    def _write(self, state: _Saved) -> None:
        self._check_folder()
        save_file(self._file, msgspec.json.encode(state), mode=0o600)

    def _is_outdated(self, state: _Saved) -> bool:
        if self._saved is None or (self._saved.hold is None) != (state.hold is None):
            return True
        return abs(state.time_s - self._saved.time_s) >= SAVE_EVERY_S
