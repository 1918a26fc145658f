"""Formats times and durations as Vault does."""

from datetime import UTC, datetime

import msgspec

LONGEST_TTL_S = 768 * 3600
"""The default maximum TTL of tokens and leases: 32 days, as in Vault."""


def rfc3339(moment: datetime) -> str:
    """Format an aware datetime as RFC 3339 in UTC with nine fractional digits: "2026-03-22T02:24:06.945319000Z"."""
    if moment.tzinfo is None:
        raise ValueError("the datetime has no time zone")
    utc = moment if moment.tzinfo is UTC else moment.astimezone(UTC)
    text: str = msgspec.to_builtins(utc)  # ten times faster than isoformat(), which matters for audit entries
    return f"{text[:-1]}000Z" if utc.microsecond else f"{text[:-1]}.000000000Z"


def rfc3339_of(unix_s: float | None) -> str | None:
    """Format a Unix time like `rfc3339`; None stays None."""
    return None if unix_s is None else rfc3339(datetime.fromtimestamp(unix_s, UTC))


def go_duration(seconds: float) -> str:
    """Format seconds as a Go duration: "0s", "250ms", "1.5s", "1m0s", "3h25m19s"."""
    if seconds < 0:
        raise ValueError("a duration must not be negative")
    nanos = round(seconds * 1_000_000_000)
    if 0 < nanos < 1_000_000_000:
        return f"{nanos / 1_000_000:.6f}".rstrip("0").rstrip(".") + "ms"
    minutes, nanos = divmod(nanos, 60_000_000_000)
    hours, minute = divmod(minutes, 60)
    second = f"{nanos / 1_000_000_000:.9f}".rstrip("0").rstrip(".")
    if hours:
        return f"{hours}h{minute}m{second}s"
    return f"{minute}m{second}s" if minute else f"{second}s"
