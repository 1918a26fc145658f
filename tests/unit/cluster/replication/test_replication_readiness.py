"""A secondary's readiness check, promotion dry runs and the reported status."""

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from typing import Any
from unittest.mock import AsyncMock, patch

import pytest
from support.virtual.clusters import clusters
from support.virtual.clusters.keyed import JOIN_PATH, KeyedCluster
from support.virtual.clusters.replicating import until
from support.virtual.clusters.served import ServedCluster
from support.virtual.virtual_time import virtual

from holdfast.cluster.replication.records import Mode
from holdfast.proto.errors import FailedPrecondition
from holdfast.server.replication import readiness
from holdfast.server.replication.metrics import ReplicationCollector
from holdfast.server.replication.promotion import Promoter
from holdfast.server.replication.status import status_of
from holdfast.storage.batch import Batch, Put


class Secondary:
    def __init__(self, cluster: KeyedCluster, mode: Mode) -> None:
        self.cluster, self.mode, self.replication, self.runtime = (
            cluster,
            mode,
            cluster.parts["a"],
            cluster.runtime("a"),
        )
        self.readiness = readiness.Readiness(
            self.replication,
            cluster.raft,
            lambda: cluster.seal.barrier,
            self.runtime,
            AsyncMock(return_value=True),
            AsyncMock(return_value=([], [])),
        )
        self.promoter = Promoter(self.replication, self.readiness, cluster.raft, lambda: cluster.seal.barrier)

    def status(self) -> dict[str, Any]:
        return status_of(self.replication, self.readiness, self.cluster.raft.status(), self.runtime, self.mode)

    def metric(self, name: str) -> float:
        collector = ReplicationCollector(self.replication, self.readiness, self.cluster.raft, self.runtime)
        return next(one.samples[0].value for one in collector.collect() if one.name == f"holdfast_replication_{name}")


@asynccontextmanager
async def replicating(mode: Mode = Mode.DR) -> AsyncIterator[tuple[ServedCluster, Secondary]]:
    async with clusters("london", "paris", keys=True) as (london, paris):
        served = await ServedCluster(london).bootstrap()
        await served.enable_kv("kv", "payments")
        await served.ask("update", "secret/data/x", {"data": {"a": 1}})
        await paris.follow(london, mode)
        yield served, Secondary(paris, mode)


@virtual
async def test_status_is_ready_only_when_checked_and_unsealed() -> None:
    async with replicating() as (_, paris):
        assert (paris.status()["copied"], paris.status()["whole"], paris.metric("whole")) == (True, False, 0)
        await paris.readiness.step()
        assert (paris.status()["whole"], paris.metric("whole"), paris.metric("check_passed")) == (True, 1, 1)
        paris.cluster.seal.seal("by the test")
        assert (paris.status()["whole"], paris.status()["problems"]) == (False, ["the cluster is sealed"])


@virtual
async def test_the_periodic_check_finds_an_undecryptable_record_and_promotion_then_needs_force() -> None:
    async with replicating() as (_, paris):
        await paris.readiness.step()
        raft, key = paris.cluster.raft, paris.cluster.seal.barrier.physical(JOIN_PATH)
        record = raft.state.get(key)
        assert record is not None
        damaged = record.value[:-1] + bytes([record.value[-1] ^ 1])
        await raft.propose(Batch(puts=(Put(key, damaged),)), timeout_s=10)
        paris.readiness._due_s -= readiness.EVERY_S
        await paris.readiness.step()
        assert (paris.status()["whole"], paris.metric("whole"), paris.metric("check_passed")) == (False, 0, 0)
        report, _ = await paris.promoter.dry_run(Mode.DR)
        assert (report["promotable"], report["records_undecryptable"]) == (False, 1)
        with pytest.raises(FailedPrecondition, match=r"1 of \d+ records cannot be decrypted"):
            await paris.promoter.promote(Mode.DR, force=False)


@virtual
async def test_a_mount_table_that_decrypts_but_does_not_load_is_reported() -> None:
    async with replicating() as (london, paris):
        await london.cluster.put("shared/core/mounts", b"not a table")
        await paris.cluster.catch_up(london.cluster)
        report, _ = await paris.promoter.dry_run(Mode.DR)
        assert report["problems"] == ["a mount table or the namespace table cannot be loaded"]


@virtual
async def test_dry_run_reports_data_loss_and_changes_nothing() -> None:
    async with replicating(Mode.PERFORMANCE) as (london, rome):
        await rome.readiness.step()
        await london.filters.set("paris", ["payments"])
        await rome.cluster.catch_up(london.cluster)
        assert rome.readiness.result is None, "a copy invalidates the result"
        rome.cluster.disconnect(london.cluster)
        await asyncio.sleep(5)
        before = list(rome.cluster.raft.state.records())
        report, warnings = await rome.promoter.dry_run(Mode.PERFORMANCE)
        assert list(rome.cluster.raft.state.records()) == before
        assert (report["promotable"], report["missing_paths"], report["wait_seconds"]) == (True, ["payments/"], 0)
        assert "two primaries" in warnings[0]
        _, given = await rome.promoter.promote(Mode.PERFORMANCE, force=False)
        assert len(given) == 2
        assert set(given) < set(warnings)


@virtual
async def test_a_dry_run_does_not_fence_the_primary() -> None:
    async with replicating() as (london, paris):
        await london.replication.transitions.stop_writes_after(10)
        await until(lambda: paris.status()["stop_writes_after_seconds"], "paris knows the setting")
        report, warnings = await paris.promoter.dry_run(Mode.DR)
        assert report["wait_seconds"] > 10
        assert not warnings
        await asyncio.sleep(15)
        london.replication.fence.check_writes()


@virtual
async def test_the_check_reads_every_record_once_and_yields_between_pages() -> None:
    async with replicating() as (_, paris):
        at_once = await paris.readiness.check()
        with patch.object(readiness, "PAGE_RECORDS", 2):
            checking, turns = asyncio.ensure_future(paris.readiness.check()), 0
            while not checking.done():
                turns += 1
                await asyncio.sleep(readiness.REST_S / 2)
        assert checking.result().records == at_once.records > 10
        assert at_once.undecryptable == 0
        assert turns >= at_once.records // 2
