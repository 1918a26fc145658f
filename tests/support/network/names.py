"""Impairs the lookups and the addresses of one name, in process."""

import contextlib
import socket
import threading
from collections.abc import Iterator
from typing import Any

NAME = "node-2.test"


class NameServer:
    """Replaces the system's answers for NAME. A lookup blocks while `responds` is clear."""

    def __init__(self) -> None:
        self.addresses = ["127.0.0.1"]
        self.responds = threading.Event()
        self.responds.set()
        self.error = socket.EAI_AGAIN
        self.lookups = 0
        self._system = socket.getaddrinfo

    def look_up(self, host: str, *arguments: Any, **options: Any) -> list[Any]:
        if host != NAME:
            return self._system(host, *arguments, **options)
        self.lookups += 1
        self.responds.wait()
        if not self.addresses:
            raise socket.gaierror(self.error, "Temporary failure in name resolution")
        return [result for address in self.addresses for result in self._system(address, *arguments, **options)]


@contextlib.contextmanager
def silent_address(host: str, port: int) -> Iterator[None]:
    """Fill a listener's backlog, so that the kernel drops further connection requests."""
    with socket.create_server((host, port), backlog=0), socket.create_connection((host, port)):
        yield
