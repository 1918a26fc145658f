"""The outbound HTTP client's limits, errors and proxy support, against scripted servers on loopback."""

import contextlib
import io
import os
import socket
import ssl
import subprocess
import sys
import threading
from collections.abc import Callable, Iterator
from pathlib import Path
from unittest import mock
from urllib.parse import urlsplit

import pytest
from support.network.tls_clients import cases

from holdfast.auth.common.http_client import fetch
from holdfast.common import http, proxy
from holdfast.common.http import format_target
from holdfast.common.proxy import Proxy
from holdfast.common.tls import client_context
from holdfast.core.audit.broker import describe_error

LIMITS = http.Limits(total_s=60, bytes_max=100)
OK = b"HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\nok"


def read_head(peer: socket.socket) -> bytes:
    head = b""
    while not head.endswith(b"\r\n\r\n") and (byte := peer.recv(1)):
        head += byte
    return head


@contextlib.contextmanager
def serving(*scripts: Callable[[socket.socket], object]) -> Iterator[str]:
    """Run one script for each connection, and yield the server's URL."""

    def serve() -> None:
        for script in scripts:
            with contextlib.suppress(OSError), listener.accept()[0] as peer:
                script(peer)

    with socket.create_server(("127.0.0.1", 0)) as listener:
        thread = threading.Thread(target=serve)
        thread.start()
        try:
            yield f"http://127.0.0.1:{listener.getsockname()[1]}"
        finally:
            listener.shutdown(socket.SHUT_RDWR)
            thread.join()


def replying(*responses: bytes, heads: list[bytes] | None = None) -> Callable[[socket.socket], None]:
    def script(peer: socket.socket) -> None:
        for response in responses:
            (heads if heads is not None else []).append(read_head(peer))
            peer.sendall(response)

    return script


@pytest.mark.parametrize(
    "start",
    [
        b"HTTP/1.1 200 OK\r\nX-Slow: ",
        b"HTTP/1.1 200 OK\r\nContent-Length: 9999\r\n\r\n",
        b"HTTP/1.0 200 OK\r\n\r\n",
        b"HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n1;",
    ],
)
def test_deadline_covers_slow_response(start: bytes) -> None:
    done = threading.Event()

    def trickle(peer: socket.socket) -> None:
        replying(start)(peer)
        for _ in range(1000):
            peer.sendall(b"x")
            if done.wait(0.01):
                return

    with serving(trickle) as url:
        with pytest.raises(http.TimedOut):
            http.request("GET", url, limits=http.Limits(total_s=0.2, bytes_max=9999))
        done.set()


@pytest.mark.parametrize(
    ("response", "error"),
    [
        (b"HTTP/1.0 200 OK\r\n\r\n" + b"secret" * 17, http.ResponseTooLarge),
        (b"HTTP/1.1 200 OK\r\n" + b"X: %b\r\n" % (b"secret" * 9000) * 20 + b"\r\n", http.ResponseTooLarge),
        (b"HTTP/1.1 200 OK\r\nContent-Length: 50\r\n\r\nsecret", http.HttpError),
        (b"secret\r\n\r\n", http.HttpError),
    ],
    ids=["large body", "large headers", "incomplete body", "not HTTP"],
)
def test_bad_response_raises_error_without_echo(response: bytes, error: type[Exception]) -> None:
    with serving(replying(response)) as url, pytest.raises(error) as raised:
        http.request("GET", url, limits=LIMITS)
    assert "secret" not in str(raised.value)
    assert describe_error(raised.value) == str(raised.value)  # the audit broker logs the reason, not only the class


def test_invalid_header_raises_error_without_echo() -> None:
    with serving(read_head) as url, pytest.raises(http.HttpError) as raised:
        http.request("GET", url, limits=LIMITS, headers={"Authorization": "secret\r\nX: y"})
    assert "secret" not in str(raised.value)


def test_redirects_and_compressed_bodies_are_returned_as_they_are() -> None:
    response = b"HTTP/1.0 302 Found\r\nLocation: /other\r\nContent-Encoding: gzip\r\n\r\nraw"
    with serving(replying(response)) as url:
        received = http.request("GET", url, limits=LIMITS)
    assert (received.status, received.headers["location"], received.body) == (302, "/other", b"raw")


def test_a_connection_is_reused_until_a_body_is_truncated() -> None:
    long = b"HTTP/1.1 200 OK\r\nContent-Length: 9\r\n\r\n123456789"
    limits = http.Limits(total_s=60, bytes_max=4, truncate=True)
    with serving(replying(OK, long), replying(OK)) as url, http.Connection(url) as connection:
        assert [connection.request("GET", "/", limits=limits).body for _ in range(3)] == [b"ok", b"1234", b"ok"]


def test_abort_interrupts_a_request() -> None:
    def abort(peer: socket.socket) -> None:
        read_head(peer)
        connection.abort()
        peer.recv(1)

    with serving(abort) as url, http.Connection(url) as connection, pytest.raises(http.HttpError) as raised:
        connection.request("GET", "/", limits=LIMITS)
    assert not isinstance(raised.value, http.TimedOut)


AUTHORIZATION = b"Proxy-Authorization: Basic dTpwQHNz\r\n"


def with_password(url: str) -> Proxy:
    return Proxy(url.replace("//", "//u:p%40ss@"))


def test_an_auth_method_uses_the_exported_proxy() -> None:
    heads: list[bytes] = []
    with serving(replying(OK, heads=heads)) as url, mock.patch.dict(os.environ):
        proxy.export(with_password(url))
        assert fetch("the server", "http://crl.invalid/a?b") == b"ok"
    assert heads[0].startswith(b"GET http://crl.invalid/a?b HTTP/1.1\r\nHost: crl.invalid\r\n")
    assert AUTHORIZATION in heads[0]


@pytest.mark.parametrize("server_name", ["127.0.0.1", ""])
def test_https_is_tunnelled_and_verified(tmp_path: Path, server_name: str) -> None:
    case, heads = cases()["IP address under a CA without key usage"], list[bytes]()
    (tmp_path / "server.pem").write_text("".join(case.certificate.chain) + case.certificate.key_pem)
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(tmp_path / "server.pem")

    def tunnel(peer: socket.socket) -> None:
        replying(b"HTTP/1.1 200 OK\r\n\r\n", heads=heads)(peer)
        with context.wrap_socket(peer, server_side=True) as secure:
            replying(OK, heads=heads)(secure)

    tls = client_context(cadata=case.trusted)
    with (
        serving(tunnel) as url,
        http.Connection(
            "https://api.invalid", tls=tls, server_name=server_name, proxy=with_password(url)
        ) as connection,
    ):
        if server_name:
            assert connection.request("GET", "/a", limits=LIMITS).body == b"ok"
            assert heads[1].startswith(b"GET /a HTTP/1.1\r\nHost: api.invalid\r\n")
        else:
            with pytest.raises(http.UntrustedCertificate, match="mismatch"):
                connection.request("GET", "/a", limits=LIMITS)
    assert heads[0].startswith(b"CONNECT api.invalid:443 ")
    assert [AUTHORIZATION in head for head in heads] == [True, False][: len(heads)]


PROXY = Proxy("http://127.0.0.1:1", ("Corp.example", ".lab.example", "10.0.0.0/8", "2001:db8::1"))
METADATA = "169.254.169.254 2852039166 0xa9.254.169.254 ::ffff:169.254.169.254 fd00:ec2:0::254 168.63.129.16 metadata"
LOCAL = "Metadata.Google.Internal. localhost 127.1 ::1 0.0.0.0 fe80::1%eth0"
EXCLUDED = "corp.example a.corp.example a.lab.example 10.1.2.3 2001:db8::1"


@pytest.mark.parametrize("host", f"{METADATA} {LOCAL} {EXCLUDED}".split())
def test_local_metadata_and_excluded_hosts_bypass_the_proxy(host: str) -> None:
    assert not PROXY.applies_to(host)


@pytest.mark.parametrize("host", ["example.org", "notcorp.example", "metadata.example", "192.0.2.1", "2001:db8::2"])
def test_other_hosts_use_the_proxy(host: str) -> None:
    assert PROXY.applies_to(host)


@pytest.mark.parametrize("url", ["", "p:3128", "https://p:1", "http://p", "http://u:secret@p", "http://p:1/x"])
def test_an_invalid_proxy_url_is_rejected(url: str) -> None:
    with pytest.raises(ValueError, match=r"^url must have the form http://\[USER:PASSWORD@\]HOST:PORT$"):
        Proxy(url)


@pytest.mark.parametrize(
    ("variables", "expected"),
    [
        ({}, None),
        ({"HTTPS_PROXY": "p:1", "NO_PROXY": "a, *"}, None),
        ({"HTTPS_PROXY": "p", "https_proxy": "q"}, Proxy("http://p:80", (), "")),
        (
            {"http_proxy": "http://p:1/", "no_proxy": "*.a, b:8,[::2]:1,::3,,?"},
            Proxy("", (".a", "b", "::2", "::3"), "http://p:1"),
        ),
    ],
)
def test_proxy_variables_are_read_as_go_reads_them(variables: dict[str, str], expected: Proxy | None) -> None:
    assert proxy.from_environment(variables) == expected


def test_each_scheme_has_its_own_proxy_variable() -> None:
    found = proxy.from_environment({"HTTPS_PROXY": "p:1"})
    assert [found.server_for(scheme, "a.example") for scheme in ("https", "http")] == [("p", 1, {}), None]


def test_inherited_proxy_variables_are_replaced() -> None:
    inherited = {"HTTPS_PROXY": "a", "http_proxy": "b", "grpc_proxy": "c", "HOLDFAST_NODE_PROXY": "d", "PATH": "/bin"}
    proxy.export(PROXY, inherited)
    assert sorted(inherited) == ["HOLDFAST_NODE_PROXY", "PATH", "https_proxy", "no_proxy"]
    assert {"169.254.169.254", "Corp.example"} <= set(inherited["no_proxy"].split(","))
    proxy.export(None, inherited)
    assert inherited == {"PATH": "/bin"}


def test_the_command_line_client_starts_without_urllib3() -> None:
    program = "import sys, holdfast.client.cli.main, holdfast.client.sync; sys.exit('urllib3' in sys.modules)"
    subprocess.run([sys.executable, "-c", program], check=True)


def test_header_limit_does_not_depend_on_how_the_bytes_arrive() -> None:
    class ShortFirstRead(io.BytesIO):
        def readinto(self, buffer) -> int:
            return super().readinto(buffer if self.tell() else memoryview(buffer)[:110_000])

    head = b"HTTP/1.1 200 OK\r\n" + b"A: %s\r\n" % (b"a" * 60_000) * 6 + b"\r\n"
    meter, connection = http._Meter(), mock.Mock()
    connection.makefile.return_value.detach.return_value = ShortFirstRead(head)
    meter.start(60, 60)
    with meter.response(connection) as response, pytest.raises(http.ResponseTooLarge):
        response.begin()


@pytest.mark.parametrize("target", ["/", "/hook", "//hook", "///hook?a=//b", "/?a=1"])
def test_a_request_target_is_the_path_and_query_of_its_url(target: str) -> None:
    assert format_target(urlsplit(f"https://example.org{target}#fragment")) == target
