"""The syslog, socket and HTTP audit devices, with real nodes and receivers, including hash chain verification."""

import socketserver
import threading
from collections.abc import Iterator
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from typing import Any

import pytest
from support.processes.command import Holdfast
from support.processes.running import Running, eventually
from support.servers.rsyslog import Rsyslog, rsyslog

from holdfast.client import errors

VALUE = "planted-value-0815"


@pytest.fixture(scope="module")
def daemon(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Rsyslog]:
    with rsyslog(tmp_path_factory.mktemp("rsyslog")) as started:
        eventually(started.listens, "rsyslogd listens")
        yield started


def verified(holdfast: Holdfast, file: Path) -> Any:
    return holdfast.run("audit verify -mixed -format=json", str(file)).json


def work(running: Running, name: str) -> None:
    for number, node in enumerate(running.cluster.nodes):
        with running.client(node.api_address) as client:
            client.kv.put(f"{name}/{number}", {"password": VALUE})
            client.kv.get(f"{name}/{number}")


@pytest.mark.parametrize("kind", ["unix", "udp", "tcp"])
def test_syslog_receives_hash_chain_of_every_node(
    running: Running, daemon: Rsyslog, holdfast: Holdfast, kind: str
) -> None:
    address = f"unix://{daemon.socket}" if kind == "unix" else f"{kind}://127.0.0.1:{daemon.port}"
    options = (f"address={address}", f"tag=holdfast-{kind}", "facility=LOCAL5")
    holdfast("audit", "enable", f"-path={kind}", "syslog", *options)
    work(running, kind)
    holdfast("audit", "disable", "-yes", kind)

    def arrived() -> bool:
        text = daemon.messages.read_text() if daemon.messages.exists() else ""
        return all(text.count(f'"path":"secret/data/{kind}/{number}"') >= 4 for number in range(3))

    eventually(arrived, "all entries have arrived")
    text = daemon.messages.read_text()
    assert f"holdfast-{kind}" in text
    assert VALUE not in text
    assert running.token not in text
    shown = verified(holdfast, daemon.messages)
    assert shown["valid"], shown["problems"]
    assert {name.split("/")[0] for name in shown["chains"]} == {node.node_id for node in running.cluster.nodes}


def test_oversized_entry_does_not_make_rsyslog_drop_later_entries(
    running: Running, daemon: Rsyslog, holdfast: Holdfast
) -> None:
    holdfast("audit", "enable", "-path=long", "syslog", f"address=tcp://127.0.0.1:{daemon.port}")
    with running.client() as client:
        client.kv.put("long/many", {f"member-{number}": number for number in range(4000)})
    work(running, "after-long")
    holdfast("audit", "disable", "-yes", "long")
    eventually(lambda: daemon.messages.read_text().count('"path":"secret/data/after-long/') >= 12, "they have arrived")
    shown = verified(holdfast, daemon.messages)
    assert shown["valid"], shown["problems"]


def test_deleted_syslog_line_is_detected(running: Running, daemon: Rsyslog, holdfast: Holdfast, tmp_path: Path) -> None:
    lines = daemon.messages.read_bytes().splitlines(keepends=True)
    middle = next(i for i, line in enumerate(lines) if b'"seq":2,' in line and b'"type":"event"' not in line)
    copy = tmp_path / "messages"
    copy.write_bytes(b"".join(lines[:middle] + lines[middle + 1 :]))
    shown = verified(holdfast, copy)
    assert not shown["valid"]


def test_syslog_outage_blocks_requests_until_recovery(running: Running, daemon: Rsyslog, holdfast: Holdfast) -> None:
    holdfast("audit", "enable", "-path=alone", "syslog", f"address=tcp://127.0.0.1:{daemon.port}")
    work(running, "alone")
    daemon.stop()

    def refused() -> bool:
        with running.client(timeout_s=5.0) as client:
            try:
                client.kv.get("alone/0")
            except errors.HoldfastError:
                return True
        return False

    eventually(refused, "no request is served that nothing records")
    daemon.start()
    eventually(daemon.listens, "rsyslogd listens again")
    with running.client() as client:
        eventually(lambda: client.kv.get("alone/0"), "requests are served again")
        eventually(lambda: client.logical.delete("sys/audit/alone") is not False, "the device is disabled")


def test_socket_and_http_devices_deliver_complete_hash_chains(
    running: Running, holdfast: Holdfast, tmp_path: Path
) -> None:
    taken = {"socket": bytearray(), "http": bytearray()}

    class Lines(socketserver.StreamRequestHandler):
        def handle(self) -> None:
            for line in self.rfile:
                taken["socket"] += line

    class Posts(BaseHTTPRequestHandler):
        protocol_version = "HTTP/1.1"

        def do_POST(self) -> None:
            taken["http"] += self.rfile.read(int(self.headers["Content-Length"]))
            self.send_response(204)
            self.end_headers()

        def log_message(self, format: str, *arguments: Any) -> None:  # noqa: A002
            pass

    class Streams(socketserver.ThreadingTCPServer):
        daemon_threads = True

    class Http(ThreadingHTTPServer):
        daemon_threads = True

    servers = [Streams(("127.0.0.1", 0), Lines), Http(("127.0.0.1", 0), Posts)]
    threads = [threading.Thread(target=server.serve_forever, args=(0.05,)) for server in servers]
    for thread in threads:
        thread.start()
    try:
        ports = [server.server_address[1] for server in servers]
        holdfast("audit", "enable", "socket", f"address=127.0.0.1:{ports[0]}")
        holdfast("audit", "enable", "http", f"uri=http://127.0.0.1:{ports[1]}/audit")
        work(running, "sent")
        for device in ("socket", "http"):
            holdfast("audit", "disable", "-yes", device)
        eventually(lambda: taken["socket"].count(b'"path":"secret/data/sent/') >= 12, "the socket has them all")
        eventually(lambda: taken["http"].count(b'"path":"secret/data/sent/') >= 12, "the http receiver has them all")
    finally:
        for server, thread in zip(servers, threads, strict=True):
            server.shutdown()
            thread.join()
            server.server_close()
    for name, received in taken.items():
        file = tmp_path / name
        file.write_bytes(received)
        shown = verified(holdfast, file)
        assert shown["valid"], shown["problems"]
        assert len(shown["chains"]) >= 3


def test_device_without_receiver_is_not_enabled(running: Running, holdfast: Holdfast) -> None:
    assert "failed its test entry" in holdfast("audit", "enable", "socket", "address=127.0.0.1:1", code=2)
    assert "address" in holdfast("audit", "enable", "syslog", "address=udp://x", code=2)
