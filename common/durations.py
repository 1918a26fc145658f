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
