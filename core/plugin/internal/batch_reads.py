"""The contract of `OperationSpec.read_batch`, with which a built-in engine serves many authorized reads at once."""

from collections.abc import Awaitable, Callable, Mapping, Sequence
from datetime import datetime
from typing import Any

from holdfast.core.request import Response
from holdfast.storage.bulk_view import BulkView
from holdfast.storage.redacted import Redacted

__all__ = ["BatchHandler", "BatchedRead", "BulkView"]


class BatchedRead(Redacted, frozen=True):
    """What a batch handler knows of a read. It does not know the caller."""

    name: str
    """The value of the path's only capture, which ends the path."""
    data: Mapping[str, Any]
    """The parsed parameters, with defaults."""
    as_stored: bool


BatchHandler = Callable[[Sequence[BatchedRead], BulkView, datetime], Awaitable[Sequence[Response | None]]]
"""Returns for each read what the operation's handler would return at that time, or None to have that handler run.

A response has only `data` and `derived`. If the function raises a HoldfastError, every read counts as None.
"""
