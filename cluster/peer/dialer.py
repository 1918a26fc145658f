"""Opens sessions to peers, and maintains a Raft session to each peer for as long as it is a peer."""

import asyncio
import contextlib
import socket
from collections.abc import Callable

from holdfast.cluster.peer.backoff import Backoff
from holdfast.cluster.peer.greeter import EMPTY_GREETER, Greeter
from holdfast.cluster.peer.links import OnSession
from holdfast.cluster.peer.session import Judge, Session, SessionOwner
from holdfast.cluster.peer.settings import PeerLimits
from holdfast.cluster.peer.stats import Counters, RateLimitedLog
from holdfast.cluster.peer.tls import Contexts, Kind, describe, identity
from holdfast.common.network.connect import connect_first
from holdfast.common.network.resolver import NODE_NAMES


class DialFailed(Exception):
    """A dial failed and nothing was sent. `cause` is suitable as a metric label."""

    def __init__(self, cause: str, detail: str = "") -> None:
        super().__init__(f"{cause} ({detail})" if detail else cause)
        self.cause = cause
        self.detail = detail


def split_address(address: str) -> tuple[str, int]:
    """Split host:port, with an IPv6 host in brackets, into (host, port). Raise ValueError for anything else."""
    host, colon, port = address.rpartition(":")
    if host.startswith("[") and host.endswith("]"):
        host = host[1:-1]
    elif ":" in host:
        colon = ""
    if not colon or not host or not port.isascii() or not port.isdigit() or int(port) > 65535:
        raise ValueError(f"{address!r} is not host:port")
    return host, int(port)


class Dialer:
    """Opens a session to an address and verifies that the expected node is there."""

    def __init__(
        self,
        *,
        contexts: Callable[[], Contexts],
        judge: Judge,
        limits: PeerLimits,
        counters: Counters,
        sessions: set[Session],
        greeter: Greeter = EMPTY_GREETER,
    ) -> None:
        """Create a dialer.

        contexts: returns the TLS contexts; called on each dial, so that reloaded certificates take effect.
        judge: accepts or rejects a peer by its lineage (its history of recoveries from quorum loss).
        sessions: the set of all connected sessions.
        greeter: supplies and receives the greetings of Raft sessions.
        """
        self._contexts = contexts
        self._judge = judge
        self._greeter = greeter
        self._sessions = sessions
        self._limits = limits
        self._counters = counters

    async def dial(self, peer: str, address: str, kind: Kind, owner: SessionOwner) -> Session:
        """Return an open session to `peer`. Raises DialFailed, possibly after `owner` was notified of the session."""
        session = Session(
            owner,
            limits=self._limits,
            counters=self._counters,
            sessions=self._sessions,
            expect=(peer, kind),
            judge=self._judge,
            greeter=self._greeter,
        )
        try:
            host, port = split_address(address)
        except ValueError as error:
            raise self._failed(session, "address", str(error)) from None
        try:
            stream = await self._connect(host, port)
            async with asyncio.timeout(self._limits.connect_timeout_s):
                await asyncio.get_running_loop().create_connection(
                    lambda: session,
                    sock=stream,
                    ssl=self._contexts().clients[kind],
                    server_hostname=kind.server_name,
                    ssl_handshake_timeout=self._limits.handshake_timeout_s,
                    ssl_shutdown_timeout=self._limits.close_s,
                )
                if not session.established and not session.ended:
                    raise ConnectionResetError  # lost during the handshake
                await session.opened
        except OSError as error:  # includes TimeoutError and ssl.SSLError
            raise self._failed(session, *describe(error)) from None
        except asyncio.CancelledError:
            session.abandon("cancelled")
            raise
        except ValueError as error:  # an invalid host name, such as an overlong label or a NUL (includes UnicodeError)
            raise self._failed(session, "address", type(error).__name__) from None
        except Exception as error:
            raise self._failed(session, "unforeseen", type(error).__name__) from error
        if session.ended:
            raise self._failed(session, session.cause, session.detail)
        return session

    async def identify(self, address: str) -> str:
        """Complete only a TLS handshake. Return the peer's node ID, or "" if it is not a cluster port.

        Raises DialFailed.
        """
        try:
            stream = await self._connect(*split_address(address))
            async with asyncio.timeout(self._limits.handshake_timeout_s):
                transport, _ = await asyncio.get_running_loop().create_connection(
                    asyncio.Protocol, sock=stream, ssl=self._contexts().clients[Kind.CALL], server_hostname=""
                )
        except (OSError, ValueError) as error:
            raise DialFailed(*describe(error)) from None
        with contextlib.closing(transport):
            node_id, kind = identity(transport)
        return node_id if kind is Kind.CALL else ""

    async def _connect(self, host: str, port: int) -> socket.socket:
        resolved = await NODE_NAMES.resolve_async(host, verified=True)
        return await connect_first(resolved, port, self._limits.connect_timeout_s)

    def _failed(self, session: Session, cause: str, detail: str) -> DialFailed:
        session.abandon(cause, detail)
        self._counters.dial_failures[cause] += 1
        return DialFailed(cause, detail)


class RaftLink:
    """The outgoing Raft session to one peer. It dials, reports changes and redials until it is cancelled."""

    def __init__(
        self,
        peer: str,
        address: str,
        *,
        dialer: Dialer,
        on_connected: OnSession,
        on_disconnected: OnSession,
        backoff: Backoff,
        log: RateLimitedLog,
        counters: Counters,
    ) -> None:
        self.peer = peer
        self._address = address
        self._dialer = dialer
        self._on_connected = on_connected
        self._on_disconnected = on_disconnected
        self._backoff = backoff
        self._log = log
        self._counters = counters
        self._moved = asyncio.Event()
        self.session: Session | None = None
        """The open session, or None."""

    def set_address(self, address: str) -> None:
        """Set the address to dial. If it changed, close the session to the old address."""
        if address != self._address:
            self._address = address
            self._moved.set()
            self.drop("address_changed")

    def drop(self, cause: str) -> None:
        """Abort the current session, if any; it is then redialled."""
        if self.session is not None:
            self.session.abort(cause)

    def send(self, payload: bytes) -> bool:
        """Queue a payload, as `Links.send` describes."""
        sent = self.session is not None and self.session.send(payload)
        self._counters.messages_sent += sent
        return sent

    async def run(self) -> None:
        """Maintain the session until cancelled. Calls to `on_connected` and `on_disconnected` alternate."""
        unreachable = False
        while True:
            self._moved.clear()
            address = self._address
            try:
                session = await self._dialer.dial(self.peer, address, Kind.RAFT, self)
            except DialFailed as failure:
                self._log.warning(
                    "peer_unreachable", cause=failure.cause, about=self.peer, address=address, detail=failure.detail
                )
                unreachable = True
            else:
                if unreachable:
                    self._log.info("peer_reachable_again", about=self.peer, address=address)
                    unreachable = False
                await self._hold(session, address)
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(self._backoff.next_s()):
                    await self._moved.wait()

    async def _hold(self, session: Session, address: str) -> None:
        if session.ended or address != self._address:
            session.abort("address_changed")
            return
        self._backoff.reset()
        self.session = session
        try:
            self._on_connected(self.peer)
            await session.closed.wait()
        finally:
            self.session = None
            session.close("no_longer_a_peer")
            self._on_disconnected(self.peer)

    # SessionOwner

    def session_made(self, session: Session) -> None:
        """Do nothing: a dialled session has already verified the peer's identity."""

    def session_frame(self, session: Session, payload: bytes) -> None:  # noqa: ARG002
        """Reject the frame: Raft sessions are one-way after the opening frame."""
        raise ValueError("the peer sent a frame on a Raft session that carries messages only from this node")

    def session_closed(self, session: Session) -> None:
        """Do nothing: `run` waits for the session to close."""
