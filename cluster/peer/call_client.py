"""The client side of calls: many concurrent calls over one session per peer, which is dialled on first use.

The error depends on how far a call got: Unavailable if none of it left this process, and OutcomeUnknown if any byte may
have left and no response arrived.
"""

import asyncio
from dataclasses import dataclass

from holdfast.cluster.peer.backoff import Backoff
from holdfast.cluster.peer.dialer import Dialer, DialFailed
from holdfast.cluster.peer.frames import CALL_FRAME_BYTES_MAX
from holdfast.cluster.peer.history_check import ANY_HISTORY, HistoryCheck
from holdfast.cluster.peer.session import ANY_NODE, Session
from holdfast.cluster.peer.settings import PeerLimits
from holdfast.cluster.peer.stats import Counters, RateLimitedLog
from holdfast.cluster.peer.tls import Kind
from holdfast.cluster.peer.wire import Call, Cancel, Reply, decode_reply, encode_message
from holdfast.common.clock import elapsed_s
from holdfast.common.tasks import SupervisedTasks
from holdfast.proto.errors import InvalidArgument, OutcomeUnknown, Overloaded, Unavailable


@dataclass(frozen=True)
class _Pending:
    answer: asyncio.Future[bytes]
    position: int


class _Channel:
    """One connection for remote calls to a peer, and the calls that await a response on it."""

    def __init__(self, limits: PeerLimits, history: HistoryCheck = ANY_HISTORY) -> None:
        self._history = history
        self._limits = limits
        self._session: Session | None = None
        self._pending: dict[int, _Pending] = {}
        self._last_id = 0

    @property
    def alive(self) -> bool:
        return self._session is not None and not self._session.ended

    @property
    def in_flight(self) -> int:
        return len(self._pending)

    @property
    def session(self) -> Session:
        assert self._session is not None
        return self._session

    def opened(self, session: Session) -> None:
        self._session = session

    async def call(self, name: str, payload: bytes, deadline: float) -> bytes:
        loop = asyncio.get_running_loop()
        session = self.session
        self._last_id = call_id = self._last_id + 1
        timeout_ms = min(int((deadline - loop.time()) * 1000), int(self._limits.call_timeout_max_s * 1000))
        if timeout_ms < 1:
            raise Unavailable(f"The deadline passed before the call to node {session.peer} was sent.")
        frame = encode_message(Call(call_id, name, timeout_ms, payload, self._history.own()))
        if len(frame) > CALL_FRAME_BYTES_MAX:
            raise InvalidArgument(
                f"The request is {len(frame)} bytes long; the limit between nodes is {CALL_FRAME_BYTES_MAX}."
            )
        position = session.position
        if not session.send(frame):
            raise Unavailable(f"The session to node {session.peer} was lost.")
        self._pending[call_id] = pending = _Pending(loop.create_future(), position)
        try:
            async with asyncio.timeout_at(deadline):
                return await pending.answer
        except TimeoutError:
            raise OutcomeUnknown(f"Node {session.peer} did not respond in time.") from None
        finally:
            if self._pending.pop(call_id, None) is not None:
                session.send(encode_message(Cancel(call_id)))

    # SessionOwner

    def session_made(self, session: Session) -> None:
        """Do nothing: a dialled session has already verified the peer's identity."""

    def session_frame(self, session: Session, payload: bytes) -> None:
        response = decode_reply(payload)
        if response.id > self._last_id:
            raise ValueError("the peer sent a response to a call that this node never made")
        pending = self._pending.pop(response.id, None)
        if pending is None or pending.answer.done():
            return  # the caller has stopped waiting
        if not isinstance(response, Reply):
            pending.answer.set_exception(response.error())
        elif self._history.admits(response.history):
            pending.answer.set_result(response.payload)
        else:
            pending.answer.set_exception(
                OutcomeUnknown(f"Node {session.peer} has another history, so its response was discarded.")
            )

    def session_closed(self, session: Session) -> None:
        pending, self._pending = self._pending, {}
        for waiting in pending.values():
            if waiting.answer.done():
                continue
            if session.has_left(waiting.position):
                error: OutcomeUnknown | Unavailable = OutcomeUnknown(
                    f"The session to node {session.peer} was lost before the node responded."
                )
            else:
                error = Unavailable(f"The session to node {session.peer} was lost before the call was sent.")
            waiting.answer.set_exception(error)


async def call_once(
    dialer: Dialer, address: str, name: str, payload: bytes, limits: PeerLimits, timeout_s: float
) -> bytes:
    """Make one call, on a JOIN session of its own, to whichever node listens at `address`. Raises like a `CallLink`.

    The error has the detail `unreached` if no node with a certificate from the cluster CA responded.
    """
    channel = _Channel(limits)
    try:
        channel.opened(await dialer.dial(ANY_NODE, address, Kind.JOIN, channel))
    except DialFailed as failure:
        if failure.cause == "protocol":
            raise Unavailable(f"The node at {address} is too old to support cluster.retry_join") from None
        raise Unavailable(f"{address} cannot be reached: {failure}", details={"unreached": failure.cause}) from None
    try:
        return await channel.call(name, payload, asyncio.get_running_loop().time() + timeout_s)
    finally:
        channel.session.close("done")


class CallLink:
    """Calls to one peer."""

    def __init__(
        self,
        peer: str,
        address: str,
        *,
        dialer: Dialer,
        backoff: Backoff,
        limits: PeerLimits,
        counters: Counters,
        log: RateLimitedLog,
        kind: Kind = Kind.CALL,
        history: HistoryCheck = ANY_HISTORY,
    ) -> None:
        self._history = history
        self.peer = peer
        self._kind = kind
        self._address = address
        self._dialer = dialer
        self._backoff = backoff
        self._limits = limits
        self._counters = counters
        self._log = log
        self._tasks = SupervisedTasks()
        self._channel: _Channel | None = None
        self._dialing: asyncio.Task[DialFailed | None] | None = None
        self._not_before = 0.0
        self._closed = False

    @property
    def session(self) -> Session | None:
        """The open session, or None."""
        return self._channel.session if self._channel is not None and self._channel.alive else None

    @property
    def in_flight(self) -> int:
        """The number of calls waiting for a response."""
        return self._channel.in_flight if self._channel is not None else 0

    def set_address(self, address: str) -> None:
        """Set the address to dial. If it changed, close the session to the old address."""
        if address != self._address:
            self._address = address
            self.peer_is_back()
            if self._channel is not None and self._channel.alive:
                self._channel.session.abort("address_changed")

    def peer_is_back(self) -> None:
        """Reset the redial backoff, because another connection to the peer has opened, so the peer is reachable."""
        self._backoff.reset()
        self._not_before = 0.0

    async def call(self, name: str, payload: bytes, timeout_s: float) -> bytes:
        """Call the peer, as `PeerCalls.call` describes."""
        deadline = asyncio.get_running_loop().time() + timeout_s
        asked_at = elapsed_s()
        channel = await self._open_channel(deadline)
        if elapsed_s() - asked_at >= timeout_s:  # the machine was suspended, which the loop's clock does not count
            raise Unavailable(f"The deadline passed before the call to node {self.peer} was sent.")
        if channel.in_flight >= self._limits.calls_max:
            self._counters.on_call_limit()
            raise Overloaded(f"Too many calls to node {self.peer} are in flight. Try again later.")
        self._counters.calls_sent += 1
        return await channel.call(name, payload, deadline)

    async def close(self, cause: str) -> None:
        """Stop dialling and close the session. Pending calls fail."""
        self._closed = True
        await self._tasks.cancel_all()
        if self._channel is not None and self._channel.alive:
            session = self._channel.session
            session.close(cause)
            try:
                async with asyncio.timeout(self._limits.close_s):
                    await session.closed.wait()
            except TimeoutError:
                session.abort(cause)
                await session.closed.wait()

    async def _open_channel(self, deadline: float) -> _Channel:
        while self._channel is None or not self._channel.alive:
            if self._closed:
                raise Unavailable(
                    f"The connection to node {self.peer} was closed, because it is no longer a peer or this node"
                    " is stopping."
                )
            if self._dialing is None:
                self._dialing = self._tasks.spawn(self._dial(), name=f"peer call dial {self.peer}")
            dialing = self._dialing
            remaining_s = max(0.0, deadline - asyncio.get_running_loop().time())
            await asyncio.wait({dialing}, timeout=remaining_s)  # shared: one caller's timeout does not cancel the dial
            if not dialing.done():
                raise Unavailable(f"Node {self.peer} could not be reached in time.")
            failure = DialFailed("stopping") if dialing.cancelled() else dialing.result()
            if failure is not None:
                raise Unavailable(f"Node {self.peer} cannot be reached: {failure.cause}. Try another node.")
        return self._channel

    async def _dial(self) -> DialFailed | None:
        loop = asyncio.get_running_loop()
        try:
            await asyncio.sleep(max(0.0, self._not_before - loop.time()))
            channel = _Channel(self._limits, self._history)
            channel.opened(await self._dialer.dial(self.peer, self._address, self._kind, channel))
            self._backoff.reset()
            self._channel = channel
        except DialFailed as failure:
            self._not_before = loop.time() + self._backoff.next_s()
            self._log.warning(
                "peer_call_unreachable",
                cause=failure.cause,
                about=self.peer,
                address=self._address,
                detail=failure.detail,
            )
            return failure
        finally:
            self._dialing = None
        return None
