"""Named locks are FIFO, even when waiters are cancelled."""

import asyncio

from holdfast.core.pipeline.locks import KeyedLocks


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
