"""Fencing by stop-writes-after: every promotable secondary, external systems, and failover."""

import asyncio
from contextlib import suppress
from unittest.mock import Mock

import pytest
from support.sample_plugins.accounts import AccountsEngine, Outside
from support.virtual.clusters import clusters
from support.virtual.clusters.keyed import KeyedCluster
from support.virtual.clusters.replicating import copy, follow, until
from support.virtual.clusters.served import ServedCluster
from support.virtual.virtual_time import virtual

from holdfast.cluster.replication import fencing
from holdfast.cluster.replication.records import Mode, ReplicationState
from holdfast.cluster.seal import key_policy
from holdfast.core.leases.expiration_manager import ExpirationManager
from holdfast.core.plugin import StorageView
from holdfast.core.plugin.periodic import PeriodicContext
from holdfast.core.plugin.side_effects import SIDE_EFFECT_S
from holdfast.proto.errors import FailedPrecondition, Unavailable
from holdfast.storage.decoding import encode_after_format
from holdfast.storage.transaction import Transaction


class RotatingEngine(AccountsEngine):
    """Also changes the external system periodically, before it stores anything."""

    period_s = 10.0
    rotated_at: float | None = None

    async def periodic(self, _context: PeriodicContext, _view: StorageView, /) -> bool:
        self.rotated_at = asyncio.get_running_loop().time()
        return False


def standing_of(cluster: KeyedCluster) -> ReplicationState:
    standing = cluster.parts["a"].state_tracker.current
    assert standing is not None
    return standing


async def set_fence(primary: KeyedCluster, secondary: KeyedCluster) -> None:
    await primary.parts["a"].transitions.stop_writes_after(10)
    await until(lambda: standing_of(secondary).stop_writes_after_s == 10, "the secondary knows the setting")
    await until(lambda: primary.parts["a"].fence.alone_s() < 3, "the secondary has reported")


async def write(cluster: KeyedCluster) -> None:
    cluster.parts["a"].fence.check_writes()
    await cluster.put("shared/x", b"1")


@virtual
async def test_periodic_work_ends_before_a_promotion_does() -> None:
    assert fencing.SIDE_EFFECT_S >= SIDE_EFFECT_S
    async with clusters("london", "paris", keys=True) as (london, paris):
        engine = RotatingEngine(Outside())
        served = await ServedCluster(london, [engine]).bootstrap()
        await served.ask("update", "sys/mounts/db", {"type": engine.type})
        await paris.follow(london)
        await set_fence(london, paris)
        work = served.periodic_work(engine, check_side_effects=served.replication.fence.check_side_effects)

        async def rotate_for_a_minute() -> None:
            for _ in range(600):
                served.time += engine.period_s
                with suppress(Unavailable):
                    await work.step()
                await asyncio.sleep(0.1)

        rotating = asyncio.ensure_future(rotate_for_a_minute())
        london.disconnect(paris)
        await paris.promote()
        promoted_at = asyncio.get_running_loop().time()
        await rotating
        assert engine.rotated_at is not None
        assert engine.rotated_at + SIDE_EFFECT_S < promoted_at


@virtual
async def test_a_fenced_primary_neither_creates_nor_revokes_credentials() -> None:
    async with clusters("london", "paris", keys=True) as (london, paris):
        outside = Outside()
        engine = AccountsEngine(outside)
        served = await ServedCluster(london, [engine]).bootstrap()
        await served.ask("update", "sys/mounts/db", {"type": engine.type})
        await paris.follow(london)
        await set_fence(london, paris)
        await served.ask("update", "db/config/app")
        first, second = [await served.core.handle(served.request("read", "db/creds/app")) for _ in range(2)]
        await served.ask("update", "sys/leases/revoke", {"lease_id": first.lease_id, "sync": False})
        leases = ExpirationManager(
            served.consensus,
            barrier=served.open_barrier,
            engines={engine.type: engine},
            runtime=served.runtime,
            observer=Mock(),
            check_side_effects=served.replication.fence.check_side_effects,
        )

        async def revoke_what_is_due() -> None:
            for _ in range(3):
                served.time += 3
                await leases.step()
                await leases.wait_for_revocations()

        london.disconnect(paris)
        await asyncio.sleep(6)
        await write(london)  # writes continue for a while, but an external operation might outlast them
        await revoke_what_is_due()
        for operation, path, data in [
            ("read", "db/creds/app", {}),
            ("update", "sys/leases/revoke", {"lease_id": second.lease_id, "sync": True}),
        ]:
            with pytest.raises(Unavailable, match="may be promoted"):
                await served.ask(operation, path, data)
        assert len(outside.accounts) == 2
        london.reconnect(paris)
        await asyncio.sleep(5)
        await revoke_what_is_due()
        assert len(outside.accounts) == 1


@virtual
async def test_primary_is_fenced_for_promotion_despite_healthy_secondary() -> None:
    for mode in Mode:
        await promote_one_of_two_secondaries(mode)


async def promote_one_of_two_secondaries(mode: Mode) -> None:
    async with clusters("A", "B", "C") as (a, b, c):
        await copy(c, a)
        await (await a.leading()).transitions.stop_writes_after(10)
        await asyncio.sleep(15)
        await follow(b, a, mode)
        for _ in range(30):  # adding a secondary interrupts nothing
            await a.write("x", b"1")
            await asyncio.sleep(0.5)
        a.world.cut = {frozenset("AB"), frozenset("BC")}
        await (await b.leading()).transitions.promote(mode, force=False)
        with pytest.raises(Unavailable, match="may be promoted"):
            await a.write("x", b"2")
        await (await a.leading()).transitions.revoke("B")
        await a.write("x", b"3")


@virtual
async def test_fencing_setting_survives_failover_and_failback_without_blocking_writes() -> None:
    async with clusters("london", "paris", keys=True) as (old, new):
        await new.follow(old)
        await set_fence(old, new)
        for _ in range(2):
            old.disconnect(new)
            await new.promote()
            await asyncio.sleep(30)
            await write(new)
            old.reconnect(new)
            for _ in range(40):  # the old primary's return interrupts nothing
                await write(new)
                await asyncio.sleep(0.5)
            await old.catch_up(new)
            assert (standing_of(new).stop_writes_after_s, standing_of(new).awaiting_secondary) == (10, False)
            old.disconnect(new)
            await asyncio.sleep(11)
            with pytest.raises(Unavailable, match="stop-writes-after"):
                await write(new)
            old.reconnect(new)
            await asyncio.sleep(5)
            old, new = new, old


@virtual
async def test_a_cluster_reports_to_its_next_primary_immediately_after_its_own_promotion() -> None:
    async with clusters("london", "paris", keys=True) as (london, paris):
        await paris.follow(london)
        await set_fence(london, paris)
        await paris.promote()
        await until(lambda: london.parts["a"].state_tracker.secondary, "london is superseded")
        await london.catch_up(paris)
        await asyncio.sleep(3)  # reports confirm the setting
        await london.promote()
        await until(lambda: paris.parts["a"].state_tracker.secondary, "paris is superseded")
        await asyncio.sleep(15)  # longer than the limit
        await write(london)


@virtual
async def test_a_waiting_promotion_is_rejected_when_a_sibling_is_promoted_first() -> None:
    async with clusters("london", "paris", "berlin", keys=True) as (london, paris, berlin):
        for secondary in (paris, berlin):
            await secondary.follow(london)
        await set_fence(london, paris)
        await asyncio.sleep(3)  # reports name the siblings
        london.disconnect(paris)
        first = asyncio.ensure_future(paris.promote())
        await asyncio.sleep(10)
        london.disconnect(berlin)
        with pytest.raises(FailedPrecondition, match="paris has just been promoted"):
            await berlin.promote()
        await first
        await berlin.catch_up(paris)
        await asyncio.sleep(15)  # longer than the limit
        await write(paris)


@virtual
async def test_demoted_primary_with_long_fencing_timeout_can_be_promoted() -> None:
    async with clusters("A") as (a,):
        transitions = (await a.leading()).transitions
        await transitions.enable_primary()
        await transitions.stop_writes_after(60)
        await transitions.demote()
        await asyncio.sleep(76)
        await transitions.promote(force=False)


@virtual
async def test_the_key_rotation_policy_survives_failover_also_if_0_2_0_stored_it() -> None:
    async with clusters("london", "paris", keys=True) as (london, paris):
        await paris.put(key_policy.PATH, encode_after_format(key_policy.KeyPolicy(interval_s=3600)))
        await paris.follow(london)
        await london.put(key_policy.PATH, encode_after_format(key_policy.KeyPolicy(interval_s=7200)))
        await asyncio.sleep(5)
        await paris.catch_up(london)
        await paris.promote()
        await asyncio.sleep(5)
        policy = await key_policy.load(Transaction(paris.raft, paris.seal.barrier))
        assert policy.interval_s == 7200


@virtual
async def test_a_primary_accepts_writes_from_the_revocation_of_its_last_secondary_until_the_next_has_caught_up() -> (
    None
):
    async with clusters("A", "B", "C") as (a, b, c):
        await copy(b, a)
        transitions = (await a.leading()).transitions
        await transitions.stop_writes_after(10)
        a.world.cut = {frozenset("AB"), frozenset("AC")}
        await asyncio.sleep(15)
        with pytest.raises(Unavailable, match="stop-writes-after"):
            await a.write("x", b"1")
        await transitions.revoke("B")
        await a.write("x", b"2")
        await follow(c, a)
        await a.write("x", b"3")
        a.world.cut = set()
        await asyncio.sleep(10)
        a.world.cut = {frozenset("AC")}
        await asyncio.sleep(15)
        with pytest.raises(Unavailable, match="older than 10 s"):
            await a.write("x", b"4")


@virtual
async def test_a_lost_old_primary_does_not_fence_the_promoted_cluster_after_its_other_secondary_is_revoked() -> None:
    async with clusters("london", "paris", "berlin", keys=True) as (london, paris, berlin):
        for secondary in (paris, berlin):
            await secondary.follow(london)
        await set_fence(london, paris)
        await asyncio.sleep(3)  # reports name the siblings
        london.disconnect(paris)
        await paris.promote()
        await until(lambda: not standing_of(paris).awaiting_secondary, "berlin has caught up")
        await paris.parts["a"].transitions.revoke(standing_of(berlin).secondary_id)
        await asyncio.sleep(15)  # longer than the limit
        await write(paris)
