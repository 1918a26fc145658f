"""Reads a JSON API that may be slow, busy or briefly unavailable, with keep-alive connections and retries."""

import secrets
import ssl
import threading
import time
from collections.abc import Callable, Mapping
from typing import IO, Any, Self
from urllib.parse import urlsplit

from holdfast.client.local_errors import LocalError
from holdfast.client.transport.proxies import find_route
from holdfast.common import http, json_codec
from holdfast.proto.errors import HoldfastError, NotFound, PermissionDenied, Unavailable

ANSWER_BYTES_MAX = 64 * 1024 * 1024
SILENCE_S_MAX = 60.0
REQUEST_S_MAX = 600.0
PATIENCE_S = 300.0
"""How long a request is retried once the source has responded to any request."""

FIRST_PATIENCE_S = 5.0
"""How long the first request is retried. This is short because the address may be wrong."""

_PAUSE_S_MAX = 30.0

_PASSING = frozenset({408, 412, 425, 429, 472, 473, 502, 503, 504})
"""Retryable statuses: the server is rate limiting, lagging, sealed or restarting."""


class UnsupportedOperation(HoldfastError):
    """The source does not support the operation on this path (HTTP status 405)."""


class BadRequest(HoldfastError):
    """The source rejected the request's parameters (HTTP status 400)."""


class JsonApi:
    """A client of the migration source. headers: sent with every request. on_progress: receives each retry reason.

    Thread-safe: each thread has its own connection. Redirects are not followed, because the headers contain a token.
    """

    def __init__(
        self,
        address: str,
        headers: Mapping[str, str],
        *,
        tls: ssl.SSLContext | None = None,
        proxy_url: str = "",
        sleep: Callable[[float], None] = time.sleep,
        clock: Callable[[], float] = time.monotonic,
        on_progress: Callable[[str], None] = lambda _: None,
    ) -> None:
        place = urlsplit(address if "://" in address else f"https://{address}")
        try:
            port = place.port
        except ValueError:
            port = 0
        if place.scheme not in ("http", "https") or not place.hostname or port == 0 or place.username:
            raise LocalError(
                "the source address is invalid: use https://host:port, without a user name.", field="source"
            )
        self.address = f"{place.scheme}://{place.netloc}"
        self._base = place.path.rstrip("/")
        self._headers = dict(headers)
        self._tls = tls
        self._proxy = find_route(self.address, proxy_url).proxy
        self._sleep, self._clock, self._on_progress = sleep, clock, on_progress
        self._own = threading.local()
        self._connections: list[http.Connection] = []
        self._patience_s = FIRST_PATIENCE_S

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *exc: object) -> None:
        """Close all connections."""
        for connection in self._connections:
            connection.close()

    def __repr__(self) -> str:
        return f"<JsonApi {self.address}>"

    def get(self, path: str, *, method: str = "GET", body: Mapping[str, object] | None = None) -> tuple[int, Any]:
        """Return the status (200, 204 or 404) and the JSON of a response.

        Raises PermissionDenied, Unavailable after PATIENCE_S, or HoldfastError. No error contains the path."""
        status, response = self._send(path, method, None if body is None else json_codec.dumps(body).encode())
        return status, self._parsed(response)

    def download[T](self, path: str, consume: Callable[[IO[bytes]], T]) -> T:
        """Pass a response of any size to `consume` as a stream, and return the result. Raises as `get`, or NotFound."""
        results: list[T] = []
        self._send(path, "GET", None, lambda stream: results.append(consume(stream)))
        if not results:
            raise NotFound(f"{self.address} does not serve {path}")
        return results[-1]

    def _send(
        self, path: str, method: str, body: bytes | None, consume: Callable[[IO[bytes]], None] | None = None
    ) -> tuple[int, bytes]:
        began, pause = self._clock(), 0.25
        while True:
            status, response, asked_s = self._once(path, method, body, consume)
            if status in (200, 204, 404):
                self._patience_s = PATIENCE_S
                return status, response
            if status in (401, 403):
                raise PermissionDenied(f"the source denied the token access ({status})")
            if 300 <= status < 400:
                raise Unavailable(f"{self.address} redirects ({status}): use the address of the active node")
            if status and status not in _PASSING:
                error = {400: BadRequest, 405: UnsupportedOperation}.get(status, HoldfastError)
                raise error(f"the source returned HTTP status {status}")
            why = f"HTTP status {status}" if status else response.decode()
            if self._clock() - began > self._patience_s:
                raise Unavailable(f"the source {self.address} is unavailable: {why}")
            self._on_progress(f"waiting for the source: {why}")
            self._sleep(max(asked_s, pause * (0.5 + secrets.randbelow(1000) / 1000)))
            pause = min(pause * 2, _PAUSE_S_MAX)

    def _once(
        self, path: str, method: str, body: bytes | None, consume: Callable[[IO[bytes]], None] | None
    ) -> tuple[int, bytes, float]:
        """Return the status, the body and Retry-After in seconds; without a response, status 0 and the reason."""
        connection: http.Connection | None = getattr(self._own, "connection", None)
        if connection is None:
            connection = self._own.connection = http.Connection(self.address, tls=self._tls, proxy=self._proxy)
            self._connections.append(connection)
        limits = http.Limits(REQUEST_S_MAX, ANSWER_BYTES_MAX, SILENCE_S_MAX)
        try:
            response = connection.request(
                method, f"{self._base}{path}", limits=limits, body=body, headers=self._headers, consume=consume
            )
        except http.UntrustedCertificate as error:
            raise LocalError(f"the certificate of {self.address} is not trusted: {error}.", field="source") from None
        except http.ResponseTooLarge:
            raise HoldfastError(f"a response from the source is larger than {ANSWER_BYTES_MAX} bytes") from None
        except http.HttpError as error:
            return 0, str(error).encode(), 0.0
        wait = response.headers.get("Retry-After", "")
        return response.status, response.body, min(float(wait), PATIENCE_S) if wait.isdecimal() else 0.0

    def _parsed(self, body: bytes) -> Any:
        try:
            return json_codec.loads(body) if body.strip() else None
        except ValueError, RecursionError:
            raise HoldfastError(
                f"{self.address} did not return JSON: check that it is the source's API address"
            ) from None


def found(response: tuple[int, Any]) -> Any:
    """Return the JSON of a response. Raises NotFound for 404."""
    status, body = response
    if status == 404:
        raise NotFound("the item no longer exists in the source")
    return body
