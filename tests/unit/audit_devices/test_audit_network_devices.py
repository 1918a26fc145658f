"""Network audit devices: ordering, acknowledgement, reconnection and retransmission."""

import asyncio
import hashlib
import json
import socket
import ssl
import threading
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from http.server import BaseHTTPRequestHandler, HTTPServer
from pathlib import Path
from typing import Any

import pytest
import uvloop

from holdfast.audit_devices.http import HttpDevice
from holdfast.audit_devices.socket import SocketDevice
from holdfast.audit_devices.syslog import SyslogDevice
from holdfast.client.cli.commands.audit_chain import Chains
from holdfast.client.local.node import free_ports
from holdfast.core.plugin.internal.audit_device import Chain, chain_mac
from holdfast.proto.errors import FailedPrecondition, InvalidArgument
from holdfast.server.certificates.pki import create_ca, issue_node

MAC = chain_mac(b"k" * 32)


@pytest.fixture(autouse=True)
def _time_enough(monkeypatch: pytest.MonkeyPatch) -> None:
    """The machine may be busy."""
    for name in ("TIMEOUT_MS_DEFAULT", "TIMEOUT_MS_MAX"):
        monkeypatch.setattr(f"holdfast.audit_devices.common.options.{name}", 60_000)


def chain(name: str = "node-1/aaaaaaaa/2026") -> Chain:
    return Chain(MAC, name)


def entry(number: int, size: int = 0) -> bytes:
    return json.dumps({"n": number, "fill": "x" * size}).encode()


def numbers(text: bytes) -> list[int]:
    return [json.loads(line[line.index(b'{"') :])["n"] for line in text.splitlines()]


def checked(folder: Path, text: bytes) -> Chains:
    file = folder / "received"
    file.write_bytes(text)
    read = Chains(mixed=True)
    read.read(file)
    read.finish()
    return read


class Receiver:
    """A TCP server that records its input and can close its connections."""

    def __init__(self) -> None:
        self.received = bytearray()
        (self.port,) = free_ports(1)
        self._more = asyncio.Event()
        self._server: asyncio.Server | None = None
        self._writers: list[asyncio.StreamWriter] = []

    async def start(self, tls: ssl.SSLContext | None = None) -> None:
        self._server = await asyncio.start_server(self._take, "127.0.0.1", self.port, ssl=tls)

    async def _take(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        self._writers.append(writer)
        try:
            while data := await reader.read(65_536):
                self.received += data
                self._more.set()
        except OSError:
            pass
        finally:
            writer.close()

    async def stop(self) -> None:
        assert self._server is not None
        self._server.close()
        for writer in self._writers:
            writer.close()
        self._writers.clear()
        await self._server.wait_closed()

    async def holds(self, lines: int, end: bytes = b"\n") -> bytes:
        async with asyncio.timeout(20):
            while self.received.count(end) < lines:
                self._more.clear()
                await self._more.wait()
        return bytes(self.received)


async def test_lines_reach_a_tcp_receiver_in_order_as_one_named_chain(tmp_path: Path) -> None:
    receiver = Receiver()
    await receiver.start()
    sink = await SocketDevice().open({"address": f"127.0.0.1:{receiver.port}"}, chain(), node_id="node-1")
    await asyncio.gather(*(sink.write(entry(number)) for number in range(500)))
    received = await receiver.holds(500)
    await sink.close()
    await receiver.stop()
    assert numbers(received) == list(range(500))
    read = checked(tmp_path, received)
    assert not read.problems
    assert [(seen.first, seen.last) for seen in read.named.values()] == [(1, 500)]


async def test_reconnected_receiver_gets_resent_entries_without_gap(tmp_path: Path) -> None:
    receiver = Receiver()
    await receiver.start()
    sink = await SocketDevice().open({"address": f"127.0.0.1:{receiver.port}"}, chain(), node_id="node-1")
    await sink.write(entry(0))
    await receiver.holds(1)
    await receiver.stop()
    failed = 0
    async with asyncio.timeout(20):
        while not failed:  # the kernel may accept data before it sees that the connection is closed
            try:
                await sink.write(entry(1))
            except OSError:
                failed += 1
    await receiver.start()
    async with asyncio.timeout(20):
        while True:
            try:
                await sink.write(entry(2))
                break
            except OSError:
                await asyncio.sleep(0.02)
    received = await receiver.holds(1, b'"n": 2')
    await sink.close()
    await receiver.stop()
    read = checked(tmp_path, received)
    assert numbers(received)[-1] == 2
    assert not read.problems
    assert [seen.first for seen in read.named.values()] == [1]


async def test_stalled_receiver_fails_the_entry() -> None:
    with socket.create_server(("127.0.0.1", 0)) as listening:  # accepts and reads nothing
        listening.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 4096)
        options = {"address": f"127.0.0.1:{listening.getsockname()[1]}"}
        sink: Any = await SocketDevice().open(options, chain(), node_id="node-1")
        sink._timeout_s = 0.1
        writes = (sink.write(entry(number, 1024 * 1024)) for number in range(64))
        with pytest.raises(TimeoutError):
            await asyncio.gather(*writes)
        await sink.close()
        with pytest.raises(FailedPrecondition):
            await sink.write(entry(0))


async def test_lines_reach_udp_and_unix_receivers_and_too_long_ones_are_rejected(tmp_path: Path) -> None:
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as udp:
        udp.bind(("127.0.0.1", 0))
        udp.settimeout(20)
        options = {"address": f"127.0.0.1:{udp.getsockname()[1]}", "socket_type": "udp"}
        sink = await SocketDevice().open(options, chain(), node_id="node-1")
        await sink.write(entry(1))
        with pytest.raises(FailedPrecondition, match="exceeds this device"):
            await sink.write(entry(2, 70_000))  # not in its data
        await sink.write(entry(3, 60_000))
        received = udp.recv(70_000) + udp.recv(70_000)
        await sink.close()
    assert numbers(received) == [1, 3]
    assert not checked(tmp_path, received).problems

    received = bytearray()
    done = asyncio.Event()

    async def take(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        received.extend(await reader.read())
        writer.close()
        done.set()

    server = await asyncio.start_unix_server(take, tmp_path / "socket")
    options = {"address": str(tmp_path / "socket"), "socket_type": "unix"}
    sink = await SocketDevice().open(options, chain(), node_id="node-1")
    await sink.write(entry(4))
    await sink.close()
    async with asyncio.timeout(20):
        await done.wait()
    server.close()
    assert numbers(bytes(received)) == [4]


async def test_syslog_over_tcp_is_rfc_5424_counted_in_octets() -> None:
    receiver = Receiver()
    await receiver.start()
    options = {"address": f"tcp://127.0.0.1:{receiver.port}", "facility": "local3", "tag": "vault-like"}
    sink = await SyslogDevice().open(options, chain(), node_id="node one")
    await sink.write(entry(1))
    await sink.write(entry(2))
    await sink.close()
    received = await receiver.holds(2, b"}}")
    await receiver.stop()
    found = []
    while received:
        count, _, rest = received.partition(b" ")
        found.append(rest[: int(count)])
        received = rest[int(count) :]
    assert len(found) == 2
    head, _, line = found[0].partition(b" - ")
    fields = head.decode().split(" ")
    assert fields[0] == f"<{19 * 8 + 6}>1"
    assert (fields[3], fields[4], fields[5]) == ("vault-like", "node_one", "audit")
    assert json.loads(line)["n"] == 1


@pytest.mark.parametrize("run_loop", [asyncio.run, uvloop.run])
@pytest.mark.parametrize("scheme", ["tcp", "tls"])
def test_syslog_stream_delivers_consecutive_entries_once(tmp_path: Path, scheme: str, run_loop: Any) -> None:
    tmp_path.chmod(0o700)
    create_ca(tmp_path, "test")
    issued = issue_node(tmp_path, "node-1", [], ["127.0.0.1"])
    tls = ssl.create_default_context(ssl.Purpose.CLIENT_AUTH)
    tls.load_cert_chain(issued.cert_file, issued.key_file)

    async def main() -> bytes:
        receiver = Receiver()
        await receiver.start(tls if scheme == "tls" else None)
        options = {"address": f"{scheme}://127.0.0.1:{receiver.port}"}
        if scheme == "tls":
            options["ca_file"] = str(tmp_path / "ca.crt")
        sink = await SyslogDevice().open(options, chain(), node_id="node-1")
        try:
            for number in range(10):
                await sink.write(entry(number, number * 7000))
            return await receiver.holds(10, b"}}")
        finally:
            await sink.close()
            await receiver.stop()

    assert numbers(run_loop(main()).replace(b"}}", b"}}\n")) == list(range(10))


@pytest.mark.parametrize("run_loop", [asyncio.run, uvloop.run])
@pytest.mark.parametrize("iterations", range(6))
def test_entry_is_delivered_at_any_moment_after_a_reset(tmp_path: Path, iterations: int, run_loop: Any) -> None:
    async def main(listener: socket.socket) -> None:
        options = {"address": listener.getsockname(), "socket_type": "unix"}
        sink = await SocketDevice().open(options, chain(), node_id="node-1")
        try:
            await sink.write(entry(0))
            listener.accept()[0].close()  # unread data makes this a reset
            for _ in range(iterations):
                await asyncio.sleep(0)
            await sink.write(entry(1))
        finally:
            await sink.close()

    with socket.socket(socket.AF_UNIX) as listener:
        listener.bind(str(tmp_path / "s"))
        listener.listen()
        listener.settimeout(20)
        run_loop(main(listener))
        with listener.accept()[0] as connection, connection.makefile("rb") as received:
            assert numbers(received.read()) == [0, 1]


@pytest.mark.parametrize("step", ["connect", "send"])
async def test_device_recovers_from_an_unexpected_error(monkeypatch: pytest.MonkeyPatch, step: str) -> None:
    async def fail(*_: object) -> None:
        raise RuntimeError("the handler is closed")

    monkeypatch.setattr("holdfast.audit_devices.common.delivery.REST_S", 0)
    receiver = Receiver()
    await receiver.start()
    sink: Any = await SocketDevice().open({"address": f"127.0.0.1:{receiver.port}"}, chain(), node_id="node-1")
    try:
        with monkeypatch.context() as patch:
            patch.setattr(sink._transport, step, fail)
            with pytest.raises(RuntimeError):
                await sink.write(entry(0))
        await asyncio.wait_for(sink.write(entry(1)), 20)
        assert numbers(await receiver.holds(2)) == [0, 1]
    finally:
        await sink.close()
        await receiver.stop()


@pytest.mark.parametrize("run_loop", [asyncio.run, uvloop.run])
def test_receiver_that_requires_a_client_certificate_is_rejected(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, run_loop: Any
) -> None:
    monkeypatch.setattr("holdfast.audit_devices.common.transports.TLS_REJECTION_WAIT_S", 20, raising=False)
    tmp_path.chmod(0o700)
    create_ca(tmp_path, "test")
    issued = issue_node(tmp_path, "node-1", [], ["127.0.0.1"])
    tls = ssl.create_default_context(ssl.Purpose.CLIENT_AUTH)
    tls.load_cert_chain(issued.cert_file, issued.key_file)
    tls.verify_mode = ssl.CERT_REQUIRED

    async def main() -> None:
        receiver = Receiver()
        await receiver.start(tls)
        options = {"address": f"tls://127.0.0.1:{receiver.port}", "ca_file": str(tmp_path / "ca.crt")}
        try:
            with pytest.raises(ConnectionError, match="client certificate"):
                await SyslogDevice().open(options, chain(), node_id="node-1")
        finally:
            await receiver.stop()

    run_loop(main())


async def test_a_long_entry_is_sent_to_syslog_without_its_data(tmp_path: Path) -> None:
    data = {f"member-{number}": "hmac-sha256:" + "0" * 64 for number in range(5000)}
    request = {"id": "r-1", "path": "secret/data/x", "data": data}
    whole = json.dumps({"type": "response", "request": request, "response": {"data": {"keys": ["a"]}}}).encode()

    receiver = Receiver()
    await receiver.start()
    sink = await SyslogDevice().open({"address": f"tcp://127.0.0.1:{receiver.port}"}, chain(), node_id="node-1")
    await sink.write(whole)
    await sink.close()
    received = await receiver.holds(1, b"}}")
    await receiver.stop()
    assert len(received) < 65_507, "the longest datagram, and less than any receiver's frame"
    line = received.partition(b" - ")[2]
    kept = json.loads(line)
    assert (kept["request"]["id"], kept["request"]["path"]) == ("r-1", "secret/data/x")
    assert kept["response"]["data"] == {"keys": ["a"]}
    encoded = json.dumps(data, separators=(",", ":")).encode()
    assert kept["request"]["data"] == {
        "left_out": {"sha256": hashlib.sha256(encoded).hexdigest(), "bytes": len(encoded)}
    }
    assert not checked(tmp_path, line + b"\n").problems


async def test_bulk_import_is_sent_to_syslog_without_its_effects() -> None:
    effects = [{"name": "secret.write", "path": f"secret/data/payments/service-{number}"} for number in range(1500)]
    receiver = Receiver()
    await receiver.start()
    sink = await SyslogDevice().open({"address": f"tcp://127.0.0.1:{receiver.port}"}, chain(), node_id="node-1")
    await sink.write(json.dumps({"request": {"path": "secret/import"}, "effects": effects}).encode())
    await sink.close()
    received = await receiver.holds(1, b"}}")
    await receiver.stop()
    kept = json.loads(received.partition(b" - ")[2])
    encoded = json.dumps(effects, separators=(",", ":")).encode()
    assert kept["request"] == {"path": "secret/import"}
    assert kept["effects_left_out"] == {"sha256": hashlib.sha256(encoded).hexdigest(), "bytes": len(encoded)}


class Collector:
    """An HTTP server. answer: maps a body's lines to a status; 0 disconnects without a response."""

    def __init__(self, answer: Callable[[list[bytes]], int]) -> None:
        self.kept: list[bytes] = []
        self.bodies: list[list[bytes]] = []
        self.headers: list[dict[str, str]] = []
        collector = self

        class Handler(BaseHTTPRequestHandler):
            protocol_version = "HTTP/1.1"

            def do_POST(self) -> None:
                lines = self.rfile.read(int(self.headers["Content-Length"])).splitlines()
                collector.bodies.append(lines)
                collector.headers.append(dict(self.headers))
                status = answer(lines)
                if not status:
                    self.close_connection = True
                    return
                if status == 200:
                    collector.kept += lines
                self.send_response(status)
                self.send_header("Content-Length", "0")
                self.end_headers()

            def log_message(self, format: str, *arguments: Any) -> None:  # noqa: A002
                pass

        self.server = HTTPServer(("127.0.0.1", 0), Handler)
        self.uri = f"http://127.0.0.1:{self.server.server_port}/audit?node=1"


@contextmanager
def collector(
    answer: Callable[[list[bytes]], int] = lambda _: 200, tls: ssl.SSLContext | None = None
) -> Iterator[Collector]:
    made = Collector(answer)
    if tls is not None:
        made.server.socket = tls.wrap_socket(made.server.socket, server_side=True)
        made.uri = made.uri.replace("http:", "https:")
    thread = threading.Thread(target=made.server.serve_forever, kwargs={"poll_interval": 0.02})
    thread.start()
    try:
        yield made
    finally:
        made.server.shutdown()
        thread.join()
        made.server.server_close()


def test_http_entries_are_batched_and_complete_after_response(tmp_path: Path) -> None:
    async def main(made: Collector) -> None:
        sink = await HttpDevice().open({"uri": made.uri}, chain(), node_id="node-1")

        async def written(number: int) -> None:
            await sink.write(entry(number))
            assert number in numbers(b"\n".join(made.kept))  # recorded before the write returns

        await asyncio.gather(*(written(number) for number in range(200)))
        await sink.close()

    with collector() as made:
        asyncio.run(main(made))
        assert numbers(b"\n".join(made.kept)) == list(range(200))
        assert len(made.bodies) < 100
        assert not checked(tmp_path, b"\n".join(made.kept) + b"\n").problems


def test_http_rejected_entry_does_not_fail_its_batch_or_leave_a_gap(tmp_path: Path) -> None:
    def answer(lines: list[bytes]) -> int:
        return 413 if any(b'"n": 7,' in line for line in lines) else 200

    async def main(made: Collector) -> None:
        sink = await HttpDevice().open({"uri": made.uri}, chain(), node_id="node-1")
        ended = await asyncio.gather(*(sink.write(entry(number)) for number in range(20)), return_exceptions=True)
        assert [number for number, error in enumerate(ended) if error is not None] == [7]
        await sink.close()

    with collector(answer) as made:
        asyncio.run(main(made))
        assert numbers(b"\n".join(made.kept)) == [number for number in range(20) if number != 7]
        assert not checked(tmp_path, b"\n".join(made.kept) + b"\n").problems


def test_http_authorization_is_reloaded_after_rejection(tmp_path: Path) -> None:
    tmp_path.chmod(0o700)
    create_ca(tmp_path, "test")
    issued = issue_node(tmp_path, "node-1", [], ["127.0.0.1"])
    tls = ssl.create_default_context(ssl.Purpose.CLIENT_AUTH)
    tls.load_cert_chain(issued.cert_file, issued.key_file)
    file, valid = tmp_path / "authorization", "Bearer one"
    file.write_text("Bearer one")

    def answer(_lines: list[bytes]) -> int:
        return 200 if made.headers[-1]["Authorization"] == valid else 401

    async def main() -> None:
        nonlocal valid
        options = {"uri": made.uri, "ca_file": str(tmp_path / "ca.crt"), "authorization_file": str(file)}
        sink = await HttpDevice().open(options, chain(), node_id="node-1")
        await sink.write(entry(1))
        valid = "Bearer two"
        with pytest.raises(FailedPrecondition, match="401"):
            await sink.write(entry(2))
        file.write_text("Bearer two")
        await sink.write(entry(3))
        await sink.close()

    with collector(answer, tls) as made:
        asyncio.run(main())
        assert numbers(b"\n".join(made.kept)) == [1, 3]


@pytest.mark.parametrize("kind", ["syslog", "http"])
async def test_new_connection_trusts_the_current_ca_file(tmp_path: Path, kind: str) -> None:
    tls = ssl.create_default_context(ssl.Purpose.CLIENT_AUTH)
    ca_file = tmp_path / "trusted.pem"

    def replace_ca(name: str) -> None:
        directory = tmp_path / name
        directory.mkdir(0o700)
        create_ca(directory, name)
        issued = issue_node(directory, "node-1", [], ["127.0.0.1"])
        tls.load_cert_chain(issued.cert_file, issued.key_file)
        ca_file.write_bytes((directory / "ca.crt").read_bytes())

    replace_ca("first")
    receiver = Receiver()
    await receiver.start(tls)
    with collector(tls=tls) as server:
        device = HttpDevice() if kind == "http" else SyslogDevice()
        options = {"uri": server.uri} if kind == "http" else {"address": f"tls://127.0.0.1:{receiver.port}"}
        sink: Any = await device.open(options | {"ca_file": str(ca_file)}, chain(), node_id="node-1")
        try:
            await sink.write(entry(0))
            for number, change in enumerate((lambda: replace_ca("second"), ca_file.unlink), 1):
                await sink._transport.close()
                change()
                await sink.write(entry(number))
            if kind == "syslog":
                await receiver.holds(1, b'"n": 2')
            else:
                assert numbers(b"\n".join(server.kept)) == [0, 1, 2]
        finally:
            await sink.close()
            await receiver.stop()


def test_http_unacknowledged_lines_are_resent_unchanged(tmp_path: Path) -> None:
    answers = [200, 503, 503]

    async def main(made: Collector) -> None:
        sink = await HttpDevice().open({"uri": made.uri}, chain(), node_id="node-1")
        await sink.write(entry(0))
        with pytest.raises(ConnectionError):
            await sink.write(entry(1))
        async with asyncio.timeout(20):
            while True:
                try:
                    await sink.write(entry(2))
                    break
                except ConnectionError:
                    await asyncio.sleep(0.02)
        await sink.close()

    with collector(lambda _: answers.pop(0) if answers else 200) as made:
        asyncio.run(main(made))
        assert made.bodies[1] == made.bodies[2] == made.bodies[3]
        read = checked(tmp_path, b"\n".join(made.kept) + b"\n")
        assert not read.problems
        assert numbers(b"\n".join(made.kept)) == [0, 1, 2]


@pytest.mark.parametrize("status", [0, 500, 502])
@pytest.mark.parametrize("is_outage", [False, True])
async def test_http_batch_is_abandoned_only_if_other_lines_are_accepted(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, status: int, is_outage: bool
) -> None:
    monkeypatch.setattr("holdfast.audit_devices.common.delivery.REST_S", 0)
    is_down = False

    def answer(lines: list[bytes]) -> int:
        fails = is_down if is_outage else 1 in numbers(b"\n".join(lines))
        return status if fails else 200

    with collector(answer) as server:
        sink = await HttpDevice().open({"uri": server.uri}, chain(), node_id="node-1")
        try:
            await sink.write(entry(0))
            is_down = True
            for number in range(1, 8 if is_outage else 4):
                with pytest.raises(ConnectionError):
                    await sink.write(entry(number))
            is_down = False
            await sink.write(entry(8))
            await sink.write(entry(9))
        finally:
            await sink.close()
    received = b"\n".join(server.kept) + b"\n"
    assert set(numbers(received)) == ({0, 1, 8, 9} if is_outage else {0, 8, 9})
    assert not checked(tmp_path, received).problems


def test_http_closed_connection_is_reopened_immediately() -> None:
    hang_up = [False]

    def answer(_: list[bytes]) -> int:
        if hang_up[0]:
            hang_up[0] = False
            return 0
        return 200

    async def main(made: Collector) -> None:
        sink = await HttpDevice().open({"uri": made.uri}, chain(), node_id="node-1")
        await sink.write(entry(0))
        hang_up[0] = True
        await sink.write(entry(1))
        await sink.close()

    with collector(answer) as made:
        asyncio.run(main(made))
        assert numbers(b"\n".join(made.kept)) == [0, 1]


def test_verification_detects_loss_and_tampering_and_tolerates_duplicates(tmp_path: Path) -> None:
    made, other = chain(), chain("node-2/bbbbbbbb/2026")
    lines = []
    for maker in (made, other):
        maker.name_lines()
        for number in range(6):
            lines.append(b"Nov 24 20:00:01 host holdfast[7]: " + maker.line(entry(number)))
            maker.advance(lines[-1][lines[-1].index(b"{") :])

    def problems(*kept: bytes) -> int:
        return len(checked(tmp_path, b"".join(line + b"\n" for line in kept)).problems)

    assert problems(*lines) == 0
    assert problems(b"sshd[3]: hello", *reversed(lines), b"cron[4]: {}") == 0
    assert problems(*lines, lines[2]) == 0
    assert problems(*lines[:2], *lines[3:]) == 1
    assert problems(*lines[:2], lines[2].replace(b'"n": 2', b'"n": 9'), *lines[3:]) == 1
    assert problems(*lines, lines[2].replace(b'"n": 2', b'"n": 9')) == 1


@pytest.mark.parametrize(
    ("device", "options", "field"),
    [
        (SocketDevice(), {"address": "localhost"}, "address"),
        (SocketDevice(), {"address": "localhost:0"}, "address"),
        (SocketDevice(), {"address": "a b:1"}, "address"),
        (SocketDevice(), {"address": "::1:9000"}, "address"),
        (SocketDevice(), {"address": "relative", "socket_type": "unix"}, "address"),
        (SocketDevice(), {"address": "h:1", "socket_type": "sctp"}, "socket_type"),
        (SocketDevice(), {"address": "h:1", "write_timeout": "0s"}, "write_timeout"),
        (SocketDevice(), {"address": "h:1", "write_timeout": "1h"}, "write_timeout"),
        (SyslogDevice(), {"address": "http://h:1"}, "address"),
        (SyslogDevice(), {"address": "unix://log"}, "address"),
        (SyslogDevice(), {"facility": "LOCAL8"}, "facility"),
        (SyslogDevice(), {"tag": "a b"}, "tag"),
        (SyslogDevice(), {"address": "udp://h:1", "ca_file": "/ca"}, "ca_file"),
        (HttpDevice(), {}, "uri"),
        (HttpDevice(), {"uri": "ftp://h/"}, "uri"),
        (HttpDevice(), {"uri": "https://user:pass@h/"}, "uri"),
        (HttpDevice(), {"uri": "https://h/\r\nX: y"}, "uri"),
        (HttpDevice(), {"uri": "https://h:99999/"}, "uri"),
        (HttpDevice(), {"uri": "http://h/", "authorization_file": "/f"}, "authorization_file"),
        (HttpDevice(), {"uri": "https://h/", "ca_file": "ca.pem"}, "ca_file"),
    ],
)
def test_invalid_options_are_rejected_by_name(device: Any, options: dict[str, str], field: str) -> None:
    with pytest.raises(InvalidArgument) as refused:
        device.check(options)
    assert refused.value.field == field


def test_valid_options_are_accepted() -> None:
    SocketDevice().check({"address": "[::1]:9000", "write_timeout": "2s"})
    SyslogDevice().check({})
    SyslogDevice().check({"address": "tls://logs.example:6514", "facility": "local0", "ca_file": "/etc/ca.pem"})
    HttpDevice().check({"uri": "https://collector.example/in?x=1", "authorization_file": "/etc/token"})
