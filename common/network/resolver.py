"""Resolves host names, and falls back to the last good addresses while lookups fail or are slow."""

import asyncio
import concurrent.futures
import contextlib
import math
import os
import socket
import threading
from pathlib import Path
from typing import NamedTuple

from holdfast.common.clock import elapsed_s
from holdfast.common.network import address_file
from holdfast.common.network.address_file import is_numeric
from holdfast.common.network.errors import LookupFailed, LookupTimedOut

LOOKUP_TIMEOUT_S = 30.0
"""The wait for a name without usable addresses. The C library spends 5 s on each dead name server."""

SLOW_LOOKUP_S = 0.2
"""The wait for a name with usable addresses. The lookup continues afterwards."""

UNVERIFIED_S = 60.0
"""How long addresses are usable without verified TLS. An address may pass to another machine."""

REFRESH_S = 10.0
"""How often the name of a connection that is in use may be looked up again."""

_NAMES_MAX = 1024

Lookup = concurrent.futures.Future[list[str] | str]
"""Its result is the addresses, or the reason why there are none."""


class Resolved(NamedTuple):
    """A name's numeric addresses, in the system's order."""

    addresses: list[str]
    pending: Lookup | None = None
    """The lookup that is still running, if the addresses are those of an earlier one."""


class _Known(NamedTuple):
    addresses: list[str]
    found_s: float = -math.inf
    """When a lookup last returned them."""
    tried_s: float = -math.inf
    """When a lookup last ended."""


class Resolver:
    """Looks each name up in a thread of its own, so that a slow lookup delays no other name and no shutdown."""

    def __init__(self) -> None:
        self._clock = elapsed_s
        self.reset()

    def reset(self) -> None:
        """Forget all names, lookups and the file."""
        self._lock = threading.Lock()
        self._known: dict[str, _Known] = {}
        """The least recently found name comes first."""
        self._running: dict[str, Lookup] = {}
        self._file: Path | None = None

    def persist_in(self, file: Path) -> None:
        """Load the addresses of an earlier process, for verified connections only, and store future ones."""
        self._file = file
        for host, addresses in address_file.load(file).items():
            self._known.setdefault(host, _Known(addresses))

    def resolve(
        self, host: str, *, verified: bool, timeout_s: float = math.inf, slow_s: float = SLOW_LOOKUP_S
    ) -> Resolved:
        """Return a host's addresses. Blocks. Raises LookupFailed, or ValueError for an invalid name.

        verified: whether the caller verifies the server's identity before it sends anything confidential.
        """
        if is_numeric(host):
            return Resolved([host])
        usable = self._find_usable(host, verified=verified)
        lookup = self._start(host)
        concurrent.futures.wait([lookup], min(timeout_s, slow_s if usable else LOOKUP_TIMEOUT_S))
        return self._conclude(host, lookup, usable, verified=verified)

    async def resolve_async(self, host: str, *, verified: bool) -> Resolved:
        """Like `resolve`, on the event loop."""
        if is_numeric(host):
            return Resolved([host])
        usable = self._find_usable(host, verified=verified)
        lookup = self._start(host)
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(SLOW_LOOKUP_S if usable else LOOKUP_TIMEOUT_S):
                await asyncio.wrap_future(lookup)
        return self._conclude(host, lookup, usable, verified=verified)

    def has_moved(self, host: str, address: str) -> bool:
        """Return whether a name has lost the address of an open connection. Does not wait for a lookup."""
        known = self._refresh(host)
        return known is not None and all(each.partition("%")[0] != address for each in known.addresses)

    def can_reconnect(self, host: str) -> bool:
        """Return whether a connection could be replaced even if the name servers are down. Does not wait."""
        known = self._refresh(host)
        return known is None or self._clock() - known.found_s < UNVERIFIED_S - REFRESH_S

    def wait_for_lookups(self, timeout_s: float) -> None:
        """Let the running lookups store their results, before the process exits."""
        concurrent.futures.wait(list(self._running.values()), timeout_s)

    def _refresh(self, host: str) -> _Known | None:
        known = self._known.get(host)
        if known is not None and self._clock() - known.tried_s >= REFRESH_S:
            self._start(host)
        return known

    def _find_usable(self, host: str, *, verified: bool) -> list[str]:
        known = self._known.get(host, _Known([]))
        return known.addresses if verified or self._clock() - known.found_s < UNVERIFIED_S else []

    def _conclude(self, host: str, lookup: Lookup, usable: list[str], *, verified: bool) -> Resolved:
        if not lookup.done():
            if usable:
                return Resolved(usable, lookup)
            raise LookupTimedOut("the lookup timed out")
        result = lookup.result()
        if not isinstance(result, str):
            return Resolved(result)
        if usable := self._find_usable(host, verified=verified):
            return Resolved(usable)
        raise LookupFailed(result)

    def _start(self, host: str) -> Lookup:
        if b"\0" in host.encode("idna"):
            raise ValueError("a host name cannot contain NUL")
        with self._lock:
            if (lookup := self._running.get(host)) is None:
                lookup = Lookup()
                lookup.set_running_or_notify_cancel()  # a caller that gives up cannot cancel it for the others
                threading.Thread(target=self._run, args=(host, lookup), name="name-lookup", daemon=True).start()
                self._running[host] = lookup
            return lookup

    def _run(self, host: str, lookup: Lookup) -> None:
        result: list[str] | str = "the lookup failed"
        try:
            result = _look_up(host)
            self._record_addresses(host, result)
        except OSError as error:
            result = error.strerror or type(error).__name__
            self._record_failure(host, is_deleted=error.errno == socket.EAI_NONAME)
        finally:
            with self._lock:
                self._running.pop(host, None)
            lookup.set_result(result)

    def _record_addresses(self, host: str, addresses: list[str]) -> None:
        with self._lock:
            others = [item for item in self._known.items() if item[0] != host][1 - _NAMES_MAX :]
            # Readers take no lock, so the name must never be missing.
            self._known = dict([*others, (host, _Known(addresses, self._clock(), self._clock()))])
        if self._file is not None:
            address_file.store(self._file, host, addresses)

    def _record_failure(self, host: str, *, is_deleted: bool) -> None:
        with self._lock:
            if (known := self._known.get(host)) is not None:
                self._known[host] = _Known(known.addresses, -math.inf if is_deleted else known.found_s, self._clock())


def _look_up(host: str) -> list[str]:
    endpoints = [result[4] for result in socket.getaddrinfo(host, None, type=socket.SOCK_STREAM)]
    addresses = (f"{each[0]}%{each[3]}" if len(each) == 4 and each[3] else str(each[0]) for each in endpoints)
    return list(dict.fromkeys(addresses))


NODE_NAMES = Resolver()
"""The names of this node and of other nodes, which it persists."""

SERVER_NAMES = Resolver()
"""All other names. A node does not persist them, because the configuration of mounts is confidential."""

if hasattr(os, "register_at_fork"):  # a child has none of the threads
    os.register_at_fork(after_in_child=SERVER_NAMES.reset)


def resolve_listener(host: str) -> list[str]:
    """Return the addresses to listen on. Only a failed lookup selects earlier ones. Blocks. Raises LookupFailed."""
    return NODE_NAMES.resolve(host, verified=True, slow_s=LOOKUP_TIMEOUT_S).addresses
