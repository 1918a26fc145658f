"""A restore waits for a member that is slow, but not for one that has stopped responding. Virtual time."""

import asyncio
from pathlib import Path

import pytest
from support.virtual.clusters import clusters
from support.virtual.keyed_restores import NoPeers
from support.virtual.virtual_time import virtual

from holdfast.cluster.snapshot.distribution import PREPARE_CALL, PREPARE_TIMEOUT_S, Distribution
from holdfast.cluster.snapshot.spool import Spool
from holdfast.proto.errors import OutcomeUnknown


class SlowMember(NoPeers):
    async def call(self, member: str, name: str, payload: bytes, *, timeout_s: float) -> bytes:
        if name == PREPARE_CALL:
            await asyncio.sleep(timeout_s - 1)
        return b""


class FrozenMember(NoPeers):
    async def call(self, member: str, name: str, payload: bytes, *, timeout_s: float) -> bytes:
        await asyncio.sleep(timeout_s)
        raise OutcomeUnknown(f"Node {member} did not respond in time.")


async def prepare_on(member: NoPeers, directory: Path, *, timeout_s: float) -> None:
    async with clusters("London", keys=True) as (london,):
        distribution = Distribution(london.raft, member, Spool(directory), node_id="a", runtime=london.runtime("a"))
    async with asyncio.timeout(timeout_s):
        await distribution.prepare_on("b", bytes(32), "a")


@virtual
async def test_slow_member_may_use_the_whole_time_limit(tmp_path: Path) -> None:
    await prepare_on(SlowMember(), tmp_path, timeout_s=PREPARE_TIMEOUT_S)


@virtual
async def test_frozen_member_is_given_up_within_a_minute(tmp_path: Path) -> None:
    with pytest.raises(OutcomeUnknown):
        await prepare_on(FrozenMember(), tmp_path, timeout_s=60)
