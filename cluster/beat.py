"""Aligns periodic tasks to a common interval. On an idle process, each timer wakeup costs more than the task."""

import asyncio

BEAT_S = 0.5
"""The wakeup interval that periodic tasks share, in seconds. Longer sleeps end at a multiple of this interval."""


def until_beat_s(rest_s: float) -> float:
    """Adjust the sleep time `rest_s` by at most half of BEAT_S, so that periodic tasks wake up together."""
    if rest_s < BEAT_S:
        return rest_s
    now_s = asyncio.get_running_loop().time()
    return round((now_s + rest_s) / BEAT_S) * BEAT_S - now_s


async def rest(rest_s: float) -> None:
    """Sleep for about `rest_s` seconds."""
    await asyncio.sleep(until_beat_s(rest_s))
