"""Responses in AWS's JSON protocol. Pure."""

from datetime import datetime
from typing import Any, NamedTuple


class AwsResponse(NamedTuple):
    """An HTTP response with a JSON body."""

    body: dict[str, Any]
    status: int = 200
    headers: tuple[tuple[bytes, bytes], ...] = ()


def unix_time(text: str) -> float | None:
    """Convert an RFC 3339 time to Unix seconds; None for the empty string."""
    return round(datetime.fromisoformat(text).timestamp(), 3) if text else None


def without_none(**fields: Any) -> dict[str, Any]:
    """Return the fields that are not None, because AWS omits those."""
    return {name: value for name, value in fields.items() if value is not None}
