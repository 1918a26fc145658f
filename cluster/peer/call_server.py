"""The server side of calls: one task per call, within limits, cancelled if the caller disconnects or cancels."""

import asyncio
import traceback
from dataclasses import dataclass, field

import structlog.typing

from holdfast.cluster.peer.calls import Handler
from holdfast.cluster.peer.frames import CALL_FRAME_BYTES_MAX
from holdfast.cluster.peer.history_check import ANY_HISTORY, HistoryCheck
from holdfast.cluster.peer.session import Session
from holdfast.cluster.peer.settings import PeerLimits
from holdfast.cluster.peer.stats import Counters
from holdfast.cluster.peer.wire import Call, Failure, Reply, decode_request, encode_message
from holdfast.common.tasks import SupervisedTasks
from holdfast.common.tracebacks import drop_traceback
from holdfast.proto.errors import HoldfastError, OutcomeUnknown, Overloaded, Unavailable, Unimplemented


@dataclass
class _Serving:
    """The calls in flight on one session."""

    tasks: dict[int, asyncio.Task[None]] = field(default_factory=dict)
    request_bytes: int = 0


class CallServer:
    """Handler of accepted call sessions."""

    def __init__(
        self,
        node_id: str,
        *,
        limits: PeerLimits,
        counters: Counters,
        log: structlog.typing.FilteringBoundLogger,
        history: HistoryCheck = ANY_HISTORY,
    ) -> None:
        self._history = history
        self._node_id = node_id
        self._limits = limits
        self._counters = counters
        self._log = log
        self._handlers: dict[str, Handler] = {}
        self._sessions: dict[Session, _Serving] = {}
        self._tasks = SupervisedTasks()
        self._draining = False

    @property
    def in_flight(self) -> int:
        """The number of calls being served."""
        return len(self._tasks)

    @property
    def busiest(self) -> int:
        """The largest number of calls being served on one session."""
        return max((len(serving.tasks) for serving in self._sessions.values()), default=0)

    def serve(self, name: str, handler: Handler) -> None:
        """Register the only handler for calls named `name`."""
        assert name not in self._handlers, f"{name} has a handler already"
        self._handlers[name] = handler

    async def drain(self) -> None:
        """Reject new calls, give running calls a short time to finish, then cancel them."""
        self._draining = True
        await self._tasks.wait(self._limits.drain_s)
        await self._tasks.cancel_all()

    # SessionOwner

    def session_made(self, session: Session) -> None:
        """Start tracking a caller's session."""
        self._sessions[session] = _Serving()

    def session_closed(self, session: Session) -> None:
        """Cancel the calls of a closed session."""
        for task in self._sessions.pop(session).tasks.values():
            task.cancel()

    def session_frame(self, session: Session, payload: bytes) -> None:
        """Handle a call or a cancellation. Raise ValueError for any other frame."""
        request = decode_request(payload)
        serving = self._sessions[session]
        if not isinstance(request, Call):
            if (task := serving.tasks.get(request.id)) is not None:
                task.cancel()
            return
        if request.id in serving.tasks:
            raise ValueError("the peer reused the id of a call that is still in progress")
        try:
            handler = self._admit(request, serving)
        except HoldfastError as rejection:
            session.send(encode_message(Failure.of(request.id, rejection)))
            return
        self._counters.calls_served += 1
        serving.request_bytes += len(request.payload)
        task = self._tasks.spawn(self._serve(session, request, handler), name=f"peer call {request.name}")
        serving.tasks[request.id] = task
        task.add_done_callback(lambda _: self._finished(serving, request))

    def _finished(self, serving: _Serving, call: Call) -> None:
        del serving.tasks[call.id]
        serving.request_bytes -= len(call.payload)
        assert serving.request_bytes >= 0

    def _admit(self, call: Call, serving: _Serving) -> Handler:
        if self._draining:
            raise Unavailable(f"Node {self._node_id} is stopping. Try another node.")
        if not self._history.admits(call.history):
            raise Unavailable(
                f"Node {self._node_id} rejects the call, because the two nodes have different histories, or one has"
                " not heard from the leader yet. Try again, and check `holdfast status` on both."
            )
        if len(serving.tasks) >= self._limits.calls_max or (
            serving.tasks and serving.request_bytes + len(call.payload) > self._limits.call_bytes_max
        ):
            self._counters.on_call_limit()
            raise Overloaded(
                f"Node {self._node_id} has reached its limit of concurrent calls from this peer. Try again later."
            )
        handler = self._handlers.get(call.name)
        if handler is None:
            raise Unimplemented(
                f"Node {self._node_id} does not support this call, because the nodes run different versions."
                f" Send the request to {self._node_id} directly, or upgrade the older node first."
            )
        return handler

    async def _serve(self, session: Session, call: Call, handler: Handler) -> None:
        deadline = asyncio.timeout(min(call.timeout_ms / 1000, self._limits.call_timeout_max_s))
        response: Reply | Failure
        try:
            async with deadline:
                response = Reply(call.id, await handler(session.peer, call.payload), self._history.own())
        except HoldfastError as error:
            drop_traceback(error)
            response = Failure.of(call.id, error)
        except asyncio.CancelledError as error:
            task = asyncio.current_task()
            if task is None or task.cancelling():
                drop_traceback(error)
                del task, deadline  # both refer to the task, which will hold this frame through the error
                raise
            response = self._failed(call, error)  # something that the handler awaited was cancelled, not the call
        except Exception as error:  # noqa: BLE001  whatever a handler raises, its caller gets an answer
            if deadline.expired() and isinstance(error, TimeoutError):
                response = Failure.of(call.id, OutcomeUnknown("The call timed out while it was being served."))
            else:
                response = self._failed(call, error)
        frame = encode_message(response)
        if len(frame) > CALL_FRAME_BYTES_MAX:
            too_large = HoldfastError(f"The response is {len(frame)} bytes long; the limit is {CALL_FRAME_BYTES_MAX}.")
            frame = encode_message(Failure.of(call.id, too_large))
        session.send(frame)

    def _failed(self, call: Call, error: BaseException) -> Failure:
        """Report an unexpected exception. Its text may contain secrets, so it is neither sent nor logged."""
        frames = traceback.extract_tb(error.__traceback__)[-4:]
        where = [f"{frame.filename.rpartition('/')[2]}:{frame.lineno} {frame.name}" for frame in frames]
        self._log.error("peer_call_failed", call=call.name, error=type(error).__name__, where=where)
        return Failure.of(
            call.id,
            HoldfastError(f"Node {self._node_id} failed while serving the call. See that node's log for details."),
        )
