"""The drill state of promoted and restored clusters, and the notice of a revocation. Virtual time."""

import asyncio
import hashlib
from pathlib import Path
from typing import Any

import pytest
from support.inputs.snapshot_files import file_of
from support.virtual.clusters import clusters
from support.virtual.clusters.keyed import KeyedCluster
from support.virtual.clusters.network import World
from support.virtual.clusters.replicating import until
from support.virtual.virtual_time import virtual

from holdfast.cluster.drill import DRILL_KEY, in_drill
from holdfast.cluster.replication import revocation_notice, wire
from holdfast.cluster.replication.drills import check_may_follow
from holdfast.cluster.replication.records import Mode
from holdfast.cluster.snapshot.copies import copy_id
from holdfast.cluster.snapshot.distribution import Distribution
from holdfast.cluster.snapshot.restore import Restorer
from holdfast.cluster.snapshot.spool import Spool
from holdfast.proto.errors import FailedPrecondition, Unavailable
from holdfast.server.replication.drill_promotion import DrillPromotion
from holdfast.server.replication.revocation import revoke_secondary
from holdfast.storage.batch import Batch, Put
from holdfast.storage.feature_level import FLOOR_LEVEL, SEAL_KEY, FeatureLevel, with_level


class NoPeers:
    def serve(self, name: str, handler: object) -> None:
        """Ignore the handler: the cluster has one node."""


async def restore(cluster: KeyedCluster, source: KeyedCluster, folder: Path, *, drill: bool = False) -> None:
    """Restore a new snapshot of `source` with force, and unseal."""
    file = file_of(await source.snapshot(), per_block=50, cluster_id=source.parts["a"].site().cluster_id)
    calls: Any = NoPeers()
    distribution = Distribution(cluster.raft, calls, Spool(folder), node_id="a", runtime=cluster.runtime("a"))
    sha256 = hashlib.sha256(file).digest()
    distribution.spool.path(sha256).write_bytes(file)
    cluster.raft.on_replaced(lambda keys_replaced: keys_replaced and cluster.seal.seal("the keys were replaced"))
    restorer = Restorer(cluster.raft, cluster.raft, cluster.seal, distribution, node_id="a")
    try:
        done = await restorer.restore(sha256, holder="a", force=True, drill=drill)
    finally:
        await distribution.stop()
    if done.keys_replaced:
        cluster.shares = source.shares
        await cluster.restart()


async def set_level(cluster: KeyedCluster, level: FeatureLevel) -> None:
    seal = with_level(cluster.raft.state.values([SEAL_KEY])[0] or b"", level)
    await cluster.raft.propose(Batch(puts=(Put(SEAL_KEY, seal),)), timeout_s=10)


async def revoke(primary: KeyedCluster, name: str) -> tuple[str, ...]:
    return await revoke_secondary(name, primary.parts["a"], primary.raft, primary.seal, primary.runtime("a"))


def decide(cluster: KeyedCluster, requested: bool | None, *, force: bool = False) -> Any:
    """Return whether a promotion would begin a drill, or "rejected"."""
    promotion = DrillPromotion(cluster.parts["a"], cluster.raft)
    try:
        return promotion.decide(requested=requested, force=force)
    except FailedPrecondition:
        return "rejected"


def decisions(cluster: KeyedCluster) -> list[Any]:
    """Return the decisions for `promote`, `-drill`, `-drill -force` and `-drill=false`."""
    flags = ((None, False), (True, False), (True, True), (False, False))
    return [decide(cluster, requested, force=force) for requested, force in flags]


def record_callers(world: World) -> set[str]:
    """Return a set that collects the clusters that call another one from now on."""
    callers, carry = set(), world.carry

    async def recording(caller: Any, *call: Any) -> bytes:
        callers.add(caller.authority)
        return await carry(caller, *call)

    world.carry = recording  # type: ignore[method-assign]
    return callers


@pytest.mark.parametrize("mode", Mode)
@virtual
async def test_only_a_revoked_secondary_is_promoted_into_a_drill(mode: Mode) -> None:
    async with clusters("A", "B", keys=True) as (a, b):
        await b.follow(a, mode)
        assert decisions(b) == [False, "rejected", "rejected", False]
        b.disconnect(a)
        [warning] = await revoke(a, "B")
        assert "-force" in warning
        await until(lambda: b.parts["a"].receiver.progress.trouble, "B has lost contact")
        assert decisions(b) == [False, "rejected", True, False]
        b.reconnect(a)
        await until(lambda: b.parts["a"].revocations.is_revoked, "the notice arrives")
        await b.restart()
        assert decisions(b) == [True, True, True, False]


@virtual
async def test_a_late_notice_does_not_count_after_a_new_activation() -> None:
    async with clusters("A", "B", keys=True) as (a, b):
        await b.follow(a)
        assert await revoke(a, "B") == ()
        assert b.parts["a"].revocations.is_revoked
        ids = [cluster.parts["a"].site().cluster_id for cluster in (a, b)]
        late = revocation_notice.Notice(*ids, a.parts["a"].state_tracker.revision)
        await b.follow(a)
        store = b.world.ends["B", "a"].handlers[revocation_notice.CALL]
        await store("a", wire.encode(late))
        assert not b.parts["a"].revocations.is_revoked
        with pytest.raises(FailedPrecondition):
            await store("a", wire.encode(revocation_notice.Notice("another cluster", ids[1], 2**50)))


@virtual
async def test_a_promoted_drill_announces_nothing_until_it_ends() -> None:
    async with clusters("A", "B", keys=True) as (a, b):
        await b.follow(a)
        await revoke(a, "B")
        assert decide(b, None) is True
        await b.parts["a"].transitions.promote(force=False, drill=True)
        callers = record_callers(b.world)
        await b.restart()
        await asyncio.sleep(30)
        assert (in_drill(b.raft.state), callers) == (True, set())
        with pytest.raises(FailedPrecondition, match="drill"):
            await b.parts["a"].transitions.invite("C", ttl_s=60)
        with pytest.raises(FailedPrecondition, match="drill"):
            check_may_follow(b.raft.state, Mode.PERFORMANCE)
        await b.raft.propose(Batch(deletes=(DRILL_KEY,)), timeout_s=10)
        await until(lambda: callers, "B announces its promotion")


@virtual
async def test_a_restored_primary_in_a_drill_is_not_fenced_and_serves_no_secondary(tmp_path: Path) -> None:
    async with clusters("A", "B", "C", keys=True) as (a, b, c):
        await b.follow(a)
        await a.parts["a"].transitions.stop_writes_after(10)
        await restore(c, a, tmp_path, drill=True)
        await asyncio.sleep(30)
        c.parts["a"].fence.check_writes()
        for handler in c.world.ends["C", "a"].handlers.values():
            with pytest.raises(Unavailable, match="drill"):
                await handler("a", b"")
        await c.raft.propose(Batch(deletes=(DRILL_KEY,)), timeout_s=10)
        with pytest.raises(Unavailable, match="stop-writes-after"):
            c.parts["a"].fence.check_writes()


@virtual
async def test_a_restored_secondary_in_a_drill_does_not_report_to_the_primary(tmp_path: Path) -> None:
    async with clusters("A", "B", "C", keys=True) as (a, b, c):
        await b.follow(a)
        callers = record_callers(a.world)
        await restore(c, b, tmp_path, drill=True)
        await asyncio.sleep(10)
        assert decisions(c) == [True, True, True, "rejected"]
        await c.parts["a"].transitions.promote(force=True, drill=True)
        await asyncio.sleep(10)
        assert callers - {"A"} == {"B"}  # the primary calls its secondary back


@virtual
async def test_further_restores_keep_the_drill_and_the_copy_id(tmp_path: Path) -> None:
    async with clusters("A", "B", "C", "D", keys=True) as (a, b, c, d):
        await restore(a, a, tmp_path)
        await restore(b, a, tmp_path, drill=True)
        await restore(c, a, tmp_path)
        await restore(d, c, tmp_path)  # a copy of a copy
        copy_ids = [copy_id(cluster.raft.state, b"") for cluster in (a, b, c, d)]
        assert copy_ids[0] == ""
        assert len(set(copy_ids)) == 4
        assert copy_id(a.raft.state, b"a quorum recovery") not in copy_ids
        await c.rotate_root_key()
        for source in (c, a):
            await restore(b, source, tmp_path)
            assert (in_drill(b.raft.state), copy_id(b.raft.state, b"")) == (True, copy_ids[1])
        await restore(a, c, tmp_path)
        assert (in_drill(a.raft.state), copy_id(a.raft.state, b"")) == (False, "")


@virtual
async def test_a_drill_from_an_old_snapshot_starts_at_the_floor(tmp_path: Path) -> None:
    async with clusters("A", "B", keys=True) as (a, b):
        await set_level(a, FeatureLevel.V0_2)
        await restore(b, a, tmp_path, drill=True)
        assert (in_drill(b.raft.state), b.raft.state.feature_level) == (True, FLOOR_LEVEL)
