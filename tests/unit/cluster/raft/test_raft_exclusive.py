"""Exclusive access to the log: waiting, timeouts and leader changes. Virtual time."""

import asyncio

import pytest
from support.virtual.virtual_time import virtual

from holdfast.cluster.raft.exclusive import Exclusion
from holdfast.proto.errors import Conflict, Overloaded


@virtual
async def test_exclusive_lock_wait_respects_timeout() -> None:
    exclusion = Exclusion(lambda: 1)
    async with exclusion.held(timeout_s=1):
        patient = asyncio.create_task(exclusion.wait_for_turn(timeout_s=10))
        impatient = asyncio.create_task(exclusion.wait_for_turn(timeout_s=2))
        await asyncio.sleep(4)
        assert await exclusion.wait_for_turn(timeout_s=7) == 7
        assert not patient.done()
    assert await patient == pytest.approx(6, abs=0.1)
    with pytest.raises(Overloaded, match="writes are paused"):
        await impatient


@virtual
async def test_exclusive_holder_cannot_propose_after_election_and_releases_waiters() -> None:
    terms = [1]
    exclusion = Exclusion(lambda: terms[-1])

    async def propose_after_an_election() -> None:
        async with exclusion.held(timeout_s=1):
            terms.append(3)
            await exclusion.wait_for_turn(timeout_s=1)

    with pytest.raises(Conflict, match="leader changed"):
        await propose_after_an_election()
    assert exclusion.holder is None
