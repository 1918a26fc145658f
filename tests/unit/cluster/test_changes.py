"""An idle loop sleeps until an observed value changes, its deadline comes, or its own event ends the pause."""

import asyncio
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager, suppress

from support.virtual.virtual_time import virtual

from holdfast.cluster.changes import IDLE_S_MAX, POLL_S, Changes, IdlePause
from holdfast.cluster.leader_loop import LeaderLoop
from holdfast.cluster.runtime import Runtime


class Rig:
    """A job that records the observed value at each step."""

    def __init__(self, pause_s: float) -> None:
        self.pause_s = pause_s
        self.value = 0
        self.seen: list[int] = []
        self.during_step: Callable[[], None] = lambda: None
        self.has_work = asyncio.Event()
        self.changes = Changes()
        self.changes.observe(lambda: self.value)

    def change(self) -> None:
        self.value += 1

    async def step(self) -> float:
        self.seen.append(self.value)
        self.during_step()
        return self.pause_s

    async def rest(self, pause_s: float) -> None:
        with suppress(TimeoutError):
            await asyncio.wait_for(self.has_work.wait(), pause_s)
        self.has_work.clear()

    async def steps_within(self, seconds: float) -> list[int]:
        self.seen = []
        await asyncio.sleep(seconds)
        return self.seen


@asynccontextmanager
async def running(pause_s: float) -> AsyncIterator[Rig]:
    rig = Rig(pause_s)
    failures: list[str] = []
    loop = LeaderLoop(
        "work", rig.step, rest=rig.rest, changes=rig.changes, runtime=Runtime(), on_failure=failures.append
    )
    loop.start()
    await asyncio.sleep(3.25)
    yield rig
    rig.changes.announce()  # an interruption must not swallow the cancellation
    async with asyncio.timeout(1):
        await loop.stop()
    assert not failures


@virtual
async def test_idle_loop_steps_only_at_the_longest_interval() -> None:
    async with running(IdlePause(2)) as rig:
        assert len(await rig.steps_within(10 * IDLE_S_MAX)) == 10


@virtual
async def test_ordinary_pause_is_not_extended() -> None:
    async with running(2) as rig:
        assert len(await rig.steps_within(20)) == 10


@virtual
async def test_idle_loop_steps_at_its_deadline() -> None:
    async with running(IdlePause(2, due_in_s=5)) as rig:
        assert len(await rig.steps_within(20)) == 4


@virtual
async def test_overdue_deadline_does_not_shorten_the_pause() -> None:
    async with running(IdlePause(2, due_in_s=-1)) as rig:
        assert len(await rig.steps_within(20)) == 10


@virtual
async def test_change_wakes_an_idle_loop_which_then_sleeps_again() -> None:
    async with running(IdlePause(2)) as rig:
        rig.change()
        assert await rig.steps_within(POLL_S) == [1]
        assert await rig.steps_within(IDLE_S_MAX) == [1]


@virtual
async def test_announcement_and_the_jobs_own_event_wake_it_at_once() -> None:
    async with running(IdlePause(2)) as rig:
        for wake in (rig.has_work.set, rig.changes.announce):
            wake()
            assert await rig.steps_within(0.001) == [0]


@virtual
async def test_change_during_a_step_is_not_lost() -> None:
    async with running(IdlePause(2)) as rig:
        rig.during_step = rig.change
        rig.has_work.set()
        assert await rig.steps_within(5) == [0, 1, 2]


@virtual
async def test_continuous_changes_cause_no_more_steps_than_polling() -> None:
    async with running(IdlePause(2)) as rig:
        rig.changes.observe(asyncio.get_running_loop().time)
        assert len(await rig.steps_within(20)) == 10


@virtual
async def test_observer_that_raises_is_reported_and_does_not_end_the_loop() -> None:
    rig = Rig(IdlePause(2))
    errors: list[Exception] = []
    failures: list[str] = []

    def read() -> None:
        if errors:
            raise errors[0]

    rig.changes.observe(read)
    loop = LeaderLoop("work", rig.step, changes=rig.changes, runtime=Runtime(), on_failure=failures.append)
    loop.start()
    await asyncio.sleep(10)
    errors.append(RuntimeError("a bug"))
    assert await rig.steps_within(10)
    assert set(failures) == {"work"}
    errors.clear()
    await asyncio.sleep(10)
    rig.change()
    assert (await rig.steps_within(POLL_S + 2))[:1] == [1]
    await loop.stop()
