"""Serves the web UI's files under /ui/. The files are public and need no key, so a sealed node serves them too."""

from __future__ import annotations

import gzip
import hashlib
import re
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from functools import cached_property
from pathlib import Path

from holdfast.gateways.asgi import Event, Receive, Scope, Send
from holdfast.gateways.http.exchange import send_error

BUNDLE = Path(__file__).with_name("static")

UNSENT_BYTES_MAX = 32 * 2**20
"""The limit on files that clients have not received yet. It is separate from the API's, which anonymous downloads must
not use up.
"""

_PREFIX, _ASSETS, _PAGE = "/ui/", "/ui/assets/", "index.html"

_CONTENT_TYPES = {
    ".html": b"text/html; charset=utf-8",
    ".js": b"text/javascript; charset=utf-8",
    ".css": b"text/css; charset=utf-8",
    ".svg": b"image/svg+xml",
    ".txt": b"text/plain; charset=utf-8",
}

_HEADERS = (
    (
        b"content-security-policy",
        (
            b"default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self' data:; connect-src 'self';"
            b" base-uri 'none'; form-action 'none'; frame-ancestors 'none'; require-trusted-types-for 'script';"
            b" trusted-types 'none'"
        ),
    ),
    (b"cross-origin-opener-policy", b"same-origin"),
    (b"cross-origin-resource-policy", b"same-origin"),
    (b"referrer-policy", b"no-referrer"),
    (b"x-content-type-options", b"nosniff"),
    (b"x-frame-options", b"DENY"),
    (b"vary", b"accept-encoding"),
)

_ACCEPTS_GZIP = re.compile(rb"\bgzip\b(?! ?; ?q=0(?![.0]{0,3}[1-9]))", re.IGNORECASE)


@dataclass(frozen=True)
class _File:
    content: bytes
    content_type: bytes

    @cached_property
    def compressed(self) -> bytes:
        return gzip.compress(self.content, compresslevel=6, mtime=0)

    @cached_property
    def etag(self) -> bytes:
        return b'W/"%b"' % hashlib.sha256(self.content).hexdigest()[:32].encode()


def is_ui_request(scope: Scope) -> bool:
    """Return whether a request is for the web UI, or for an address that redirects to the web UI."""
    return scope["method"] in ("GET", "HEAD") and (scope["path"] in ("/", "/ui") or scope["path"].startswith(_PREFIX))


def with_custom_headers(send: Send, custom: Mapping[str, Sequence[str]]) -> Send:
    """Return a `send` that adds the headers of `sys/config/ui/headers`, by lower-case name.

    They cannot weaken the UI's own: those are kept, and a browser enforces every content security policy.
    """

    async def send_with_headers(event: Event) -> None:
        if event["type"] == "http.response.start":
            own = {name.decode() for name, _ in event["headers"]} - {"content-security-policy"}
            added = [(name.encode(), value.encode()) for name in custom.keys() - own for value in custom[name]]
            event = {**event, "headers": [*event["headers"], *added]}
        await send(event)

    return send_with_headers if custom else send


class UiGateway:
    """The ASGI application for the web UI. Every path outside /ui/assets/ returns the page, which does the routing.

    The files are read once, so that a package upgrade does not change the UI of a running node.
    """

    def __init__(self, bundle: Path = BUNDLE) -> None:
        self._files = {
            path.name: _File(path.read_bytes(), _CONTENT_TYPES[path.suffix])
            for path in bundle.glob("*")
            if path.suffix in _CONTENT_TYPES
        }
        self._unsent_bytes = 0

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:  # noqa: ARG002  (ASGI)
        """Serve one request for which `is_ui_request` is true."""
        path: str = scope["path"]
        if not path.startswith(_PREFIX):
            await self._respond(send, 307, [(b"location", _PREFIX.encode()), (b"content-length", b"0")])
        elif _PAGE not in self._files:
            await send_error(send, 404, "this installation lacks the web UI's files; in a checkout, run `make ui`")
        elif file := self._files.get(path.removeprefix(_ASSETS) if path.startswith(_ASSETS) else _PAGE):
            await self._send_file(scope, send, file)
        else:
            await send_error(send, 404, "the web UI has no such file")

    async def _send_file(self, scope: Scope, send: Send, file: _File) -> None:
        request_headers = dict(scope["headers"])
        # The page's URL can name a secret, so the page stays out of the browser's disk cache. Assets are revalidated.
        caching = b"no-store" if file is self._files[_PAGE] else b"no-cache"
        headers = [*_HEADERS, (b"cache-control", caching), (b"etag", file.etag)]
        if file.etag in request_headers.get(b"if-none-match", b""):
            await self._respond(send, 304, headers)
            return
        body = file.content
        if _ACCEPTS_GZIP.search(request_headers.get(b"accept-encoding", b"")):
            body = file.compressed
            headers.append((b"content-encoding", b"gzip"))
        headers += [(b"content-type", file.content_type), (b"content-length", b"%d" % len(body))]
        await self._respond(send, 200, headers, b"" if scope["method"] == "HEAD" else body)

    async def _respond(self, send: Send, status: int, headers: list[tuple[bytes, bytes]], body: bytes = b"") -> None:
        if self._unsent_bytes + len(body) > UNSENT_BYTES_MAX:
            await send_error(send, 503, "this node's buffer for unsent responses is full; use another node")
            return
        start = {"type": "http.response.start", "status": status, "headers": headers}
        self._unsent_bytes += len(body)
        try:
            await send(start)
            await send({"type": "http.response.body", "body": body})
        finally:
            self._unsent_bytes -= len(body)
