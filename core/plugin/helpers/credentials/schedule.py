"""Computes when a password is next due for rotation."""

from datetime import UTC, datetime
from typing import Protocol

from holdfast.proto.errors import InvalidArgument


class Timed(Protocol):
    """A rotation schedule. rotated: the Unix time of the last rotation.

    rotation_period, rotation_window: in seconds.
    """

    @property
    def rotated(self) -> float: ...
    @property
    def rotation_period(self) -> int: ...
    @property
    def rotation_schedule(self) -> str: ...
    @property
    def rotation_window(self) -> int: ...


def check(schedule: str) -> None:
    """Raise InvalidArgument for an invalid cron schedule."""
    _next(schedule, 0)


def change_at(role: Timed, now: float) -> float:
    """Return the Unix time of the next rotation. After a missed window, it is the start of the open or next one."""
    if role.rotation_period:
        return role.rotated + role.rotation_period
    next_time = _next(role.rotation_schedule, role.rotated)
    if role.rotation_window and next_time + role.rotation_window < now:
        return _next(role.rotation_schedule, now - role.rotation_window)
    return next_time


def _next(schedule: str, after: float) -> float:
    import cronsim  # on first use, because few nodes have a schedule

    try:
        next_time: datetime = next(cronsim.CronSim(schedule, datetime.fromtimestamp(after, UTC)))
    except cronsim.CronSimError, StopIteration:
        raise InvalidArgument(
            'rotation_schedule must be a five-field cron expression in UTC, such as "0 3 * * SAT"',
            field="rotation_schedule",
        ) from None
    return next_time.timestamp()
