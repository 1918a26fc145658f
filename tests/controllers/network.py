"""The controllers' network, which has only loopback, and the relays that connect it to the test's servers."""

import contextlib
import ctypes
import os
import socket
import subprocess
import threading
from collections.abc import Callable
from pathlib import Path

from support.processes.pods import new_network
from support.pytest_plugins.prerequisites import require


class Relay:
    """Passes each connection of a listener to the socket that `connect` returns. That runs in a thread of its own."""

    def __init__(self, listener: socket.socket, connect: Callable[[], socket.socket]) -> None:
        self._listener = listener
        self.connect = connect
        threading.Thread(target=self._accept, daemon=True).start()

    def close(self) -> None:
        self._listener.shutdown(socket.SHUT_RDWR)
        self._listener.close()

    def _accept(self) -> None:
        with contextlib.suppress(OSError):
            while True:
                inbound, _ = self._listener.accept()
                threading.Thread(target=self._serve, args=(inbound,), daemon=True).start()

    def _serve(self, inbound: socket.socket) -> None:
        with contextlib.suppress(OSError), inbound, self.connect() as outbound:
            outbound.settimeout(None)
            responses = threading.Thread(target=_copy, args=(outbound, inbound), daemon=True)
            responses.start()
            _copy(inbound, outbound)
            responses.join()


def _copy(source: socket.socket, sink: socket.socket) -> None:
    with contextlib.suppress(OSError):
        sink.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        while data := source.recv(65536):
            sink.sendall(data)
    for end in (source, sink):
        with contextlib.suppress(OSError):
            end.shutdown(socket.SHUT_RDWR)


class LoopbackNetwork:
    """A network in which `names` resolve to loopback. listeners: its sockets on `ports`, which the test serves."""

    def __init__(self, folder: Path, names: list[str], ports: list[int]) -> None:
        self._hosts = folder / "loopback-hosts"
        self._hosts.write_text(f"127.0.0.1 localhost {' '.join(names)}\n")
        with new_network():
            self.listeners = {port: socket.create_server(("127.0.0.1", port)) for port in ports}
            self._holder = subprocess.Popen(["cat"], stdin=subprocess.PIPE)

    def wrap(self, *command: str | Path) -> list[str]:
        """Return a command that runs another in this network, and that ends with the calling thread."""
        enter = [require("nsenter"), f"--target={self._holder.pid}", "--net", "unshare", "--mount"]
        bind = ["sh", "-c", 'mount --bind "$0" /etc/hosts && exec "$@"', str(self._hosts)]
        return [*enter, *bind, "setpriv", "--pdeathsig=KILL", *map(str, command)]

    def enter_and_connect(self, port: int) -> socket.socket:
        """Move the calling thread into this network for the rest of its life, and connect to a port."""
        libc = ctypes.CDLL(None, use_errno=True)
        with Path(f"/proc/{self._holder.pid}/ns/net").open("rb") as namespace:
            assert libc.setns(namespace.fileno(), 0) == 0, os.strerror(ctypes.get_errno())
        return socket.create_connection(("127.0.0.1", port))

    def close(self) -> None:
        self._holder.communicate()
