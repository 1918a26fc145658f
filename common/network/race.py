"""Connects to the first of a name's addresses that responds (RFC 8305)."""

import contextlib
import errno
import itertools
import os
import selectors
import socket
import time
from collections.abc import Sequence
from typing import Any, NamedTuple

from holdfast.common.network.errors import StepFailed, StepTimedOut
from holdfast.common.network.resolver import Resolved

ATTEMPT_DELAY_S = 0.25
"""How long an address may stay silent before the next one is tried beside it."""

KEEPALIVE_S = 15
"""The idle time before a TCP keepalive probe, and between probes."""

KEEPALIVE_PROBES = 8

_UNUSABLE_FAMILY = (errno.EAFNOSUPPORT, errno.EADDRNOTAVAIL, errno.ENETUNREACH)


class _Attempt(NamedTuple):
    address: str
    expires_s: float


class Race:
    """Never blocks: its driver calls `advance`, and in between waits up to `pause_s` for `selector`.

    Each address gets the whole timeout. The addresses of a pending lookup enter the race when they arrive.
    """

    def __init__(self, resolved: Resolved, port: int, timeout_s: float) -> None:
        self.selector = selectors.DefaultSelector()
        self.pending = resolved.pending
        self.addresses = _alternate_families(resolved.addresses)
        """In the order of their attempts."""
        self.winner = ""
        self._port = port
        self._timeout_s = timeout_s
        self._started = 0
        self._next_start_s = 0.0
        self._running: dict[socket.socket, _Attempt] = {}
        self._failures: list[tuple[int | None, str | None]] = []

    @property
    def is_lost(self) -> bool:
        """Whether every address that is known so far has failed."""
        return not self._running and self._started == len(self.addresses)

    @property
    def pause_s(self) -> float:
        """The time until an attempt must start or end."""
        due_s = [attempt.expires_s for attempt in self._running.values()]
        if self._started < len(self.addresses):
            due_s.append(self._next_start_s)
        return max(0.0, min([ATTEMPT_DELAY_S, *(each - time.monotonic() for each in due_s)]))

    def advance(self) -> socket.socket | None:
        """Return the winner's non-blocking socket, which the caller then owns, if there is one yet."""
        ready = {key.fileobj for key, _ in self.selector.select(0)} if self._running else set()
        for stream, attempt in list(self._running.items()):
            if stream not in ready and time.monotonic() < attempt.expires_s:
                continue
            code = stream.getsockopt(socket.SOL_SOCKET, socket.SO_ERROR) if stream in ready else errno.ETIMEDOUT
            self.selector.unregister(stream)
            del self._running[stream]
            if not code:
                self.winner = attempt.address
                return stream
            stream.close()
            self._failures.append((code, os.strerror(code)))
            self._next_start_s = 0.0
        if self.pending is not None and self.pending.done():
            if not isinstance(found := self.pending.result(), str):
                self.addresses += [each for each in _alternate_families(found) if each not in self.addresses]
            self.pending = None
        while self._started < len(self.addresses) and time.monotonic() >= self._next_start_s:
            try:
                self._start(self.addresses[self._started])
            except OSError as error:
                self._failures.append((error.errno, error.strerror))
            self._started += 1
        return None

    def failure(self) -> OSError:
        """Return the error of a race that is lost, or that the caller gives up."""
        if not self.is_lost or any(code == errno.ETIMEDOUT for code, _ in self._failures):
            return StepTimedOut("connecting timed out")
        code, reason = min(self._failures, key=lambda failure: failure[0] in _UNUSABLE_FAMILY)
        if code == errno.ECONNREFUSED:
            return ConnectionRefusedError(code, "Connection refused")
        return StepFailed(f"connecting failed: {reason}")

    def close(self) -> None:
        """End the remaining attempts."""
        self.selector.close()
        for stream in self._running:
            stream.close()

    def _start(self, address: str) -> None:
        family, endpoint = socket_address(address, self._port)
        with contextlib.ExitStack() as undo:
            stream = undo.enter_context(socket.socket(family, socket.SOCK_STREAM, socket.IPPROTO_TCP))
            stream.setblocking(False)
            _set_options(stream)
            with contextlib.suppress(BlockingIOError):
                stream.connect(endpoint)
            self.selector.register(stream, selectors.EVENT_WRITE)
            undo.pop_all()
        self._running[stream] = _Attempt(address, time.monotonic() + self._timeout_s)
        self._next_start_s = time.monotonic() + ATTEMPT_DELAY_S


def socket_address(address: str, port: int) -> tuple[socket.AddressFamily, tuple[Any, ...]]:
    """Return the family of a numeric address, and the argument of `connect` or `bind`."""
    family, _, _, _, endpoint = socket.getaddrinfo(address, port, type=socket.SOCK_STREAM)[0]
    return family, endpoint


def _set_options(stream: socket.socket) -> None:
    stream.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
    stream.setsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1)
    idle = "TCP_KEEPIDLE" if hasattr(socket, "TCP_KEEPIDLE") else "TCP_KEEPALIVE"  # the name on macOS
    for name, value in ((idle, KEEPALIVE_S), ("TCP_KEEPINTVL", KEEPALIVE_S), ("TCP_KEEPCNT", KEEPALIVE_PROBES)):
        if hasattr(socket, name):
            stream.setsockopt(socket.IPPROTO_TCP, getattr(socket, name), value)


def _alternate_families(addresses: Sequence[str]) -> list[str]:
    preferred = [address for address in addresses if (":" in address) == (":" in addresses[0])]
    others = [address for address in addresses if address not in preferred]
    return [address for pair in itertools.zip_longest(preferred, others) for address in pair if address]
