"""Durations as people write them: `90`, `90s`, `500ms`, `1h30m`, in settings and command options."""

from __future__ import annotations

from datetime import timedelta
from decimal import Decimal

from holdfast.client.local_errors import LocalError
from holdfast.common.durations import UNIT_S, parse_seconds


def parse_duration(text: str, *, field: str) -> timedelta:
    """The duration that `text` says. A number without a unit means seconds.

    Raises LocalError, naming `field`, for anything else, negative durations included.
    """
    found = parse_seconds(text.strip())
    if found is None:
        raise LocalError(f"{field}: {text!r} is not a duration; write for example 30s, 1h30m or 500ms.", field=field)
    try:
        return timedelta(seconds=float(found))
    except OverflowError:
        raise LocalError(f"{field}: {text!r} is too long a duration.", field=field) from None


def format_duration(duration: timedelta) -> str:
    """The shortest spelling in whole units that `parse_duration` reads back, e.g. `1h30m`; `0s` for none."""
    rest = Decimal(round(duration.total_seconds() * 1000)) / 1000
    parts = []
    for unit in ("h", "m", "s", "ms"):
        count, rest = divmod(rest, UNIT_S[unit])
        if count:
            parts.append(f"{int(count)}{unit}")
    return "".join(parts) or "0s"
