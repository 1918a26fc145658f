"""Cross-origin resource sharing (CORS) for Vault's API, with the behaviour of Vault."""

from holdfast.core.http_settings import HttpSettings
from holdfast.gateways.asgi import App, Event, Receive, Scope, Send
from holdfast.gateways.http.exchange import send_error

_METHODS = (b"DELETE", b"GET", b"OPTIONS", b"POST", b"PUT", b"PATCH", b"LIST")
_PREFLIGHT_CACHE_S = b"300"


async def serve_with_cors(app: App, settings: HttpSettings, scope: Scope, receive: Receive, send: Send) -> None:
    """Serve a request while CORS is enabled: reject other origins, respond to preflights, and mark other responses."""
    headers = dict(scope["headers"])
    origin = headers.get(b"origin")
    if not origin:
        await app(scope, receive, send)
        return
    if settings.allowed_origins != ("*",) and origin.decode("latin-1") not in settings.allowed_origins:
        await send_error(send, 403, "origin not allowed")
        return
    allowed = [(b"access-control-allow-origin", origin), (b"vary", b"Origin")]
    if scope["method"] != "OPTIONS":

        async def send_with_origin(event: Event) -> None:
            is_start = event["type"] == "http.response.start"
            await send({**event, "headers": [*event["headers"], *allowed]} if is_start else event)

        await app(scope, receive, send_with_origin)
    elif headers.get(b"access-control-request-method") in _METHODS:
        allowed += [
            (b"access-control-allow-methods", b",".join(_METHODS)),
            (b"access-control-allow-headers", ",".join(settings.allowed_headers).encode()),
            (b"access-control-max-age", _PREFLIGHT_CACHE_S),
            (b"content-length", b"0"),
        ]
        await send({"type": "http.response.start", "status": 200, "headers": allowed})
        await send({"type": "http.response.body", "body": b""})
    else:
        await send_error(send, 405, "Access-Control-Request-Method is missing, or names a method that is not allowed")
