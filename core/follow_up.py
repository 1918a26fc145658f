"""Work that is too large for a request's transaction, and must be complete before its response (`Response.follow_up`).

The request's own write must store what the leader needs to finish the work, because a follow-up can be interrupted.
"""

from collections.abc import Awaitable, Callable, Sequence
from typing import Protocol

from holdfast.proto.errors import FailedPrecondition
from holdfast.storage.transaction import Transaction


class Commit(Protocol):
    """Runs a step in a new transaction and commits its writes. After a conflict, the step runs again."""

    async def __call__[T](self, step: Callable[[Transaction], Awaitable[T]], /) -> T: ...


FollowUp = Callable[[Commit], Awaitable[Sequence[str]]]
"""Does the work after the request's write has committed, and returns warnings for the response."""


class FollowUpFailed(FailedPrecondition):
    """Raised by a follow-up that knows its outcome. The client receives the message."""
