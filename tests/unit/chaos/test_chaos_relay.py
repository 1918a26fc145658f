"""The TCP relay attributes each connection to the process that opened it."""

import contextlib
import socket
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

from holdfast.chaos.hosts.contract import Link, LinkState
from holdfast.chaos.hosts.proxy import ProxyHost
from holdfast.client.local.node import LOOPBACK, free_ports


@contextlib.contextmanager
def process_that_owns(sock: socket.socket) -> Iterator[int]:
    waits = [sys.executable, "-I", "-S", "-c", "import sys; sys.stdin.read()"]
    with subprocess.Popen(waits, stdin=subprocess.PIPE, pass_fds=[sock.fileno()]) as process:
        yield process.pid


def test_connections_that_share_a_source_port_are_attributed_to_their_own_nodes(tmp_path: Path) -> None:
    """Only a-to-x and b-to-y are open, so a connection that is attributed to the wrong node never arrives."""
    (shared_port,) = free_ports(1)
    with contextlib.ExitStack() as stack:
        host = stack.enter_context(contextlib.closing(ProxyHost(tmp_path)))
        host.open(["x", "y"])
        host.apply(LinkState(frozenset({Link("a", "y"), Link("b", "x")})))
        connections = []
        for source, target in (("a", "x"), ("b", "y")):
            sock = stack.enter_context(socket.socket())
            sock.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
            sock.bind((LOOPBACK, shared_port))
            host.started(source, stack.enter_context(process_that_owns(sock)))
            connections.append((sock, host.endpoint(target)))
        listeners = [stack.enter_context(socket.create_server((LOOPBACK, to.api_port))) for _, to in connections]

        for sock, to in connections:
            sock.connect((LOOPBACK, int(to.dialled_api.rpartition(":")[2])))
        for listener in listeners:
            listener.settimeout(30)
            listener.accept()[0].close()
