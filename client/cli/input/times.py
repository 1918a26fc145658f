"""Parses a point in time from the command line."""

from datetime import datetime

from holdfast.client.local_errors import LocalError

FORMS = '2026-03-22T14:05:00Z, "2026-03-22 14:05 Europe/Paris", 14:05 (local), 90m, "2h ago"'
"""Examples for the help of an option."""


def parse_time(text: str, now: datetime, *, field: str) -> datetime:
    """Parse a time, and return it in UTC. A time without a zone is in this machine's time zone. Raises LocalError."""
    from holdfast.common import times  # loads zoneinfo, which most commands do not need

    try:
        return times.parse_time(text, now, local=True)
    except times.InvalidTime as error:
        raise LocalError(f"{field} {error}.", field=field) from None
