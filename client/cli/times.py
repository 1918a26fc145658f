"""Parses a point in time from the command line."""

from __future__ import annotations

import re
from datetime import UTC, datetime, tzinfo
from zoneinfo import ZoneInfo, ZoneInfoNotFoundError

from holdfast.client.durations import parse_duration
from holdfast.client.local_errors import LocalError

_RELATIVE = re.compile(r"-(?P<before>\d\S*)|(?P<ago>\d.*?)\s+ago")
_UNIX = re.compile(r"@?(?P<seconds>\d{9,11}(\.\d+)?)")
_ZONED = re.compile(r"(?P<time>.*\d)\s+(?P<zone>[+-]\d\d(:?\d\d)?|[A-Za-z][\w/+-]*)")
_CLOCK = re.compile(r"\d\d:\d\d(:\d\d(\.\d+)?)?(Z|[+-]\d\d(:?\d\d)?)?")


def parse_time(text: str, now: datetime, *, field: str) -> datetime:
    """Parse a time, and return it in UTC. Raises LocalError.

    The forms are RFC 3339; a date or a time of today, optionally followed by an offset or a zone name; Unix time; and a
    duration before `now`, as "2h ago" or "-2h". A time without a zone is in this machine's time zone.
    """
    text = text.strip()
    try:
        if relative := _RELATIVE.fullmatch(text):
            return now - parse_duration((relative["before"] or relative["ago"]).replace(" ", ""), field=field)
        if unix := _UNIX.fullmatch(text):
            return datetime.fromtimestamp(float(unix["seconds"]), UTC)
        zoned = _ZONED.fullmatch(text)
        zone = None if zoned is None else _parse_zone(zoned["zone"], field)
        return _parse_absolute((zoned["time"] if zoned else text).upper(), zone, now, field).astimezone(UTC)
    except (ValueError, OverflowError):
        raise LocalError(
            f'{field} must be a time such as 2026-03-22T14:05:00Z, "2026-03-22 14:05 Europe/Paris", 14:05, "2h ago" or'
            " @1774188300.",
            field=field,
        ) from None


def _parse_zone(name: str, field: str) -> tzinfo | None:
    if name[0] in "+-":
        return datetime.fromisoformat(f"2000-01-01T00:00{name}").tzinfo
    if name.upper() in ("UTC", "GMT", "Z"):
        return UTC
    if "/" in name:  # abbreviations such as CST and IST have several meanings
        try:
            return ZoneInfo(name)
        except (ZoneInfoNotFoundError, OSError):
            pass
    raise LocalError(
        f"{field} has an unknown or ambiguous time zone. Use UTC, an offset such as +01:00, or a name such as"
        " Europe/Paris.",
        field=field,
    )


def _parse_absolute(text: str, zone: tzinfo | None, now: datetime, field: str) -> datetime:
    if _CLOCK.fullmatch(text):
        own_zone = datetime.fromisoformat(f"2000-01-01T{text}").tzinfo
        text = f"{now.astimezone(own_zone or zone).date()}T{text}"
    moment = datetime.fromisoformat(text)
    if moment.tzinfo is not None:  # as Go prints times, a zone name may follow the offset
        return moment
    first, second = (moment.replace(tzinfo=zone, fold=fold).timestamp() for fold in (0, 1))
    if first != second:
        raise LocalError(
            f"{field} is skipped or repeated when the clocks change. Add an offset, such as +01:00.", field=field
        )
    return moment.replace(tzinfo=zone)
