"""A secondary that cannot resume the feed receives a differential copy. Virtual time."""

import asyncio
from typing import Any

import msgspec
import pytest
from support.virtual.clusters import clusters
from support.virtual.clusters.replicating import copy, follow, secret_key, until, wait_in_sync
from support.virtual.virtual_time import virtual

from holdfast.cluster.replication import receiver as receiving
from holdfast.cluster.replication import undo, unsent, wire
from holdfast.cluster.replication.records import Bookmark
from holdfast.proto.errors import FailedPrecondition, Unavailable
from holdfast.storage.batch import Batch, Put


@virtual
async def test_secondary_beyond_backlog_receives_only_differences() -> None:
    async with clusters("A", "B") as (a, b):
        await a.fill(2000)
        await copy(b, a)
        before = (await b.leading()).receiver.progress.received
        a.world.cut = {frozenset("AB")}
        for number in range(5):
            await a.write(f"{number}", b"changed")
        for part in a.parts.values():
            part.source.begin()  # as after a restart
        a.world.cut = set()
        await wait_in_sync(b, a)
        progress = (await b.leading()).receiver.progress
        assert progress.compared >= 3
        assert 5 <= progress.received - before < 200
        assert await b.value("4") == b"changed"


@virtual
async def test_copy_includes_concurrent_writes() -> None:
    async with clusters("A", "B") as (a, b):
        leader, written = await a.leader(), 0
        for part in range(3):
            puts = tuple(Put(secret_key(f"{number}"), bytes(3000)) for number in range(part * 500, part * 500 + 500))
            await leader.propose(Batch(puts=puts), timeout_s=10)
        await follow(b, a)
        receiver = (await b.leading()).receiver
        while not (receiver.current and receiver.current.digest and receiver.current.whole):
            await a.write(f"{written % 1500}", b"meanwhile")
            written += 1
        assert written > 20
        await wait_in_sync(b, a)


@virtual
async def test_secondary_does_not_follow_primary_that_lost_writes() -> None:
    """As after `recover`: the log diverges at some index and has another lineage."""
    async with clusters("A", "B") as (a, b):
        await a.write("x", b"1")
        await copy(b, a)
        source, receiver = (await a.leading()).source, (await b.leading()).receiver
        place = source._place

        def another(index: int, digest: bytes) -> wire.LogPosition:
            return msgspec.structs.replace(place(index, digest), lineage=b"another")

        source._place = another  # type: ignore[method-assign]
        a.world.cut = {frozenset("AB")}
        await asyncio.sleep(2)
        await a.write("x", b"2")
        source.begin()  # it no longer knows the secondary's position
        a.world.cut = set()
        await until(lambda: receiver.progress.state == "refused", "the secondary stops")
        assert "recovered from a lost quorum" in receiver.progress.trouble
        assert await b.value("x") == b"1"
        await (await b.leading()).transitions.promote(force=False)


@virtual
async def test_copy_is_rolled_back_when_primary_is_lost() -> None:
    """Half of the copy has arrived, so related records are inconsistent."""
    async with clusters("A", "B") as (a, b):
        await a.fill(1500)
        await copy(b, a)
        before = await b.total()
        a.world.cut = {frozenset("AB")}
        leader = await a.leader()
        for part in range(3):
            puts = tuple(Put(secret_key(f"{number}"), bytes(3000)) for number in range(part * 500, part * 500 + 500))
            await leader.propose(Batch(puts=puts), timeout_s=10)
        await asyncio.sleep(1)  # data in flight at the partition is now lost
        for each in a.parts.values():
            each.source.begin()
        a.world.cut = set()
        await until(lambda: any(p.receiver.bookmark.copying for p in b.parts.values()), "a copy is under way")  # type: ignore[union-attr]
        a.world.cut = {frozenset("AB")}
        assert await b.total() != before
        with pytest.raises(Unavailable, match="receiving a copy"):
            (await b.leading()).check_whole()
        made = await (await b.leading()).transitions.promote(force=False)
        assert await b.total() == before
        assert await b.value("7") == bytes(100)
        assert not list(undo.names((await b.leader()).state))
        a.world.cut = set()
        await wait_in_sync(a, b)
        state = (await a.leader()).state
        assert sum(len(part.records) for part in unsent.kept(state)) == 1500, "all that was not sent is kept"
        assert made.epoch.after < state.last_revision


@virtual
async def test_a_copy_after_a_restore_at_the_primary_is_rolled_back_by_a_promotion() -> None:
    async with clusters("A", "B") as (a, b):
        await a.fill(1500)
        leader = await a.leader()
        for part in range(3):
            puts = tuple(Put(secret_key(f"{number}"), bytes(3000)) for number in range(part * 500, part * 500 + 500))
            await leader.propose(Batch(puts=puts), timeout_s=10)
        old = await a.snapshot()
        await a.fill(1500)
        await copy(b, a)
        before = await b.total()
        await a.restore(old)
        await until(lambda: any(p.receiver.bookmark.copying for p in b.parts.values()), "a copy is in progress")
        a.world.cut = {frozenset("AB")}
        assert await b.total() != before
        await (await b.leading()).transitions.promote(force=False)
        assert await b.total() == before
        assert await b.value("7") == bytes(100)


@virtual
async def test_rolled_back_write_applies_on_retry() -> None:
    """The primary is lost after the copy but before the feed catches up. Its request IDs are rolled back too."""
    async with clusters("A", "B") as (a, b):
        await a.fill(1500)
        await copy(b, a)
        a.world.cut = {frozenset("AB")}
        await asyncio.sleep(2)
        leader = await a.leader()
        for part in range(3):
            puts = tuple(Put(secret_key(f"{number}"), bytes(3000)) for number in range(part * 500, part * 500 + 500))
            await leader.propose(Batch(puts=puts), timeout_s=10)
        (await a.leading()).source.begin()
        receiver, reporter, undone = (await b.leading()).receiver, (await b.leading()).reporter, []
        inner = receiver.commit

        async def commit(changes: Any, position: wire.LogPosition, bookmark: Bookmark, *more: Any) -> None:
            changes = tuple(changes)
            await inner(changes, position, bookmark, *more)
            if not bookmark.whole and (requests := [change.request for change in changes if change.request]):
                await reporter.step()
                a.world.cut = {frozenset("AB")}
                undone.extend(requests)

        receiver.commit = commit  # type: ignore[method-assign]
        with pytest.MonkeyPatch.context() as patched:
            patched.setattr(receiving, "PULL_BYTES", 1)  # an entry at a time
            a.world.cut = set()
            for number in range(5000):
                if undone:
                    break
                await a.write("x", f"{number}".encode(), request=f"request {number}".encode())
        assert undone
        [heard] = (await a.leading()).source.heard.values()
        assert heard.report.index == 0, "what going back undoes is never reported as copied"
        await (await b.leading()).transitions.promote(force=False)
        assert await b.value("x") is None
        await b.write("x", b"again", request=undone[0].key)
        assert await b.value("x") == b"again"


@virtual
async def test_secondary_restored_from_old_snapshot_detects_it_is_stale() -> None:
    async with clusters("A", "B") as (a, b):
        await a.write("x", b"old")
        await copy(b, a)
        old = await b.snapshot()
        await a.write("x", b"new")
        await a.write("y", b"new")
        await wait_in_sync(b, a)
        a.world.cut = {frozenset("AB")}
        await b.restore(old)
        assert await b.value("x") == b"old"
        with pytest.raises(FailedPrecondition, match="from an earlier primary"):
            await (await b.leading()).transitions.promote(force=False)
        a.world.cut = set()
        await wait_in_sync(b, a)
        assert (await b.value("x"), await b.value("y")) == (b"new", b"new")


@virtual
async def test_a_secondary_follows_when_its_primary_is_restored_from_a_snapshot() -> None:
    async with clusters("A", "B") as (a, b):
        await a.write("x", b"old")
        await copy(b, a)
        old = await a.snapshot()
        await a.write("x", b"new")
        await a.write("y", b"new")
        await wait_in_sync(b, a)
        await a.restore(old)
        await wait_in_sync(b, a)
        assert (await b.value("x"), await b.value("y")) == (b"old", None)
        restored = (await a.leader()).state.restored_at
        await a.write("z", b"1")
        await wait_in_sync(b, a)
        await (await b.leading()).transitions.promote(force=False)
        assert (await b.leader()).state.revision(secret_key("x")) == restored
        await b.write("x", b"2")
