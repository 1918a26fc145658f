"""How work on many leases makes way for requests on the leader's event loop."""

from __future__ import annotations

import asyncio

PIECE = 5
"""How many leases or tokens are worked on at a stretch: for less than a millisecond."""

REST_S = 0.002


async def make_way(turn: int) -> None:
    """To be awaited for each of many, counted from 1: rests after every few. A request takes several turns of
    the event loop. Were this work there again in each of them, the request would wait for as many pieces of it."""
    if turn % PIECE == 0:
        await asyncio.sleep(REST_S)
