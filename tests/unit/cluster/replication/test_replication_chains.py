"""A performance secondary with its own DR secondary, in virtual time."""

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from unittest import mock

import pytest
from support.virtual.clusters import clusters
from support.virtual.clusters.replicating import ReplicatingCluster, follow, secret_key, until, wait_in_sync
from support.virtual.virtual_time import virtual
from unit.cluster.replication.test_replication_performance import local_key, write_there

from holdfast.cluster.raft.consensus import Applied
from holdfast.cluster.replication import top_position, unsent
from holdfast.cluster.replication.copying import FullCopy
from holdfast.cluster.replication.receiver import StateChanged
from holdfast.cluster.replication.records import Mode, Role
from holdfast.proto.errors import FailedPrecondition, Unavailable
from holdfast.storage.batch import Batch, Put


def has(cluster: ReplicatingCluster, key: bytes, value: bytes | None) -> bool:
    part = next(iter(cluster.parts.values()))
    record = part.receiver.state.get(key)
    return (None if record is None else record.value) == value


@asynccontextmanager
async def chain() -> AsyncIterator[list[ReplicatingCluster]]:
    """London, its performance secondary Rome, and Rome's DR secondary Milan."""
    async with clusters("London", "Rome", "Milan") as (london, rome, milan):
        await london.write("x", b"1")
        await follow(rome, london, mode=Mode.PERFORMANCE)
        await follow(milan, rome)
        await until(lambda: has(milan, secret_key("x"), b"1"), "a copy of the copy")
        await write_there(rome, Batch(puts=(Put(local_key("token"), b"1"),)))
        yield [london, rome, milan]


@virtual
async def test_dr_secondary_replaces_performance_secondary_and_old_one_follows() -> None:
    async with chain() as (london, rome, milan):
        await wait_in_sync(milan, rome)
        assert has(milan, local_key("token"), b"1"), "its own tokens, too"
        with pytest.raises(Unavailable, match="serves nothing"):
            (await milan.leading()).check(Batch(puts=(Put(secret_key("x"), b"2"),)))
        await until(
            lambda: (next(iter(london.parts.values()))).state_tracker.current.secondaries[0].downstream, "London knows"
        )  # type: ignore[union-attr]
        rome.world.cut = {frozenset(("London", "Rome")), frozenset(("Milan", "Rome"))}
        await write_there(rome, Batch(puts=(Put(local_key("late token"), b"1"),)))
        await london.write("x", b"2")
        await (await milan.leading()).transitions.promote(force=False)
        await until(lambda: has(milan, secret_key("x"), b"2"), "London sends it what Rome got")
        assert isinstance(await write_there(milan, Batch(puts=(Put(secret_key("x"), b"3"),))), Applied)
        assert await london.value("x") == b"3"
        assert has(milan, local_key("token"), b"1")
        rome.world.cut = set()
        await wait_in_sync(rome, milan)
        assert has(rome, local_key("late token"), None)
        retained = {
            key: stored[8:] for part in unsent.kept((await rome.leader()).state) for key, stored in part.records
        }
        assert retained.pop(secret_key("x"), None) != b"1", "only a value that Milan lacked at its promotion"
        assert list(retained) == [local_key("late token")]
        assert (await rome.leading()).state_tracker.closed
        [secondary] = (await london.leading()).state_tracker.current.secondaries  # type: ignore[union-attr]
        assert (secondary.site.name, [child.name for child in secondary.downstream]) == ("Milan", ["Rome"])


@virtual
async def test_primary_retains_successor_of_replaced_performance_secondary() -> None:
    """Rome is a former primary of both London and Milan, so both know it under the same ID."""
    async with clusters("London", "Rome", "Milan") as (london, rome, milan):
        await rome.write("x", b"1")
        await follow(london, rome, mode=Mode.PERFORMANCE)
        await follow(milan, rome)
        await until(lambda: has(london, secret_key("x"), b"1"), "a copy")
        await (await london.leading()).transitions.promote(Mode.PERFORMANCE, force=False)
        await london.write("y", b"1")
        await until(lambda: has(milan, secret_key("y"), b"1"), "Milan receives London's data through Rome")
        await wait_in_sync(milan, rome)
        primary = (await london.leading()).state_tracker
        await until(lambda: primary.current.secondaries[0].downstream, "London knows Milan")
        london.world.cut = {frozenset(("London", "Milan"))}
        receiver = (await rome.leading()).receiver
        pull = receiver._pull

        async def slow_pull(*arguments: object) -> object:
            await asyncio.sleep(12)
            return await pull(*arguments)

        receiver._pull = slow_pull
        await asyncio.sleep(2)
        await (await milan.leading()).transitions.promote(force=False)
        await asyncio.sleep(15)
        london.world.cut = set()
        await london.write("x", b"2")
        await until(lambda: has(milan, secret_key("x"), b"2"), "London sends to Milan")


@virtual
async def test_a_promoted_performance_secondary_keeps_its_own_secondary_and_so_does_the_old_primary() -> None:
    async with chain() as (london, rome, milan):
        await wait_in_sync(milan, rome)
        london.world.cut = {frozenset(("London", "Rome")), frozenset(("London", "Milan"))}
        await (await rome.leading()).transitions.promote(Mode.PERFORMANCE, force=False)
        await rome.write("x", b"2")
        await wait_in_sync(milan, rome)
        assert await milan.value("x") == b"2"
        london.world.cut = set()
        await until(lambda: has(london, secret_key("x"), b"2"), "London follows Rome")
        await until(lambda: all(part.state_tracker.whole for part in london.parts.values()), "London's copy has ended")
        assert isinstance(await write_there(london, Batch(puts=(Put(secret_key("x"), b"3"),))), Applied)
        await wait_in_sync(milan, rome)
        assert await milan.value("x") == b"3"


@virtual
async def test_an_old_primary_that_becomes_a_performance_secondary_keeps_its_secondary_for_disaster_recovery() -> None:
    async with clusters("London", "Rome", "Leeds") as (london, rome, leeds):
        await london.write("x", b"1")
        await follow(rome, london, mode=Mode.PERFORMANCE)
        await follow(leeds, london)
        await until(lambda: has(rome, secret_key("x"), b"1"), "a copy")
        await wait_in_sync(leeds, london)
        await (await rome.leading()).transitions.promote(Mode.PERFORMANCE, force=False)
        await until(lambda: (next(iter(london.parts.values()))).state_tracker.secondary, "London follows")
        await rome.write("x", b"2")
        await until(lambda: has(leeds, secret_key("x"), b"2"), "by way of London")
        assert (await london.leading()).state_tracker.current.role is Role.PRIMARY  # type: ignore[union-attr]


@virtual
async def test_copy_reaches_downstream_secondary_only_when_complete() -> None:
    async with chain() as (london, rome, milan):
        await london.fill(1500)
        await until(lambda: has(milan, secret_key("1499"), bytes(100)), "all of it")
        london.world.cut = {frozenset(("London", "Rome"))}
        await asyncio.sleep(2)  # data in flight has arrived
        leader, parts = await london.leader(), [range(start, start + 500) for start in (0, 500, 1000)]
        for part in parts:
            puts = tuple(Put(secret_key(f"{number}"), bytes(3000)) for number in part)
            await leader.propose(Batch(puts=puts), timeout_s=10)
        (await london.leading()).source.begin()  # as after a restart
        london.world.cut = set()
        torn = 0
        while not has(milan, secret_key("1499"), bytes(3000)):
            state, bookmark = (await milan.leader()).state, (await milan.leading()).receiver.bookmark
            sizes = [{len(state.get(secret_key(f"{number}")).value) for number in part} for part in parts]  # type: ignore[union-attr]
            mixed = any(len(found) > 1 for found in sizes)
            torn += mixed
            assert bookmark is not None
            assert not (mixed and bookmark.whole), "half of a copy counts as a state"
            await asyncio.sleep(0.01)
        assert torn
        await wait_in_sync(milan, rome)


@virtual
async def test_downstream_secondaries_are_dr_only_and_end_with_upstream_role() -> None:
    async with chain() as (_london, rome, milan):
        transitions = (await rome.leading()).transitions
        with pytest.raises(FailedPrecondition, match="only DR secondaries"):
            await transitions.invite("Turin", ttl_s=60, mode=Mode.PERFORMANCE)
        await transitions.disable(Mode.DR)
        standings = (await rome.leading()).state_tracker
        assert (standings.role(Mode.DR), standings.role(Mode.PERFORMANCE)) == ("disabled", "secondary")
        await until(lambda: next(iter(milan.parts.values())).receiver.progress.trouble, "Milan hears so")


@virtual
async def test_all_secondaries_of_a_lost_primary_follow_the_one_that_is_promoted() -> None:
    async with clusters("A", "B", "C", "D", "E") as (a, b, c, d, e):
        await a.write("x", b"1")
        await follow(b, a)
        await follow(c, a, mode=Mode.PERFORMANCE)
        await follow(d, a)
        await until(lambda: has(c, secret_key("x"), b"1"), "a copy")
        await follow(e, c)
        for one in (b, d):
            await wait_in_sync(one, a)
        await wait_in_sync(e, c)
        await asyncio.sleep(5)  # reports are sent every second
        a.world.cut = {frozenset(("A", other)) for other in "BCDE"}
        await (await b.leading()).transitions.promote(force=False)
        await b.write("x", b"2")
        for one in (c, d, e):
            await until(lambda: has(one, secret_key("x"), b"2"), f"{one.name} follows")  # noqa: B023
        assert isinstance(await write_there(c, Batch(puts=(Put(secret_key("x"), b"3"),))), Applied)
        assert await b.value("x") == b"3"
        assert (await c.leading()).state_tracker.role(Mode.DR) == "primary", "E is still its own"
        a.world.cut = set()
        await wait_in_sync(a, b)
        await until(lambda: not next(iter(b.parts.values())).state_tracker.current.announce_to, "all know")  # type: ignore[union-attr]


@virtual
async def test_promoted_primary_discovers_secondaries_without_old_primary() -> None:
    async with clusters("A", "B", "C", "D") as (a, b, c, d):
        await follow(b, a)
        await follow(c, a, mode=Mode.PERFORMANCE)
        await until(lambda: c.parts["a"].state_tracker.whole and c.parts["a"].receiver.bookmark, "a copy")
        await wait_in_sync(b, a)
        await asyncio.sleep(3)
        await a.kill("a")
        await (await b.leading()).transitions.promote(force=False)
        await b.write("x", b"2")
        await until(lambda: has(c, secret_key("x"), b"2"), "C follows B")
        await follow(d, c)

        def downstream() -> bool:
            standing = b.parts["a"].state_tracker.current
            return standing is not None and any(one.downstream for one in standing.secondaries)

        await until(downstream, "B knows of D")


@virtual
async def test_secondary_retains_writes_that_promoted_sibling_lacks() -> None:
    async with clusters("A", "B", "C") as (a, b, c):
        await follow(b, a)
        await follow(c, a)
        await a.write("x", b"1")
        for one in (b, c):
            await wait_in_sync(one, a)
        await asyncio.sleep(3)
        a.world.cut = {frozenset("AB")}
        await a.write("x", b"only C has it")
        await wait_in_sync(c, a)
        a.world.cut = {frozenset("AB"), frozenset("AC")}
        await (await b.leading()).transitions.promote(force=False)
        await wait_in_sync(c, b)
        assert await c.value("x") == b"1"
        [part] = unsent.kept((await c.leader()).state)
        assert [stored[8:] for key, stored in part.records if key == secret_key("x")] == [b"only C has it"]


@virtual
async def test_reapply_at_end_of_chain_waits_for_replication() -> None:
    async with chain() as (_, rome, milan):
        for number in range(20):  # rome's revisions run ahead of london's
            await write_there(rome, Batch(puts=(Put(local_key("token"), bytes([number])),)))
        await wait_in_sync(milan, rome)
        for value in (b"1", b"2", b"3", b"4", b"5"):
            assert await (await milan.leading()).reapplier.commit(Batch(puts=(Put(secret_key("y"), value),)))
            assert has(milan, secret_key("y"), value)


@virtual
async def test_a_replacement_does_not_stop_for_writes_that_it_retained_when_the_top_primary_changed() -> None:
    async with clusters("London", "Oslo", "Rome", "Milan") as (london, oslo, rome, milan):
        await follow(oslo, london)
        await follow(rome, london, mode=Mode.PERFORMANCE)
        await follow(milan, rome)
        await asyncio.sleep(5)  # the secondaries learn of each other
        london.world.cut = {frozenset(("London", "Oslo"))}
        await london.write("late", b"1")
        await until(lambda: has(milan, secret_key("late"), b"1"), "Milan has the write")
        last = await milan.leading()
        assert top_position.current(last.receiver.state, last.state_tracker.current)
        london.world.cut |= {frozenset(("London", "Rome")), frozenset(("London", "Milan"))}
        # Rome follows Oslo, and Milan learns that from a report, but no data reaches either of them.
        with (
            mock.patch.object(FullCopy, "run", side_effect=StateChanged),
            mock.patch.object(top_position, "puts", return_value=()),
        ):
            await (await oslo.leading()).transitions.promote(force=False)
            await until(lambda: unsent.exists(last.receiver.state), "Milan retains the write")
            london.world.cut |= {frozenset(("Rome", "Milan")), frozenset(("Rome", "Oslo"))}
            await last.transitions.promote(force=False)
        await oslo.write("new", b"1")
        await until(lambda: has(milan, secret_key("new"), b"1"), "Milan follows Oslo")
