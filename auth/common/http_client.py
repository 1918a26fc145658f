"""Asking a server that an auth method's configuration names: JSON over TLS, with bounds on time and size.

A node goes to that address and nowhere else: no proxy, and no redirect. These functions block; call them by
`HandlerContext.compute`.
"""

from __future__ import annotations

import asyncio
import json
import ssl
import urllib.error
import urllib.parse
import urllib.request
from collections.abc import Callable, Container, Sequence
from http.client import HTTPException, HTTPMessage
from typing import IO, Any

from holdfast.common.tls import describe_failure, tls_reason
from holdfast.core.plugin import HandlerContext
from holdfast.core.plugin.helpers.http_json import LOOPBACK, check_url, split, trust_of
from holdfast.proto.errors import InvalidArgument, Unavailable

__all__ = ["LOOPBACK", "RETRY_S", "ThrottledCall", "ask", "check_signed_url", "check_url", "fetch", "split", "trust_of"]

TIMEOUT_S = 5.0
BYTES_MAX = 1024 * 1024

RETRY_S = 10
"""How long `ThrottledCall` holds to an answer."""


class _NoRedirect(urllib.request.HTTPRedirectHandler):
    def redirect_request(
        self, req: urllib.request.Request, fp: IO[bytes], code: int, msg: str, headers: HTTPMessage, newurl: str
    ) -> None:
        """The configuration says where the node goes."""


class ThrottledCall:
    """What a node asks of one place: once in RETRY_S, however many logins want to know, so that nobody makes it ask
    and ask by trying to log in."""

    def __init__(self) -> None:
        self._turn = asyncio.Lock()
        self._found: Any = None
        self._problem = ""
        self._at = 0.0

    @property
    def busy(self) -> bool:
        """Whether somebody asks just now, so that another one would wait."""
        return self._turn.locked()

    async def __call__(self, ctx: HandlerContext, function: Callable[..., Any], *args: Any) -> Any:
        """What a function gives, now or a moment ago. Raises Unavailable."""
        async with self._turn:
            now = ctx.now.timestamp()
            if not 0 <= now - self._at < RETRY_S:
                self._at, self._problem = now, "the server that this auth method asks does not answer"
                try:
                    self._found = await ctx.compute(function, *args)
                except (Unavailable, InvalidArgument) as error:
                    self._problem = error.message
                else:
                    self._problem = ""
            if self._problem:
                raise Unavailable(self._problem)
            return self._found


def check_signed_url(url: str, field: str) -> str:
    """A URL whose answers are signed, so that they may come without TLS. Raises InvalidArgument."""
    parts = split(url, field)
    if parts.scheme not in ("http", "https") or not parts.hostname:
        raise InvalidArgument(f"{field} must begin with http:// or https://", field=field)
    return url


def ask(
    who: str, url: str, ca_pem: str, body: str = "", headers: Sequence[tuple[str, str]] = (),
    refusals: Container[int] = (), *, told: bool = False,
) -> dict[str, Any]:  # fmt: skip
    """The JSON object at a URL, or what a POST of `body` (JSON, unless a header says otherwise) is answered with.

    refusals: HTTP statuses that are an answer, too, of no members unless it is `told`. See `fetch`."""
    sent = {"Accept": "application/json", **({"Content-Type": "application/json"} if body else {}), **dict(headers)}
    answer = fetch(who, url, ca_pem, body.encode(), tuple(sent.items()), refusals, told=told)
    try:
        found = {} if answer is None else json.loads(answer)
    except (ValueError, RecursionError):
        raise Unavailable(f"{who} answers with something that is no JSON") from None
    if not isinstance(found, dict):
        raise Unavailable(f"{who} answers with no JSON object")
    return found


def fetch(
    who: str, url: str, ca_pem: str = "", body: bytes = b"", headers: Sequence[tuple[str, str]] = (),
    refusals: Container[int] = (), *, told: bool = False,
) -> bytes | None:  # fmt: skip
    """What is at a URL, or what a POST of `body` is answered with; None for an HTTP status in `refusals`, or what comes
    with it if that is `told`.

    who: how errors call the server. Raises Unavailable, which quotes nothing of what was sent or answered."""
    request = urllib.request.Request(url, body or None, dict(headers))  # noqa: S310  (see check_url)
    opener = urllib.request.build_opener(
        urllib.request.ProxyHandler({}), urllib.request.HTTPSHandler(context=trust_of(ca_pem, "ca")), _NoRedirect()
    )
    try:
        with opener.open(request, timeout=TIMEOUT_S) as answer:
            found = answer.read(BYTES_MAX + 1)
    except urllib.error.HTTPError as error:
        with error:
            if error.code in refusals:
                return error.read(BYTES_MAX) if told else None
        raise Unavailable(f"{who} answers with HTTP status {error.code}") from None
    except (OSError, HTTPException) as error:
        wrapped = error.reason if isinstance(error, urllib.error.URLError) else None
        reason = wrapped if isinstance(wrapped, OSError) else error
        if isinstance(reason, ssl.SSLCertVerificationError):
            raise Unavailable(f"{who} has a certificate that is not trusted ({tls_reason(reason)})") from None
        raise Unavailable(f"{who} cannot be asked: {describe_failure(reason)}") from None
    if len(found) > BYTES_MAX:
        raise Unavailable(f"{who} answers with more than {BYTES_MAX} bytes")
    return bytes(found)
