"""Lease time calculations: TTL limits, index slots and retry backoff.

The time index is a tree of slots such as "20601/13/7/4" (days since 1970, hour, minute and five-second slot, in UTC).
Storage keys are encrypted, so listings have no useful order. Each level of this tree has at most 24, 60 or 12 keys
(days: one per day ahead), however many leases there are.
"""

from datetime import UTC, datetime, timedelta

SLOT_S = 5
"""The length of a slot in seconds."""

TRIES_MAX = 6
"""The number of revocation attempts before a lease is reported as irrevocable. Retries continue."""

_BACK_OFF_S = 10
_BACK_OFF_S_MAX = 600


def slot(moment: datetime) -> str:
    """Return the lease index path (day/hour/minute/slot) of the five-second slot that contains a time."""
    seconds = int(moment.timestamp())
    day, second = divmod(seconds, 86_400)
    return f"{day}/{second // 3600}/{second // 60 % 60}/{second % 60 // SLOT_S}"


def slot_start(path: str) -> datetime:
    """Return the start time of a slot, day, hour or minute path. Raises ValueError for any other path."""
    units = (86_400, 3600, 60, SLOT_S)
    numbers = [int(number) for number in path.split("/")]
    seconds = sum(number * unit for number, unit in zip(numbers, units[: len(numbers)], strict=True))
    return datetime.fromtimestamp(seconds, UTC)


def lifetime_s(wanted_s: int, default_s: int, longest_s: int) -> int:
    """Return the requested TTL, or the default for 0, capped at the maximum."""
    return min(wanted_s or default_s, longest_s)


def longest_s(own_s: int, mount_s: int, system_s: int) -> int:
    """Return a lease's maximum TTL: the smaller of the engine's limit and the mount's, or else the system's. 0 is
    unset.
    """
    bound_s = mount_s or system_s
    return min(own_s or bound_s, bound_s)


def overdue(due: datetime, now: datetime) -> bool:
    """Return whether the time of a revocation attempt has come.

    A time that is further ahead than the longest retry backoff was set by a clock that ran fast, and also counts as
    due.
    """
    return due <= now or due > now + timedelta(seconds=_BACK_OFF_S_MAX * 1.25 + SLOT_S)


def retry_at(now: datetime, tries: int, share: float) -> datetime:
    """Return the time of the next revocation attempt after `tries` failures.

    The backoff doubles from 10 s up to 10 minutes, plus up to 25% jitter, and is rounded up to a slot. share: a random
    number from 0 to 1.
    """
    pause_s = min(_BACK_OFF_S_MAX, _BACK_OFF_S * 2 ** max(0, tries - 1))
    return next_slot(now + timedelta(seconds=pause_s * (1 + share / 4)))


def next_slot(moment: datetime) -> datetime:
    """Round a time up to the start of a five-second slot of the lease expiry index."""
    return datetime.fromtimestamp(-(-moment.timestamp() // SLOT_S) * SLOT_S, UTC)
