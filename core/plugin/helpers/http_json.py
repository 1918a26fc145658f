"""JSON over HTTPS with a server that a mount's configuration names, bounded in time and size.

A node goes to that address and nowhere else: no proxy, and no redirect. These functions block.
"""

from __future__ import annotations

import functools
import json
import socket
import ssl
import urllib.parse
from collections.abc import Container, Mapping
from dataclasses import dataclass, field
from http.client import HTTPConnection, HTTPException, HTTPSConnection
from typing import Any

from holdfast.common.tls import client_context, describe_failure, tls_reason
from holdfast.core.plugin.acting import Deadline, NothingDone
from holdfast.proto.errors import FailedPrecondition, HoldfastError, InvalidArgument, Unavailable

LOOPBACK = ("127.0.0.1", "::1", "localhost")

BYTES_MAX = 1024 * 1024
"""Of an answer."""

STEP_S = 10.0
"""How long a server may be silent, in seconds."""


def split(url: str, field: str) -> urllib.parse.SplitResult:
    """The parts of a URL. Raises InvalidArgument."""
    try:
        parts = urllib.parse.urlsplit(url)
        parts.port  # noqa: B018  (raises for one that is none)
    except ValueError:
        raise InvalidArgument(f"{field} is no URL", field=field) from None
    return parts


def check_url(url: str, field: str) -> str:
    """A URL whose answers can be trusted: with TLS, or of this machine. Raises InvalidArgument."""
    parts = split(url, field)
    if parts.scheme == "https" and parts.hostname:
        return url
    if parts.scheme == "http" and parts.hostname in LOOPBACK:
        return url
    raise InvalidArgument(
        f"{field} must begin with https://: whoever is between could answer in its place", field=field
    )


@functools.lru_cache(maxsize=64)
def _trust(ca_pem: str) -> ssl.SSLContext:
    return client_context(cadata=ca_pem or None)


def trust_of(ca_pem: str, field: str) -> ssl.SSLContext:
    """Whom to trust; the system's authorities when none are given. Raises InvalidArgument."""
    try:
        return _trust(ca_pem)
    except (ssl.SSLError, ValueError):
        raise InvalidArgument(f"{field} holds no certificate in PEM", field=field) from None


def quoted(*segments: str) -> str:
    """A path of these segments, whatever they hold."""
    return "".join(f"/{urllib.parse.quote(segment, safe='')}" for segment in segments)


@dataclass(frozen=True)
class Answer:
    """What a server said. data: JSON; None for no content."""

    status: int
    data: Any = field(repr=False)


class Refused(NothingDone):
    """By a server, with an HTTP status."""

    def __init__(self, status: int, error: HoldfastError) -> None:
        super().__init__(error)
        self.status = status


@dataclass(frozen=True)
class Server:
    """Who is asked. name: how errors call it. headers: of every request; they may say who asks."""

    name: str
    url: str
    ca_pem: str = field(default="", repr=False)
    headers: Mapping[str, str] = field(default_factory=dict, repr=False)

    def ask(
        self,
        method: str,
        path: str,
        body: Any = None,
        *,
        until: Deadline,
        taken: Container[int] = (),
        content_type: str = "application/json",
    ) -> Answer:
        """What a request is answered with. path: below the URL, quoted. body: JSON; text goes as it is.

        taken: the statuses that are an answer beside those of success. Others are refusals: those of 400 to 499 say
        that nothing was done, and raise NothingDone, as a server that cannot be reached does; for the rest, nobody
        knows, and it is Unavailable. No error quotes what was sent or answered."""
        sent = body if isinstance(body, str) else json.dumps(body)
        headers = {"Accept": "application/json", **self.headers, "Connection": "close"}
        if body is not None:
            headers["Content-Type"] = content_type
        connection = self._connected(until)
        try:
            until.remaining_s()  # a node that stood still sends nothing late
            connection.request(
                method,
                f"{urllib.parse.urlsplit(self.url).path.rstrip('/')}{path}",
                None if body is None else sent.encode(),
                headers,
            )
            answer = connection.getresponse()
            status, text = answer.status, answer.read(BYTES_MAX)
        except (OSError, HTTPException) as error:
            raise Unavailable(f"{self.name} did not answer ({describe_failure(error)}): see that it works") from None
        finally:
            connection.close()
        if not 200 <= status < 300 and status not in taken:
            raise self._refusal(status)
        try:
            return Answer(status, json.loads(text) if text.strip() else None)
        except (ValueError, RecursionError):
            if status in taken:
                return Answer(status, None)
            raise Unavailable(f"{self.name} answers with something that is no JSON: see its address") from None

    def _connected(self, until: Deadline) -> HTTPConnection:
        parts = urllib.parse.urlsplit(self.url)
        left_s = min(STEP_S, until.remaining_s())
        host = parts.hostname or ""
        connection = (
            HTTPSConnection(host, parts.port, timeout=left_s, context=trust_of(self.ca_pem, "ca"))
            if parts.scheme == "https"
            else HTTPConnection(host, parts.port, timeout=left_s)
        )
        try:
            connection.connect()
        except ssl.SSLCertVerificationError as error:
            problem = f"has a certificate that is not trusted ({tls_reason(error)})"
            raise NothingDone(Unavailable(f"{self.name} {problem}: see the configuration")) from None
        except (OSError, HTTPException) as error:
            kind = "its name is not known" if isinstance(error, socket.gaierror) else describe_failure(error)
            raise NothingDone(
                Unavailable(f"{self.name} cannot be reached ({kind}): see its address, and that it runs")
            ) from None
        return connection

    def _refusal(self, status: int) -> Exception:
        if status in (401, 403):
            return Refused(
                status,
                FailedPrecondition(
                    f"{self.name} does not let this mount do it (HTTP status {status}): see the account in its"
                    " configuration"
                ),
            )
        if status == 429 or status >= 500 or status < 400:
            return Unavailable(f"{self.name} answers with HTTP status {status}: try again later")
        return Refused(
            status,
            FailedPrecondition(f"{self.name} refuses what the role asks for (HTTP status {status}): see the role"),
        )
