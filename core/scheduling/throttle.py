"""Throttles bulk work on leases and tokens, so that it does not delay requests on the leader's event loop."""

import asyncio

PIECE = 5
"""The number of leases or tokens processed between pauses: less than a millisecond of work."""

REST_S = 0.002


async def throttle(index: int) -> None:
    """Sleep after every few items. Await this for each item, counting from 1.

    Yielding would not be enough: a request spans several event loop iterations and would be delayed in each.
    """
    if index % PIECE == 0:
        await asyncio.sleep(REST_S)
