"""Serves the web UI's files under /ui/. The files are public and need no key, so a sealed node serves them too."""

import base64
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

_LOGIN_PAGE = "login.html"
"""The UI's login for OIDC providers, with its script and styles inline."""

_PROVIDER_PATH = re.compile(r"/ui/vault/(?:.+/)?identity/oidc/provider/[^/]+/(?:authorize|logout)")
_CALLBACK_PATH = re.compile(r"/ui/vault/auth/.+/oidc/callback")

_CONTENT_TYPES = {
    ".html": b"text/html; charset=utf-8",
    ".js": b"text/javascript; charset=utf-8",
    ".css": b"text/css; charset=utf-8",
    ".svg": b"image/svg+xml",
    ".txt": b"text/plain; charset=utf-8",
}

_POLICY = (
    b"default-src 'none'; script-src %b; style-src %b; img-src 'self' data:; connect-src 'self';"
    b" base-uri 'none'; form-action 'none'; frame-ancestors 'none'; require-trusted-types-for 'script';"
    b" trusted-types 'none'"
)

_HEADERS = (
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
    headers: tuple[tuple[bytes, bytes], ...]

    @cached_property
    def compressed(self) -> bytes:
        return gzip.compress(self.content, compresslevel=6, mtime=0)

    @cached_property
    def etag(self) -> bytes:
        return b'W/"%b"' % hashlib.sha256(self.content).hexdigest()[:32].encode()


def _load(path: Path) -> _File:
    content = path.read_bytes()
    # A page's URL can name a secret, so pages stay out of the browser's disk cache. Assets are revalidated.
    headers = [*_HEADERS, (b"cache-control", b"no-store" if path.suffix == ".html" else b"no-cache")]
    if path.name == _LOGIN_PAGE:  # without an opener policy, which would cut an application off from its login popup
        sources = (_hash_element(content, b"script"), _hash_element(content, b"style"))
    else:
        sources = (b"'self'", b"'self'")
        headers.append((b"cross-origin-opener-policy", b"same-origin"))
    return _File(content, _CONTENT_TYPES[path.suffix], ((b"content-security-policy", _POLICY % sources), *headers))


def _hash_element(page: bytes, tag: bytes) -> bytes:
    """Return the source expression that allows a page's first inline element with this tag."""
    element = page.partition(b"<%b" % tag)[2].partition(b"</%b>" % tag)[0]
    return b"'sha256-%b'" % base64.b64encode(hashlib.sha256(element.partition(b">")[2]).digest())


def is_login_path(path: str) -> bool:
    """Return whether a login through an OIDC provider needs this path, so that it is served without the UI too."""
    return bool(_PROVIDER_PATH.fullmatch(path) or _CALLBACK_PATH.fullmatch(path))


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
    login_only: the UI is disabled, except for the login of the OIDC providers.
    """

    def __init__(self, bundle: Path = BUNDLE, *, login_only: bool = False) -> None:
        paths = bundle.glob(_LOGIN_PAGE if login_only else "*")
        self._files = {path.name: _load(path) for path in paths if path.suffix in _CONTENT_TYPES}
        self._login_only = login_only
        self._unsent_bytes = 0

    def serves(self, scope: Scope) -> bool:
        """Return whether a request is for this gateway, or for an address that redirects to it."""
        path: str = scope["path"]
        if scope["method"] not in ("GET", "HEAD"):
            return False
        return is_login_path(path) if self._login_only else path in ("/", "/ui") or path.startswith(_PREFIX)

    def is_login_page(self, path: str) -> bool:
        """Return whether a path that this gateway serves returns the OIDC providers' page."""
        return self._login_only or _PROVIDER_PATH.fullmatch(path) is not None

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:  # noqa: ARG002  (ASGI)
        """Serve one request for which `serves` is true."""
        path: str = scope["path"]
        page = _LOGIN_PAGE if self.is_login_page(path) else _PAGE
        if not path.startswith(_PREFIX):
            await self._respond(send, 307, [(b"location", _PREFIX.encode()), (b"content-length", b"0")])
        elif page not in self._files:
            await send_error(send, 404, "this installation lacks the web UI's files; in a checkout, run `make ui`")
        elif file := self._files.get(path.removeprefix(_ASSETS) if path.startswith(_ASSETS) else page):
            await self._send_file(scope, send, file)
        else:
            await send_error(send, 404, "the web UI has no such file")

    async def _send_file(self, scope: Scope, send: Send, file: _File) -> None:
        request_headers = dict(scope["headers"])
        headers = [*file.headers, (b"etag", file.etag)]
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
