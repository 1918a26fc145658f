"""Named locks are FIFO, even when waiters are cancelled."""

import asyncio

import pytest

from holdfast.core.pipeline.locks import LONG_QUEUE, KeyedLocks
from holdfast.proto.errors import Overloaded


async def test_lock_is_fifo_and_skips_cancelled_waiters() -> None:
    locks, story = KeyedLocks(waiters_max=5, total_max=9), []

    async def hold(name: str) -> None:
        async with locks.hold("a"):
            story.append(name)
            await asyncio.sleep(0)

    async with locks.hold("a"):
        tasks = [asyncio.create_task(hold(name)) for name in "bcde"]
        await asyncio.sleep(0)
        tasks[1].cancel()
    tasks[0].cancel()  # which has just been given the lock
    await asyncio.gather(*tasks, return_exceptions=True)
    assert story == ["d", "e"]
    assert len(locks) == 0
    async with locks.hold("a"):
        assert len(locks) == 1


@pytest.mark.parametrize("waiters_max", [LONG_QUEUE, 100])
async def test_full_or_slow_queue_rejects_with_a_retry_hint_and_is_counted(waiters_max: int) -> None:
    locks = KeyedLocks(waiters_max=waiters_max, total_max=100)
    now = asyncio.get_running_loop().time()
    ahead = [asyncio.create_task(locks.acquire("a", now)) for _ in range(1 + LONG_QUEUE)]
    await asyncio.sleep(0)
    with pytest.raises(Overloaded) as rejected:
        await locks.acquire("a", now)
    assert rejected.value.retry_after_ms
    assert (locks.limit.in_use(), locks.limit.waiting(), locks.limit.reached) == (1, LONG_QUEUE, 1)
    for task in ahead:
        await task
        locks.release("a")
    assert locks.limit.in_use() == locks.limit.waiting() == 0
