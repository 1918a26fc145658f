"""Two clusters that replicate, with their own consensus modules and every driver of the product, in virtual time."""

import asyncio

import pytest
from support.virtual.clusters import clusters
from support.virtual.clusters.replicating import copy, follow, role_of, secret_key, until, wait_in_sync
from support.virtual.virtual_time import virtual

from holdfast.cluster.raft.consensus import Conflicted, Duplicate
from holdfast.cluster.replication import unsent, wire
from holdfast.cluster.replication.records import Mode, Role
from holdfast.cluster.seal.records import KEYRING_KEY
from holdfast.proto.errors import FailedPrecondition, PermissionDenied, Unavailable
from holdfast.storage.batch import Batch, Precondition, Put, RequestRecord


@virtual
async def test_secondary_gets_existing_and_new_data_and_is_promotable_alone() -> None:
    async with clusters("A", "B") as (a, b):
        for number in range(30):
            await a.write(f"old {number}", b"1")
        await copy(b, a)
        for number in range(30):
            await a.write(f"new {number}", b"2")
        await wait_in_sync(b, a)
        assert (await b.value("old 3"), await b.value("new 29")) == (b"1", b"2")
        with pytest.raises(Unavailable, match="serves nothing"):
            await b.write("x", b"refused")
        for node in list(a.nodes):
            await a.kill(node)
        revision = (await b.leader()).state.last_revision
        await (await b.leading()).transitions.promote(force=False)
        written = await b.write("old 3", b"3")
        assert written.revision > revision + 2**32, "the old primary may go on for a while"
        assert await b.value("old 4") == b"1"


@virtual
async def test_replication_survives_node_failures_on_both_sides() -> None:
    async with clusters("A", "B", seed=1, nodes="abc") as (a, b):
        await follow(b, a)
        for number, (cluster, node) in enumerate([(b, "a"), (a, "b"), (b, "b"), (a, "c"), (b, "c"), (a, "a")]):
            await cluster.kill(node)
            for one in range(20):
                await a.write(f"{number} {one}", b"%d" % one)
            await cluster.start(node)
        await wait_in_sync(b, a)
        assert await b.value("5 19") == b"19"


@virtual
async def test_returning_primary_retains_unsent_writes_and_follows() -> None:
    async with clusters("A", "B") as (a, b):
        await follow(b, a)
        await a.write("both", b"1")
        await wait_in_sync(b, a)
        a.world.cut = {frozenset("AB")}
        await a.write("both", b"only there")
        await a.write("lost", b"only there")
        await (await b.leading()).transitions.promote(force=False)
        await b.write("both", b"2")
        late = a.write("late", b"refused")
        a.world.cut = set()
        await late  # it cannot know yet
        await until(lambda: all(role_of(part) is Role.SECONDARY for part in a.parts.values()), "the old one is demoted")
        with pytest.raises(Unavailable, match="serves nothing"):
            await a.write("x", b"refused")
        await wait_in_sync(a, b)
        assert (await a.value("both"), await a.value("lost")) == (b"2", None)
        state = (await a.leader()).state
        kept = {key: stored[8:] for part in unsent.kept(state) for key, stored in part.records}
        assert kept == {
            secret_key("both"): b"only there",
            secret_key("lost"): b"only there",
            secret_key("late"): b"refused",
        }


@virtual
async def test_writes_in_flight_at_superseded_primary_are_not_applied() -> None:
    async with clusters("A", "B") as (a, b):
        await copy(b, a)
        part, leader = await a.leading(), await a.leader()
        stale = Batch(
            puts=(Put(secret_key("x"), b"1"),),
            preconditions=(Precondition(KEYRING_KEY, leader.state.revision(KEYRING_KEY)),),
        )
        await part.transitions.demote()
        assert await leader.propose(stale, timeout_s=10) == Conflicted(KEYRING_KEY)


@virtual
async def test_split_brain_is_reported_until_one_primary_is_demoted() -> None:
    async with clusters("A", "B", "C") as (a, b, c):
        await follow(b, a)
        await follow(c, a)
        await a.write("x", b"1")
        await wait_in_sync(b, a)
        await wait_in_sync(c, a)
        a.world.cut = {frozenset("AB"), frozenset("AC"), frozenset("BC")}
        await (await b.leading()).transitions.promote(force=False)
        await (await c.leading()).transitions.promote(force=False)
        await b.write("x", b"b")
        await c.write("x", b"c")
        a.world.cut = {frozenset("AC"), frozenset("BC")}
        await wait_in_sync(a, b)
        a.world.cut = set()
        await asyncio.sleep(30)
        assert await c.value("x") == b"c"
        assert await b.value("x") == b"b"
        await wait_in_sync(a, b)


@virtual
async def test_five_failovers_and_failbacks() -> None:
    async with clusters("A", "B") as (a, b):
        await follow(b, a)
        here, there = a, b
        for number in range(10):
            await here.write(f"{number}", b"%d" % number)
            await wait_in_sync(there, here)
            await (await there.leading()).transitions.promote(force=False)
            here, there = there, here
            await until(lambda: all(role_of(part) is Role.SECONDARY for part in there.parts.values()), "demoted")  # noqa: B023
        await wait_in_sync(b, a)
        assert [await b.value(f"{number}") for number in range(10)] == [b"%d" % number for number in range(10)]
        standing = (await a.leading()).state_tracker.current
        assert standing is not None
        assert [epoch.number for epoch in standing.epochs] == list(range(1, 12))


@virtual
async def test_write_retried_after_failover_applies_once() -> None:
    async with clusters("A", "B") as (a, b):
        await copy(b, a)
        await a.write("x", b"1", request=b"r")
        await wait_in_sync(b, a)
        await (await b.leading()).transitions.promote(force=False)
        again = Batch(puts=(Put(secret_key("x"), b"2"),), request=RequestRecord(b"r", b"2"))
        assert await (await b.leader()).propose(again, timeout_s=10) == Duplicate(b"1")


@virtual
async def test_primary_is_fenced_before_promotion_completes() -> None:
    async with clusters("A", "B") as (a, b):
        await copy(b, a)
        await (await a.leading()).transitions.stop_writes_after(10)
        await until(lambda: all(p.state_tracker.current.stop_writes_after_s == 10 for p in b.parts.values()), "B knows")
        await a.write("x", b"1")
        await wait_in_sync(b, a)
        a.world.cut = {frozenset("AB")}
        loop = asyncio.get_running_loop()
        last, stopped = 0.0, False

        async def write() -> None:
            nonlocal last, stopped
            while not stopped:
                try:
                    await a.write("x", b"%f" % loop.time())
                    last = loop.time()
                except Unavailable:
                    stopped = True
                await asyncio.sleep(0.1)

        writing = asyncio.ensure_future(write())
        cut_at = loop.time()
        await (await b.leading()).transitions.promote(force=False)
        promoted_at = loop.time()
        await writing
        assert last < promoted_at
        assert 17 < promoted_at - cut_at < 22
        a.world.cut = set()
        await wait_in_sync(a, b)


@virtual
async def test_primary_is_fenced_when_required_secondary_stalls() -> None:
    async with clusters("A", "B") as (a, b):
        await copy(b, a)
        await (await a.leading()).transitions.stop_writes_after(10)
        await asyncio.sleep(5)  # reports are sent every second

        async def stuck(*_: object) -> None:
            await asyncio.Event().wait()

        (await b.leading()).receiver.commit = stuck  # type: ignore[method-assign]
        await a.write("x", b"1")
        await asyncio.sleep(5)
        await a.write("x", b"2")
        await asyncio.sleep(8)
        with pytest.raises(Unavailable, match="older than 10 s"):
            await a.write("x", b"3")


@virtual
async def test_unresponsive_primary_node_does_not_block_reports() -> None:
    async with clusters("A", "B", nodes="abc") as (a, b):
        await copy(b, a)
        leading = await a.leading()
        silent = next(name for name, part in a.parts.items() if part is not leading)

        async def stuck(*_: object) -> bytes:
            await asyncio.Event().wait()
            raise AssertionError

        a.world.ends["A", silent].handlers[wire.REPORT] = stuck
        await leading.transitions.stop_writes_after(10)
        for _ in range(15):
            await asyncio.sleep(1)
            assert leading.fence.alone_s() < 4


@virtual
async def test_incomplete_secondary_needs_force_to_promote() -> None:
    async with clusters("A", "B") as (a, b):
        a.world.cut = {frozenset("AB")}
        await follow(b, a)
        with pytest.raises(FailedPrecondition, match="from an earlier primary"):
            await (await b.leading()).transitions.promote(force=False)
        await (await b.leading()).transitions.promote(force=True)
        await b.write("x", b"1")


@virtual
async def test_activation_token_is_single_use_and_expires() -> None:
    async with clusters("A", "B") as (a, b):
        part, site = await a.leading(), (await b.leading()).site()
        with pytest.raises(FailedPrecondition, match="not a primary"):
            await part.transitions.invite("b", ttl_s=60)
        await part.transitions.enable_primary()
        late = await part.transitions.invite("b", ttl_s=60)
        await asyncio.sleep(61)
        with pytest.raises(PermissionDenied):
            await part.transitions.admit(late, b"", site)
        secret = await part.transitions.invite("b", ttl_s=60, public_key=b"of B")
        with pytest.raises(PermissionDenied):
            await part.transitions.admit(late, b"of B", site)
        with pytest.raises(PermissionDenied, match="another cluster's key"):
            await part.transitions.admit(secret, b"of C", site)
        await part.transitions.admit(secret, b"of B", site)
        with pytest.raises(PermissionDenied):
            await part.transitions.admit(secret, b"of B", site)


@virtual
async def test_revoked_secondary_receives_no_data() -> None:
    async with clusters("A", "B") as (a, b):
        await copy(b, a)
        await (await a.leading()).transitions.revoke("B")
        await a.write("x", b"1")
        await asyncio.sleep(30)
        assert await b.value("x") is None
        assert (await b.leading()).receiver.progress.state == "waiting"


@virtual
async def test_demoted_primary_flushes_remaining_writes() -> None:
    async with clusters("A", "B") as (a, b):
        await copy(b, a)
        last = [await a.write(f"{number}", b"1") for number in range(20)][-1]
        await (await a.leading()).transitions.demote()
        with pytest.raises(Unavailable, match="serves nothing"):
            await a.write("late", b"1")
        await until(
            lambda: any(p.receiver.bookmark.revision > last.revision for p in b.parts.values()), "the last write"
        )  # type: ignore[union-attr]
        await (await b.leading()).transitions.promote(force=False)
        assert await b.value("19") == b"1"
        await wait_in_sync(a, b)
        assert not [record for part in unsent.kept((await a.leader()).state) for record in part.records]


@virtual
async def test_a_demoted_primary_can_be_promoted_again() -> None:
    async with clusters("A") as (a,):
        await (await a.leading()).transitions.enable_primary()
        await a.write("x", b"1")
        await (await a.leading()).transitions.demote()
        await (await a.leading()).transitions.promote(force=False)
        await a.write("x", b"2")


@virtual
async def test_canary_reports_round_trip_time_and_stall() -> None:
    async with clusters("A", "B") as (a, b):
        await follow(b, a)
        canaries = (await a.leading()).canaries
        await until(lambda: canaries.round_trip_s("B") is not None, "a canary comes back")
        await asyncio.sleep(10)
        assert 0 < (canaries.round_trip_s("B") or 0) < 0.2

        async def stuck(*_: object) -> None:
            await asyncio.Event().wait()

        receiver = (await b.leading()).receiver
        commit, receiver.commit = receiver.commit, stuck  # type: ignore[method-assign]
        await asyncio.sleep(30)
        assert 20 < (canaries.round_trip_s("B") or 0) < 40
        [heard] = (await a.leading()).source.heard.values()
        assert (await a.leading()).receiver.state.applied.index > heard.report.index
        receiver.commit = commit  # type: ignore[method-assign]
        await a.kill("a")
        await a.start("a")
        await until(lambda: next(iter(a.parts.values())).canaries.round_trip_s("B"), "another leader sends its own")


@virtual
async def test_retry_with_unknown_outcome_is_rejected_after_copy_and_promotion() -> None:
    async with clusters("A", "B") as (a, b):
        await asyncio.sleep(100)
        await a.write("x", b"1", request=b"r")  # the client gets no response and retries
        sent_s = asyncio.get_running_loop().time()
        await copy(b, a)
        await until(lambda: any(p.receiver.bookmark.requests_since_ms for p in b.parts.values()), "settled")  # type: ignore[union-attr]
        later_s = asyncio.get_running_loop().time() + 1
        await asyncio.sleep(10)
        promoted = await b.leading()
        await promoted.transitions.promote(force=False)

        def age_ms(since_s: float) -> int:
            return int((asyncio.get_running_loop().time() - since_s) * 1000)

        with pytest.raises(FailedPrecondition, match="check whether it took effect"):
            promoted.check_retry(age_ms(sent_s))
        promoted.check_retry(age_ms(later_s))
        await asyncio.sleep(60)
        promoted.check_retry(60_000)


@virtual
async def test_retained_write_is_not_treated_as_applied_after_failback() -> None:
    async with clusters("A", "B") as (a, b):
        await copy(b, a)
        a.world.cut = {frozenset("AB")}
        await a.write("x", b"1", request=b"r")
        sent_s = asyncio.get_running_loop().time()
        await (await b.leading()).transitions.promote(force=False)
        a.world.cut = set()
        await wait_in_sync(a, b)
        await until(lambda: role_of(next(iter(a.parts.values()))) is Role.SECONDARY, "A follows")
        again = await a.leading()
        await again.transitions.promote(force=False)
        assert await a.value("x") is None
        with pytest.raises(FailedPrecondition, match="check whether it took effect"):
            again.check_retry(int((asyncio.get_running_loop().time() - sent_s) * 1000))


@virtual
async def test_secondary_detached_from_primary_waits_and_is_promotable() -> None:
    async with clusters("A", "B") as (a, b):
        await follow(b, a)
        await a.write("x", b"1")
        await wait_in_sync(b, a)
        await (await b.leading()).transitions.detach_from_primary(Mode.DR)
        await a.write("x", b"2")
        await asyncio.sleep(20)
        assert await b.value("x") == b"1"
        await (await b.leading()).transitions.promote(force=False)
        await b.write("x", b"3")


@virtual
async def test_concurrent_promotions_merge_and_include_late_writes() -> None:
    async with clusters("A", "B") as (a, b):
        await copy(b, a)
        await (await a.leading()).transitions.stop_writes_after(10)
        await until(lambda: all(p.state_tracker.current.stop_writes_after_s == 10 for p in b.parts.values()), "B knows")
        promoted = (await b.leading()).transitions
        both = asyncio.gather(*(promoted.promote(force=False) for _ in range(2)), return_exceptions=True)
        await asyncio.sleep(2)
        late = await a.write("x", b"while it waits")
        first, second = await both
        assert isinstance(second, FailedPrecondition)
        assert not isinstance(first, BaseException)
        assert [epoch.number for epoch in first.epochs] == [1, 2]
        assert first.epoch.after >= late.revision, "it is here: the old primary is not to put it away"
        assert await b.value("x") == b"while it waits"
