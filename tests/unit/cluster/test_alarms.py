"""Alarms share one event loop timer."""

import asyncio

from support.virtual.virtual_time import virtual

from holdfast.cluster.alarms import LATE_S, Alarms


@virtual
async def test_alarms_fire_once_on_time_unless_cancelled() -> None:
    loop, alarms, story = asyncio.get_running_loop(), Alarms(), []
    began = loop.time()

    def alarm(name: str) -> object:
        return lambda: story.append((name, round(loop.time() - began, 3)))

    late, soon, taken_back = alarm("late"), alarm("soon"), alarm("taken back")
    alarms.set(late, began + 30)
    alarms.set(taken_back, began + 1)
    alarms.set(soon, began + 2)
    alarms.clear(taken_back)
    await asyncio.sleep(60)
    assert [name for name, _ in story] == ["soon", "late"]
    assert all(0 <= at - due <= 2 * LATE_S for (_, at), due in zip(story, (2, 30), strict=True))
