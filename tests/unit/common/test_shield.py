"""Shielded work outlives a cancelled caller, and gives the others its outcome."""

import asyncio

import pytest

from holdfast.common.tasks import shield


async def test_a_failure_that_another_caller_handles_is_not_reported() -> None:
    loop, reports = asyncio.get_running_loop(), []
    loop.set_exception_handler(lambda _loop, context: reports.append(context))
    work = loop.create_future()
    cancelled, waiting = shield(work), shield(work)
    cancelled.cancel()
    await asyncio.sleep(0)
    work.set_exception(KeyError())
    with pytest.raises(KeyError):
        await waiting
    await asyncio.sleep(0)
    assert reports == []


async def test_a_result_reaches_callers_before_and_after_it_although_one_is_cancelled_with_it() -> None:
    work = asyncio.get_running_loop().create_future()
    cancelled, waiting = shield(work), shield(work)
    work.set_result(7)
    cancelled.cancel()
    assert (await waiting, await shield(work)) == (7, 7)


async def test_cancelling_the_work_cancels_its_callers() -> None:
    work = asyncio.create_task(asyncio.Event().wait())
    waiting = shield(work)
    work.cancel()
    with pytest.raises(asyncio.CancelledError):
        await waiting
