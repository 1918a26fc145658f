"""Each listener setting over real sockets: client addresses, TLS, Unix sockets, limits and response headers."""

import asyncio
import contextlib
import http.client
import socket
import ssl
import stat
import struct
from collections.abc import AsyncIterator
from pathlib import Path
from typing import Any

import pytest
from support.inputs.client_certificates import Authority, CertificateWithKey
from support.node.gateway import Meter
from support.node.http_wire import connect, echo

from holdfast.cluster.runtime import Runtime
from holdfast.core.request import Request, Response
from holdfast.gateways.asgi import App, Receive, Scope, Send
from holdfast.gateways.common.interceptor import Interceptor
from holdfast.gateways.http.connection import HEAD_TIMEOUT_S
from holdfast.gateways.http.settings import ListenerSettings, find_problems
from holdfast.gateways.listener import Gateways, Listener
from holdfast.gateways.listener_rules import apply_rules
from holdfast.gateways.vault.gateway import VaultGateway

GET = b"GET / HTTP/1.0\r\n\r\n"
PROXY_V1 = b"PROXY TCP4 192.0.2.7 192.0.2.1 1234 8200\r\n"
V2 = b"\r\n\r\n\0\r\nQUIT\n"
PROXY_V2 = V2 + b"\x21\x21\0\x28" + socket.inet_pton(socket.AF_INET6, "2001:db8::7") * 2 + bytes(4) + b"\4\0\1x"


def write_files(held: CertificateWithKey, path: Path) -> Path:
    path.write_text("".join(held.chain) + held.key_pem)
    return path


@contextlib.asynccontextmanager
async def listen(folder: Path, app: App = echo, **settings: Any) -> AsyncIterator[Listener]:
    pem = write_files(Authority().issue("localhost"), folder / "server.pem")
    listener_settings = ListenerSettings(**{"bind": "", **settings})
    address = Path(path) if (path := listener_settings.socket_path) else ("127.0.0.1", 0)
    listener = Listener(app, address=address, cert_file=pem, key_file=pem, settings=listener_settings)
    await listener.start()
    try:
        async with asyncio.timeout(60):
            yield listener
    finally:
        await listener.stop()


def client_context(certificate: Path | None = None, **attributes: Any) -> ssl.SSLContext:
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
    for name, value in attributes.items():
        setattr(context, name, value)
    if certificate is not None:
        context.load_cert_chain(certificate)
    return context


async def fetch(
    listener: Listener, request: bytes = GET, tls: ssl.SSLContext | None = None, before: bytes = b""
) -> bytes:
    """Return the response, or nothing if the connection fails. before: sent ahead of the TLS handshake."""

    def exchange() -> bytes:
        link = socket.socket() if tls is None else tls.wrap_socket(socket.socket(), do_handshake_on_connect=False)
        with contextlib.suppress(OSError), link:
            link.settimeout(30)
            link.connect(("127.0.0.1", listener.port))
            socket.socket.sendall(link, before)
            link.sendall(request)
            return b"".join(iter(lambda: link.recv(65536), b""))
        return b""

    return await asyncio.to_thread(exchange)


@pytest.mark.parametrize(
    ("behavior", "authorized", "header", "client"),
    [
        ("use_always", (), PROXY_V1, b"192.0.2.7"),
        ("use_always", (), b"", b"127.0.0.1"),
        ("use_always", (), b"PROXY UNKNOWN\r\n", b"127.0.0.1"),
        ("use_always", (), V2 + b"\x20\0\0\0", b"127.0.0.1"),
        ("use_always", (), b"PROXY TCP4 192.0.2.777 192.0.2.1 1 1\r\n", None),
        ("use_always", (), V2 + b"\x21\x11\0\1x", None),
        ("allow_authorized", ("127.0.0.0/8",), PROXY_V2, b"2001:db8::7"),
        ("allow_authorized", ("10.0.0.1",), PROXY_V2, b"127.0.0.1"),
        ("deny_unauthorized", ("127.0.0.1",), PROXY_V1, b"192.0.2.7"),
        ("deny_unauthorized", ("10.0.0.1",), PROXY_V1, None),
        ("deny_unauthorized", ("10.0.0.1",), b"", None),
        (None, ("127.0.0.1",), PROXY_V1, None),
    ],
)
async def test_proxy_protocol_header_requires_trusted_address(
    tmp_path: Path, behavior: str | None, authorized: tuple[str, ...], header: bytes, client: bytes | None
) -> None:
    async with listen(tmp_path, proxy_protocol_behavior=behavior, proxy_protocol_authorized_addrs=authorized) as port:
        response = await fetch(port, tls=client_context(), before=header)
    assert response.endswith(b"\n%b GET / " % client) if client else not response


async def test_proxy_protocol_header_may_be_fragmented_and_is_parsed_once() -> None:
    async with connect(proxy_protocol_behavior="use_always") as wire:
        await wire.send(PROXY_V2 + GET, 1)
        assert wire.take().endswith(b"2001:db8::7 GET / ")
    async with connect(proxy_protocol_behavior="use_always") as wire:
        await wire.send(PROXY_V2 + PROXY_V1 + GET)
        assert b" 400 " in wire.take()


STRICT = {"x_forwarded_for_reject_not_authorized": True, "x_forwarded_for_reject_not_present": True}
LENIENT = dict.fromkeys(STRICT, False)


@pytest.mark.parametrize(
    ("authorized", "settings", "values", "expected"),
    [
        ((), STRICT, ["192.0.2.7"], "127.0.0.1 GET"),
        (("127.0.0.1",), STRICT, ["10.9.9.9, 192.0.2.7"], "192.0.2.7 GET"),
        (("127.0.0.1",), STRICT, ["10.9.9.9", "192.0.2.7:4711"], "192.0.2.7 GET"),
        (("127.0.0.1",), STRICT, ["[::FFFF:192.0.2.7]:4711"], "192.0.2.7 GET"),
        (("127.0.0.1",), STRICT, ['fe80::1%"zone'], "fe80::1 GET"),
        (("127.0.0.1",), {"x_forwarded_for_hop_skips": 1}, ["10.9.9.9, 192.0.2.7", "10.0.0.1"], "192.0.2.7 GET"),
        (("127.0.0.1",), {**STRICT, "x_forwarded_for_hop_skips": 1}, ["192.0.2.7"], "hops to skip"),
        (("127.0.0.1",), {**LENIENT, "x_forwarded_for_hop_skips": 1}, ["192.0.2.7"], "127.0.0.1 GET"),
        (("127.0.0.1",), LENIENT, ["unknown"], "not an IP address"),
        (("127.0.0.1",), STRICT, [], "missing x-forwarded-for"),
        (("127.0.0.1",), LENIENT, [], "127.0.0.1 GET"),
        (("10.0.0.0/8", "::1"), STRICT, ["192.0.2.7"], "not authorized"),
        (("10.0.0.0/8", "::1"), LENIENT, ["192.0.2.7"], "127.0.0.1 GET"),
    ],
)
async def test_x_forwarded_for_requires_trusted_address(
    authorized: tuple[str, ...], settings: dict[str, Any], values: list[str], expected: str
) -> None:
    app = apply_rules(echo, ListenerSettings(bind="", x_forwarded_for_authorized_addrs=authorized, **settings))
    headers = "".join(f"X-Forwarded-For: {value}\r\n" for value in values)
    async with connect(app) as wire:
        await wire.send(f"GET / HTTP/1.0\r\n{headers}\r\n".encode())
        assert expected in wire.take().decode()


@pytest.mark.parametrize(
    ("settings", "plain", "encrypted"),
    [
        ({}, b"Client sent an HTTP request to an HTTPS server", True),
        ({"tls_disable": True}, b" 200 OK", False),
        ({"tls_optional": True}, b" 200 OK", True),
    ],
)
async def test_a_port_serves_only_the_configured_schemes(
    tmp_path: Path, settings: dict[str, Any], plain: bytes, encrypted: bool
) -> None:
    async with listen(tmp_path, **settings) as port:
        assert plain in await fetch(port)
        assert (b" 200 OK" in await fetch(port, tls=client_context())) is encrypted


async def test_tls_versions_and_cipher_suites_are_enforced(tmp_path: Path) -> None:
    old = client_context(maximum_version=ssl.TLSVersion.TLSv1_2)
    new = client_context(minimum_version=ssl.TLSVersion.TLSv1_3)
    old.set_ciphers("ECDHE-ECDSA-AES128-GCM-SHA256")
    for settings, expected in (
        ({}, [True, True]),
        ({"tls_min_version": "tls13"}, [False, True]),
        ({"tls_max_version": "tls12"}, [True, False]),
        ({"tls_cipher_suites": ("TLS_ECDHE_ECDSA_WITH_AES_256_GCM_SHA384",)}, [False, True]),
    ):
        async with listen(tmp_path, **settings) as port:
            assert [bool(await fetch(port, tls=context)) for context in (old, new)] == expected, settings


async def send_certificates(scope: Scope, receive: Receive, send: Send) -> None:
    await send({"type": "http.response.start", "status": 200, "headers": []})
    await send(
        {"type": "http.response.body", "body": "".join(scope["extensions"]["tls"]["client_cert_chain"]).encode()}
    )


@pytest.mark.parametrize("version", [ssl.TLSVersion.TLSv1_2, ssl.TLSVersion.TLSv1_3])
async def test_any_client_certificate_completes_the_handshake_and_is_passed_on(tmp_path: Path, version: int) -> None:
    intermediate = Authority("Intermediate", above=Authority())
    async with listen(tmp_path, send_certificates) as port:
        for held in (intermediate.issue(), intermediate.issue(days=-1), Authority().held):
            context = client_context(write_files(held, tmp_path / "client.pem"), maximum_version=version)
            assert (await fetch(port, tls=context)).endswith(b"\r\n\r\n" + "".join(held.chain).encode())
    async with listen(tmp_path, send_certificates, tls_disable_client_certs=True) as port:
        assert (await fetch(port, tls=context)).endswith(b"\r\n\r\n")


async def test_a_listener_can_require_a_client_certificate_from_its_cas(tmp_path: Path) -> None:
    authority = Authority()
    (ca_file := tmp_path / "ca.pem").write_text(authority.pem)
    async with listen(tmp_path, tls_require_and_verify_client_cert=True, tls_client_ca_file=str(ca_file)) as port:
        assert not await fetch(port, tls=client_context())
        for held, served in (
            (authority.issue(), True),
            (Authority().issue(), False),
            (authority.issue(days=-1), False),
        ):
            assert bool(await fetch(port, tls=client_context(write_files(held, tmp_path / "client.pem")))) is served


@pytest.mark.parametrize("chunk_bytes", [3, 1000, 100_000])
async def test_tls_records_are_decrypted_however_they_are_split(tmp_path: Path, chunk_bytes: int) -> None:
    incoming, outgoing = ssl.MemoryBIO(), ssl.MemoryBIO()
    client, body = client_context().wrap_bio(incoming, outgoing), b"x" * 20 * min(chunk_bytes, 5000)
    async with listen(tmp_path) as port, connect() as wire:
        wire.connection.server.tls_context = port._server.tls_context
        with contextlib.suppress(ssl.SSLWantReadError):
            client.do_handshake()
        await wire.send(outgoing.read())
        while not wire.output:  # noqa: ASYNC110 - the handshake runs in a thread
            await asyncio.sleep(0)
        incoming.write(wire.take())
        client.write(b"POST / HTTP/1.0\r\nContent-Length: %d\r\n\r\n" % len(body))
        client.write(body)
        stream = outgoing.read()
        while stream:
            stream = stream[await wire.send(stream, chunk_bytes) :]
            await asyncio.sleep(0)
        while not wire.ended:  # noqa: ASYNC110
            await asyncio.sleep(0)
        incoming.write(wire.take())
        assert b"".join(iter(lambda: client.read(65536), b"")).endswith(b"POST / " + body)


async def test_a_corrupt_tls_record_ends_only_its_own_connection(tmp_path: Path) -> None:
    def corrupt() -> bytes:
        with client_context().wrap_socket(socket.create_connection(("127.0.0.1", port.port), 30)) as link:
            socket.socket.sendall(link, struct.pack(">BHH", 23, 0x0303, 40) + bytes(40))
            try:
                return link.recv(1)
            except ConnectionResetError:
                return b""

    async with listen(tmp_path) as port:
        assert await asyncio.to_thread(corrupt) == b""
        assert b"HTTP" not in await fetch(port, b"\x16\3\1\0\4junk")
        assert await fetch(port, tls=client_context())


async def test_a_unix_socket_is_private_replaces_only_a_stale_file_and_is_removed(tmp_path_factory) -> None:
    folder = tmp_path_factory.mktemp("u")  # the path of a socket must be short
    path = folder / "socket"
    with socket.socket(socket.AF_UNIX) as stale:
        stale.bind(str(path))
    async with listen(folder, bind=f"unix:{path}"):
        assert stat.S_IMODE(path.stat().st_mode) == 0o600
        with pytest.raises(OSError, match="in use"):
            await listen(folder, bind=f"unix:{path}").__aenter__()
        reader, writer = await asyncio.open_unix_connection(path)
        writer.write(GET)
        assert (await reader.read()).endswith(b"unix GET / ")
        writer.close()
    assert not path.exists()
    async with listen(folder, bind=f"unix:{path}", socket_mode="660"):
        assert stat.S_IMODE(path.stat().st_mode) == 0o660


async def test_a_paused_listener_leaves_new_connections_waiting_until_it_resumes(tmp_path: Path) -> None:
    async with listen(tmp_path, tls_disable=True) as port:
        await port.pause()
        waiting = asyncio.create_task(fetch(port))
        await asyncio.wait({waiting}, timeout=0.1)
        assert not waiting.done()
        await port.resume()
        assert await waiting


@pytest.mark.parametrize("reason", ["pause", "shutdown"])
async def test_an_idle_http1_connection_is_closed_only_with_its_next_response(reason: str, tmp_path: Path) -> None:
    async with listen(tmp_path, tls_disable=True) as port:
        with contextlib.closing(http.client.HTTPConnection("127.0.0.1", port.port, timeout=30)) as connection:

            def is_last_response() -> bool:
                connection.request("GET", "/")
                with connection.getresponse() as response:
                    assert response.read()
                    return response.will_close

            assert not await asyncio.to_thread(is_last_response)
            if reason == "pause":
                await port.pause()
            else:
                port.set_keep_alive(False)
            assert await asyncio.to_thread(is_last_response)


async def test_request_limits_and_custom_headers_apply() -> None:
    async def handle(request: Request) -> Response:
        return Response(data={"timeout_s": request.timeout_s})

    gateway = VaultGateway(Interceptor(meter=Meter(), runtime=Runtime(on_fatal=pytest.fail)), handle, None, None, str)
    headers = {"default": {"X-A": ("1", "2"), "X-B": ("default",)}, "4xx": {"X-B": ("class",)}, "413": {"X-A": ("3",)}}
    settings = ListenerSettings(
        bind="", max_request_size=10, max_request_duration="2s", custom_response_headers=headers
    )
    for body, expected in (
        (b'{"a":"bc"}', (b" 200 ", b'"timeout_s":2', b"x-a: 1; 2\r\nx-b: default")),
        (b'{"a":"bcd"}', (b" 413 ", b"max_request_size", b"x-a: 3\r\nx-b: class")),
    ):
        async with connect(apply_rules(Gateways(grpc=echo, vault=gateway, azure=echo, aws=echo), settings)) as wire:
            await wire.send(b"POST /v1/a HTTP/1.0\r\nContent-Length: %d\r\n\r\n%b" % (len(body), body))
            output = wire.take()
            assert all(part in output for part in expected), output


@pytest.mark.parametrize(
    ("settings", "field"),
    [
        ({"tls_optional": True}, "tls_optional"),
        ({"tls_min_version": "tls13", "tls_max_version": "tls12"}, "tls_max_version"),
        ({"tls_cipher_suites": ("TLS_RSA_WITH_AES_128_CBC_SHA",)}, "tls_cipher_suites"),
        ({"tls_require_and_verify_client_cert": True}, "tls_require_and_verify_client_cert"),
        ({"x_forwarded_for_authorized_addrs": ("balancer",)}, "x_forwarded_for_authorized_addrs"),
        ({"proxy_protocol_behavior": "deny_unauthorized"}, "proxy_protocol_authorized_addrs"),
        ({"bind": "unix:/a", "x_forwarded_for_authorized_addrs": ("::1",)}, "x_forwarded_for_authorized_addrs"),
        ({"bind": "unix:/a", "socket_mode": "rw"}, "socket_mode"),
        ({"max_request_size": "large"}, "max_request_size"),
        ({"custom_response_headers": {"default": {"A": ("b\r\n",)}}}, "custom_response_headers.default.A"),
        ({"custom_response_headers": {"200": {"X-Vault-A": ("b",)}}}, "custom_response_headers.200.X-Vault-A"),
    ],
)
def test_an_invalid_setting_is_reported(settings: dict[str, Any], field: str) -> None:
    assert [name for name, _ in find_problems(ListenerSettings(**{"bind": "a:1", **settings}))] == [field]


@pytest.mark.parametrize("sent", [b"", b"\r\n", b"PRI * HTTP/2"])
async def test_a_tls_connection_that_sends_no_request_expires(tmp_path: Path, sent: bytes) -> None:
    incoming, outgoing = ssl.MemoryBIO(), ssl.MemoryBIO()
    client = client_context().wrap_bio(incoming, outgoing)
    async with listen(tmp_path) as port, connect() as wire:
        wire.connection.server.tls_context = port._server.tls_context
        with contextlib.suppress(ssl.SSLWantReadError):
            client.do_handshake()
        await wire.send(outgoing.read())
        while not wire.output:  # noqa: ASYNC110 - the handshake runs in a thread
            await asyncio.sleep(0)
        incoming.write(wire.take())
        client.do_handshake()
        client.write(sent)
        await wire.send(outgoing.read())
        while wire.connection.scheme != "https":  # noqa: ASYNC110
            await asyncio.sleep(0)
        wire.connection.check_deadlines(asyncio.get_running_loop().time() + HEAD_TIMEOUT_S)
        assert wire.ended
