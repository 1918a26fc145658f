"""Performance secondaries, in virtual time."""

import asyncio

import msgspec
import pytest
from support.virtual.clusters import clusters
from support.virtual.clusters.replicating import ReplicatingCluster, copy, follow, secret_key, until, wait_in_sync
from support.virtual.virtual_time import virtual

from holdfast.cluster.raft.consensus import Applied, Conflicted, Duplicate, Outcome
from holdfast.cluster.replication import source, unsent, wire
from holdfast.cluster.replication.records import Filter, Mode
from holdfast.cluster.seal.records import KEYRING_KEY
from holdfast.proto.errors import FailedPrecondition, Unavailable
from holdfast.storage.batch import Batch, Precondition, Put, Record, RequestRecord
from holdfast.storage.keys import frame


def local_key(name: str) -> bytes:
    return b"l" + frame(name.encode().ljust(17, b"."))


async def write_there(secondary: ReplicatingCluster, batch: Batch) -> Outcome:
    """Write at a performance secondary, as its core does."""
    part = await secondary.leading()
    part.check(batch)
    return await part.shared_writes.propose(batch, timeout_s=10)


@virtual
async def test_performance_secondary_reads_its_writes_and_keeps_local_records() -> None:
    async with clusters("A", "B") as (a, b):
        await (await a.leader()).propose(Batch(puts=(Put(local_key("token of A"), b"1"),)), timeout_s=10)
        await (await b.leader()).propose(Batch(puts=(Put(local_key("token of B"), b"1"),)), timeout_s=10)
        await a.write("x", b"1")
        await follow(b, a, mode=Mode.PERFORMANCE)
        await until(lambda: all(p.receiver.bookmark and p.receiver.bookmark.digest for p in b.parts.values()), "copied")
        state = (await b.leader()).state
        assert state.get(local_key("token of A")) is None
        assert state.get(local_key("token of B")) is not None
        seen = state.revision(secret_key("x"))
        fence = Precondition(KEYRING_KEY, state.revision(KEYRING_KEY))
        wanted = Batch(
            puts=(Put(secret_key("x"), b"2"), Put(local_key("lease"), b"y")),
            preconditions=(fence, Precondition(secret_key("x"), seen)),
            request=RequestRecord(b"r", b"done"),
        )
        first = await write_there(b, wanted)
        assert isinstance(first, Applied)
        assert state.get(secret_key("x")) == Record(b"2", first.revision)
        assert state.get(local_key("lease")) is not None
        assert await a.value("x") == b"2"
        assert (await a.leader()).state.get(local_key("lease")) is None
        assert await write_there(b, wanted) == Duplicate(b"done")
        stale = msgspec.structs.replace(wanted, request=None)
        assert await write_there(b, stale) == Conflicted(secret_key("x"))
        await a.write("x", b"3")
        seen_again = Batch(
            puts=(Put(secret_key("x"), b"4"),), preconditions=(Precondition(secret_key("x"), first.revision),)
        )
        assert await write_there(b, seen_again) == Conflicted(secret_key("x"))
        assert await b.value("x") == b"3", "who meets a conflict sees why"


@virtual
async def test_disconnected_performance_secondary_accepts_only_local_writes() -> None:
    async with clusters("A", "B") as (a, b):
        await follow(b, a, mode=Mode.PERFORMANCE)
        await a.write("x", b"1")
        await until(lambda: all(p.receiver.bookmark and p.receiver.bookmark.digest for p in b.parts.values()), "copied")
        a.world.cut = {frozenset("AB")}
        with pytest.raises(Unavailable, match="without its primary"):
            await write_there(b, Batch(puts=(Put(secret_key("x"), b"2"),)))
        assert isinstance(await write_there(b, Batch(puts=(Put(local_key("token"), b"2"),))), Applied)


@virtual
async def test_filter_change_removes_and_restores_data() -> None:
    async with clusters("A", "B") as (a, b):
        await a.fill(1500)
        hidden = secret_key("7")[:4]  # numbers that begin with 7
        await follow(b, a, mode=Mode.PERFORMANCE)

        def count() -> int:
            part = next(iter(b.parts.values()))
            return sum(1 for _ in part.receiver.state.stored_after(b"s"))

        await until(lambda: count() == 1500, "everything is there")
        await (await a.leading()).transitions.filter("B", Filter(without=(hidden,)))
        left = 1500 - sum(str(number).startswith("7") for number in range(1500))
        await until(lambda: count() == left, "what is filtered out is gone")
        await a.write("7", b"hidden")
        await a.write("8", b"shown")
        await until(lambda: next(iter(b.parts.values())).receiver.state.get(secret_key("8")).value == b"shown", "8")  # type: ignore[union-attr]
        assert await b.value("7") is None
        with pytest.raises(FailedPrecondition, match="may not write"):
            await write_there(b, Batch(puts=(Put(secret_key("7"), b"2"),)))
        await (await a.leading()).transitions.filter("B", Filter())
        await until(lambda: count() == 1500, "everything is there again")


@virtual
async def test_filtered_secondary_cannot_request_unfiltered_data() -> None:
    async with clusters("A", "B", "C") as (a, b, c):
        await follow(b, a)
        await follow(c, a, mode=Mode.PERFORMANCE)
        part = await a.leading()
        assert part.state_tracker.current is not None
        question = wire.Compare("B", part.state_tracker.current.epoch.id, b"", 0)
        compare = a.world.ends["A", "a"].handlers[wire.COMPARE]
        with pytest.MonkeyPatch.context() as patched:
            patched.setattr(source, "fingerprints", lambda authority: {f"CA of {authority}"})
            assert await compare("a@1@CA of B", wire.encode(question))
            with pytest.raises(FailedPrecondition, match="is another cluster"):
                await compare("a@1@CA of C", wire.encode(question))


@virtual
async def test_performance_primary_that_is_demoted_continues_serving_and_its_other_secondaries_stay() -> None:
    async with clusters("A", "B", "C") as (a, b, c):
        await follow(b, a, mode=Mode.PERFORMANCE)
        await follow(c, a)
        await a.write("x", b"1")
        await wait_in_sync(c, a)
        await (await a.leading()).transitions.demote(Mode.PERFORMANCE)
        part = await a.leading()
        assert not part.state_tracker.closed
        part.check_whole()
        with pytest.raises(Unavailable, match="not connected to one"):
            await write_there(a, Batch(puts=(Put(secret_key("x"), b"2"),)))
        await write_there(a, Batch(puts=(Put(local_key("token"), b"1"),)))
        await wait_in_sync(c, a)
        await until(lambda: next(iter(b.parts.values())).receiver.state.get(secret_key("x")), "the last of its writes")
        await (await b.leading()).transitions.promote(Mode.PERFORMANCE, force=False)
        await b.write("x", b"2")
        await until(lambda: next(iter(c.parts.values())).receiver.state.get(secret_key("x")).value == b"2", "by A")  # type: ignore[union-attr]
        assert c.parts["a"].receiver.state.get(local_key("token")) is not None
        assert not [record for kept in unsent.kept((await a.leader()).state) for record in kept.records]


@virtual
async def test_disabling_one_replication_mode_keeps_the_other() -> None:
    async with clusters("A", "B", "C") as (a, b, c):
        await follow(b, a, mode=Mode.PERFORMANCE)
        await copy(c, a)
        transitions = (await a.leading()).transitions
        await transitions.disable(Mode.PERFORMANCE)
        await a.write("x", b"1")
        await wait_in_sync(c, a)
        assert await b.value("x") is None
        await transitions.disable(Mode.DR)
        assert a.parts["a"].state_tracker.current is None


@virtual
async def test_disabling_one_mode_does_not_stop_announcing_a_promotion_to_the_other() -> None:
    async with clusters("A", "B") as (a, b):
        await copy(b, a)
        a.world.cut = {frozenset("AB")}
        transitions = (await b.leading()).transitions
        await transitions.promote(force=False)
        await transitions.invite("Rome", ttl_s=60, mode=Mode.PERFORMANCE)
        await transitions.disable(Mode.PERFORMANCE)
        a.world.cut = set()
        await wait_in_sync(a, b)


@virtual
async def test_performance_secondary_does_not_satisfy_dr_fencing() -> None:
    async with clusters("A", "B", "C") as (a, b, c):
        await follow(b, a, mode=Mode.PERFORMANCE)
        await copy(c, a)
        await (await a.leading()).transitions.stop_writes_after(10)
        await asyncio.sleep(20)
        await a.write("x", b"1")
        a.world.cut = {frozenset("AC")}
        await asyncio.sleep(20)
        with pytest.raises(Unavailable, match="older than 10 s"):
            await a.write("x", b"2")
        await (await a.leading()).transitions.revoke("C")
        await a.write("x", b"3")


@virtual
async def test_a_secondary_waits_for_the_writes_of_a_new_primary_with_lower_revisions() -> None:
    async with clusters("A", "B", "C") as (a, b, c):
        await follow(b, a, Mode.PERFORMANCE)
        for number in range(20):
            await a.write("x", bytes([number]))
        receiver = (await b.leading()).receiver
        await receiver.reached((await a.leader()).state.last_revision)
        await c.write("y", b"1")
        await follow(b, c, Mode.PERFORMANCE)
        await until(lambda: receiver.state.get(secret_key("y")), "the copy has arrived")
        waiting = asyncio.ensure_future(receiver.reached((await c.leader()).state.last_revision + 1))
        await asyncio.sleep(0)
        assert not waiting.done()
        await c.write("y", b"2")
        await waiting
        assert await b.value("y") == b"2"
