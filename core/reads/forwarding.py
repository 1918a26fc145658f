"""Forwards the linearizable reads of a follower whose read barriers wait for a slow disk.

A forwarded read has no effect but its audit entries, so this node can still serve it after any failure.
"""

from collections.abc import Awaitable, Callable
from dataclasses import dataclass

from holdfast.common.tracebacks import drop_traceback
from holdfast.core.deadline import Deadline
from holdfast.core.pipeline.call import Call, CallKind
from holdfast.core.pipeline.dispatch import Dispatcher
from holdfast.core.pipeline.intake import Intake
from holdfast.core.request import Consistency, Request, Response
from holdfast.proto.errors import Fatal, HoldfastError, OutcomeUnknown, Overloaded, Unavailable

_PREFLIGHT = "sys/internal/ui/mounts/"
"""Command-line clients read this before every secret."""


def may_forward(request: Request) -> bool:
    """Return whether another node may serve a read.

    System paths stay, because some describe the node. So do reads without a token: gateways use one to make this node
    catch up, and unauthenticated clients must not load the leader.
    """
    if request.forwarded_by or not request.token or request.consistency is Consistency.STALE:
        return False
    return not request.path.startswith("sys/") or request.path.startswith(_PREFLIGHT)


@dataclass(eq=False, repr=False)
class ReadForwarder:
    """Passes reads to the leader, or from a worker to the main process. write: serves a read that needs a write."""

    intake: Intake
    dispatcher: Dispatcher
    write: Callable[[Call], Awaitable[Response]]
    hand_over: Callable[[Call], Awaitable[Response]]
    _in_flight: int = 0

    async def serve(self, request: Request, deadline: Deadline, kind: CallKind) -> Response | HoldfastError | None:
        """Count a read against the rate limits, and return its outcome; None if this process must serve it."""
        intake = self.intake
        try:
            # Each read has its own deadline object, because it may become a write.
            call = intake.accept(request, None if request.request_id else Deadline(deadline.remaining_s()), kind)
            await intake.apply_rate_limit(call)
            return await (self.hand_over(call) if intake.in_worker else self._forward(call))
        except Fatal:
            raise
        except HoldfastError as error:
            drop_traceback(error)
            return error

    async def _forward(self, call: Call) -> Response | None:
        if self._in_flight >= self.dispatcher.limits.forwarded_reads_max:
            return None
        self._in_flight += 1
        try:
            response = await self.dispatcher.link.forward_read(call.request, call.deadline.remaining_s() / 2)
        except Unavailable, OutcomeUnknown, Overloaded:
            return None
        finally:
            self._in_flight -= 1
        return await self.write(call) if response is None else response
