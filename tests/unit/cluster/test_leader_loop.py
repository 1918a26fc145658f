"""The leader loop survives failed steps and stops only on corruption."""

import asyncio

import pytest
import structlog

from holdfast.cluster.leader_loop import PAUSE_S, PAUSE_S_MAX, LeaderLoop
from holdfast.cluster.runtime import Runtime
from holdfast.proto.errors import (
    Conflict,
    Corruption,
    Fatal,
    InvalidArgument,
    NotLeader,
    OutcomeUnknown,
    Overloaded,
    Sealed,
)


class Rig:
    """Runs the given steps, then stops the loop. Sleeps are recorded and take no time."""

    def __init__(self, *steps: float | Exception) -> None:
        self.steps = [*steps, Corruption("the end")]
        self.rests: list[float] = []
        self.failures: list[str] = []
        self.ended: asyncio.Future[Fatal] = asyncio.get_running_loop().create_future()

    async def step(self) -> float:
        result = self.steps.pop(0)
        if isinstance(result, Exception):
            raise result
        return result

    async def rest(self, seconds: float) -> None:
        self.rests.append(seconds)
        await asyncio.sleep(0)

    async def run(self) -> None:
        loop = LeaderLoop(
            "work",
            self.step,
            rest=self.rest,
            runtime=Runtime(on_fatal=self.ended.set_result),
            on_failure=self.failures.append,
        )
        loop.start()
        async with asyncio.timeout(30):
            await self.ended
        await loop.stop()
        await loop.stop()


async def test_failed_step_is_reported_and_backs_off() -> None:
    rig = Rig(5.0, *[RuntimeError("whatever")] * 9, InvalidArgument("too much"), 3.0, KeyError("x"))
    with structlog.testing.capture_logs() as logged:
        await rig.run()
    assert rig.rests == [PAUSE_S, 5.0, 2, 4, 8, 16, 32, *[PAUSE_S_MAX] * 5, 3.0, 2]
    assert rig.failures == ["work"] * 11
    assert [(line["event"], line["work"]) for line in logged] == [("leader_work_failed", "work")] * 11


@pytest.mark.parametrize("kind", [Sealed, NotLeader, Overloaded, OutcomeUnknown, Conflict])
async def test_leader_change_or_write_conflict_is_not_a_failure(kind: type[Exception]) -> None:
    rig = Rig(kind("not now"), kind("not now"), 5.0)
    await rig.run()
    assert rig.rests == [PAUSE_S, PAUSE_S, PAUSE_S, 5.0]
    assert not rig.failures


async def test_unstarted_loop_can_be_stopped() -> None:
    rig = Rig()
    await LeaderLoop(
        "work", rig.step, runtime=Runtime(on_fatal=rig.ended.set_result), on_failure=rig.failures.append
    ).stop()
