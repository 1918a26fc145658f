"""Aligns periodic tasks to a common interval. On an idle process, each timer wakeup costs more than the task."""

from __future__ import annotations

import asyncio

BEAT_S = 0.5
"""Sleeps of at least this length end at a multiple of it on the event loop's clock."""


def until_beat_s(rest_s: float) -> float:
    """Return the aligned sleep time in seconds, which differs from `rest_s` by at most half an interval."""
    if rest_s < BEAT_S:
        return rest_s
    now_s = asyncio.get_running_loop().time()
    return round((now_s + rest_s) / BEAT_S) * BEAT_S - now_s


async def rest(rest_s: float) -> None:
    """Sleep for about `rest_s` seconds."""
    await asyncio.sleep(until_beat_s(rest_s))
