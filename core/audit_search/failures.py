"""Remembers when an audit device failed, because its log does not show the entries that only another device recorded.

DATA_DIR/audit-failures/N.json   the periods of worker N, or for 0 those of the main process
"""

from contextlib import suppress
from datetime import datetime
from pathlib import Path

import msgspec
import structlog

from holdfast.common.files import replace_file
from holdfast.core.audit_search.messages import Gap, GapReason, format_time, shift

FOLDER = "audit-failures"

_PERIODS_MAX = 64
"""Beyond this number of a device's periods, the oldest two are joined."""

_MARGIN_S = 60.0
"""How far a period extends beyond a failure, so that a failing device causes one write in that time."""

_DELIVERY_S = 5.0
"""How long before a device reports a failure the lost entry may have been created."""

_MESSAGE = "the audit device failed to record some entries: search another device with the device parameter"

_Periods = dict[str, list[tuple[str, str]]]
"""The start and the end of each period, oldest first, by the device's path."""

_log = structlog.stdlib.get_logger(__name__)


class DeviceFailures:
    """The failures of one process. data_dir: None to keep them in memory only."""

    def __init__(self, data_dir: Path | None = None, *, worker: int = 0) -> None:
        self._file = None if data_dir is None else data_dir / FOLDER / f"{worker}.json"
        self._periods = {} if self._file is None else _load(self._file)

    def note(self, device_path: str, now: datetime) -> None:
        """Remember that a device failed to record entries."""
        time = format_time(now)
        periods = self._periods.setdefault(device_path, [])
        if periods and time <= periods[-1][1]:
            return
        start = shift(time, -_DELIVERY_S)
        if periods and start <= periods[-1][1]:
            start, _ = periods.pop()
        periods.append((start, shift(time, _MARGIN_S)))
        if len(periods) > _PERIODS_MAX:
            periods[:2] = [(periods[0][0], periods[1][1])]
        self._save()

    def _save(self) -> None:
        if self._file is None:
            return
        try:
            self._file.parent.mkdir(mode=0o700, exist_ok=True)
            replace_file(self._file, msgspec.json.encode(self._periods), mode=0o600)
        except OSError as error:
            _log.warning("audit_failure_not_saved", error=error.strerror, advice="check the data directory's disk")

    def list_gaps(self, device_path: str) -> list[Gap]:
        """Return the periods in which a device failed in any process of this node."""
        files = () if self._file is None else set(self._file.parent.glob("*.json")) - {self._file}
        return [
            Gap(start=start, end=end, reason=GapReason.DEVICE_FAILED, message=_MESSAGE)
            for periods in (self._periods, *map(_load, sorted(files)))
            for start, end in periods.get(device_path, ())
        ]


def _load(file: Path) -> _Periods:
    """Return a file's periods. It is missing until a failure, and damage to it must not stop the node."""
    with suppress(OSError, msgspec.DecodeError):
        return msgspec.json.decode(file.read_bytes(), type=_Periods)
    return {}
