"""Parses a point in time as people type it, for requests and the command line."""

import re
from datetime import UTC, datetime, timedelta, tzinfo
from zoneinfo import ZoneInfo, ZoneInfoNotFoundError

from holdfast.common.durations import parse_seconds

EXAMPLES = '2026-03-22T14:05:00Z, "2026-03-22 14:05 Europe/Paris", 90m, "2 hours ago" or @1774188300'

_CHARS_MAX = 128
_YEARS = range(1001, 9000)
_RELATIVE = re.compile(r"-?(?P<duration>\d.*?)(\s+ago)?")
_UNIT_WORD = re.compile(r"(?:(s)ec(?:ond)?|(m)in(?:ute)?|(h)(?:ou)?r|(d)ay)s?")
_UNIX = re.compile(r"@?(?P<seconds>\d{9,11}(\.\d+)?)")
_ZONED = re.compile(r"(?P<time>.*\d)\s+(?P<zone>[+-]\d\d(:?\d\d)?|[A-Za-z][\w/+-]*)")
_CLOCK = re.compile(r"\d\d:\d\d(:\d\d(\.\d+)?)?(Z|[+-]\d\d(:?\d\d)?)?")


class InvalidTime(Exception):
    """The text is not a point in time. The message continues a sentence that begins with the parameter's name."""


def parse_time(text: str, now: datetime, *, local: bool = False) -> datetime:
    """Parse a time, and return it in UTC. Raises InvalidTime.

    The forms are RFC 3339; a date or a time of today, followed by an offset or a zone name; Unix time; and a duration
    before `now` (`parse_ago`).

    local: whether a time may lack a zone, and is then in this machine's. A node does not know its client's zone.
    """
    text = text.strip()
    try:
        if len(text) <= _CHARS_MAX and (moment := _parse(text, now, local=local)).year in _YEARS:
            return moment.astimezone(UTC)
    except ValueError, OverflowError:
        pass
    raise InvalidTime(f"must be a time such as {EXAMPLES}")


def parse_ago(text: str) -> timedelta | None:
    """Parse a duration before now, such as "90m", "-90m", "90 minutes ago" or "now". Return None for other text.

    Raises OverflowError.
    """
    text = text.strip()
    if text == "now":
        return timedelta()
    if (relative := _RELATIVE.fullmatch(text)) is None:
        return None
    duration = _UNIT_WORD.sub(lambda word: "".join(word.groups("")), relative["duration"])
    seconds = parse_seconds(re.sub(r"(?<!\d) +| +(?!\d)", "", duration), bare=False)
    return None if seconds is None else timedelta(seconds=float(seconds))


def _parse(text: str, now: datetime, *, local: bool) -> datetime:
    if (ago := parse_ago(text)) is not None:
        return now - ago
    if unix := _UNIX.fullmatch(text):
        return datetime.fromtimestamp(float(unix["seconds"]), UTC)
    zoned = _ZONED.fullmatch(text)
    text = (zoned["time"] if zoned else text).upper()
    is_clock = _CLOCK.fullmatch(text) is not None
    moment = datetime.fromisoformat(f"2000-01-01T{text}" if is_clock else text)
    named_zone = None if zoned is None else _parse_zone(zoned["zone"])
    zone = moment.tzinfo or named_zone  # as Go prints times, a zone name may follow the offset
    if zone is None and not local:
        raise InvalidTime("has no time zone: add Z, an offset such as +01:00, or a name such as Europe/Paris")
    if is_clock:
        days = timedelta(moment.day - 1)  # 24:00 is the end of the day
        moment = datetime.combine(now.astimezone(zone).date() + days, moment.time())
    first, second = (moment.replace(tzinfo=zone, fold=fold).timestamp() for fold in (0, 1))
    if first != second:
        raise InvalidTime("is skipped or repeated when the clocks change: add an offset, such as +01:00")
    return moment.replace(tzinfo=zone)


def _parse_zone(name: str) -> tzinfo | None:
    if name[0] in "+-":
        return datetime.fromisoformat(f"2000-01-01T00:00{name}").tzinfo
    if name.upper() in ("UTC", "GMT", "Z"):
        return UTC
    if "/" in name:  # abbreviations such as CST and IST have several meanings
        try:
            return ZoneInfo(name)
        except ZoneInfoNotFoundError, OSError:
            pass
    raise InvalidTime(
        "has an unknown or ambiguous time zone: use UTC, an offset such as +01:00, or a name such as Europe/Paris"
    )
