"""JSON over HTTPS with a server that a mount's configuration names, limited in time and size.

Redirects are not followed, and the node's outbound proxy applies. These functions block.
"""

import functools
import json
import ssl
import urllib.parse
from collections.abc import Container, Iterable, Mapping
from dataclasses import dataclass, field
from typing import Any

from holdfast.common import http, insecure
from holdfast.common.proxy import node_proxy
from holdfast.common.tls import client_context
from holdfast.core.outbound import http_calls
from holdfast.core.outbound.failures import status_error, transport_error
from holdfast.core.plugin.helpers.provider_errors import describe_error, parse_error
from holdfast.core.plugin.side_effects import Deadline, NothingDone
from holdfast.proto.errors import FailedPrecondition, HoldfastError, InvalidArgument, Rejected, Unreachable

LOOPBACK = ("127.0.0.1", "::1", "localhost")

BYTES_MAX = 1024 * 1024
"""The size limit of a response body."""

STEP_S = 10.0
"""The connect and idle timeout, in seconds."""


def split(url: str, field: str) -> urllib.parse.SplitResult:
    """Split a URL into its parts. Raises InvalidArgument."""
    try:
        parts = urllib.parse.urlsplit(url)
        parts.port  # noqa: B018  (raises for an invalid port)
    except ValueError:
        raise InvalidArgument(f"{field} is not a valid URL", field=field) from None
    return parts


def check_url(url: str, field: str) -> str:
    """Return the URL if it uses TLS or a loopback host. Raises InvalidArgument."""
    parts = split(url, field)
    if parts.scheme == "https" and parts.hostname:
        return url
    if parts.scheme == "http" and parts.hostname in LOOPBACK:
        return url
    raise InvalidArgument(f"{field} must begin with https://: without TLS the responses could be forged", field=field)


def check_http_url(url: str, field: str) -> str:
    """Return the URL if it uses HTTP, with or without TLS; see `insecure.url_risks`. Raises InvalidArgument."""
    parts = split(url, field)
    if parts.scheme not in ("http", "https") or not parts.hostname:
        raise InvalidArgument(f"{field} must begin with http:// or https://", field=field)
    return url


def enforce_before_connecting(risks: Iterable[insecure.Risk]) -> None:
    """Raise NothingDone if this node forbids the insecure settings of a connection."""
    try:
        insecure.enforce(risks)
    except FailedPrecondition as error:
        raise NothingDone(error) from None


@functools.lru_cache(maxsize=64)
def _trust(ca_pem: str) -> ssl.SSLContext:
    return client_context(cadata=ca_pem or None)


def trust_of(ca_pem: str, field: str) -> ssl.SSLContext:
    """Return a TLS context that trusts the given CAs, or else the system's. Raises InvalidArgument."""
    try:
        return _trust(ca_pem)
    except ssl.SSLError, ValueError:
        raise InvalidArgument(f"{field} contains no PEM-encoded certificate", field=field) from None


def quoted(*segments: str) -> str:
    """Join path segments, percent-encoding each."""
    return "".join(f"/{urllib.parse.quote(segment, safe='')}" for segment in segments)


@dataclass(frozen=True)
class JsonResponse:
    """A server's response. data: the decoded JSON, or None for an empty body."""

    status: int
    data: Any = field(repr=False)


class Throttled(Unreachable):
    """The server returned status 429."""


class RequestRejected(NothingDone):
    """The server rejected the request with a 4xx status."""

    def __init__(self, status: int, error: HoldfastError) -> None:
        super().__init__(error)
        self.status = status


@dataclass(frozen=True)
class Server:
    """A JSON API. name: identifies the server in errors. headers: sent with every request; may hold credentials."""

    name: str
    url: str
    ca_pem: str = field(default="", repr=False)
    headers: Mapping[str, str] = field(default_factory=dict, repr=False)
    idle_s: float | None = None
    """Replaces STEP_S for a server that may work for longer before it responds."""
    quotes_reasons: bool = False
    """Whether errors include the server's reason. The only secret in a request's body must be a JWT or `password`."""

    def ask(
        self,
        method: str,
        path: str,
        body: Any = None,
        *,
        until: Deadline,
        taken: Container[int] = (),
        content_type: str = "application/json",
        headers: Mapping[str, str] | None = None,
    ) -> JsonResponse:
        """Send a request and return the response. No error quotes the request.

        path: relative to the URL, and percent-encoded. body: encoded as JSON, unless it is a string.
        taken: the statuses besides 2xx that are returned instead of raised.

        Raises NothingDone if the server is unreachable or rejects the request (4xx except 429), and Unavailable if the
        outcome is unknown."""
        sent = body if isinstance(body, str) else json.dumps(body)
        headers = {"Accept": "application/json", **self.headers, **(headers or {})}
        if body is not None:
            headers["Content-Type"] = content_type
        enforce_before_connecting(insecure.url_risks(f"the URL of {self.name}", self.url))
        parts = urllib.parse.urlsplit(self.url)
        try:
            response = http_calls.request(
                method,
                f"{parts.scheme}://{parts.netloc}{parts.path.rstrip('/')}{path}",
                limits=http.Limits(until.remaining_s(), BYTES_MAX, self.idle_s or STEP_S),
                body=None if body is None else sent.encode(),
                headers=headers,
                tls=trust_of(self.ca_pem, "ca"),
                proxy=node_proxy(),
                is_repeatable=method == "GET",
                before_send=until.remaining_s,  # raises, so a paused node sends nothing late
            )
        except http.HttpError as error:
            raise self._failure(error) from None
        status, text = response.status, response.body
        if not 200 <= status < 300 and status not in taken:
            raise self._rejection(status, self._describe(response, body))
        try:
            return JsonResponse(status, json.loads(text) if text.strip() else None)
        except ValueError, RecursionError:
            if status in taken:
                return JsonResponse(status, None)
            raise Rejected(f"{self.name} returned a response that is not JSON: check its URL") from None

    def _failure(self, error: http.HttpError) -> Exception:
        if error.was_sent:
            return transport_error(error, f"{self.name} did not respond ({error}): check that it is healthy")
        if isinstance(error, http.UntrustedCertificate):
            problem = f"has a certificate that is not trusted ({error}): check the configured CA certificate"
        else:
            problem = f"cannot be reached ({error}): check its URL and that it is running"
        return NothingDone(transport_error(error, f"{self.name} {problem}"))

    def _describe(self, response: http.Response, body: Any) -> str:
        if not self.quotes_reasons:
            return f"HTTP status {response.status}"
        credential = self.headers.get("Authorization", "").rpartition(" ")[2]
        password = body.get("password", "") if isinstance(body, dict) else ""
        return describe_error(response.status, parse_error(response.body), (credential, password))

    def _rejection(self, status: int, reason: str) -> Exception:
        if status == 429:
            return Throttled(f"{self.name} returned {reason}: retry later")
        if status >= 500 or status < 400:
            return status_error(status, f"{self.name} returned {reason}: retry later")
        if status in (401, 403):
            problem = f"denied this mount access ({reason}): check the account in the mount's configuration"
        else:
            problem = f"rejected the request ({reason}): check the role and the mount's configuration"
        return RequestRejected(status, FailedPrecondition(f"{self.name} {problem}"))
