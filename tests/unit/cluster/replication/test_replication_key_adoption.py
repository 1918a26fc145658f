"""A cluster that is being written to while it adopts its primary's keys. Virtual time."""

import asyncio
import itertools

import pytest
from support.virtual.clusters import clusters
from support.virtual.clusters.keyed import KeyedCluster
from support.virtual.clusters.served import ServedCluster
from support.virtual.virtual_time import virtual

from holdfast.cluster.raft.consensus import Applied
from holdfast.cluster.replication.records import Mode
from holdfast.proto.errors import Unavailable
from holdfast.storage.transaction import Transaction


async def replace_records(cluster: KeyedCluster, folder: str) -> int:
    """Keep replacing the folder's only record with one of the next number, until the cluster is a secondary.

    Return the last number that was acknowledged.
    """
    acknowledged = 0
    for number in itertools.count(1):
        if cluster.parts["a"].state_tracker.secondary:
            break
        transaction = Transaction(cluster.raft, cluster.seal.barrier)
        transaction.put(f"{folder}/{number}", b"value")
        transaction.delete(f"{folder}/{acknowledged}")
        if isinstance(await cluster.raft.propose(transaction.batch(), timeout_s=10), Applied):
            acknowledged = number
    return acknowledged


@pytest.mark.parametrize(
    ("mode", "folder"),
    [(Mode.DR, "cluster/join/tokens"), (Mode.PERFORMANCE, "local/tokens")],
    ids=["dr", "performance"],
)
@virtual
async def test_concurrent_writes_are_neither_undone_nor_left_under_the_old_keys(mode: Mode, folder: str) -> None:
    async with clusters("london", "paris", keys=True) as (london, paris):
        last, _ = await asyncio.gather(replace_records(paris, folder), paris.follow(london, mode))
        assert last > 1
        await paris.decrypt_everything()
        assert await Transaction(paris.raft, paris.seal.barrier).list(folder) == [str(last)]


@pytest.mark.parametrize("mode", list(Mode))
@virtual
async def test_a_request_that_is_evaluated_again_during_the_first_copy_is_rejected_without_a_fatal_error(
    mode: Mode,
) -> None:
    async with clusters("london", "paris", keys=True) as (london, paris):
        await ServedCluster(london).bootstrap()
        served = await ServedCluster(paris).bootstrap()
        paris.seal.on_change(lambda _: served.core.clear_caches())  # as a node does
        paris.disconnect(london)  # the mount table does not arrive

        async def create_tokens() -> None:
            for _ in range(100):
                await served.ask("update", "auth/token/create", {})

        async def write_until_rejected() -> None:
            with pytest.raises(Unavailable, match="receiving a copy"):
                await create_tokens()
            paris.reconnect(london)

        async with asyncio.TaskGroup() as tasks:
            tasks.create_task(write_until_rejected())
            tasks.create_task(paris.follow(london, mode))
