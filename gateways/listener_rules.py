"""Applies a listener's request settings: X-Forwarded-For, limits, metrics access and custom response headers."""

import math
from collections.abc import Callable

from holdfast.gateways.asgi import App, Event, Receive, Scope, Send
from holdfast.gateways.grpc.frames import MessageTooLarge
from holdfast.gateways.grpc.gateway import status_headers
from holdfast.gateways.http.addresses import ForwardedFor
from holdfast.gateways.http.exchange import Headers, send_error
from holdfast.gateways.http.settings import ListenerSettings
from holdfast.gateways.vault.snapshots import SNAPSHOT_PATHS
from holdfast.proto.errors import InvalidArgument

TIMEOUT_KEY = "timeout_s"
"""The scope key of the listener's `max_request_duration`, or of the time that a batch has left to a read.

A worker process relays it with the rest of the scope.
"""

PUBLIC_METRICS_KEY = "public_metrics"
"""The scope key that marks a read of `sys/metrics` on a listener with `unauthenticated_metrics_access`."""

_SNAPSHOT_UPLOADS = {
    *(f"/v1/{path}" for path in SNAPSHOT_PATHS),
    "/holdfast.v1.SnapshotService/RestoreSnapshot",
    "/holdfast.v1.SnapshotService/LoadSnapshot",
}


_READ_BYTES_MAX = 2048
"""The largest body of a batched read, which holds a path."""

AddHeaders = Callable[[int, Headers], Headers]


class ReadRules:
    """The settings of `apply_rules`, for batched reads, which bypass the application."""

    def __init__(self, settings: ListenerSettings) -> None:
        headers = settings.custom_response_headers
        self.timeout_s = settings.request_duration_max_s or math.inf
        self.body_bytes_max = min(settings.request_bytes_max or math.inf, _READ_BYTES_MAX)
        self.forwarded_for = ForwardedFor(settings) if settings.x_forwarded_for_authorized_addrs else None
        self.add_headers = _header_merger(headers) if headers else None


def apply_rules(app: App, settings: ListenerSettings) -> App:
    """Wrap `app` for each setting that is in use. A listener with the default settings gets no wrapper."""
    if settings.unauthenticated_metrics_access:
        app = _mark_metrics(app)
    if settings.request_duration_max_s is not None:
        app = _limit_duration(app, settings.request_duration_max_s)
    if settings.request_bytes_max is not None:
        app = _limit_size(app, settings.request_bytes_max)
    if settings.x_forwarded_for_authorized_addrs:
        app = _resolve_client(app, ForwardedFor(settings))
    if settings.custom_response_headers:
        app = _add_headers(app, _header_merger(settings.custom_response_headers))
    return app


def is_grpc(scope: Scope) -> bool:
    """Return whether the content type is gRPC, also with a subtype as in application/grpc+proto."""
    return any(name == b"content-type" and value.startswith(b"application/grpc") for name, value in scope["headers"])


def _resolve_client(app: App, forwarded_for: ForwardedFor) -> App:
    async def serve(scope: Scope, receive: Receive, send: Send) -> None:
        try:
            scope["client"] = forwarded_for.resolve(scope["client"], scope["headers"])
        except InvalidArgument as error:
            if not is_grpc(scope):
                await send_error(send, 400, error.message)
                return
            headers = [(b"content-type", b"application/grpc"), *status_headers(error)]
            await send({"type": "http.response.start", "status": 200, "headers": headers})
            await send({"type": "http.response.body", "body": b""})
        else:
            await app(scope, receive, send)

    return serve


def _mark_metrics(app: App) -> App:
    async def serve(scope: Scope, receive: Receive, send: Send) -> None:
        if scope["path"] == "/v1/sys/metrics" and scope["method"] == "GET":
            scope[PUBLIC_METRICS_KEY] = True
        await app(scope, receive, send)

    return serve


def _limit_duration(app: App, timeout_s: float) -> App:
    async def serve(scope: Scope, receive: Receive, send: Send) -> None:
        scope.setdefault(TIMEOUT_KEY, timeout_s)  # a batch has already applied the limit
        await app(scope, receive, send)

    return serve


def _limit_size(app: App, bytes_max: int) -> App:
    """Reject a large request by raising from `receive`, so that each gateway reports the error in its own protocol."""

    async def serve(scope: Scope, receive: Receive, send: Send) -> None:
        received = 0

        async def receive_counted() -> Event:
            nonlocal received
            event = await receive()
            received += len(event.get("body", b""))
            if received > bytes_max:
                raise MessageTooLarge(f"the request is larger than the listener's max_request_size, {bytes_max} bytes")
            return event

        await app(scope, receive if scope["path"] in _SNAPSHOT_UPLOADS else receive_counted, send)

    return serve


def _header_merger(configured: dict[str, dict[str, tuple[str, ...]]]) -> AddHeaders:
    """Return a function that adds the headers for a response's status. The most specific status wins."""
    by_status = {
        status: {name.lower().encode(): "; ".join(values).encode() for name, values in headers.items()}
        for status, headers in configured.items()
    }

    def merge(status: int, own: Headers) -> Headers:
        extra: dict[bytes, bytes] = {}
        for key in ("default", f"{status // 100}xx", str(status)):
            extra |= by_status.get(key, {})
        return [*(header for header in own if header[0] not in extra), *extra.items()]

    return merge


def _add_headers(app: App, merge: AddHeaders) -> App:
    async def serve(scope: Scope, receive: Receive, send: Send) -> None:
        async def send_with_headers(event: Event) -> None:
            if event["type"] == "http.response.start":
                event = {**event, "headers": merge(event["status"], event["headers"])}
            await send(event)

        await app(scope, receive, send_with_headers)

    return serve
