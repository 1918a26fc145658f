"""Parsing and formatting of durations in settings and flags: `90`, `90s`, `500ms`, `1h30m`."""

from datetime import timedelta
from decimal import Decimal

from holdfast.client.local_errors import LocalError
from holdfast.common.durations import UNIT_S, parse_seconds


def parse_duration(text: str, *, field: str) -> timedelta:
    """Parse a duration. A number without a unit means seconds. A positive duration is at least a microsecond.

    Raises LocalError, naming `field`, for an invalid or negative duration.
    """
    parsed = parse_seconds(text.strip())
    if parsed is None:
        raise LocalError(f"{field}: {text!r} is not a duration; use a value such as 30s, 1h30m or 500ms.", field=field)
    try:
        return max(timedelta(seconds=float(parsed)), timedelta.resolution) if parsed else timedelta(0)
    except OverflowError:
        raise LocalError(f"{field}: {text!r} is too long a duration.", field=field) from None


def format_duration(duration: timedelta) -> str:
    """Format a duration in the shortest form that `parse_duration` accepts, such as `1h30m` or `0s`."""
    rest = Decimal(round(duration.total_seconds() * 1000)) / 1000
    parts = []
    for unit in ("h", "m", "s", "ms"):
        count, rest = divmod(rest, UNIT_S[unit])
        if count:
            parts.append(f"{int(count)}{unit}")
    return "".join(parts) or "0s"
