"""Accepts connections on listening sockets, and holds the state that the connections share."""

import asyncio
import contextlib
import contextvars
import socket
import time
from collections import defaultdict
from collections.abc import Callable, Sequence
from email.utils import formatdate
from typing import Any

import structlog

from holdfast.common.tasks import BackgroundTasks
from holdfast.gateways.asgi import App
from holdfast.gateways.http import tls
from holdfast.gateways.http.addresses import Client, is_within, normalize_host
from holdfast.gateways.http.connection import Connection
from holdfast.gateways.http.connection_limit import ConnectionLimit
from holdfast.gateways.http.exchange import Exchange
from holdfast.gateways.http.handshakes import Handshakes
from holdfast.gateways.http.settings import ListenerSettings, parse_networks

ACCEPTS_PER_TURN = 32
"""How many connections are accepted per event loop iteration."""

ACCEPT_RETRY_S = 0.2
"""The pause after `accept` fails, as it does when the process runs out of file descriptors."""

SWEEP_INTERVAL_S = 1.0
"""The interval between checks of the connections' deadlines. A timer per request would cost more."""

log = structlog.stdlib.get_logger(__name__)


class Server:
    """Serves an ASGI application on listening sockets, which it owns.

    tls_context: None for plain HTTP. It may be replaced; existing connections are not affected.
    stall_s: how long a client may stall a request by neither reading nor sending.
    context: each request starts with a copy, even if an earlier request's task starts it.
    offer: receives each complete request and its body. If it returns True, it later calls `respond_now` or `start`.
    statuses: receives the number of responses of Vault's API, by status.
    tasks: the running requests.
    """

    def __init__(
        self,
        app: App,
        sockets: Sequence[socket.socket],
        settings: ListenerSettings,
        *,
        tls_context: tls.Context | None,
        limit: ConnectionLimit,
        stall_s: float,
        offer: Callable[[Exchange, bytes], bool] | None = None,
        statuses: defaultdict[int, int] | None = None,
    ) -> None:
        self.statuses = defaultdict(int) if statuses is None else statuses
        self.offer = offer
        self.app = app
        self.sockets = list(sockets)
        self.settings = settings
        self.tls_context = tls_context
        self.stall_s = stall_s
        self.idle_timeout_s = settings.idle_timeout_s
        self.authorized_proxies = parse_networks(settings.proxy_protocol_authorized_addrs)
        self.loop = asyncio.get_running_loop()
        self.handshakes = Handshakes(self.loop)
        self.context = contextvars.copy_context()
        self.tasks: set[asyncio.Task[None]] = set()
        self.keep_alive = True
        """If False, each HTTP/1 response closes its connection and says so. Unlike closing an idle connection, that
        cannot race with the client's next request."""
        self.moves_clients = False
        """Whether the node wants its clients to reconnect, so that a load balancer sends them elsewhere."""
        self.limit = limit
        self._connections: set[Connection] = set()
        self._unflushed: list[Connection] = []
        self._attaching = BackgroundTasks()
        self._no_connections = asyncio.Event()
        self._accept_failed = self._paused = False
        self._date_s = 0
        self._date = b""
        self._sweeper = self.loop.call_later(SWEEP_INTERVAL_S, self._sweep)
        for listening in self.sockets:
            listening.setblocking(False)
        self._start_accepting()

    def get_date(self) -> bytes:
        """Return the value of the Date header. Vault Agent computes the age of cached responses from it."""
        now_s = int(time.time())  # noqa: TID251 - this is the network driver
        if now_s != self._date_s:
            self._date_s, self._date = now_s, formatdate(now_s, usegmt=True).encode()
        return self._date

    def flush_soon(self, connection: Connection) -> None:
        """Flush a connection in the next loop iteration. Encrypting and sending in one batch uses less CPU time."""
        if not self._unflushed:
            self.loop.call_soon(self._flush)
        self._unflushed.append(connection)

    def _flush(self) -> None:
        connections, self._unflushed = self._unflushed, []
        for connection in connections:
            connection.flush()

    def add(self, connection: Connection) -> None:
        """Register an open connection."""
        self._connections.add(connection)
        self._no_connections.clear()
        if self._paused:  # since the connection was accepted
            connection.shut_down()

    def remove(self, connection: Connection) -> None:
        """Unregister a closed connection."""
        self._connections.discard(connection)
        self.limit.release()
        if not self._connections:
            self._no_connections.set()

    def pause(self) -> None:
        """Stop accepting connections, and tell clients to reconnect: in HTTP/1, with their next response."""
        self._paused = True
        self.keep_alive = False
        self._stop_accepting()
        for connection in list(self._connections):
            if not connection.is_http1:
                connection.shut_down()

    def resume(self) -> None:
        """Accept connections again."""
        self._paused = False
        self.keep_alive = True
        self._start_accepting()

    def close(self) -> None:
        """Close the listening sockets, and each connection after its requests in progress."""
        self.pause()
        for connection in list(self._connections):
            connection.shut_down()
        while self.sockets:
            self.sockets.pop().close()

    async def stop(self, timeout_s: float) -> None:
        """Close the server, wait for the connections to finish, and abort those that remain."""
        self.close()
        await self._attaching.wait()
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(timeout_s):
                if self._connections:
                    await self._no_connections.wait()
        for connection in list(self._connections):
            connection.abort()
        self._sweeper.cancel()
        self.handshakes.stop()
        await asyncio.sleep(0)  # the transports close their sockets in the next iteration

    def _start_accepting(self) -> None:
        for listening in () if self._paused else self.sockets:
            self.loop.add_reader(listening.fileno(), self._accept, listening)

    def _stop_accepting(self) -> None:
        for listening in self.sockets:
            self.loop.remove_reader(listening.fileno())

    def _accept(self, listening: socket.socket) -> None:
        for number in range(ACCEPTS_PER_TURN):
            replaced = None
            if self.limit.is_full and (replaced := self.limit.find_longest_idle()) is None:
                if not number:  # only then is a client known to be waiting
                    self._wait_for_room()
                return
            try:
                accepted, address = listening.accept()
            except OSError as error:
                if not isinstance(error, BlockingIOError | ConnectionAbortedError):
                    self._retry_later(error)
                return
            if self._accept_failed:
                self._accept_failed = False
                log.info("client_port_open_again")
            self._admit(accepted, address, replaced)

    def _wait_for_room(self) -> None:
        """Leave new connections in the kernel's queue, because every open one has a request."""
        self.limit.note_reached()
        self.limit.on_room.add(self._start_accepting)
        self._stop_accepting()

    def _retry_later(self, error: OSError) -> None:
        if not self._accept_failed:
            self._accept_failed = True
            log.error("client_port_failed", error=type(error).__name__, reason=error.strerror)
        self._stop_accepting()
        self.loop.call_later(ACCEPT_RETRY_S, self._start_accepting)

    def _admit(self, accepted: socket.socket, address: Any, replaced: Connection | None) -> None:
        client: Client | None = None
        if isinstance(address, tuple):
            client = normalize_host(address[0]) if ":" in address[0] else address[0], address[1]
        if self.settings.proxy_protocol_behavior == "deny_unauthorized" and not (
            client and is_within(client[0], self.authorized_proxies)
        ):
            accepted.close()
            return
        if replaced is not None:
            self.limit.note_reached()
            replaced.close_idle()
        self.limit.acquire()
        self._attaching.spawn(self._attach(accepted, Connection(self, client)))

    async def _attach(self, accepted: socket.socket, connection: Connection) -> None:
        try:
            if connection.client is not None:
                accepted.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            await self.loop.connect_accepted_socket(lambda: connection, accepted)
        except OSError:  # the client has already reset the connection
            accepted.close()
            if not connection.closed and connection not in self._connections:
                self.limit.release()

    def _sweep(self) -> None:
        self._sweeper = self.loop.call_later(SWEEP_INTERVAL_S, self._sweep)
        now = self.loop.time()
        for connection in list(self._connections):
            connection.check_deadlines(now)
        self.limit.announce_room()
