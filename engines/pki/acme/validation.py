"""Looking whether a challenge is answered: the only place from which ACME reaches out.

A node asks the host that an identifier names, at port 80, or the DNS, and goes to nobody else: addresses are checked
after the name was looked up, and the connection is made to the address that was checked.
"""

from __future__ import annotations

import asyncio
import hashlib
import io
import ipaddress
import socket
import ssl
import urllib.parse
from collections.abc import Sequence
from dataclasses import dataclass, field
from http.client import HTTPException, HTTPResponse
from importlib import import_module
from typing import Any

from holdfast.common.tls import client_context
from holdfast.engines.pki.acme import jws
from holdfast.engines.pki.acme.problems import Problem

HTTP_PORT, HTTPS_PORT = 80, 443

STEP_S = 5.0
"""How long a host, or the DNS, has for an answer, in seconds."""

_REDIRECTS_MAX = 5
_ANSWER_BYTES_MAX = 16 * 1024
_ADDRESSES_MAX = 4

IpAddress = ipaddress.IPv4Address | ipaddress.IPv6Address

_NAT64 = ipaddress.IPv6Network("64:ff9b::/96")


@dataclass(frozen=True)
class Challenge:
    """What is looked for. host: a name or an address. answer: the key authorization. resolver: "address:port" of a DNS
    server; the machine's own when empty. allowed: the networks that hosts may be in; see `may_be_asked`."""

    kind: str
    host: str
    token: str
    answer: str = field(repr=False)
    resolver: str = ""
    allowed: Sequence[str] = ()


async def check(challenge: Challenge) -> None:
    """Raise Problem unless it is answered."""
    await (_dns_01 if challenge.kind == "dns-01" else _http_01)(challenge)


def may_be_asked(address: IpAddress, allowed: Sequence[str]) -> bool:
    """Whether a host may have this address. Where nothing is said, all may but this machine, its link, groups,
    and where clouds answer with credentials."""
    if isinstance(address, ipaddress.IPv6Address):
        if address.ipv4_mapped is not None:
            address = address.ipv4_mapped
        elif address.sixtofour is not None:
            address = address.sixtofour
        elif address in _NAT64:
            address = ipaddress.IPv4Address(int(address) & 0xFFFFFFFF)
    if allowed:
        return any(address in ipaddress.ip_network(one) for one in allowed)
    return not (
        address.is_loopback
        or address.is_link_local
        or address.is_multicast
        or address.is_unspecified
        or address.is_reserved
        or str(address) in _CLOUDS
    )


_CLOUDS = ("fd00:ec2::254", "fd20:ce::254", "100.100.100.200", "168.63.129.16")
"""Where clouds tell machines about themselves, outside of their link."""


async def _dns_01(challenge: Challenge) -> None:
    wanted = jws.encoded(hashlib.sha256(challenge.answer.encode()).digest())
    found = await (await _lookups()).texts(f"_acme-challenge.{challenge.host}", challenge.resolver, STEP_S)
    if wanted not in found:
        raise Problem("incorrectResponse", "the TXT record of _acme-challenge is not that of this challenge")


async def _http_01(challenge: Challenge) -> None:
    addresses = [one for one in await _addresses(challenge) if may_be_asked(one, challenge.allowed)]
    if not addresses:
        raise Problem("connection", "the host has no address that may be asked: see allowed_addresses in config/acme")
    failure = Problem("connection", "the host does not answer")
    for address in addresses[:_ADDRESSES_MAX]:
        try:
            async with asyncio.timeout(STEP_S):
                text = await _fetched(challenge, str(address))
        except (OSError, HTTPException, asyncio.IncompleteReadError) as error:  # TimeoutError is an OSError
            failure = Problem("connection", f"the host does not answer at port 80 ({type(error).__name__})")
            continue
        if text.rstrip() != challenge.answer.encode():
            raise Problem("incorrectResponse", "what the host answers is not the key authorization of this challenge")
        return
    raise failure


async def _addresses(challenge: Challenge) -> list[IpAddress]:
    try:
        return [ipaddress.ip_address(challenge.host)]
    except ValueError:
        pass
    try:
        if challenge.resolver:
            answers = await (await _lookups()).addresses(challenge.host, challenge.resolver, STEP_S)
            return [ipaddress.ip_address(one) for one in answers]
        loop = asyncio.get_running_loop()
        async with asyncio.timeout(STEP_S):
            found = await loop.getaddrinfo(challenge.host, None, type=socket.SOCK_STREAM)
        return [ipaddress.ip_address(one[4][0]) for one in found]
    except (OSError, UnicodeError) as error:
        raise Problem("dns", f"the host's name is not known ({type(error).__name__})") from None


async def _lookups() -> Any:
    """The module `lookups.py`."""
    return await asyncio.to_thread(import_module, f"{__package__}.lookups")


async def _fetched(challenge: Challenge, address: str) -> bytes:
    """The body of the answer, or what it leads to on the same host. Raises OSError, HTTPException and Problem."""
    path, tls = f"/.well-known/acme-challenge/{challenge.token}", False
    for _ in range(_REDIRECTS_MAX):
        answer = await _asked(challenge.host, address, path, tls=tls)
        if not 300 <= answer.status < 400:
            if answer.status != 200:
                raise Problem("unauthorized", f"the host answers with HTTP status {answer.status}")
            return answer.read(_ANSWER_BYTES_MAX)
        path, tls = _followed(challenge.host, answer.getheader("Location") or "", tls=tls)
    raise Problem("connection", "the host leads from one address to another without end")


def _followed(host: str, location: str, *, tls: bool) -> tuple[str, bool]:
    """The path that a redirect leads to. Raises Problem for one to another host or port."""
    try:
        parts = urllib.parse.urlsplit(location)
        scheme = parts.scheme or ("https" if tls else "http")
        usual = {"http": HTTP_PORT, "https": HTTPS_PORT}.get(scheme)
        same = (parts.hostname or host) == host.strip("[]") and usual is not None and parts.port in (None, usual)
    except ValueError:
        same, parts, scheme = False, urllib.parse.SplitResult("", "", "", "", ""), ""
    path = urllib.parse.urlunsplit(("", "", parts.path or "/", parts.query, ""))
    if not same or not path.startswith("/") or not path.isascii() or not path.isprintable() or " " in path:
        raise Problem("connection", "the host leads elsewhere: only http and https of the same host are followed")
    return path, scheme == "https"


class _Received:
    """What HTTPResponse reads an answer from."""

    def __init__(self, data: bytes) -> None:
        self._data = data

    def makefile(self, _mode: str) -> Any:
        return io.BytesIO(self._data)


async def _asked(host: str, address: str, path: str, *, tls: bool) -> HTTPResponse:
    context = None
    if tls:  # who a host is shall be found out, so that its certificate says nothing
        context = client_context()
        context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
    reader, writer = await asyncio.open_connection(
        address, HTTPS_PORT if tls else HTTP_PORT, ssl=context, server_hostname=host if tls else None
    )
    try:
        name = f"[{host}]" if ":" in host else host
        lines = (f"GET {path} HTTP/1.0", f"Host: {name}", "User-Agent: holdfast", "Accept: */*", "Connection: close")
        writer.write("".join(f"{line}\r\n" for line in (*lines, "")).encode())
        await writer.drain()
        received = b""
        while len(received) < _ANSWER_BYTES_MAX and (more := await reader.read(_ANSWER_BYTES_MAX)):
            received += more
    finally:
        writer.close()
    answer = HTTPResponse(_Received(received), method="GET")  # type: ignore[arg-type]
    answer.begin()
    return answer
