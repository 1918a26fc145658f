"""One request and its response, as the ASGI application sees them. HTTP/1 and HTTP/2 each supply the encoding."""

import asyncio
import json
from abc import ABC, abstractmethod
from typing import TYPE_CHECKING
from urllib.parse import unquote

import structlog

if TYPE_CHECKING:
    from holdfast.gateways.asgi import App, Event, Reply, Scope, Send
    from holdfast.gateways.http.connection import Connection

Headers = list[tuple[bytes, bytes]]

TOKEN = rb"[!#$%&'*+.^_`|~0-9A-Za-z-]+"
"""The pattern of a method or a header name (RFC 9110)."""

CACHED_BYTES_MAX = 2048
"""The largest request headers whose parsed form a connection caches for its next request."""

BUSY_REQUESTS = 64
"""With more open requests, a request may have waited, so a system call first checks that its client is still there."""

COUNTED_PREFIX = "/v1/"
"""The statuses of Vault's API are counted here, where those of every layer above are seen."""

log = structlog.stdlib.get_logger(__name__)


class ClientDisconnected(OSError):
    """The client closed the connection, reset the stream or stalled."""


def build_scope(connection: Connection, version: str, method: bytes, target: bytes, headers: Headers) -> Scope:
    """Return the ASGI scope of a request."""
    raw_path, _, query = target.partition(b"?")
    path = raw_path.decode("utf-8", "replace")
    return {
        "type": "http",
        "http_version": version,
        "scheme": connection.scheme,
        "method": method.decode("ascii"),
        "path": unquote(path) if "%" in path else path,
        "raw_path": raw_path,
        "query_string": query,
        "headers": headers,
        "client": connection.client,
        "extensions": connection.extensions,
    }


def build_error(message: str) -> tuple[Headers, bytes]:
    """Return the headers and the body of an error response in the format of Vault's API."""
    body = json.dumps({"errors": [message]}, separators=(",", ":")).encode() + b"\n"
    return [(b"content-type", b"application/json"), (b"content-length", b"%d" % len(body))], body


async def send_error(send: Send, status: int, message: str) -> None:
    """Send an error response in the format of Vault's API."""
    headers, body = build_error(message)
    await send({"type": "http.response.start", "status": status, "headers": headers})
    await send({"type": "http.response.body", "body": body})


class Exchange(ABC):
    """Runs the application for one request. The application's task is cancelled if the client disconnects or stalls.

    After a disconnect `receive` raises ClientDisconnected, so a truncated body is never mistaken for a complete one.
    """

    # The initial state is in class attributes, which cost nothing per request.
    request_complete = response_started = response_complete = aborted = False
    status = 0
    """The status of the response, once it has started."""
    _end_delivered = _running = False
    _body: bytes | bytearray = b""
    _waiters: tuple[asyncio.Future[None], ...] = ()

    def __init__(self, connection: Connection, scope: Scope) -> None:
        self._connection = connection
        self.scope = scope

    def dispatch(self) -> None:
        """Offer a complete request to the server's batches, and run the application unless they take it."""
        offer = self._connection.server.offer
        if offer is None or not self.request_complete or self.aborted or not offer(self, bytes(self._body)):
            self.start()

    def start(self, app: App | None = None) -> None:
        """Run an application, by default the server's, in a new task."""
        server = self._connection.server
        self._task = server.loop.create_task(self._run(app or server.app), context=server.context.copy())
        server.tasks.add(self._task)

    def respond_now(self, reply: Reply) -> bool:
        """End a request that a batch has taken. Return False if that needs a task, which the caller must `start`."""
        if self.aborted or not self._send_now(reply):
            return False
        self.response_started = self.response_complete = True
        if self.scope["path"].startswith(COUNTED_PREFIX):
            self._connection.server.statuses[reply.status] += 1
        self._finish()
        return True

    def add_body(self, data: bytes) -> None:
        """Buffer a part of the request body for the application."""
        if not self._body:
            self._body = data
        elif isinstance(self._body, bytearray):
            self._body += data
        else:
            self._body = bytearray(self._body) + data
        if self._waiters:
            self.wake()

    def end_body(self) -> None:
        """Mark the request as complete."""
        self.request_complete = True
        if self._waiters:
            self.wake()

    @property
    def buffered_bytes(self) -> int:
        """The size of the request body that the application has not received yet."""
        return len(self._body)

    def abort(self) -> None:
        """Cancel the application, because the response can no longer be delivered."""
        if not self.aborted:
            self.aborted = True
            if self._running and not self.response_complete:
                self._task.cancel()
            self.wake()

    def wake(self) -> None:
        """Make a waiting `receive` or `send` check its condition again."""
        for waiter in self._waiters:
            if not waiter.done():
                waiter.set_result(None)

    async def receive(self) -> Event:
        """Return the next part of the request body."""
        if self._end_delivered:
            return await self._receive_after_request()
        if not self._body and not self.request_complete:
            await self._wait_for_body()
        if self.aborted:
            raise ClientDisconnected
        body, self._body = self._body, b""
        self._end_delivered = self.request_complete
        if body:
            self.consume(len(body))
        return {"type": "http.request", "body": bytes(body), "more_body": not self._end_delivered}

    async def _receive_after_request(self) -> Event:
        while not self.aborted:
            await self._wait(None)
        return {"type": "http.disconnect"}

    async def _wait_for_body(self) -> None:
        self._request_body()
        deadline = self._stall_deadline()
        while not (self._body or self.request_complete or self.aborted):
            await self._wait(deadline)

    def _stall_deadline(self) -> float:
        server = self._connection.server
        return server.loop.time() + server.stall_s

    async def _wait(self, deadline: float | None) -> None:
        """Wait until `wake` is called. Reset the exchange if that does not happen before the deadline."""
        loop = self._connection.server.loop
        waiter = loop.create_future()
        self._waiters += (waiter,)
        timer = None if deadline is None else loop.call_at(deadline, self._reset)
        try:
            await waiter
        finally:
            self._waiters = tuple(other for other in self._waiters if other is not waiter)
            if timer is not None:
                timer.cancel()

    async def _run(self, app: App) -> None:
        try:
            if len(self._connection.server.tasks) > BUSY_REQUESTS and self.request_complete:
                self._connection.close_if_abandoned()
            if not self.aborted:  # a task that is cancelled before its first step would skip the `finally` block
                self._running = True
                await app(self.scope, self.receive, self.send)
        except ClientDisconnected:
            pass
        except Exception:
            log.exception("request_failed")
            if not self.response_started and not self.aborted:
                self.status = 500
                self._send_error(500, "internal error; the node's log has the details")
        finally:
            self._running = False
            if self.status and self.scope["path"].startswith(COUNTED_PREFIX):
                self._connection.server.statuses[self.status] += 1
            self._connection.server.tasks.discard(self._task)
            del self._task  # a cancelled task refers to this object, and the cycle would wait for garbage collection
            if not self.response_complete and not self.aborted:
                self._reset()
            self._finish()

    @abstractmethod
    async def send(self, event: Event) -> None:
        """Send a part of the response. Raises ClientDisconnected."""

    @abstractmethod
    def _send_now(self, reply: Reply) -> bool:
        """Send a complete response with a body. Return False, and send nothing, if that would have to wait."""

    @abstractmethod
    def _send_error(self, status: int, message: str) -> None:
        """Send a complete error response without waiting."""

    @abstractmethod
    def _request_body(self) -> None:
        """Tell a client that sent `Expect: 100-continue` to send the body."""

    @abstractmethod
    def consume(self, size: int) -> None:
        """Let the client send `size` more bytes."""

    @abstractmethod
    def _reset(self) -> None:
        """Abort the exchange in a way that the client recognizes as a failure."""

    @abstractmethod
    def _finish(self) -> None:
        """Release the exchange after the application has returned."""
