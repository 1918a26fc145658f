"""Interrupts credential creation at each external step, and checks that nothing is orphaned on the real server.

A side effect checks its deadline just before each step. The process is paused at that check until its successor has
rolled the side effect back, and then still performs that one step.
"""

import asyncio
import threading
from collections.abc import Callable, Mapping
from typing import Any

import pytest
from support.node.core_node import CoreNode
from support.node.crashing_consensus import CrashingConsensus
from support.node.engines import mounted_node, restart_node
from support.node.leases import count_lease_records

from holdfast.core.deadline import TIMEOUT_S_MAX
from holdfast.core.leases.expiration_manager import GRACE_S
from holdfast.core.leases.times import SLOT_S
from holdfast.core.pipeline import side_effects
from holdfast.core.plugin import Engine
from holdfast.core.plugin.side_effects import CONFIRMED_S, LATE_S, Deadline
from holdfast.proto.errors import HoldfastError, Unavailable

STEPS_MAX = 30


class Cut(Deadline):
    """A deadline whose `step`-th check in a thread sets `stands` and blocks until `woken` is set.

    Checks on the event loop are not counted, because blocking it would also block the test.
    """

    __slots__ = ("_asked", "_loop_thread", "_step", "stands", "woken")

    def __init__(self, step: int) -> None:
        super().__init__(TIMEOUT_S_MAX)
        self._asked, self._step = 0, step
        self._loop_thread = threading.get_ident()
        self.stands, self.woken = threading.Event(), threading.Event()

    def remaining_s(self) -> float:
        if self.stands.is_set():
            raise Unavailable("the time is over")
        if threading.get_ident() != self._loop_thread:
            self._asked += 1
        if self._asked == self._step:
            self.stands.set()
            assert self.woken.wait(60), "nobody wakes it"
            return TIMEOUT_S_MAX  # a client that gave up early would leave a slow server to act after the last cleanup
        return super().remaining_s()


async def check_no_orphaned_credentials(
    monkeypatch: pytest.MonkeyPatch,
    engine: Callable[[], Engine],
    written: Mapping[str, Mapping[str, Any]],
    ask: tuple[str, str, Mapping[str, Any]],
    outside: Callable[[], object],
    *,
    leased: bool = True,
) -> int:
    """Request a credential repeatedly, pausing at each step in turn, and return the number of steps.

    written: see `mount_engine`.
    ask: the operation, the path below the mount, and the data.
    outside: returns the state of the external system.
    leased: whether the credential has a lease. If not, periodic work rolls it back once no late step is possible.
    """
    before = outside()
    for step in range(1, STEPS_MAX):
        monkeypatch.setattr(side_effects, "Deadline", Deadline)
        rig, cuts = await mounted_node(engine(), written, CrashingConsensus()), list[Cut]()
        monkeypatch.setattr(side_effects, "Deadline", lambda _, n=step, cuts=cuts: cuts.append(Cut(n)) or cuts[-1])
        asked = asyncio.create_task(_asked(rig, ask))
        while not asked.done() and not (cuts and cuts[0].stands.is_set()):  # noqa: ASYNC110  (a thread sets it)
            await asyncio.sleep(0.002)
        if asked.done():
            assert await asked, "nothing held it up"
            if not leased:
                return step - 1
            await rig.ask("update", f"sys/leases/revoke-prefix/{rig.engines[0].type}/{ask[1]}")
            await rig.jobs.expire_leases()
            assert outside() == before
            return step - 1
        stopped = rig.consensus
        rig = restart_node(rig)
        stopped.stopped = True
        await rig.jobs.expire_leases()
        if leased:
            rig.jobs.advance(GRACE_S + CONFIRMED_S + 2 * SLOT_S)
            await rig.jobs.expire_leases()
            assert outside() == before, f"a process that ends at step {step} leaves something"
        cuts[0].woken.set()
        assert not await asked, "nobody is given what was undone"
        rig.jobs.advance(LATE_S + 2 * SLOT_S)
        await rig.jobs.expire_leases()
        await rig.jobs.run_periodic()
        assert outside() == before, f"a process that stood still at step {step} leaves something"
        assert await count_lease_records(rig) == 0
    raise AssertionError("the steps never end")


async def _asked(rig: CoreNode, ask: tuple[str, str, Mapping[str, Any]]) -> bool:
    operation, path, data = ask
    try:
        await rig.ask(operation, f"{rig.engines[0].type}/{path}", dict(data))
    except HoldfastError:
        return False
    return True
