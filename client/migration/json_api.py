"""Reading a JSON API over HTTP that may be slow, busy or away for a while: connections that are kept, and patience."""

from __future__ import annotations

import http.client
import secrets
import ssl
import threading
import time
from collections.abc import Callable, Mapping
from typing import Any, Self
from urllib.parse import urlsplit

from holdfast.client.local_errors import LocalError
from holdfast.common import json_codec
from holdfast.proto.errors import HoldfastError, NotFound, PermissionDenied, Unavailable

ANSWER_BYTES_MAX = 64 * 1024 * 1024
SILENCE_S_MAX = 60.0
PATIENCE_S = 300.0
"""How long a request is repeated, once the source has answered one."""

FIRST_PATIENCE_S = 5.0
"""How long the first one is: its address may be wrong."""

_PAUSE_S_MAX = 30.0

_PASSING = frozenset({408, 412, 425, 429, 472, 473, 502, 503, 504})
"""Statuses after which a request may succeed later: there are too many, or a server is behind, sealed or restarting."""


class JsonApi:
    """address: `https://host:port`, or http. headers: sent with every request; never shown. told: called with why a
    request has to wait.

    Threads may share it; each has a connection of its own. A redirect is not followed: headers hold a token.
    """

    def __init__(
        self,
        address: str,
        headers: Mapping[str, str],
        *,
        tls: ssl.SSLContext | None = None,
        sleep: Callable[[float], None] = time.sleep,
        clock: Callable[[], float] = time.monotonic,
        told: Callable[[str], None] = lambda _: None,
    ) -> None:
        place = urlsplit(address if "://" in address else f"https://{address}")
        try:
            port = place.port
        except ValueError:
            port = 0
        if place.scheme not in ("http", "https") or not place.hostname or port == 0 or place.username:
            raise LocalError(
                "the address of the source is none: write https://host:port, without a user.", field="source"
            )
        self.address = f"{place.scheme}://{place.netloc}"
        self._host, self._port, self._secure = place.hostname, port, place.scheme == "https"
        self._base = place.path.rstrip("/")
        self._headers = dict(headers)
        self._tls = tls
        self._sleep, self._clock, self._told = sleep, clock, told
        self._own = threading.local()
        self._connections: list[http.client.HTTPConnection] = []
        self._patience_s = FIRST_PATIENCE_S

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *exc: object) -> None:
        """End all connections."""
        for connection in self._connections:
            connection.close()

    def __repr__(self) -> str:
        return f"<JsonApi {self.address}>"

    def get(self, path: str, *, method: str = "GET") -> tuple[int, Any]:
        """The status and the JSON of an answer: 200 or 404. Raises PermissionDenied, Unavailable after PATIENCE_S, and
        HoldfastError for anything else; none repeats the path."""
        began, pause = self._clock(), 0.25
        while True:
            status, answer, asked_s = self._once(path, method)
            if status in (200, 204, 404):
                self._patience_s = PATIENCE_S
                return status, self._parsed(answer)
            if status in (401, 403):
                raise PermissionDenied(f"the source refuses this to the token ({status})")
            if 300 <= status < 400:
                raise Unavailable(f"{self.address} redirects ({status}): name the address of the node that serves")
            if status and status not in _PASSING:
                raise HoldfastError(f"the source answered {status}")
            why = f"it answers {status}" if status else answer.decode()
            if self._clock() - began > self._patience_s:
                raise Unavailable(f"the source {self.address} does not serve: {why}")
            self._told(f"waiting for the source: {why}")
            self._sleep(max(asked_s, pause * (0.5 + secrets.randbelow(1000) / 1000)))
            pause = min(pause * 2, _PAUSE_S_MAX)

    def _once(self, path: str, method: str) -> tuple[int, bytes, float]:
        """Status, body, and for how many seconds the server asks to be left alone; status 0 and why, without one."""
        connection: http.client.HTTPConnection | None = getattr(self._own, "connection", None)
        if connection is None:
            connection = self._own.connection = self._connect()
            self._connections.append(connection)
        try:
            connection.request(method, f"{self._base}{path}", headers=self._headers)
            response = connection.getresponse()
            body = response.read(ANSWER_BYTES_MAX + 1)
        except ssl.SSLCertVerificationError as problem:
            raise LocalError(
                f"the certificate of {self.address} is not trusted: {problem.verify_message}.", field="source"
            ) from None
        except (OSError, http.client.HTTPException) as problem:
            connection.close()
            return 0, (getattr(problem, "strerror", None) or type(problem).__name__).encode(), 0.0
        if len(body) > ANSWER_BYTES_MAX:
            connection.close()
            raise HoldfastError(f"an answer of the source is larger than {ANSWER_BYTES_MAX} bytes")
        wait = response.headers.get("Retry-After", "")
        return response.status, body, min(float(wait), PATIENCE_S) if wait.isdecimal() else 0.0

    def _connect(self) -> http.client.HTTPConnection:
        if self._secure:
            return http.client.HTTPSConnection(self._host, self._port, timeout=SILENCE_S_MAX, context=self._tls)
        return http.client.HTTPConnection(self._host, self._port, timeout=SILENCE_S_MAX)

    def _parsed(self, body: bytes) -> Any:
        try:
            return json_codec.loads(body) if body.strip() else None
        except (ValueError, RecursionError):
            raise HoldfastError(f"{self.address} does not answer with JSON: is it the API of the source?") from None


def found(answer: tuple[int, Any]) -> Any:
    """The JSON of an answer. Raises NotFound for 404."""
    status, body = answer
    if status == 404:
        raise NotFound("the source has it no more")
    return body
