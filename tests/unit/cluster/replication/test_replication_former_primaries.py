"""A former primary learns of a promotion, whatever happened in between. Virtual time."""

import asyncio
from itertools import product

import pytest
from support.node.memory_home import MemoryHome
from support.node.memory_store import MemoryStore
from support.virtual.clusters import clusters
from support.virtual.clusters.replicating import copy, until, wait_in_sync
from support.virtual.virtual_time import virtual

from holdfast.cluster.replication.records import Mode


@pytest.mark.parametrize(("detaches", "demotions", "mode"), list(product([False, True], [0, 1, 2], Mode)))
@virtual
async def test_promotion_is_announced_after_other_commands(detaches: bool, demotions: int, mode: Mode) -> None:
    async with clusters("A", "B") as (a, b):
        await copy(b, a, mode)
        a.world.cut = {frozenset("AB")}
        secondary = await b.leading()
        if detaches:
            await secondary.transitions.detach_from_primary(mode)
        await secondary.transitions.promote(mode, force=False)
        for _ in range(demotions):
            await secondary.transitions.demote(mode)
            await secondary.transitions.promote(mode, force=False)
        assert secondary.state_tracker.current.announce_to == ("A-id of A",)
        a.world.cut = set()
        await wait_in_sync(a, b)
        await until(lambda: not secondary.state_tracker.current.announce_to, "the announcement ends")


@virtual
async def test_former_primary_that_returns_from_older_disks_is_superseded_again() -> None:
    async with clusters("A", "B") as (a, b):
        await copy(b, a)
        journal, home = a.stores["a"]
        image = MemoryStore.of(dict(journal.scan(b""))), MemoryHome(MemoryStore.of(dict(home.store.scan(b""))))
        await (await b.leading()).transitions.promote(force=False)
        await wait_in_sync(a, b)
        await asyncio.sleep(5)
        await a.kill("a")
        a.stores["a"] = image
        await a.start("a")
        await b.write("x", b"1")
        await wait_in_sync(a, b)
