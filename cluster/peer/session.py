"""One connection between two nodes, as an asyncio protocol: authentication, framing and closing.

A session opens in three steps: TLS authenticates both ends, each end checks the other's common name, and the accepting
end sends an opening frame. The dialling end treats the session as open only then, because a TLS 1.3 client finishes its
handshake before the server has checked its certificate. An ended session delivers nothing more.

In a Raft session, each end sends a greeting before anything else. The accepting end reads the greeting before it admits
or rejects the peer.
"""

import asyncio
import enum
import socket
from collections import deque
from collections.abc import Callable
from typing import Any, Protocol, cast

from holdfast.cluster.peer.frames import FrameDecoder, FrameTooLarge, encode, encode_header
from holdfast.cluster.peer.greeter import EMPTY_GREETER, Greeter
from holdfast.cluster.peer.settings import PeerLimits
from holdfast.cluster.peer.stats import Counters
from holdfast.cluster.peer.tls import Kind, describe, identity, of_other_cluster, trust_anchor
from holdfast.storage.feature_level import UPGRADE_STEP


class Outbox:
    """A session's bounded send queue, which tracks how many bytes have left. Positions are offsets in the stream."""

    __slots__ = ("_limit", "_pieces", "size", "taken")

    def __init__(self, *, limit: int) -> None:
        """Create a queue of up to `limit` bytes. An empty queue accepts one frame of any length."""
        self._limit = limit
        self._pieces: deque[bytes | memoryview] = deque()
        self.size = 0
        self.taken = 0

    @property
    def end(self) -> int:
        """The offset in the outgoing stream at which the next queued bytes will begin."""
        return self.taken + self.size

    def fits(self, length: int) -> bool:
        """Return whether `length` more bytes fit in the send queue."""
        return self.size == 0 or self.size + length <= self._limit

    def append(self, *pieces: bytes) -> None:
        """Append byte strings to the send queue."""
        self._pieces += pieces
        self.size += sum(map(len, pieces))

    def take(self, length_max: int) -> bytes:
        """Remove and return the next bytes, at most `length_max`."""
        chosen: list[bytes | memoryview] = []
        room = length_max
        while self._pieces and room:
            piece = self._pieces[0]
            if len(piece) <= room:
                chosen.append(self._pieces.popleft())
                room -= len(piece)
            else:
                view = memoryview(piece)
                chosen.append(view[:room])
                self._pieces[0] = view[room:]
                room = 0
        chunk = b"".join(chosen)
        self.size -= len(chunk)
        self.taken += len(chunk)
        assert self.size >= 0
        return chunk

    def clear(self) -> None:
        """Discard the queued bytes without counting them as sent."""
        self._pieces.clear()
        self.size = 0


_CHUNK_BYTES = 256 * 1024  # passed to the transport at a time; more would only be buffered there


ANY_NODE = ""
"""In place of a dialled peer's id: accept every node with a certificate from the cluster CA."""

JOIN_SESSIONS_MAX = 64
"""The maximum number of concurrent JOIN sessions from one node."""

OPENING_BYTES_MAX = 2048
"""The longest opening frame, in bytes."""


class Opening(enum.Enum):
    """The first byte of the accepting node's opening frame. The rest is the node's history of quorum recoveries (its
    lineage), which only consensus interprets.
    """

    WELCOME = b"\x00"
    NOT_A_MEMBER = b"\x01"
    NOT_READY = b"\x02"


Judge = Callable[[str, bytes], bool]
"""Decides whether to accept a dialled peer, before anything is sent to it.

The arguments are the peer's node id and its lineage (its history of recoveries from quorum loss).
"""


def accept_any_lineage(_peer: str, _lineage: bytes) -> bool:
    """Accept every peer, whatever its lineage (its history of recoveries from quorum loss)."""
    return True


class SessionOwner(Protocol):
    """The callbacks of a session, called in this order on the event loop thread."""

    def session_made(self, session: Session) -> None:
        """Accept or reject an authenticated session, identified by `session.peer` and `session.kind`."""
        ...

    def session_frame(self, session: Session, payload: bytes) -> None:
        """Handle a frame. Raise ValueError if it is malformed, which drops the session."""
        ...

    def session_closed(self, session: Session) -> None:
        """Handle the end of a session, for the reason in `session.cause`.

        Called once after each `session_made`, and for an accepted session that ends before its greeting.
        """
        ...


class Session(asyncio.Protocol):
    """One connection to a peer.

    sessions: the set that contains this session while it is connected.
    expect: the required peer and kind of a dialled session; None for an accepted one.
    judge: accepts or rejects a dialled peer by its lineage (its history of recoveries from quorum loss).
    greeter: supplies and receives the greetings of a Raft session.
    sequence: the order in which connections were accepted.
    """

    def __init__(
        self,
        owner: SessionOwner,
        *,
        limits: PeerLimits,
        counters: Counters,
        sessions: set[Session],
        expect: tuple[str, Kind] | None = None,
        judge: Judge = accept_any_lineage,
        greeter: Greeter = EMPTY_GREETER,
        sequence: int = 0,
    ) -> None:
        self._owner = owner
        self._judge = judge
        self._greeter = greeter
        self._greeting_timer: asyncio.TimerHandle | None = None
        """Set while the peer's greeting is awaited."""
        self._limits = limits
        self._counters = counters
        self._sessions = sessions
        self._expect = expect
        self._loop = asyncio.get_running_loop()
        self._transport: asyncio.Transport | None = None
        self._decoder: FrameDecoder | None = None
        self._outbox = Outbox(limit=limits.write_buffer_bytes)
        self._paused = False
        self._flush_scheduled = False
        self.sequence = sequence
        self.peer: str = expect[0] if expect else ""
        self.address = ""
        """The peer's address, without its port."""
        self.trust_anchor = ""
        """The fingerprint of the CA that authenticated the peer."""
        self.kind: Kind | None = expect[1] if expect else None
        self.established = False
        self.ended = False
        self.cause = ""
        self.detail = ""
        self.opened: asyncio.Future[None] = self._loop.create_future()
        """Done when a dialled session is open or has ended (see `ended`)."""
        self.closed = asyncio.Event()
        """Set when the connection is gone, if there was one."""

    def __repr__(self) -> str:
        return f"<Session {self.kind and self.kind.name} {self.peer!r} ended={self.ended} cause={self.cause!r}>"

    @property
    def position(self) -> int:
        """The position in the outgoing stream at which the next frame will begin; see `has_left`."""
        return self._outbox.end

    def has_left(self, position: int) -> bool:
        """Return whether any byte at or after `position` may have reached the network."""
        return self._outbox.taken > position

    def send(self, payload: bytes) -> bool:
        """Queue a frame. Return False if the session has ended, or is dropped now because its buffer is full.

        Raise FrameTooLarge above the limit for the session's kind.
        """
        if self.ended or self._transport is None or self.kind is None:
            return False
        header = encode_header(len(payload), limit=self.kind.frame_bytes_max)
        if not self._outbox.fits(len(header) + len(payload)):
            self.abort("buffer_full")
            return False
        self._outbox.append(header, payload)
        if not self._flush_scheduled and not self._paused:
            # Frames queued in one loop iteration are sent as one TLS record, with one system call.
            self._flush_scheduled = True
            self._loop.call_soon(self._flush)
        return True

    def abort(self, cause: str, detail: str = "") -> None:
        """End the session immediately. Nothing more is delivered, and queued frames are lost."""
        self._end(cause, detail)
        if self._transport is not None:
            self._transport.abort()

    def abandon(self, cause: str, detail: str = "") -> None:
        """Abort a session whose dial failed or was cancelled.

        uvloop never calls `connection_lost` if the handshake ended before a cancelled dial saw its TCP connection.
        """
        self.abort(cause, detail)
        if self._transport is not None:
            self._loop.call_soon(self.connection_lost, None)

    def close(self, cause: str) -> None:
        """End the session gracefully. Nothing more is delivered, but queued frames are still sent for a short time."""
        self._flush()
        self._end(cause, "")
        if self._transport is not None:
            self._transport.close()

    def reject(self, opening: Opening, lineage: bytes, cause: str) -> None:
        """Reject an incoming session, and send the peer the reason."""
        assert self._transport is not None
        assert opening is not Opening.WELCOME
        self._end(cause, "")
        payload = opening.value + lineage
        self._transport.write(encode(payload, limit=len(payload)))
        self._transport.close()

    def _end(self, cause: str, detail: str) -> None:
        if not self.ended:
            self.ended = True
            self.cause, self.detail = cause, detail
        if not self.opened.done():
            self.opened.set_result(None)

    def _flush(self) -> None:
        self._flush_scheduled = False
        while self._outbox.size and not self._paused and not self.ended and self._transport is not None:
            chunk = self._outbox.take(_CHUNK_BYTES)
            self._counters.bytes_sent += len(chunk)
            self._transport.write(chunk)

    # asyncio.Protocol

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        """Identify the peer, after TLS has verified its certificate against a trusted CA."""
        self._transport = cast("asyncio.Transport", transport)
        self._sessions.add(self)
        if self.ended:  # the dial was abandoned meanwhile
            self.abandon(self.cause)
            return
        tune(transport.get_extra_info("socket"), self._limits)
        self.address = transport.get_extra_info("peername")[0]
        self.peer, self.kind = identity(self._transport)
        self.trust_anchor = trust_anchor(self._transport)
        if self.kind is Kind.REMOTE and self._expect is None:  # nodes of different clusters may have the same name
            self.peer += of_other_cluster(self._transport)
        if not self.peer:
            self.abort("no_identity")
            return
        if self.kind is None:
            self.abort("protocol", f"{self.peer} does not speak this release's protocol. {UPGRADE_STEP}")
            return
        if self.kind is Kind.JOIN and self._expect is None:  # the caller may reach this node at several addresses
            self.peer += f"@{self.sequence % JOIN_SESSIONS_MAX}"
        if self._expect not in (None, (self.peer, self.kind), (ANY_NODE, self.kind)):
            self.abort("wrong_identity", f"the certificate names {self.peer!r}")
            return
        self._decoder = FrameDecoder(limit=self.kind.frame_bytes_max)
        self.established = True
        if self.kind is Kind.RAFT:
            self._greet()
        if self._expect is not None or self._greeting_timer is None:
            self._owner.session_made(self)

    def _greet(self) -> None:
        self._greeting_timer = self._loop.call_later(self._limits.handshake_timeout_s, self.abort, "no_greeting")
        self.send(self._greeter.own())
        self._flush()  # a rejection bypasses the queue

    def _receive_greeting(self, payload: bytes) -> None:
        self._stop_awaiting_greeting()
        self._greeter.receive(self.peer, payload)
        if self._expect is None and not self.ended:
            self._owner.session_made(self)

    def _stop_awaiting_greeting(self) -> None:
        if self._greeting_timer is not None:
            self._greeting_timer.cancel()
            self._greeting_timer = None

    def data_received(self, data: bytes) -> None:
        """Decode and deliver the complete frames in the received bytes."""
        if self.ended or self._decoder is None:
            return
        self._counters.bytes_received += len(data)
        try:
            for payload in self._decoder.feed(data):
                self._deliver(payload)
        except FrameTooLarge:
            self.abort("frame_too_large")
        except ValueError:
            self.abort("malformed")

    def _deliver(self, payload: bytes) -> None:
        if self.ended:
            return
        if self._greeting_timer is not None:
            self._receive_greeting(payload)
        elif self._expect is not None and not self.opened.done():
            self._open(payload)
        else:
            self._owner.session_frame(self, payload)

    def _open(self, payload: bytes) -> None:
        if len(payload) > OPENING_BYTES_MAX:
            raise ValueError("the first frame that the peer sent on this connection exceeds the size limit")
        opening = Opening(payload[:1])  # ValueError: not an opening
        if not self._judge(self.peer, payload[1:]):
            self.abort(
                "other_lineage",
                "this node has stopped, or the peer's cluster was recovered separately from this node's",
            )
        elif opening is Opening.WELCOME:
            self.opened.set_result(None)
        else:
            self.abort(opening.name.lower(), "rejected by the peer")

    def pause_writing(self) -> None:
        """Stop writing while the transport's buffer is full."""
        self._paused = True

    def resume_writing(self) -> None:
        """Resume writing."""
        self._paused = False
        self._flush()

    def connection_lost(self, exc: Exception | None) -> None:
        """Clean up after either side closed the connection."""
        if self.closed.is_set():  # by `abandon`
            return
        self._end(*describe(exc))
        self._stop_awaiting_greeting()
        self._outbox.clear()
        self._transport = None
        self._sessions.discard(self)
        self.closed.set()
        if self.established:
            self._counters.closed[self.cause] += 1
            self._owner.session_closed(self)


def tune(sock: Any, limits: PeerLimits) -> None:
    """Disable Nagle's algorithm, and detect a dead peer within seconds on both busy and idle connections."""
    sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
    sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_USER_TIMEOUT, limits.user_timeout_ms)
    sock.setsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1)
    sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_KEEPIDLE, limits.keepalive_idle_s)
    sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_KEEPINTVL, limits.keepalive_interval_s)
    sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_KEEPCNT, limits.keepalive_probes)
