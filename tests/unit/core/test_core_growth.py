"""Idle mounts and namespaces cause no reads."""

import secrets
from collections.abc import Awaitable, Callable
from typing import Any

import pytest
from support.node.core_node import CoreNode

from holdfast.core.background.deferred_writes import DeferredWrites
from holdfast.core.background.mount_index import MountIndex
from holdfast.core.mounts.scope import ROOT
from holdfast.core.mounts.table import TABLE_BYTES_MAX, MountTable, new_mount
from holdfast.core.plugin import StorageView
from holdfast.core.plugin.periodic import PeriodicContext
from holdfast.core.sys import mounts as mounts_engine
from holdfast.engines.kv.engine import KvEngine
from holdfast.proto.errors import FailedPrecondition, Sealed


class CountingKv(KvEngine):
    steps = 0

    async def periodic(self, context: PeriodicContext, view: StorageView) -> bool:
        self.steps += 1
        return await super().periodic(context, view)


async def count_reads(node: CoreNode, work: Callable[[], Awaitable[object]]) -> int:
    """Return how many records and folders the work reads."""
    reads = 0

    def counted(read: Any) -> Any:
        def call(*arguments: Any) -> Any:
            nonlocal reads
            reads += 1
            return read(*arguments)

        return call

    with pytest.MonkeyPatch.context() as patch:
        for name in ("get", "children"):
            patch.setattr(node.consensus, name, counted(getattr(node.consensus, name)))
        await work()
    return reads


@pytest.mark.parametrize("secondary", [False, True])
async def test_background_job_cost_is_independent_of_idle_mounts_and_namespaces(secondary: bool) -> None:
    node = await CoreNode().bootstrap()
    shared = {"index": MountIndex(node.consensus, node.open_barrier), "secondary": lambda: secondary}
    periodic, housekeeper = node.periodic_work(KvEngine(), **shared), node.housekeeper(**shared)
    deferred = DeferredWrites(node.consensus, barrier=node.open_barrier, can_write=lambda: True)

    async def run_jobs() -> None:
        node.time += 60
        while await periodic.step() or await housekeeper.step():
            pass
        await deferred.turn()

    await run_jobs()
    before = await count_reads(node, run_jobs)
    for number in range(5):
        await node.ask("update", f"sys/mounts/m{number}", {"type": "kv"})
        await node.ask("update", f"sys/namespaces/n{number}")
        await node.ask("update", f"n{number}/sys/mounts/own", {"type": "kv", "local": True})
        await node.ask("update", f"m{number}/data/secret", {"data": {"a": "b"}})
    await run_jobs()
    assert await count_reads(node, run_jobs) == before


async def test_an_idle_mount_resumes_periodic_work_after_a_write_and_after_a_restore() -> None:
    node, engine = await CoreNode().bootstrap(), CountingKv()
    work = node.periodic_work(engine)

    async def steps_after(seconds: float) -> int:
        node.time, engine.steps = node.time + seconds, 0
        while await work.step():
            pass
        return engine.steps

    await node.ask("update", "secret/data/a", {"data": {"a": "b"}})
    assert await steps_after(60) == 0
    await node.ask("delete", "secret/metadata/a", {"recovery_window": "168h"})
    snapshot = dict(node.consensus.records)
    assert await steps_after(60) == 1
    assert await steps_after(8 * 86_400) == 1
    assert await steps_after(60) == 0, "the secret was purged"
    node.consensus.restore(snapshot)
    assert await steps_after(60) == 1


async def test_the_index_reads_only_changed_tables_and_retains_nothing_while_sealed() -> None:
    node = await CoreNode().bootstrap()
    index = MountIndex(node.consensus, node.open_barrier)
    for name in "abc":
        await node.ask("update", f"sys/namespaces/{name}")
    before = await index.tables()
    idle = await count_reads(node, index.tables)
    await node.ask("update", "b/sys/mounts/new", {"type": "kv"})
    assert await count_reads(node, index.tables) == idle + 1
    await node.ask("delete", "sys/namespaces/a")
    after = await index.tables()
    assert {scope.path: [*table.mounts] for scope, table in after.mounts.items()} == {
        "": ["secret/"],
        "b/": ["new/"],
        "c/": [],
    }
    assert after.mounts[ROOT] is before.mounts[ROOT]
    node.sealed = True
    with pytest.raises(Sealed):
        await index.tables()
    assert index._tables is None


def test_the_maximum_number_of_mounts_fits_in_a_table() -> None:
    created, options = "2030-01-01T00:00:00.123456Z", {"version": "2"}
    mount = new_mount(
        engine="kv", created=created, options=options, description="d" * 20, random_bytes=secrets.token_bytes
    )
    mounts = {f"teams/team-{number}/kv/": mount for number in range(mounts_engine.MOUNTS_MAX)}
    assert len(MountTable(mounts).encode()) <= TABLE_BYTES_MAX


async def test_a_full_table_rejects_new_entries_and_allows_removals(monkeypatch: pytest.MonkeyPatch) -> None:
    node = await CoreNode().bootstrap()
    await node.ask("update", "sys/namespaces/old")
    monkeypatch.setattr("holdfast.core.mounts.table.TABLE_BYTES_MAX", 10)
    for path, data in (("sys/mounts/new", {"type": "kv"}), ("sys/namespaces/new", {})):
        with pytest.raises(FailedPrecondition, match="size limit of 10 bytes"):
            await node.ask("update", path, data)
    await node.ask("delete", "sys/mounts/secret")
    await node.ask("delete", "sys/namespaces/old")


async def test_enabling_a_mount_decodes_the_table_once(monkeypatch: pytest.MonkeyPatch) -> None:
    node, decode, decoded = await CoreNode().bootstrap(), MountTable.decode, list[bytes]()

    def counted(record: bytes) -> MountTable:
        decoded.append(record)
        return decode(record)

    monkeypatch.setattr(MountTable, "decode", counted)
    await node.ask("update", "sys/mounts/new", {"type": "kv"})
    assert len(decoded) == 1
