"""A client port, and the dispatch of its requests by content type and path. `http/` has the HTTP server."""

import socket
from collections import defaultdict
from collections.abc import Awaitable, Callable, Sequence
from functools import partial
from pathlib import Path

from holdfast.core.http_settings import DEFAULT_SETTINGS, HttpSettings
from holdfast.gateways.asgi import App, Event, Receive, Scope, Send
from holdfast.gateways.aws.gateway import TARGET
from holdfast.gateways.azure.requests import is_azure_path
from holdfast.gateways.batched_reads import BatchedReads
from holdfast.gateways.common.call import (
    AUDITED_HEADERS,
    LISTENER_TIMEOUT_S,
    PLUGIN_HEADERS,
    select_audited_headers,
)
from holdfast.gateways.common.limits import STALL_S
from holdfast.gateways.grpc.web import is_grpc_web, serve_grpc_web
from holdfast.gateways.http import tls
from holdfast.gateways.http.connection_limit import ConnectionLimit
from holdfast.gateways.http.exchange import send_error
from holdfast.gateways.http.server import Server
from holdfast.gateways.http.settings import ListenerSettings
from holdfast.gateways.http.sockets import bind_tcp, bind_unix
from holdfast.gateways.listener_rules import PUBLIC_METRICS_KEY, TIMEOUT_KEY, ReadRules, apply_rules, is_grpc
from holdfast.gateways.ui.gateway import UiGateway, with_custom_headers
from holdfast.gateways.vault.cors import serve_with_cors

FLUSH_S = 0.5
"""How long shutdown waits for the last responses to be sent."""


_VAULT_MODE_HEADER = b"x-holdfast-vault-mode"


def _asks_for_vault_mode(scope: Scope) -> bool:
    """Return whether a request asks `sys/health` for the mode, which needs no token."""
    return scope["path"] == "/v1/sys/health" and (_VAULT_MODE_HEADER, b"?") in scope["headers"]


async def _announce_vault_mode(send: Send, event: Event) -> None:
    if event["type"] == "http.response.start":
        event = {**event, "headers": [*event["headers"], (_VAULT_MODE_HEADER, b"true")]}
    await send(event)


async def _redirect_to_one_slash(scope: Scope, send: Send) -> None:
    location = scope["raw_path"].partition(b"?")[0][1:] + (b"?" + query if (query := scope["query_string"]) else b"")
    headers = [(b"location", location), (b"content-length", b"0")]
    await send({"type": "http.response.start", "status": 307, "headers": headers})
    await send({"type": "http.response.body", "body": b""})


class Gateways:
    """Dispatches each request to the gateway of its protocol.

    grpc: for gRPC and gRPC-Web. vault: for paths under `/v1/`. azure: for Azure Key Vault's paths. aws: for
        requests with an X-Amz-Target header. ui: for the web UI under `/ui/`, and the OIDC provider's login.
    get_settings: returns the cluster's settings for CORS and audited headers.
    is_vault_mode: returns whether the cluster is in Vault mode.
    public_metrics: for `sys/metrics` on a listener that serves it without a token.
    """

    def __init__(
        self,
        *,
        grpc: App,
        vault: App,
        azure: App,
        aws: App,
        ui: UiGateway | None = None,
        get_settings: Callable[[], Awaitable[HttpSettings]] | None = None,
        is_vault_mode: Callable[[], Awaitable[bool]] | None = None,
        public_metrics: App | None = None,
    ) -> None:
        self._public_metrics = public_metrics
        self._is_vault_mode = is_vault_mode
        self._get_settings = get_settings
        self._grpc = grpc
        self._vault = vault
        self._azure = azure
        self._aws = aws
        self._ui = ui

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        """Serve one request."""
        if TIMEOUT_KEY in scope:
            LISTENER_TIMEOUT_S.set(scope[TIMEOUT_KEY])  # each request has its own task, and so its own context
        settings = DEFAULT_SETTINGS if self._get_settings is None else await self._get_settings()
        if audited := settings.audited_headers:
            AUDITED_HEADERS.set(select_audited_headers(scope["headers"], audited))
        if passed := settings.plugin_headers:
            PLUGIN_HEADERS.set(
                tuple(
                    (name, value.decode("latin-1"))
                    for raw_name, value in scope["headers"]
                    if (name := raw_name.decode("latin-1")) in passed
                )
            )
        if scope["path"].startswith("/v1/"):
            if PUBLIC_METRICS_KEY in scope and self._public_metrics is not None:
                await self._public_metrics(scope, receive, send)
                return
            if _asks_for_vault_mode(scope) and self._is_vault_mode is not None and await self._is_vault_mode():
                send = partial(_announce_vault_mode, send)
            if settings.allowed_origins:
                await serve_with_cors(self._vault, settings, scope, receive, send)
            else:
                await self._vault(scope, receive, send)
            return
        if (b"content-type", b"application/grpc") in scope["headers"]:
            await self._grpc(scope, receive, send)
            return
        if is_grpc(scope):
            await (partial(serve_grpc_web, self._grpc) if is_grpc_web(scope) else self._grpc)(scope, receive, send)
            return
        if scope["path"] == "/" and scope["method"] == "POST" and any(name == TARGET for name, _ in scope["headers"]):
            await self._aws(scope, receive, send)
            return
        if is_azure_path(scope["path"]):
            await self._azure(scope, receive, send)
            return
        if self._ui is not None and self._ui.serves(scope):
            # A security policy that was written for the UI would block the login page's inline script.
            custom = {} if self._ui.is_login_page(scope["path"]) else settings.ui_headers
            await self._ui(scope, receive, with_custom_headers(send, custom))
            return
        if scope["raw_path"].startswith(b"//v1/"):  # the client's address has a final slash
            await _redirect_to_one_slash(scope, send)
            return
        await send_error(send, 404, "nothing is served here: Vault's API is below /v1/")


class Listener:
    """Serves an application with HTTP/2, HTTP/1.1 and HTTP/1.0.

    address: a host and a port, or the path of a Unix socket. A host name binds all its addresses.
    cert_file, key_file: not read if the settings disable TLS.
    limit: the connection limit, if the listener shares it with others.
    reads: serves ordinary reads instead of the application.
    statuses: see `Server`.
    """

    def __init__(
        self,
        app: App,
        *,
        address: tuple[str, int] | Path,
        cert_file: Path,
        key_file: Path,
        settings: ListenerSettings | None = None,
        limit: ConnectionLimit | None = None,
        reads: BatchedReads | None = None,
        statuses: defaultdict[int, int] | None = None,
    ) -> None:
        self._statuses = statuses
        self._settings = settings or ListenerSettings(bind="")
        self._app = apply_rules(app, self._settings)
        self._offer = None if reads is None else partial(reads.offer, ReadRules(self._settings))
        self._address = address
        self._cert_file = cert_file
        self._key_file = key_file
        self._socket_file: Path | None = None
        self._limit = limit or ConnectionLimit()
        self._server: Server | None = None

    async def start(self, inherited: Sequence[int] = ()) -> None:
        """Start listening. Raises OSError if the address cannot be bound or a certificate cannot be read.

        inherited: the `descriptors` of another process's listener, to serve on instead of binding the address.
        """
        context = self._create_tls_context()
        sockets = [socket.socket(fileno=descriptor) for descriptor in inherited] or self._bind()
        self._server = Server(
            self._app,
            sockets,
            self._settings,
            tls_context=context,
            limit=self._limit,
            stall_s=STALL_S,
            offer=self._offer,
            statuses=self._statuses,
        )

    @property
    def descriptors(self) -> list[int]:
        """The file descriptors of the listening sockets."""
        return [] if self._server is None else [bound.fileno() for bound in self._server.sockets]

    @property
    def port(self) -> int:
        """The bound TCP port."""
        assert self._server is not None, "a listener has a port once it is started"
        return int(self._server.sockets[0].getsockname()[1])

    async def pause(self) -> None:
        """Stop accepting connections and tell clients to reconnect. The sockets stay open for other processes."""
        if self._server is not None:
            self._server.pause()

    async def resume(self) -> None:
        """Accept connections again."""
        if self._server is not None:
            self._server.resume()

    def set_keep_alive(self, is_enabled: bool) -> None:  # noqa: FBT001 - a setter
        """If disabled, close each connection after its next response, so that a load balancer can move its client."""
        if self._server is not None:
            self._server.moves_clients = not is_enabled

    def reload_certificate(self) -> None:
        """Reload the certificate for new connections. Existing connections stay open.

        Raises OSError, and changes nothing, if the certificate cannot be used.
        """
        if self._server is not None and self._settings.uses_tls:
            self._server.tls_context = tls.reload_context(self._settings, self._cert_file, self._key_file)

    def close(self) -> None:
        """Stop accepting connections and tell clients to reconnect elsewhere. Calls in progress continue."""
        if self._socket_file is not None:
            self._socket_file.unlink(missing_ok=True)
            self._socket_file = None
        if self._server is not None:
            self._server.close()

    async def stop(self) -> None:
        """Close the listener and wait briefly for pending responses to be sent."""
        self.close()
        if self._server is not None:
            await self._server.stop(FLUSH_S)

    def _bind(self) -> list[socket.socket]:
        if not isinstance(self._address, Path):
            return bind_tcp(self._address)
        bound = bind_unix(self._address, self._settings)
        self._socket_file = self._address
        return [bound]

    def _create_tls_context(self) -> tls.Context | None:
        return tls.create_context(self._settings, self._cert_file, self._key_file) if self._settings.uses_tls else None
