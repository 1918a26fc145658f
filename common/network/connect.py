"""Connects to the first of a name's addresses that responds (RFC 8305)."""

from __future__ import annotations

import asyncio
import itertools
import socket
from collections.abc import Sequence

from holdfast.common.network.resolver import Address

ATTEMPT_DELAY_S = 0.25
"""How long an address may stay silent before the next one is tried beside it."""


async def connect_first(addresses: Sequence[Address], timeout_s: float) -> socket.socket:
    """Return a connected socket. Each address gets the whole timeout. Raises the OSError of the first address."""
    waiting = _alternate_families(addresses)
    attempts: list[asyncio.Task[socket.socket]] = []
    running: set[asyncio.Task[socket.socket]] = set()
    try:
        while waiting or running:
            if waiting:
                attempts.append(asyncio.create_task(_connect(waiting.pop(0), timeout_s)))
                running.add(attempts[-1])
            delay_s = ATTEMPT_DELAY_S if waiting else None
            done, running = await asyncio.wait(running, timeout=delay_s, return_when=asyncio.FIRST_COMPLETED)
            for attempt in done:
                if attempt.exception() is None:
                    attempts.remove(attempt)
                    return attempt.result()
        return attempts[0].result()
    finally:
        for attempt in attempts:
            if not attempt.cancel() and not attempt.cancelled() and attempt.exception() is None:
                attempt.result().close()


async def _connect(address: Address, timeout_s: float) -> socket.socket:
    stream = socket.socket(address.family, socket.SOCK_STREAM, socket.IPPROTO_TCP)
    try:
        stream.setblocking(False)
        async with asyncio.timeout(timeout_s):
            await asyncio.get_running_loop().sock_connect(stream, address.endpoint)
    except BaseException:
        stream.close()
        raise
    return stream


def _alternate_families(addresses: Sequence[Address]) -> list[Address]:
    preferred = [address for address in addresses if address.family == addresses[0].family]
    others = [address for address in addresses if address.family != addresses[0].family]
    return [address for pair in itertools.zip_longest(preferred, others) for address in pair if address]
