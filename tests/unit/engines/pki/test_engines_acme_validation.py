"""ACME challenge validation: allowed addresses and accepted responses."""

import asyncio
import hashlib
import ipaddress
import ssl
import threading
from collections.abc import Iterator
from datetime import UTC, datetime
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from typing import Any

import pytest
from cryptography import x509
from cryptography.hazmat.primitives import hashes
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.hazmat.primitives.serialization import Encoding, NoEncryption, PrivateFormat
from support.clients.acme_client import b64
from support.fakes.dns_server import DnsServer

from holdfast.engines.pki.acme import validation
from holdfast.engines.pki.acme.problems import Problem
from holdfast.engines.pki.acme.validation import Challenge, check, is_address_allowed

LOOPBACK = ("127.0.0.0/8",)


class Host(ThreadingHTTPServer):
    """answers: the status, body and redirect location for each path."""

    def __init__(self) -> None:
        self.answers: dict[str, tuple[int, bytes, str]] = {}
        self.asked: list[tuple[str, str]] = []
        super().__init__(("127.0.0.1", 0), _Handler)


class _Handler(BaseHTTPRequestHandler):
    server: Host

    def do_GET(self) -> None:
        self.server.asked.append((self.headers["Host"], self.path))
        status, body, location = self.server.answers.get(self.path, (404, b"", ""))
        self.send_response(status if self.request_version == "HTTP/1.1" else 426)  # as Envoy does
        if location:
            self.send_header("Location", location)
        self.end_headers()
        self.wfile.write(body)

    def log_message(self, *_: object) -> None:
        pass


@pytest.fixture
def host(monkeypatch: pytest.MonkeyPatch) -> Iterator[Host]:
    with Host() as server:
        monkeypatch.setattr(validation, "HTTP_PORT", server.server_port)
        threading.Thread(target=server.serve_forever, args=(0.05,), daemon=True).start()
        yield server
        server.shutdown()


@pytest.fixture
def names() -> Iterator[DnsServer]:
    with DnsServer() as server:
        server.records["www.example.com", "A"].append("127.0.0.1")
        yield server


def challenge(names: DnsServer, kind: str = "http-01", allowed: tuple[str, ...] = LOOPBACK) -> Challenge:
    return Challenge(kind, "www.example.com", "token", "token.thumbprint", names.address, allowed)


PATH = "/.well-known/acme-challenge/token"


async def test_http_challenge_uses_hostname_and_follows_redirect(host: Host, names: DnsServer) -> None:
    host.answers[PATH] = 200, b"token.thumbprint\n", ""
    await check(challenge(names))
    assert host.asked == [("www.example.com", PATH)]
    host.answers[PATH] = 301, b"", "/elsewhere?a=1"
    host.answers["/elsewhere?a=1"] = 200, b"token.thumbprint", ""
    await check(challenge(names))


@pytest.mark.parametrize(
    ("answer", "kind"),
    [
        ((200, b"token.another", ""), "incorrectResponse"),
        ((200, b"", ""), "incorrectResponse"),
        ((200, b"x" * 100_000, ""), "incorrectResponse"),
        ((404, b"token.thumbprint", ""), "unauthorized"),
        ((302, b"", "http://elsewhere.example.com/"), "connection"),
        ((302, b"", "http://www.example.com:22/"), "connection"),
        ((302, b"", "ftp://www.example.com/"), "connection"),
        ((302, b"", PATH), "connection"),
        ((302, b"", "http://[x/"), "connection"),
    ],
)
async def test_wrong_challenge_response_fails_without_echo(
    host: Host, names: DnsServer, answer: tuple[int, bytes, str], kind: str
) -> None:
    host.answers[PATH] = answer
    with pytest.raises(Problem) as refused:
        await check(challenge(names))
    assert refused.value.kind == kind
    assert "token" not in refused.value.detail


async def test_disallowed_address_is_not_contacted(host: Host, names: DnsServer) -> None:
    with pytest.raises(Problem, match="allowed_addresses"):
        await check(challenge(names, allowed=()))
    assert not host.asked
    with pytest.raises(Problem, match="cannot be resolved"):
        await check(Challenge("http-01", "none.example.com", "token", "answer", names.address, LOOPBACK))


async def test_dns_challenge_checks_key_authorization_hash(names: DnsServer) -> None:
    asked = challenge(names, "dns-01", ())
    with pytest.raises(Problem, match=r"TXT record .* cannot be resolved"):
        await check(asked)
    record = names.records["_acme-challenge.www.example.com", "TXT"]
    record.append('"of another order"')
    with pytest.raises(Problem, match="does not match this challenge"):
        await check(asked)
    record.append(f'"{b64(hashlib.sha256(b"token.thumbprint").digest())}"')
    await check(asked)


@pytest.mark.parametrize(
    ("address", "allowed", "expected"),
    [
        ("192.0.2.1", (), True),
        ("10.1.2.3", (), True),
        ("fd12::1", (), True),
        ("127.0.0.1", (), False),
        ("::1", (), False),
        ("::ffff:127.0.0.1", (), False),
        ("169.254.169.254", (), False),
        ("64:ff9b::a9fe:a9fe", (), False),
        ("2002:7f00:1::", (), False),
        ("fe80::1", (), False),
        ("fd00:ec2::254", (), False),
        ("0.0.0.0", (), False),
        ("224.0.0.1", (), False),
        ("240.0.0.1", (), False),
        ("10.1.2.3", ("10.0.0.0/8",), True),
        ("192.0.2.1", ("10.0.0.0/8",), False),
        ("127.0.0.1", ("127.0.0.0/8", "fd12::/64"), True),
        ("::ffff:10.0.0.1", ("10.0.0.0/8",), True),
    ],
)
def test_allowed_validation_addresses(address: str, allowed: tuple[str, ...], expected: bool) -> None:
    assert is_address_allowed(ipaddress.ip_address(address), allowed) is expected


def alpn_context(
    file: Path,
    *,
    hosts: str = "WWW.example.com",
    answer: bytes = b"token.thumbprint",
    critical: bool = True,
    protocol: str = "acme-tls/1",
    oid: str = "1.3.6.1.5.5.7.1.31",
) -> ssl.SSLContext:
    key = ec.generate_private_key(ec.SECP256R1())
    name = x509.Name.from_rfc4514_string("CN=challenge")
    identifier = x509.UnrecognizedExtension(x509.ObjectIdentifier(oid), b"\x04\x20" + hashlib.sha256(answer).digest())
    certificate = (
        x509.CertificateBuilder(name, name, key.public_key(), 1, datetime.now(UTC), datetime.now(UTC))
        .add_extension(x509.SubjectAlternativeName(map(x509.DNSName, hosts.split())), critical=False)
        .add_extension(identifier, critical=critical)
        .sign(key, hashes.SHA256())
    )
    private = key.private_bytes(Encoding.PEM, PrivateFormat.PKCS8, NoEncryption())
    file.write_bytes(certificate.public_bytes(Encoding.PEM) + private)
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(file)
    context.set_alpn_protocols([protocol])
    return context


@pytest.mark.parametrize(
    ("change", "problem"),
    [
        ({}, ""),
        ({"hosts": "api.example.com"}, "no other"),
        ({"hosts": "www.example.com api.example.com"}, "no other"),
        ({"answer": b"token.other"}, "match this challenge"),
        ({"critical": False}, "critical"),
        ({"oid": "1.2.3"}, "lacks"),
        ({"protocol": "h2"}, "negotiate"),
    ],
)
async def test_tls_alpn_challenge_needs_the_exact_certificate(
    names: DnsServer, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, change: dict[str, Any], problem: str
) -> None:
    context = alpn_context(tmp_path / "host.pem", **change)
    async with await asyncio.start_server(
        lambda _, writer: writer.transport.abort(), "127.0.0.1", 0, ssl=context
    ) as server:
        monkeypatch.setattr(validation, "HTTPS_PORT", server.sockets[0].getsockname()[1])
        with pytest.raises(Problem, match="allowed_addresses"):
            await check(challenge(names, "tls-alpn-01", allowed=()))
        if problem:
            with pytest.raises(Problem, match=problem):
                await check(challenge(names, "tls-alpn-01"))
        else:
            await check(challenge(names, "tls-alpn-01"))
