"""A leader transfers its leadership because of its audit devices only while they fail."""

import asyncio
import json
from unittest import mock

import pytest
from support.simulated_sites import Receiver, Site, create_members, run_sites

from holdfast.proto.errors import AuditFailed
from holdfast.server.audit import STEP_DOWN_EVERY_S


def leads(site: Site) -> bool:
    return site.cluster.running_node()._raft.leads()


def reject_entries(receiver: Receiver, site: Site) -> None:
    """Make the receiver reject one node's entries, until `del receiver.write`. It takes 1 s for those of others."""

    async def write(entry: bytes) -> None:
        if json.loads(entry)["node_id"] == site.cluster.name:
            raise ConnectionResetError
        await asyncio.sleep(1)

    receiver.write = write


async def reject_slowly(_entry: bytes) -> None:
    await asyncio.sleep(1)
    raise ConnectionResetError


async def fail_a_write(leader: Site) -> None:
    with pytest.raises(AuditFailed):
        await leader.put("rejected")


def test_a_leader_whose_device_fails_transfers_the_leadership() -> None:
    async def test(leader: Site, *others: Site) -> None:
        reject_entries(await leader.enable_audit("first"), leader)
        await fail_a_write(leader)
        await asyncio.sleep(3)
        assert any(map(leads, others))

    run_sites(test, 3, create=create_members)


def test_the_leadership_does_not_move_to_a_member_that_has_not_seen_the_failed_device_yet() -> None:
    async def test(leader: Site, *_others: Site) -> None:
        receiver = await leader.enable_audit("first")
        receiver.write = mock.AsyncMock(side_effect=ConnectionResetError)
        await fail_a_write(leader)
        await asyncio.sleep(3)
        assert leads(leader)

    run_sites(test, 3, create=create_members)


@pytest.mark.parametrize("pause_s", [STEP_DOWN_EVERY_S - early_s for early_s in (3, 1.5, 0)])
def test_the_leader_stays_after_its_failed_device_is_replaced(pause_s: float) -> None:
    """The next attempt to step down is due after the replacement, between its two entries, or before it."""

    async def test(leader: Site, *_others: Site) -> None:
        receiver = await leader.enable_audit("first")
        token = await leader.operation_token()
        receiver.write = reject_slowly
        await fail_a_write(leader)
        await asyncio.sleep(pause_s)
        await leader.recover("sys/recovery/audit/first", type="second", dr_operation_token=token)
        await asyncio.sleep(STEP_DOWN_EVERY_S)
        assert leads(leader)

    run_sites(test, 3, create=create_members)


def test_a_leader_whose_device_has_recovered_stays_until_it_fails_again() -> None:
    async def test(leader: Site, *others: Site) -> None:
        receiver = await leader.enable_audit("first")
        reject_entries(receiver, leader)
        await fail_a_write(leader)
        await asyncio.sleep(0.5)  # the other members are testing their devices
        del receiver.write
        await leader.put("recorded")
        await asyncio.sleep(2)
        assert leads(leader)

        reject_entries(receiver, leader)
        await fail_a_write(leader)
        await asyncio.sleep(3)
        assert any(map(leads, others))

    run_sites(test, 3, create=create_members)
