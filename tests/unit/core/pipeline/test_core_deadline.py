"""Deadlines: timeout, cancellation, and no timer for work that never suspends."""

import asyncio
from typing import NoReturn

import pytest

from holdfast.cluster.alarms import Alarms
from holdfast.core.deadline import Deadline


class NoAlarms(Alarms):
    def set(self, _alarm: object, _at: float) -> NoReturn:
        raise AssertionError("an alarm was set")


async def test_synchronous_work_sets_no_timer() -> None:

    async def work() -> int:
        return 7

    async def fails() -> None:
        raise KeyError("x")

    assert await Deadline(1).within(work(), alarms=NoAlarms()) == 7
    with pytest.raises(KeyError):
        await Deadline(1).within(fails(), alarms=NoAlarms())


async def test_suspended_work_resumes_normally() -> None:
    ready: asyncio.Future[int] = asyncio.get_running_loop().create_future()
    asyncio.get_running_loop().call_soon(ready.set_result, 3)

    async def work() -> int:
        await asyncio.sleep(0)
        with pytest.raises(KeyError):
            await asyncio.create_task(fails())
        return await ready

    async def fails() -> None:
        await asyncio.sleep(0)
        raise KeyError("x")

    assert await Deadline(60).within(work()) == 3


async def test_deadline_cancels_work_and_runs_cleanup() -> None:
    ended: list[str] = []

    async def work() -> None:
        try:
            await asyncio.Event().wait()
        finally:
            await asyncio.sleep(0)
            ended.append("cleaned up")

    with pytest.raises(TimeoutError):
        await Deadline(0.001).within(work())
    assert ended == ["cleaned up"]

    task = asyncio.create_task(Deadline(60).within(work()))
    await asyncio.sleep(0)
    task.cancel()
    with pytest.raises(asyncio.CancelledError):
        await task
    assert ended == ["cleaned up"] * 2


async def test_work_yields_to_higher_priority_at_each_step() -> None:
    story: list[str] = []

    async def work() -> None:
        story.append("began")
        await asyncio.sleep(0)
        story.append("went on")

    def overdue() -> bool:
        story.append("asked")
        return len(story) % 3 != 0

    await Deadline(60).within(work(), overdue)
    assert story == ["asked", "asked", "asked", "began", "asked", "asked", "went on"]


async def test_work_cancelled_while_yielding_never_starts() -> None:
    async def work() -> None:
        raise AssertionError("it began")

    task = asyncio.create_task(Deadline(60).within(work(), lambda: True))
    await asyncio.sleep(0)
    task.cancel()
    with pytest.raises(asyncio.CancelledError):
        await task
