"""Opens outbound TCP connections: looks the name up, races its addresses, and sets keepalive."""

import asyncio
import contextlib
import math
import socket
import ssl
import time
from collections.abc import Callable, Iterator

from holdfast.common.network.errors import NoAllowedAddress, StepTimedOut
from holdfast.common.network.race import Race
from holdfast.common.network.resolver import LOOKUP_TIMEOUT_S, SERVER_NAMES, Resolved

AGE_MAX_S = 30.0
"""How long a pooled connection is used, so that a busy pool follows a name that has moved."""


def open_socket(
    host: str,
    port: int,
    *,
    verified: bool,
    timeout_s: float,
    total_s: float = math.inf,
    allows: Callable[[str], bool] | None = None,
) -> socket.socket:
    """Return a blocking socket with the timeout `timeout_s`. Raises OSError, or ValueError for an invalid name.

    verified: see `Resolver.resolve`.
    timeout_s: for connecting to each address. The lookup does not count.
    total_s: the time until the caller's deadline, which also ends the lookup.
    allows: selects the numeric addresses that may be contacted. If there is none, NoAllowedAddress is raised.
    """
    expires_s = time.monotonic() + min(total_s, LOOKUP_TIMEOUT_S + timeout_s)
    resolved = SERVER_NAMES.resolve(host, verified=verified, timeout_s=total_s)
    if allows is not None:
        resolved = Resolved(list(filter(allows, resolved.addresses)))  # without those of a pending lookup
        if not resolved.addresses:
            raise NoAllowedAddress("none of the host's addresses is allowed")
    stream = _run(Race(resolved, port, timeout_s), expires_s)
    stream.settimeout(None if math.isinf(timeout_s) else timeout_s)
    return stream


def find_reachable(host: str, port: int, *, verified: bool, timeout_s: float, total_s: float = math.inf) -> list[str]:
    """Like `open_socket`, for a library that takes no socket: return the winner, and the addresses after it."""
    expires_s = time.monotonic() + min(total_s, LOOKUP_TIMEOUT_S + timeout_s)
    resolved = SERVER_NAMES.resolve(host, verified=verified, timeout_s=total_s)
    if len(resolved.addresses) == 1 and resolved.pending is None:
        return resolved.addresses
    race = Race(resolved, port, timeout_s)
    _run(race, expires_s).close()
    return race.addresses[race.addresses.index(race.winner) :]


def _run(race: Race, expires_s: float) -> socket.socket:
    with contextlib.closing(race):
        while (stream := race.advance()) is None:
            remaining_s = expires_s - time.monotonic()
            if remaining_s <= 0 or (race.is_lost and race.pending is None):
                raise race.failure()
            wait = time.sleep if race.is_lost else race.selector.select
            wait(min(race.pause_s, remaining_s))
        return stream


async def connect_first(resolved: Resolved, port: int, timeout_s: float) -> socket.socket:
    """Race addresses on a node's event loop. Raises OSError.

    Its callers retry, so it does not wait for a pending lookup once the known addresses have failed.
    """
    loop = asyncio.get_running_loop()
    progress = asyncio.Event()
    with contextlib.closing(Race(resolved, port, timeout_s)) as race:
        descriptor = race.selector.fileno()
        loop.add_reader(descriptor, progress.set)
        try:
            while (stream := race.advance()) is None:
                if race.is_lost:
                    raise race.failure()
                progress.clear()
                with contextlib.suppress(TimeoutError):
                    async with asyncio.timeout(race.pause_s):
                        await progress.wait()
            return stream
        finally:
            loop.remove_reader(descriptor)


def verifies_name(context: ssl.SSLContext | None) -> bool:
    """Return whether a TLS context, if there is one, checks the server's certificate against its name."""
    return context is not None and context.check_hostname


@contextlib.contextmanager
def tls_handshake() -> Iterator[None]:
    """Name the step in a timeout of the `with` block."""
    try:
        yield
    except TimeoutError:
        raise StepTimedOut("the TLS handshake timed out") from None


def is_too_old(host: str, opened_s: float, age_max_s: float = AGE_MAX_S) -> bool:
    """Return whether a pool should replace a connection. It keeps one that a DNS outage has made irreplaceable."""
    return time.monotonic() - opened_s >= age_max_s and SERVER_NAMES.can_reconnect(host)
