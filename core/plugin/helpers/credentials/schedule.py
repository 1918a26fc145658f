"""When a password is due to be changed. Pure."""

from __future__ import annotations

from datetime import UTC, datetime
from typing import Protocol

from holdfast.proto.errors import FailedPrecondition, InvalidArgument

try:
    import cronsim
except ImportError:  # the extra `databases`
    cronsim = None  # type: ignore[assignment]


class Timed(Protocol):
    """rotated: when it was changed last. rotation_period, rotation_window: in seconds."""

    @property
    def rotated(self) -> float: ...
    @property
    def rotation_period(self) -> int: ...
    @property
    def rotation_schedule(self) -> str: ...
    @property
    def rotation_window(self) -> int: ...


def check(schedule: str) -> None:
    """Raise InvalidArgument for what is no schedule."""
    _next(schedule, 0)


def change_at(role: Timed, now: float) -> float:
    """When a password is to be changed next, as a Unix time. One whose window was missed is changed in the next."""
    if role.rotation_period:
        return role.rotated + role.rotation_period
    found = _next(role.rotation_schedule, role.rotated)
    if role.rotation_window and found + role.rotation_window < now:
        return _next(role.rotation_schedule, now)
    return found


def _next(schedule: str, after: float) -> float:
    if cronsim is None:
        raise FailedPrecondition("this node lacks cronsim: pip install 'holdfast-secrets[databases]'")
    try:
        found: datetime = next(cronsim.CronSim(schedule, datetime.fromtimestamp(after, UTC)))
    except (cronsim.CronSimError, StopIteration):
        raise InvalidArgument(
            'rotation_schedule must be five fields of cron in UTC, such as "0 3 * * SAT"', field="rotation_schedule"
        ) from None
    return found.timestamp()
