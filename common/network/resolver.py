"""Resolves host names, and falls back to the last good addresses while lookups fail or are slow."""

from __future__ import annotations

import asyncio
import contextlib
import ipaddress
import socket
import threading
from concurrent.futures import Future
from typing import Any, NamedTuple

LOOKUP_TIMEOUT_S = 30.0
"""The wait for a name without known addresses. The C library spends 5 s on each dead name server."""

SLOW_LOOKUP_S = 0.2
"""The wait for a name with known addresses. The lookup continues, and its result serves the next connection."""

_NAMES_MAX = 1024


class Address(NamedTuple):
    """A numeric address, with the arguments of `socket.socket` and `connect`."""

    family: int
    endpoint: tuple[Any, ...]


class LookupFailed(OSError):
    """A name has no known address."""


class Resolver:
    """Looks each name up in a thread of its own, so that a slow lookup delays no other name and no shutdown.

    A remembered address may have passed to another machine, so the caller must authenticate the server.
    """

    def __init__(self) -> None:
        self._lock = threading.Lock()
        self._known: dict[tuple[str, int], list[Address]] = {}
        """The last good addresses, oldest name first."""
        self._running: dict[tuple[str, int], Future[list[Address] | str]] = {}
        """Each lookup's result is the addresses, or the reason why there are none."""

    async def resolve(self, host: str, port: int) -> list[Address]:
        """Return a host's addresses in the system's order. Raises LookupFailed, or ValueError for an invalid name."""
        with contextlib.suppress(ValueError):
            ipaddress.ip_address(host)
            return _look_up(host, port)
        if b"\0" in host.encode("idna"):
            raise ValueError("a host name cannot contain NUL")
        known = self._known.get((host, port))
        result: list[Address] | str = "no name server responded"
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(SLOW_LOOKUP_S if known else LOOKUP_TIMEOUT_S):
                result = await asyncio.wrap_future(self._start((host, port)))
        if not isinstance(result, str):
            return result
        if known:
            return known
        raise LookupFailed(result)

    def _start(self, name: tuple[str, int]) -> Future[list[Address] | str]:
        with self._lock:
            if (lookup := self._running.get(name)) is None:
                lookup = Future()
                lookup.set_running_or_notify_cancel()  # a caller that gives up cannot cancel it for the others
                threading.Thread(target=self._run, args=(name,), name="name-lookup", daemon=True).start()
                self._running[name] = lookup
            return lookup

    def _run(self, name: tuple[str, int]) -> None:
        result: list[Address] | str
        try:
            result = _look_up(*name)
        except OSError as error:
            result = error.strerror or type(error).__name__
        with self._lock:
            lookup = self._running.pop(name)
            if not isinstance(result, str):
                self._known[name] = result
                if len(self._known) > _NAMES_MAX:
                    del self._known[next(iter(self._known))]
        lookup.set_result(result)


def _look_up(host: str, port: int) -> list[Address]:
    results = socket.getaddrinfo(host, port, type=socket.SOCK_STREAM)
    return list(dict.fromkeys(Address(family, endpoint) for family, _, _, _, endpoint in results))
