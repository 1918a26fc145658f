"""Accepts connections on the peer port and authenticates them, even during a flood of unknown clients.

asyncio's server does not count connections that are still in the TLS handshake, so this module accepts them itself. At
the limit it evicts the oldest unauthenticated connection; a member's handshake takes only milliseconds, so it finishes
first.
"""

import asyncio
import itertools
import socket
from collections.abc import Callable

from holdfast.cluster.peer.dialer import split_address
from holdfast.cluster.peer.session import Session
from holdfast.cluster.peer.settings import PeerLimits
from holdfast.cluster.peer.stats import Counters, RateLimitedLog
from holdfast.cluster.peer.tls import Contexts, describe
from holdfast.common.network.race import socket_address
from holdfast.common.network.resolver import resolve_listener
from holdfast.common.tasks import SupervisedTasks
from holdfast.proto.errors import FailedPrecondition

_BACKLOG = 512
_PAUSE_S = 0.1  # after a failed accept: usually the process is out of file descriptors


class Listener:
    """Listens on the port for node-to-node traffic, and limits the number of unauthenticated connections."""

    def __init__(
        self,
        bind: str,
        *,
        contexts: Callable[[], Contexts],
        make_session: Callable[[int], Session],
        limits: PeerLimits,
        counters: Counters,
        log: RateLimitedLog,
    ) -> None:
        """Create a listener. `make_session` receives each connection's sequence number in order of acceptance."""
        self._bind = bind
        self._contexts = contexts
        self._make_session = make_session
        self._limits = limits
        self._counters = counters
        self._log = log
        self._sockets: list[socket.socket] = []
        self._handshakes = SupervisedTasks()
        self._waiting: dict[asyncio.Task[None], None] = {}  # oldest first
        self._stopped = False
        self._sequence = itertools.count(1)

    @property
    def address(self) -> str:
        """The listening address, as host:port."""
        host, port = self._sockets[0].getsockname()[:2]
        return f"[{host}]:{port}" if ":" in host else f"{host}:{port}"

    @property
    def handshakes(self) -> int:
        """The number of connections that are not authenticated yet."""
        return len(self._waiting)

    async def start(self) -> None:
        """Listen on every address that `bind` resolves to. Raise FailedPrecondition on failure."""
        loop = asyncio.get_running_loop()
        host, port = split_address(self._bind)
        try:
            for address in await asyncio.to_thread(resolve_listener, host):
                self._sockets.append(_listening(*socket_address(address, port)))
        except OSError as error:
            self._close_sockets()
            raise FailedPrecondition(f"The peer port {self._bind} cannot be opened: {error.strerror}.") from None
        for sock in self._sockets:
            loop.add_reader(sock, self._accept, sock)

    async def stop(self) -> None:
        """Close the port and every connection that is not a session yet."""
        self._stopped = True
        for sock in self._sockets:
            asyncio.get_running_loop().remove_reader(sock)
        self._close_sockets()
        await asyncio.sleep(0)  # a handshake owns its connection once it has begun
        await self._handshakes.cancel_all()

    def _close_sockets(self) -> None:
        for sock in self._sockets:
            sock.close()

    def _accept(self, sock: socket.socket) -> None:
        """Accept one connection; the event loop calls again if there are more.

        This uses a reader callback because `sock_accept` loses a connection if it is cancelled at the wrong moment.
        """
        try:
            connection, address = sock.accept()
        except BlockingIOError, InterruptedError, ConnectionAbortedError:
            return
        except OSError as error:
            self._log.warning("peer_accept_failed", cause="accept", detail=error.strerror)
            loop = asyncio.get_running_loop()
            loop.remove_reader(sock)
            loop.call_later(_PAUSE_S, self._accept_again, sock)
            return
        connection.setblocking(False)
        if len(self._waiting) >= self._limits.handshakes_max:
            oldest = next(iter(self._waiting))
            del self._waiting[oldest]
            oldest.cancel()
            self._rejected("too_many_handshakes", address[0], "")
        task = self._handshakes.spawn(self._handshake(connection, address[0]), name="peer handshake")
        self._waiting[task] = None
        task.add_done_callback(lambda done: self._waiting.pop(done, None))

    def _accept_again(self, sock: socket.socket) -> None:
        if not self._stopped:
            asyncio.get_running_loop().add_reader(sock, self._accept, sock)

    async def _handshake(self, connection: socket.socket, host: str) -> None:
        session = self._make_session(next(self._sequence))
        try:
            async with asyncio.timeout(self._limits.handshake_timeout_s):
                await asyncio.get_running_loop().connect_accepted_socket(
                    lambda: session,
                    connection,
                    ssl=self._contexts().server,
                    ssl_handshake_timeout=self._limits.handshake_timeout_s,
                    ssl_shutdown_timeout=self._limits.close_s,
                )
        except OSError as error:  # includes TimeoutError and ssl.SSLError
            cause, detail = describe(error)
            self._rejected(cause, host, detail)
            return
        if not session.established:
            self._rejected(session.cause or "connection_lost", host, session.detail)

    def _rejected(self, cause: str, host: str, detail: str) -> None:
        self._counters.rejections[cause] += 1
        self._log.warning("peer_refused", cause=cause, address=host, detail=detail)


def _listening(family: int, address: object) -> socket.socket:
    sock = socket.socket(family, socket.SOCK_STREAM)
    try:
        sock.setblocking(False)
        sock.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        if family == socket.AF_INET6:  # as in Vault, [::] accepts IPv4 too
            sock.setsockopt(socket.IPPROTO_IPV6, socket.IPV6_V6ONLY, 0)
        sock.bind(address)  # type: ignore[arg-type]
        sock.listen(_BACKLOG)
    except BaseException:
        sock.close()
        raise
    return sock
