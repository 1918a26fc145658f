"""The errors of a snapshot import. No message contains a record's value or a key."""

from holdfast.client.local_errors import LocalError


class SnapshotError(LocalError):
    """The snapshot or its keys cannot be used. The import stops."""


class MalformedRecord(ValueError):
    """A record does not have the expected format."""


class Unsupported(Exception):
    """An object uses a setting that cannot be imported, and importing the object without it could widen access."""


DECODING_ERRORS = (ValueError, LookupError, TypeError, AttributeError, OverflowError, RecursionError)
"""What a translator raises when a record has an unexpected structure."""


def describe_decoding_error(error: Exception) -> str:
    """Describe one of `DECODING_ERRORS`. Messages of built-in exceptions are omitted, because they quote values."""
    return str(error) if isinstance(error, MalformedRecord) else f"unexpected record format ({type(error).__name__})"
