"""The primary checks the listings of a performance secondary's write."""

import asyncio
from typing import Any

import pytest
from support.sample_plugins.folder_engine import FolderEngine
from support.virtual.clusters import primary_and_secondary
from support.virtual.clusters.served import ServedCluster
from support.virtual.virtual_time import virtual

from holdfast.cluster.raft.consensus import Conflicted
from holdfast.cluster.replication import wire
from holdfast.core.pipeline.contention import SECONDARY_RETRY_S
from holdfast.proto.errors import FailedPrecondition
from holdfast.server.replication.filter_rules import load_layout
from holdfast.storage.batch import Batch
from holdfast.storage.transaction import Transaction


def before_next_write(primary: ServedCluster, *request: Any) -> list[Batch]:
    """Have the primary serve a request just before the secondary's next write. Return the batches that it receives."""
    handlers = primary.cluster.world.ends["A", "a"].handlers
    propose, received = handlers[wire.PROPOSE], list[Batch]()

    async def delayed(caller: str, payload: bytes) -> bytes:
        batch = wire.decode(payload, wire.Propose).batch
        if batch.puts and not any(earlier.puts for earlier in received):
            await primary.ask(*request)
        received.append(batch)
        return await propose(caller, payload)

    handlers[wire.PROPOSE] = delayed
    return received


async def listing(cluster: ServedCluster, folder: str) -> Transaction:
    """Return a transaction that lists a folder and writes a shared record."""
    txn = Transaction(cluster.consensus, cluster.open_barrier())
    txn.check_listings()
    await txn.list(folder)
    txn.put("shared/test", b"")
    return txn


@virtual
async def test_a_name_that_the_primary_has_just_added_causes_a_conflict() -> None:
    async with primary_and_secondary(FolderEngine()) as (primary, secondary):
        await primary.ask("update", "sys/mounts/f", {"type": "folder"})
        await secondary.catch_up(primary)
        received = before_next_write(primary, "update", "f/add/a")
        assert await secondary.ask("update", "f/total") == {"total": 1}
        assert len(received) == 2, "a checked listing needs no empty batch to catch up"


@virtual
async def test_a_count_limit_holds_across_clusters() -> None:
    async with primary_and_secondary(FolderEngine(limit=1)) as (primary, secondary):
        await primary.ask("update", "sys/mounts/f", {"type": "folder"})
        await secondary.catch_up(primary)
        before_next_write(primary, "update", "f/limited/a")
        with pytest.raises(FailedPrecondition, match="full"):
            await secondary.ask("update", "f/limited/b")


@virtual
async def test_a_local_listing_is_checked_before_the_shared_part_is_sent() -> None:
    async with primary_and_secondary() as (primary, secondary):
        txn = await listing(secondary, "local/folder")
        other = Transaction(secondary.consensus, secondary.open_barrier())
        other.put("local/folder/a", b"")
        await secondary.consensus.propose(other.batch(), timeout_s=10)
        assert await secondary.consensus.propose(txn.batch(), timeout_s=10) == Conflicted(txn.physical("local/folder"))
        assert await Transaction(primary.consensus, primary.open_barrier()).get("shared/test") is None


@virtual
async def test_a_listing_of_filtered_data_is_rejected() -> None:
    async with primary_and_secondary() as (primary, secondary):
        await primary.enable_kv("hidden", "sent")
        await primary.filters.set("B", ["hidden/"], allow=False)
        await secondary.catch_up(primary)
        layout = await load_layout(txn := Transaction(primary.consensus, primary.open_barrier()))
        prefixes = {target.path: target.prefix for target in layout.targets}
        mounts = [f"shared/mount/{name[:-1]}" for name in await txn.list("shared/mount")]
        hidden, sent = (
            next(path for path in mounts if txn.physical(path) == prefixes[at]) for at in ("hidden/", "sent/")
        )
        for folder in ("shared/mount", hidden, f"{hidden}/empty"):
            with pytest.raises(FailedPrecondition, match="paths filter"):
                await secondary.consensus.propose((await listing(secondary, folder)).batch(), timeout_s=10)
        outcome = await secondary.consensus.propose((await listing(secondary, sent)).batch(), timeout_s=10)
        assert not isinstance(outcome, Conflicted)


@pytest.mark.parametrize("lists_at", ["primary", "secondary"])
@virtual
async def test_a_listing_does_not_starve_while_the_other_cluster_adds_names(lists_at: str) -> None:
    async with primary_and_secondary(engine := FolderEngine(turns=1, delay_s=0.2)) as (primary, secondary):
        await primary.ask("update", "sys/mounts/f", {"type": "folder"})
        await secondary.catch_up(primary)
        lister, writer = (primary, secondary) if lists_at == "primary" else (secondary, primary)
        total, number = asyncio.ensure_future(lister.ask("update", "f/total")), 0
        while not total.done():
            await writer.ask("update", f"f/add/{(number := number + 1)}")
            await asyncio.sleep(0.05)
        assert total.result()["total"] > 0
        assert 1 < engine.evaluations <= 4


@virtual
async def test_folder_is_released_if_secondary_does_not_retry() -> None:
    async with primary_and_secondary(FolderEngine()) as (primary, secondary):
        await primary.ask("update", "sys/mounts/f", {"type": "folder"})
        await secondary.catch_up(primary)
        stale, clock = (await listing(secondary, "shared/mount")).batch(), asyncio.get_running_loop().time
        await primary.ask("update", "f/add/a")
        for waits in (False, True):
            assert isinstance(await secondary.consensus.propose(stale, timeout_s=10), Conflicted)
            began = clock()
            await primary.ask("update", "f/add/b")
            assert (clock() - began > SECONDARY_RETRY_S / 2) == waits
