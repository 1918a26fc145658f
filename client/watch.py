"""Watches secrets for changes over a stream that fails over to another node when it breaks.

Both clients use `Position` and `Attempts`. The asyncio watch is in `watch_aio.py`.
"""

import threading
from collections.abc import Callable, Iterator
from typing import Any, Protocol, Self, cast

import grpc

from holdfast.client.calls.call import Call
from holdfast.client.results import KvEvent, KvEventKind
from holdfast.client.session import Attempt, CallSession, ClientState
from holdfast.client.sites.checker import SiteChecker
from holdfast.client.transport.grpc_errors import RpcFailure
from holdfast.proto.errors import HoldfastError
from holdfast.proto.v1 import kv_pb2 as pb

QUIET = (KvEventKind.STANDING, KvEventKind.HEARTBEAT)


class OpenStream(Protocol):
    """Starts a server-streaming call to one address."""

    def __call__(self, call: Call[Any], attempt: Attempt, /) -> Any: ...


class Position:
    """A watch's request and its progress. Times are seconds on the client's clock."""

    def __init__(self, call: Call[KvEvent]) -> None:
        assert isinstance(call.request, pb.WatchRequest)
        self._call = call
        self._request = call.request
        self._requested_s = 0.0
        self.revision = call.request.since_revision
        self.current_s = float("-inf")
        """Every write acknowledged before this time has been reported."""

    def ask(self, now: float) -> Call[KvEvent]:
        """Return the call that resumes the watch from the current revision, on any node."""
        self._requested_s = now
        self._request.since_revision = self.revision
        return self._call

    def received(self, response: pb.WatchResponse) -> KvEvent:
        """Advance the position, and return the response's event."""
        event = self._call.convert(response)
        self.revision = event.revision
        if event.kind is KvEventKind.HEARTBEAT:
            self.current_s = self._requested_s + response.heartbeat.current_ms / 1000
        return event


class Attempts:
    """The attempts to establish a watch. When an established stream breaks, the retry deadline is reset."""

    def __init__(self, state: ClientState, position: Position, clock: Callable[[], float]) -> None:
        self._state = state
        self._position = position
        self._clock = clock
        self._session = self._streaming = self._begin()
        """`_streaming` is the session that opened the last stream."""
        self._established = False
        self._has_new_token = False
        """Whether the token was replaced since the last event."""

    def _begin(self) -> CallSession:
        return self._state.begin(self._position.ask(self._clock()), self._clock())

    def next(self) -> Attempt:
        self._established = False
        self._streaming = self._session
        return self._session.attempt(self._clock())

    def received(self, response: pb.WatchResponse) -> KvEvent:
        if not self._established:
            self._established = True
            self._has_new_token = False
            self._session.succeeded()
        return self._position.received(response)

    def failed(self, failure: RpcFailure) -> float:
        """Return the delay in seconds before the next attempt, or raise the error that ends the watch."""
        if self._established:
            self._session = self._begin()
            self._session.attempt(self._clock())  # starts at the node that served the watch
        return self._session.failed(self._clock(), failure)

    def rejected_token(self, error: HoldfastError) -> str | None:
        """Return the token of the stream that an error ended, if the watch can resume with another."""
        return None if self._has_new_token else self._streaming.rejected_token(error)

    def resume(self) -> None:
        """Start over, because the token was replaced."""
        self._has_new_token = True
        self._session = self._begin()


class Broken:
    """The failure of a stream that ended without a gRPC error."""

    def code(self) -> grpc.StatusCode:
        return grpc.StatusCode.UNAVAILABLE

    def details(self) -> str:
        return "the watch timed out or ended"

    def trailing_metadata(self) -> None:
        return None


class Watch:
    """The base class of the blocking and the asyncio watch."""

    def __init__(self, state: ClientState, call: Call[KvEvent], stream: OpenStream, clock: Callable[[], float]) -> None:
        self._state = state
        self._position = Position(call)
        self._stream = stream
        self._clock = clock
        self._open: Any = None
        self._closed = False

    def __repr__(self) -> str:
        return f"<{type(self).__name__} revision={self.revision}>"

    @property
    def revision(self) -> int:
        """The revision up to which all changes have been reported. Resume with `watch(..., since=revision)`."""
        return self._position.revision

    @property
    def age_s(self) -> float:
        """How far the watch may lag, in seconds: every write acknowledged longer ago than this has been reported.

        It is infinite before the first heartbeat, and at most `heartbeat_s` plus the network delay while the node is
        serving.
        """
        return self._clock() - self._position.current_s


class KvWatch(Watch):
    """An iterable of changes. `events` also yields the heartbeats.

    If the connection breaks, the watch resumes on another node and receives either the missed changes or a
    RESYNCHRONIZE event. With `auth`, it also resumes with the next token. If the token loses access, iteration raises
    the error that a read would. It raises Unavailable if no node serves the watch for the client's `timeout_s`. Stop it
    with `close`, from any thread, or by leaving its `with` block.
    """

    def __init__(
        self,
        state: ClientState,
        call: Call[KvEvent],
        stream: OpenStream,
        *,
        clock: Callable[[], float],
        sleep: Callable[[float], None],
        sites: SiteChecker | None = None,
    ) -> None:
        super().__init__(state, call, stream, clock)
        self._sleep = sleep
        self._sites = sites
        self._lock = threading.RLock()  # the garbage collector may call `close` in any thread

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_exception: object) -> None:
        self.close()

    def close(self) -> None:
        """Stop the watch, which ends any iteration."""
        with self._lock:
            self._closed = True
            if self._open is not None:
                self._open.cancel()

    def __iter__(self) -> Iterator[KvEvent]:
        return (event for event in self.events() if event.kind not in QUIET)

    def events(self) -> Iterator[KvEvent]:
        """Yield every event, including heartbeats, until the watch is closed."""
        keeper, timeout_s = self._state.keeper, self._state.config.timeout_s
        if keeper is not None and not self._closed:
            keeper.wait(timeout_s)
        attempts = Attempts(self._state, self._position, self._clock)
        while not self._closed:
            attempt = attempts.next()
            failure: RpcFailure = Broken()
            try:
                for response in self._responses(attempt):
                    yield attempts.received(response)
            except grpc.RpcError as problem:
                failure = cast("RpcFailure", problem)
            try:
                if not self._closed:
                    self._sleep(attempts.failed(failure))
            except HoldfastError as error:
                token = attempts.rejected_token(error)
                if keeper is None or token is None or keeper.wait(timeout_s, token) == token:
                    raise
                attempts.resume()

    def _responses(self, attempt: Attempt) -> Iterator[pb.WatchResponse]:
        with self._lock:
            if self._closed:
                return
            self._open = stream = self._stream(self._position.ask(self._clock()), attempt)
        late = threading.Timer(attempt.timeout_s, stream.cancel)
        late.daemon = True
        late.start()
        try:
            for response in stream:
                late.cancel()
                if self._should_move(attempt):
                    return
                yield response
        finally:
            late.cancel()
            stream.cancel()

    def _should_move(self, attempt: Attempt) -> bool:
        return self._sites is not None and not self._closed and self._sites.avoids(attempt)
