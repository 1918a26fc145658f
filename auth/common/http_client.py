"""Requests to a server that an auth method's configuration names, limited in time and size.

Redirects are followed only on request, within one origin, and the node's outbound proxy applies. `fetch` blocks: call
it through `HandlerContext.compute`.
"""

import contextlib
import json
import math
import re
from collections.abc import Container, Iterator, Sequence
from typing import Any
from urllib.parse import urljoin, urlsplit

from holdfast.common import http, insecure
from holdfast.common.proxy import node_proxy
from holdfast.core.outbound import http_calls
from holdfast.core.outbound.failures import status_error, transport_error
from holdfast.core.outbound.threads import Slot
from holdfast.core.plugin.helpers.http_json import LOOPBACK, check_http_url, check_url, split, trust_of
from holdfast.core.plugin.helpers.provider_errors import describe_codes, parse_error
from holdfast.proto.errors import Rejected, Unreachable

__all__ = [
    "LOOPBACK",
    "UnexpectedStatus",
    "check_http_url",
    "check_url",
    "fetch",
    "fetch_json",
    "is_http_url",
    "query_json",
    "split",
    "trust_of",
]

TIMEOUT_S, TOTAL_TIMEOUT_S = 5.0, 15.0
"""How long connecting may take, and how long a whole request may take."""

BYTES_MAX = 1024 * 1024

_GOOGLE_THROTTLING = re.compile(rb'"reason":\s*"(rateLimitExceeded|userRateLimitExceeded|RATE_LIMIT_EXCEEDED)"')
"""Some of Google's APIs throttle with status 403."""

_GITHUB_THROTTLING = re.compile(rb"API rate limit exceeded|exceeded a secondary rate limit")


class UnexpectedStatus(Exception):
    """The cause of the Unavailable error that an HTTP status has led to."""

    def __init__(self, status: int) -> None:
        super().__init__(status)
        self.status = status


def is_http_url(text: str) -> bool:
    """Return whether a text has the scheme of a URL that `fetch` can request."""
    return text.lower().startswith(("http://", "https://"))


def fetch_json(
    who: str,
    url: str,
    ca_pem: str,
    body: str = "",
    headers: Sequence[tuple[str, str]] = (),
    rejections: Container[int] = (),
    *,
    told: bool = False,
    redirects: int = 0,
    read_only: bool = False,
) -> dict[str, Any]:
    """Like `fetch`, but return a JSON object, which is empty where `fetch` returns None. `body` is JSON unless a header
    says otherwise.
    """
    sent = {"Accept": "application/json", **({"Content-Type": "application/json"} if body else {}), **dict(headers)}
    response = fetch(
        who,
        url,
        ca_pem,
        body.encode(),
        tuple(sent.items()),
        rejections,
        told=told,
        redirects=redirects,
        read_only=read_only,
    )
    return _decode(who, response)


async def query_json(
    slot: Slot,
    who: str,
    url: str,
    ca_pem: str,
    body: str,
    headers: Sequence[tuple[str, str]],
    rejections: Container[int],
) -> dict[str, Any]:
    """Like `fetch_json` with `read_only`, for a function that runs through `run_on_loop`."""
    insecure.enforce(insecure.url_risks(f"the URL of {who}", url))
    with _translated(who):
        response = await http_calls.query(
            slot,
            url,
            limits=http.Limits(TOTAL_TIMEOUT_S, BYTES_MAX, connect_s=TIMEOUT_S),
            body=body.encode(),
            headers={"Accept": "application/json", "Content-Type": "application/json", **dict(headers)},
            tls=trust_of(ca_pem, "ca"),
            proxy=node_proxy(),
        )
    return _decode(who, _accepted_body(who, response, rejections, told=False))


def _decode(who: str, response: bytes | None) -> dict[str, Any]:
    try:
        document = {} if response is None else json.loads(response)
    except ValueError, RecursionError:
        raise Rejected(f"{who} returned a response that is not JSON") from None
    if not isinstance(document, dict):
        raise Rejected(f"{who} returned JSON that is not an object")
    return document


def fetch(
    who: str,
    url: str,
    ca_pem: str = "",
    body: bytes = b"",
    headers: Sequence[tuple[str, str]] = (),
    rejections: Container[int] = (),
    *,
    told: bool = False,
    signed: bool = False,
    redirects: int = 0,
    read_only: bool = False,
    silence_s: float = math.inf,
) -> bytes | None:
    """GET a URL, or POST `body` to it, and return the response body.

    who: identifies the server in errors.
    rejections: error statuses for which None is returned, or the body if `told` is true.
    signed: the response is signed and the request has no secret, so plain HTTP is not insecure.
    redirects: how many redirects to follow, if they keep the URL's scheme, host and port.
    read_only: the POST has no side effects, so it may be repeated.
    silence_s: how long the server may be silent, for a caller that needs time for other servers.
    Raises Unavailable, which quotes only the response's error codes, or FailedPrecondition for a forbidden URL.
    """
    if not signed:
        insecure.enforce(insecure.url_risks(f"the URL of {who}", url))
    sent = dict(headers)
    if body and "content-type" not in map(str.lower, sent):
        sent["Content-Type"] = "application/x-www-form-urlencoded"
    with _translated(who):
        response = http_calls.request(
            "POST" if body else "GET",
            url,
            limits=http.Limits(TOTAL_TIMEOUT_S, BYTES_MAX, silence_s, connect_s=TIMEOUT_S),
            body=body or None,
            headers=sent,
            tls=trust_of(ca_pem, "ca"),
            proxy=node_proxy(),
            is_repeatable=read_only or not body,
        )
    if redirects and response.status in (301, 302, 303, 307, 308):
        with contextlib.suppress(ValueError):  # a malformed location
            if urlsplit(target := urljoin(url, response.headers.get("Location", "")))[:2] == urlsplit(url)[:2]:
                return fetch(
                    who, target, ca_pem, body, headers, rejections, told=told, signed=signed, redirects=redirects - 1
                )
    return _accepted_body(who, response, rejections, told=told)


@contextlib.contextmanager
def _translated(who: str) -> Iterator[None]:
    try:
        yield
    except http.UntrustedCertificate as error:
        raise Rejected(f"{who} has a certificate that is not trusted ({error}): check the configured CA") from None
    except http.ResponseTooLarge:
        raise Rejected(f"{who} returned more than {BYTES_MAX} bytes") from None
    except http.HttpError as error:
        raise transport_error(error, f"{who} cannot be reached: {error}") from None


def _accepted_body(who: str, response: http.Response, rejections: Container[int], *, told: bool) -> bytes | None:
    if 200 <= response.status < 300:
        return response.body
    if response.status == 403 and (
        _GOOGLE_THROTTLING.search(response.body) or _GITHUB_THROTTLING.search(response.body)
    ):
        raise Unreachable(f"{who} is throttling requests: retry later") from UnexpectedStatus(429)
    if response.status in rejections:
        return response.body if told else None
    message = f"{who} returned {describe_codes(response.status, parse_error(response.body))}"
    raise status_error(response.status, message) from UnexpectedStatus(response.status)
