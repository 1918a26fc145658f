"""gRPC-Web in its binary form: the same calls as gRPC, with the status in the body instead of in HTTP/2 trailers.

It passes through proxies that speak only HTTP/1 (https://github.com/grpc/grpc/blob/master/doc/PROTOCOL-WEB.md).
"""

from holdfast.gateways.asgi import App, Event, Receive, Scope, Send
from holdfast.gateways.http.exchange import Headers

_CONTENT_TYPES = (b"application/grpc-web+proto", b"application/grpc-web")
_HEADERS = (
    (b"content-type", _CONTENT_TYPES[0]),
    (b"cache-control", b"no-store"),
    (b"x-accel-buffering", b"no"),  # nginx would hold back a watch's events, and write large responses to its disk
)
_STATUS_FRAME = b"\x80"


def is_grpc_web(scope: Scope) -> bool:
    """Return whether a request is a gRPC-Web call."""
    return any(name == b"content-type" and value in _CONTENT_TYPES for name, value in scope["headers"])


async def serve_grpc_web(grpc: App, scope: Scope, receive: Receive, send: Send) -> None:
    """Serve a gRPC-Web call with the gRPC gateway, by translating its response."""
    ended = False

    async def end(status: Headers) -> None:
        nonlocal ended
        ended = True
        lines = b"".join(b"%b: %b\r\n" % field for field in status)
        await send({"type": "http.response.body", "body": _STATUS_FRAME + len(lines).to_bytes(4, "big") + lines})

    async def translate(event: Event) -> None:
        if event["type"] == "http.response.start":
            await send({**event, "headers": list(_HEADERS), "trailers": False})
            if status := [field for field in event["headers"] if field[0].startswith(b"grpc-")]:
                await end(status)  # an error can exceed a proxy's buffer for headers
        elif event["type"] == "http.response.trailers":
            await end(event["headers"])
        elif event["body"] and not ended:
            await send({**event, "more_body": True})

    await grpc({**scope, "http_version": "2"}, receive, translate)
