"""The client port. This is the only module that depends on the HTTP server, h2corn.

The server reads its certificates once. To reload them or the trusted client CAs, a second server is started on the same
socket. It accepts all new connections, and the first server exits after its last call.
"""

from __future__ import annotations

import asyncio
import contextlib
import os
import resource
import socket
from collections.abc import Sequence
from pathlib import Path
from typing import Any

import h2corn
import structlog
from h2corn._lib import _PreparedTls, prepare_tls
from h2corn._server import TlsMaterial

from holdfast.gateways.asgi import App, Receive, Scope, Send
from holdfast.gateways.aws.gateway import TARGET
from holdfast.gateways.azure.requests import is_azure_path
from holdfast.gateways.common.limits import (
    CONNECTIONS_MAX,
    HEAD_BYTES_MAX,
    METADATA_BYTES_MAX,
    OPEN_MAX,
    RECEIVED_BYTES_MAX,
    STALL_S,
    STREAMS_PER_CONNECTION_MAX,
)
from holdfast.gateways.login_page import is_login_page, serve_login_page

# One ASGI application serves the client port and distinguishes the protocols by content type and path.

_NOT_FOUND = b'{"errors":["nothing is served here: Vault\'s API is below /v1/"]}\n'


class Gateways:
    """Dispatches each request to the gateway of its protocol, or serves the OIDC login page.

    grpc: for the gRPC content type. vault: for paths under `/v1/`. azure: for Azure Key Vault's paths. aws: for
        requests with an X-Amz-Target header.
    """

    def __init__(self, *, grpc: App, vault: App, azure: App, aws: App) -> None:
        self._grpc = grpc
        self._vault = vault
        self._azure = azure
        self._aws = aws

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        """Serve one request."""
        if scope.get("type") == "websocket":  # `vault events` requests a WebSocket
            await _not_found(send, "websocket.http.response")
            return
        if (b"content-type", b"application/grpc") in scope["headers"] or _is_grpc(scope):
            await self._grpc(scope, receive, send)
            return
        if scope["path"].startswith("/v1/"):
            await self._vault(scope, receive, send)
            return
        if is_login_page(scope):
            await serve_login_page(scope, receive, send)
            return
        if scope["path"] == "/" and scope["method"] == "POST" and any(name == TARGET for name, _ in scope["headers"]):
            await self._aws(scope, receive, send)
            return
        if is_azure_path(scope["path"]):
            await self._azure(scope, receive, send)
            return
        await _not_found(send, "http.response")


async def _not_found(send: Send, kind: str) -> None:
    headers = [(b"content-type", b"application/json"), (b"content-length", str(len(_NOT_FOUND)).encode())]
    await send({"type": f"{kind}.start", "status": 404, "headers": headers})
    await send({"type": f"{kind}.body", "body": _NOT_FOUND})


def _is_grpc(scope: Scope) -> bool:
    """Return whether the content type is gRPC, also with a subtype as in application/grpc+proto."""
    return any(name == b"content-type" and value.startswith(b"application/grpc") for name, value in scope["headers"])


log = structlog.stdlib.get_logger(__name__)

_Configured = tuple[h2corn.Config, _PreparedTls]

BACKLOG = 1024

DRAIN_RENEWED_S = 6 * 3600.0
"""How long calls may continue after a certificate reload: as long as the longest stream."""

FLUSH_S = 0.5
"""How long shutdown waits for the last responses to be sent."""

AGAIN_S = 0.2
"""The delay before the server is restarted after a failure."""

KEEPALIVE_IDLE_S = 60
KEEPALIVE_PROBES = 4
KEEPALIVE_INTERVAL_S = 5


class Listener:
    """Serves an application over TLS, with HTTP/2 and HTTP/1.1. address: host and port; a host name binds all its
    addresses.
    """

    def __init__(self, app: App, *, address: tuple[str, int], cert_file: Path, key_file: Path) -> None:
        self._app = app
        self._address = address
        self._cert_file = cert_file
        self._key_file = key_file
        self._authorities = b""
        self._sockets: list[socket.socket] = []
        self._serving: dict[h2corn.Server, asyncio.Task[None]] = {}
        self._accepting: h2corn.Server | None = None
        self._paused = False
        self._latest: _Configured | None = None
        self._changing = asyncio.Lock()
        self._changes: set[asyncio.Task[None]] = set()

    async def start(self, inherited: Sequence[int] = ()) -> None:
        """Start listening. Raises OSError if the address cannot be bound or a certificate cannot be read.

        inherited: the `descriptors` of another process's listener, to serve on instead of binding the address.
        """
        self._sockets = [socket.socket(fileno=file) for file in inherited] or _bind(self._address)
        self._latest = self._configured()
        await self._start_server(*self._latest)

    @property
    def descriptors(self) -> list[int]:
        """The file descriptors of the listening sockets."""
        return [bound.fileno() for bound in self._sockets]

    async def pause(self) -> None:
        """Stop accepting connections and tell clients to reconnect. The sockets stay open for other processes."""
        async with self._changing:
            self._paused, self._accepting = True, None
            for server in self._serving:
                server.shutdown()

    async def resume(self) -> None:
        """Accept connections again, with the latest certificates that were loaded."""
        assert self._latest is not None, "a listener is started before it is paused"
        self._paused = False
        await self._change(self._latest)

    @property
    def port(self) -> int:
        """The bound port."""
        return int(self._sockets[0].getsockname()[1])

    def reload_certificate(self) -> None:
        """Reload the certificate for new connections. Calls in progress continue.

        Raises OSError, and changes nothing, if the certificate cannot be used.
        """
        if self._sockets:
            change = asyncio.get_running_loop().create_task(self._change(self._configured()), name="client port")
            self._changes.add(change)
            change.add_done_callback(self._changes.discard)

    async def trust(self, authorities: Sequence[str]) -> None:
        """Request client certificates, and accept those that one of these CAs (PEM) issued.

        A client without a certificate is still served; a client with an untrusted one fails the handshake. May be
        called before `start`. Raises OSError for an invalid CA certificate.
        """
        before, self._authorities = self._authorities, "\n".join(authorities).encode()
        try:
            configured = self._configured()
        except OSError:
            self._authorities = before
            raise
        if self._sockets:
            await self._change(configured)

    def takes(self, authority: str) -> bool:
        """Return whether a CA certificate (PEM) can be used to verify client certificates."""
        try:
            self._configured(authority.encode())
        except OSError:
            return False
        return True

    def close(self) -> None:
        """Stop accepting connections and tell clients to reconnect elsewhere. Calls in progress continue."""
        for change in self._changes:
            change.cancel()
        for server in self._serving:
            server.shutdown()
        while self._sockets:
            self._sockets.pop().close()

    async def stop(self) -> None:
        """Close the listener and wait briefly for pending responses to be sent."""
        self.close()
        if self._serving:
            await asyncio.wait(list(self._serving.values()), timeout=FLUSH_S)

    async def _change(self, configured: _Configured) -> None:
        async with self._changing:
            self._latest = configured
            if not self._sockets or self._paused:
                return
            before = list(self._serving)
            await self._start_server(*configured)
            for server in before:
                server.shutdown()

    async def _start_server(self, config: h2corn.Config, tls: _PreparedTls) -> None:
        """Start a server the way h2corn's supervisor does, because `Server.serve` would write a banner into the log."""
        server = h2corn.Server(self._app, config)
        with contextlib.ExitStack() as undo:
            files = []
            for bound in self._sockets:
                files.append(os.dup(bound.fileno()))
                undo.callback(os.close, files[-1])
            undo.pop_all()  # the server owns them from here on
        serving = asyncio.create_task(server._serve_worker_fds(files, prepared_tls=tls), name="client port")  # noqa: SLF001
        self._serving[server] = serving
        serving.add_done_callback(lambda ended: self._ended(server, ended))
        await server.wait_started()
        self._accepting = server

    def _ended(self, server: h2corn.Server, serving: asyncio.Task[None]) -> None:
        """Restart the accepting server if it failed, as it does when the process runs out of file descriptors.

        The new server uses the same sockets, even if earlier servers are still finishing their calls.
        """
        del self._serving[server]
        error = None if serving.cancelled() else serving.exception()
        if server is not self._accepting:
            return
        self._accepting = None
        if error is None or not self._sockets:
            return
        log.error("client_port_failed", error=type(error).__name__)
        change = asyncio.get_running_loop().create_task(self._restart_server(), name="client port")
        self._changes.add(change)
        change.add_done_callback(self._changes.discard)

    async def _restart_server(self) -> None:
        async with self._changing:
            while self._accepting is None and not self._paused:
                await asyncio.sleep(AGAIN_S)
                with contextlib.suppress(OSError, RuntimeError):
                    await self._start_server(*self._configured())
        log.info("client_port_open_again")

    def _configured(self, authorities: bytes | None = None) -> _Configured:
        authorities = self._authorities if authorities is None else authorities
        config = h2corn.Config(
            certfile=self._cert_file,
            keyfile=self._key_file,
            ca_certs=Path("given below") if authorities else None,
            cert_reqs="optional" if authorities else "none",
            grpc=True,
            lifespan="off",
            access_log=False,
            log_format="json",
            date_header=True,  # Vault Agent computes the age of cached responses from it
            limit_connections=connections_max(),
            limit_concurrency=OPEN_MAX,
            max_concurrent_streams=STREAMS_PER_CONNECTION_MAX,
            limit_request_head_size=HEAD_BYTES_MAX,
            h2_max_header_block_size=HEAD_BYTES_MAX,
            h2_max_header_list_size=METADATA_BYTES_MAX,
            h2_initial_stream_window_size=RECEIVED_BYTES_MAX,  # bounds unread input per stream
            request_policies=(
                h2corn.RequestPolicy(  # the gateways limit sizes, because only they know which calls stream
                    path="/*",
                    max_request_body_size=0,
                    timeout_request_body_idle=STALL_S,
                    h2_timeout_response_stall=STALL_S,
                ),
            ),
            timeout_keep_alive=0.0,
            timeout_graceful_shutdown=DRAIN_RENEWED_S,
        )
        material = TlsMaterial(
            certificate=self._cert_file.read_bytes(),
            private_key=self._key_file.read_bytes(),
            client_ca=authorities or None,
        )
        return config, prepare_tls(config, material)


def connections_max() -> int:
    """Return the maximum number of client connections."""
    files_max, _ = resource.getrlimit(resource.RLIMIT_NOFILE)
    return CONNECTIONS_MAX if files_max == resource.RLIM_INFINITY else min(CONNECTIONS_MAX, files_max // 2)


def _bind(address: tuple[str, int]) -> list[socket.socket]:
    """Return listening sockets that no other process can share."""
    host, port = address
    addresses = {(family, where) for family, _, _, _, where in socket.getaddrinfo(host, port, type=socket.SOCK_STREAM)}
    with contextlib.ExitStack() as undo:
        sockets = [undo.enter_context(_listen(family, where)) for family, where in sorted(addresses)]
        undo.pop_all()
    return sockets


def _listen(family: int, where: Any) -> socket.socket:
    """Return a listening socket. Connections inherit its TCP keepalive settings, which detect dead peers."""
    bound = socket.socket(family, socket.SOCK_STREAM)
    try:
        bound.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        bound.setsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1)
        bound.setsockopt(socket.IPPROTO_TCP, socket.TCP_KEEPIDLE, KEEPALIVE_IDLE_S)
        bound.setsockopt(socket.IPPROTO_TCP, socket.TCP_KEEPINTVL, KEEPALIVE_INTERVAL_S)
        bound.setsockopt(socket.IPPROTO_TCP, socket.TCP_KEEPCNT, KEEPALIVE_PROBES)
        bound.bind(where)
        bound.listen(BACKLOG)
        bound.setblocking(False)
    except OSError:
        bound.close()
        raise
    return bound
