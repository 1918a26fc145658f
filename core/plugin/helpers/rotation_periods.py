"""The periods of a key's rotation policy: ISO 8601 durations, with 30 days to a month and 365 to a year. Pure."""

import re

from holdfast.proto.errors import InvalidArgument

BEFORE_EXPIRY = "timeBeforeExpiry"
NOTIFY = "notifyBeforeExpiry"
"""The periods before a version's expiry at which it is rotated, and reported."""

_PERIOD = re.compile(r"P(?:(\d{1,4})Y)?(?:(\d{1,4})M)?(?:(\d{1,4})W)?(?:(\d{1,5})D)?", re.ASCII)
_DAYS = (365, 30, 7, 1)


def days_of(text: str, field: str) -> int:
    """Parse a duration into days; 0 for the empty string. Raises InvalidArgument."""
    match = _PERIOD.fullmatch(text.upper()) if text else None
    if text and (match is None or not any(match.groups())):
        raise InvalidArgument(f"{field} must be a period such as P90D or P2Y", field=field)
    return 0 if match is None else sum(int(part or 0) * days for part, days in zip(match.groups(), _DAYS, strict=True))


def period_of(seconds: int) -> str:
    """Format seconds as a duration in days."""
    return f"P{max(round(seconds / 86_400), 1)}D"
