"""Validates ACME challenges. This is the only ACME code that opens outbound connections.

A node contacts only DNS and the identifier's host, and never through a proxy. Addresses are checked after name
resolution, and the connection goes to the checked address, which defeats DNS rebinding.
"""

import asyncio
import contextlib
import hashlib
import ipaddress
import socket
import urllib.parse
from collections.abc import Awaitable, Callable, Sequence
from dataclasses import dataclass, field
from importlib import import_module
from typing import Any

from holdfast.common import http
from holdfast.common.http import format_target
from holdfast.common.network.connect import connect_first
from holdfast.common.network.resolver import Resolved
from holdfast.common.proxy import IpAddress, is_local, unmapped
from holdfast.common.unpadded_base64 import encode_unpadded
from holdfast.core.outbound.caller import in_lane
from holdfast.core.outbound.threads import run_in_thread
from holdfast.engines.pki.acme import tls_alpn
from holdfast.engines.pki.acme.problems import Problem
from holdfast.proto.errors import Overloaded

HTTP_PORT, HTTPS_PORT = 80, 443

STEP_S = 5.0
"""The timeout of one HTTP attempt or DNS query, in seconds."""

_REDIRECTS_MAX = 5
_RESPONSE_BYTES_MAX = 16 * 1024
_ADDRESSES_MAX = 4


@dataclass(frozen=True)
class Challenge:
    """A challenge to validate. host: a DNS name or IP address. answer: the key authorization.

    resolver: the "address:port" of a DNS server, or empty for the system's.
    allowed: the networks that validation may connect to (see `is_address_allowed`).
    """

    kind: str
    host: str
    token: str
    answer: str = field(repr=False)
    resolver: str = ""
    allowed: Sequence[str] = ()


async def check(challenge: Challenge) -> None:
    """Raise Problem unless the challenge is fulfilled."""
    await {"dns-01": _dns_01, "http-01": _http_01, "tls-alpn-01": _tls_alpn_01}[challenge.kind](challenge)


def is_address_allowed(address: IpAddress, allowed: Sequence[str]) -> bool:
    """Return whether validation may connect to an address: it must be in `allowed`, if that is not empty.

    By default, only loopback, link-local, multicast, reserved and cloud metadata addresses are forbidden."""
    address = unmapped(address)
    if allowed:
        return any(address in ipaddress.ip_network(network) for network in allowed)
    return not (is_local(address) or address.is_multicast or address.is_reserved)


async def _dns_01(challenge: Challenge) -> None:
    expected = encode_unpadded(hashlib.sha256(challenge.answer.encode()).digest())
    txt_records = await (await _lookups()).texts(f"_acme-challenge.{challenge.host}", challenge.resolver, STEP_S)
    if expected not in txt_records:
        raise Problem("incorrectResponse", "the TXT record of _acme-challenge does not match this challenge")


async def _http_01(challenge: Challenge) -> None:
    text = await _ask_host(challenge, HTTP_PORT, lambda address: _fetch(challenge, address))
    if text.rstrip() != challenge.answer.encode():
        raise Problem("incorrectResponse", "the host's response is not the key authorization of this challenge")


async def _tls_alpn_01(challenge: Challenge) -> None:
    certificate = await _ask_host(
        challenge, HTTPS_PORT, lambda address: tls_alpn.fetch_certificate(address, HTTPS_PORT, challenge.host)
    )
    tls_alpn.check_certificate(certificate, challenge.host, challenge.answer)


async def _ask_host(challenge: Challenge, port: int, fetch: Callable[[str], Awaitable[bytes]]) -> bytes:
    """Return the response of the first of the host's allowed addresses that responds."""
    addresses = [
        candidate for candidate in await _addresses(challenge) if is_address_allowed(candidate, challenge.allowed)
    ]
    if not addresses:
        raise Problem(
            "connection", "the host has no address that validation may contact: check allowed_addresses in config/acme"
        )
    failure = Problem("connection", "the host does not respond")
    for address in await _reachable_first([str(each) for each in addresses[:_ADDRESSES_MAX]], port):
        try:
            async with asyncio.timeout(STEP_S):
                return await fetch(address)
        except (http.HttpError, OSError) as error:
            failure = Problem("connection", f"the host does not respond on port {port} ({http.translate(error)})")
    raise failure


async def _reachable_first(addresses: list[str], port: int) -> list[str]:
    if len(addresses) > 1:
        with contextlib.suppress(OSError), await connect_first(Resolved(addresses), port, STEP_S / 2) as stream:
            winner = stream.getpeername()[0]
            return sorted(addresses, key=lambda address: address != winner)
    return addresses


async def _addresses(challenge: Challenge) -> list[IpAddress]:
    try:
        return [ipaddress.ip_address(challenge.host)]
    except ValueError:
        pass
    try:
        if challenge.resolver:
            answers = await (await _lookups()).addresses(challenge.host, challenge.resolver, STEP_S)
            return [ipaddress.ip_address(entry) for entry in answers]
        # A remembered address would not prove control of the name. A dead name server costs a whole step.
        async with asyncio.timeout(2 * STEP_S):
            with in_lane(challenge.host):
                address_infos = await run_in_thread(socket.getaddrinfo, challenge.host, None, 0, socket.SOCK_STREAM)
        return [ipaddress.ip_address(entry[4][0]) for entry in address_infos]
    except (OSError, UnicodeError, Overloaded) as error:
        raise Problem("dns", f"the host name cannot be resolved ({type(error).__name__})") from None


async def _lookups() -> Any:
    """Import the module that makes DNS queries, without blocking the event loop."""
    return await asyncio.to_thread(import_module, f"{__package__}.lookups")


async def _fetch(challenge: Challenge, address: str) -> bytes:
    """Return the response body, following redirects on the same host. Raises HttpError and Problem."""
    path, tls = f"/.well-known/acme-challenge/{challenge.token}", False
    limits = http.Limits(STEP_S, _RESPONSE_BYTES_MAX, truncate=True)
    for _ in range(_REDIRECTS_MAX):
        response = await http.probe(
            address, HTTPS_PORT if tls else HTTP_PORT, challenge.host, path, tls=tls, limits=limits
        )
        if not 300 <= response.status < 400:
            if response.status != 200:
                raise Problem("unauthorized", f"the host returned HTTP status {response.status}")
            return response.body
        path, tls = _parse_redirect(challenge.host, response.headers.get("Location", ""), tls=tls)
    raise Problem("connection", "the host redirects too many times")


def _parse_redirect(host: str, location: str, *, tls: bool) -> tuple[str, bool]:
    """Return a redirect's path and whether it uses TLS. Raises Problem for another host or port."""
    try:
        parts = urllib.parse.urlsplit(location)
        scheme = parts.scheme or ("https" if tls else "http")
        default_port = {"http": HTTP_PORT, "https": HTTPS_PORT}.get(scheme)
        same = (
            (parts.hostname or host) == host.strip("[]")
            and default_port is not None
            and parts.port in (None, default_port)
        )
    except ValueError:
        same, parts, scheme = False, urllib.parse.SplitResult("", "", "", "", ""), ""
    path = format_target(parts)
    if not same or not path.startswith("/") or not path.isascii() or not path.isprintable() or " " in path:
        raise Problem("connection", "the host redirects elsewhere: only HTTP and HTTPS on the same host are followed")
    return path, scheme == "https"
