"""Converts between Azure's Unix seconds and the engines' RFC 3339 times. Pure."""

from datetime import UTC, datetime

from holdfast.proto.errors import InvalidArgument


def to_unix(text: str) -> int | None:
    """Convert to Unix seconds; None for the empty string."""
    return int(datetime.fromisoformat(text).timestamp()) if text else None


def from_unix(seconds: int | None) -> str | None:
    """Convert to RFC 3339. Raises InvalidArgument."""
    if seconds is None:
        return None
    try:
        return datetime.fromtimestamp(seconds, UTC).isoformat()
    except ValueError, OverflowError, OSError:
        raise InvalidArgument("nbf and exp must be Unix times in seconds", field="attributes") from None
