"""Parses durations such as `90s`, `500ms`, `1h30m` and `30d`, for requests, node.yaml and the command line."""

import re
from decimal import Decimal

UNIT_S = {
    "ns": Decimal("1e-9"),
    "us": Decimal("1e-6"),
    "µs": Decimal("1e-6"),
    "ms": Decimal("1e-3"),
    "s": Decimal(1),
    "m": Decimal(60),
    "h": Decimal(3600),
    "d": Decimal(86_400),
}
_NUMBER = r"[0-9]{1,12}(?:\.[0-9]{1,9})?"
_PART = re.compile(rf"({_NUMBER})({'|'.join(UNIT_S)})")
_WHOLE = re.compile(rf"(?:{_PART.pattern})+")

NEEDS_UNIT = "needs a unit, as in 30d or 12h: a plain number counts seconds, so data would be deleted early"
"""The end of the error for a retention that `lacks_unit`."""

_BARE_RETENTION_S_MIN = 3600

_CHARS_MAX = 256
"""The maximum length of a duration string: enough for every unit once, each with the longest number."""


def parse_seconds(text: str, *, bare: bool = True) -> Decimal | None:
    """Parse a duration into exact seconds, or return None if it is invalid. bare: whether a number without a unit is
    accepted, as seconds.
    """
    if bare and re.fullmatch(_NUMBER, text):
        return Decimal(text)
    if len(text) > _CHARS_MAX or not _WHOLE.fullmatch(text):
        return None
    return sum((Decimal(number) * UNIT_S[unit] for number, unit in _PART.findall(text)), Decimal(0))


def whole_seconds(duration_s: Decimal | float) -> int:
    """Drop the fraction of a duration. A positive one stays positive, because 0 means the default, or no limit."""
    return 1 if 0 < duration_s < 1 else int(duration_s)


def lacks_unit(value: object) -> bool:
    """Return whether a retention is a number so small that it probably counts days or hours, instead of seconds."""
    return re.fullmatch(_NUMBER, str(value)) is not None and 0 < Decimal(str(value)) < _BARE_RETENTION_S_MIN


def seconds(value: str | float) -> float:
    """Return a setting's duration in seconds; a bare number means seconds. Raises ValueError if it is invalid."""
    if not isinstance(value, str):
        try:
            return float(value)
        except OverflowError:
            raise ValueError("the duration is too long") from None
    found = parse_seconds(value)
    if found is None:
        raise ValueError(f"'{value}' is not a duration; write for example 15s, 500ms or 1m30s")
    return float(found)
