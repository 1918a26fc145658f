"""A leader transfers its leadership because of its audit devices only if its current ones have failed."""

import asyncio
import json
from unittest import mock

import pytest
from support.virtual.simulated_sites import Receiver, Site, create_members, run_sites

from holdfast.cluster.raft.timing import Timing
from holdfast.proto.errors import AuditFailed

STEP_DOWN_EVERY_S = Timing().transfer_retry_s


def leads(site: Site) -> bool:
    return site.cluster.running_node().consensus.raft.leads()


def reject_requests(receiver: Receiver, site: Site) -> None:
    """Make the receiver reject the requests of one node, but not its test entries. Those of other nodes take 1.5 s."""

    async def write(line: bytes) -> None:
        entry = json.loads(line)
        if entry["node_id"] != site.cluster.name:
            await asyncio.sleep(1.5)
        elif entry["type"] != "event":
            raise ConnectionResetError

    receiver.write = write


async def reject_slowly(_entry: bytes) -> None:
    await asyncio.sleep(1)
    raise ConnectionResetError


async def fail_a_write(leader: Site) -> None:
    with pytest.raises(AuditFailed):
        await leader.put("rejected")


def test_a_leader_whose_device_accepts_only_test_entries_transfers_the_leadership() -> None:
    async def test(leader: Site, *others: Site) -> None:
        reject_requests(await leader.enable_audit("first"), leader)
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


def test_the_replacement_of_a_device_that_hangs_records_at_once() -> None:
    async def test(leader: Site, *_others: Site) -> None:
        receiver = await leader.enable_audit("first")
        token = await leader.operation_token()
        receiver.lost = True
        await leader.recover("sys/recovery/audit/first", type="second", dr_operation_token=token)
        await asyncio.sleep(STEP_DOWN_EVERY_S)
        assert "audit_device_replaced" in [entry.get("event") for entry in leader.receivers["second"].entries]
        assert leads(leader)

    run_sites(test, 3, create=create_members)


def test_a_cancelled_step_down_does_not_delay_the_next() -> None:
    async def test(leader: Site, *others: Site) -> None:
        receiver = await leader.enable_audit("first")
        token = await leader.operation_token()
        reject_requests(receiver, leader)
        await leader.recover("sys/recovery/audit/first", type="second", dr_operation_token=token)
        await asyncio.sleep(3)
        assert leads(leader)

        reject_requests(leader.receivers["second"], leader)
        await fail_a_write(leader)
        await asyncio.sleep(3)
        assert any(map(leads, others))

    run_sites(test, 3, create=create_members)
