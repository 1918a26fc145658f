"""Promotion destroys nothing. In virtual time, without keys."""

import asyncio
from collections.abc import Sequence
from functools import partial

import pytest
from support.virtual.clusters import clusters
from support.virtual.clusters.replicating import (
    ReplicatingCluster,
    copy,
    follow,
    role_of,
    secret_key,
    until,
    wait_in_sync,
)
from support.virtual.virtual_time import virtual

from holdfast.cluster.replication import deletions, epochs, undo, unsent
from holdfast.cluster.replication.records import Epoch, Filter, Mode, Role
from holdfast.proto.errors import FailedPrecondition
from holdfast.storage.batch import MAX_BATCH_BYTES, Batch, Put

PERFORMANCE = Mode.PERFORMANCE
PAYMENTS = secret_key("payments")


def retained(cluster: ReplicatingCluster) -> dict[bytes, bytes | None]:
    """The retained values by key; None for a deletion."""
    parts = list(unsent.kept(cluster.nodes["a"].state))
    written = {key: stored[8:] for part in parts for key, stored in part.records}
    return {**written, **{deletion.key: None for part in parts for deletion in part.deletions}}


def has(cluster: ReplicatingCluster, name: str) -> bool:
    return cluster.parts["a"].state_tracker.whole and cluster.nodes["a"].state.get(secret_key(name)) is not None


def journaled(cluster: ReplicatingCluster) -> set[bytes]:
    return {deletion.key for deletion in deletions.deletions_after(cluster.nodes["a"].state, 0)}


async def delete(cluster: ReplicatingCluster, name: str, *puts: Put) -> None:
    await (await cluster.leader()).propose(Batch(puts=puts, deletes=(secret_key(name),)), timeout_s=10)


async def filter_payments(secondary: ReplicatingCluster, primary: ReplicatingCluster) -> None:
    await primary.write("payments", b"only copy")
    await primary.write("common", b"1")
    await follow(secondary, primary, PERFORMANCE)
    await (await primary.leading()).transitions.filter(secondary.name, Filter(without=(PAYMENTS,)))
    await until(lambda: has(secondary, "common") and not has(secondary, "payments"), "the filter applies")

    async def find_gaps() -> tuple[bytes, ...]:
        return (PAYMENTS,)

    secondary.parts["a"].transitions.find_gaps = find_gaps


async def interrupt_copy(secondary: ReplicatingCluster, primary: ReplicatingCluster) -> None:
    """Lose the primary while the secondary copies new values of the records that `fill(1500)` wrote."""
    apart = {frozenset((primary.name, secondary.name))}
    primary.world.cut |= apart
    await asyncio.sleep(2)
    for start in range(0, 1500, 500):
        puts = tuple(Put(secret_key(f"{number}"), bytes(3000)) for number in range(start, start + 500))
        await (await primary.leader()).propose(Batch(puts=puts), timeout_s=10)
    primary.parts["a"].source.begin()
    primary.world.cut -= apart
    while secondary.parts["a"].state_tracker.whole:  # noqa: ASYNC110 - finer than `until`, to stop mid-copy
        await asyncio.sleep(0.001)
    primary.world.cut |= apart
    await asyncio.sleep(1)
    assert not secondary.parts["a"].state_tracker.whole


def is_rolled_back(cluster: ReplicatingCluster) -> bool:
    state = cluster.nodes["a"].state
    if not cluster.parts["a"].state_tracker.whole or undo.names(state):
        return False
    return set(state.values([secret_key(f"{number}") for number in range(1500)])) == {bytes(100)}


@pytest.mark.parametrize("filter_removed", [False, True])
def test_filtered_data_survives_on_the_old_primary_its_dr_secondary_and_a_sibling(filter_removed: bool) -> None:
    virtual(partial(promote_filtered_secondary, filter_removed=filter_removed))()


async def promote_filtered_secondary(*, filter_removed: bool) -> None:
    async with clusters("L", "P", "R", "S") as (london, paris, rome, sibling):
        await filter_payments(rome, london)
        await copy(paris, london)
        await follow(sibling, london, PERFORMANCE)
        await until(lambda: has(sibling, "payments"), "the sibling has everything")
        await asyncio.sleep(3)  # reports name the siblings
        london.world.cut = {frozenset("LR")}
        await asyncio.sleep(2)
        if filter_removed:
            await (await london.leading()).transitions.filter("R", Filter())
        await (await rome.leading()).transitions.promote(PERFORMANCE, force=False)
        await rome.write("new", b"1")
        london.world.cut = set()
        for cluster in (london, paris, sibling):
            await until(lambda cluster=cluster: has(cluster, "new"), "it follows")  # type: ignore[misc]
            assert not has(cluster, "payments")
            assert retained(cluster) == {PAYMENTS: b"only copy"}, cluster.name


@virtual
async def test_a_dr_secondary_retains_filtered_data_even_if_it_could_copy_before_its_next_report() -> None:
    async with clusters("L", "P", "R") as (london, paris, rome):
        await filter_payments(rome, london)
        await copy(paris, london)
        reporter = paris.parts["a"].reporter
        reporter.silence(0)
        await (await rome.leading()).transitions.promote(PERFORMANCE, force=False)
        await rome.write("new", b"1")
        await until(lambda: has(paris, "new"), "paris follows")
        assert retained(paris) == {PAYMENTS: b"only copy"}


@virtual
async def test_independently_promoted_cluster_retains_writes_after_update_primary() -> None:
    async with clusters("A", "B", "C") as (a, b, c):
        await a.write("common", b"1")
        await copy(b, a)
        await copy(c, a)
        await asyncio.sleep(3)  # reports name the siblings
        a.world.cut = {frozenset("AB"), frozenset("AC"), frozenset("BC")}
        for cluster in (b, c):
            await (await cluster.leading()).transitions.promote(force=False)
        await c.write("x", b"only in C")
        await (await c.leading()).transitions.demote()
        await (await b.leading()).transitions.revoke("C")
        a.world.cut -= {frozenset("BC")}
        await copy(c, b)
        assert retained(c) == {secret_key("x"): b"only in C"}


def test_a_promotion_by_an_older_version_has_all_shared_data_retained() -> None:
    ours = (Epoch(1, "a"),)
    fork = epochs.find_fork(ours, (*ours, Epoch(2, "b", 7)), PERFORMANCE)
    assert fork == epochs.Fork("b", 7, epochs.ALL_SHARED)


@virtual
async def test_a_revoked_secondary_with_a_trusted_ca_supersedes_neither_the_primary_nor_a_sibling() -> None:
    async with clusters("A", "B", "C") as (a, b, c):
        await copy(b, a)
        await copy(c, a)
        await asyncio.sleep(3)  # reports name the siblings
        await (await a.leading()).transitions.revoke("B")
        await asyncio.sleep(3)
        for name in "AC":
            a.world.ends[name, "a"].trusted.add("B")  # as if B and C shared a CA
        await (await b.leading()).transitions.promote(force=False)
        await asyncio.sleep(20)
        assert role_of(a.parts["a"]) is Role.PRIMARY
        await a.write("later", b"1")
        await wait_in_sync(c, a)


@virtual
async def test_a_performance_secondary_that_loses_its_primary_during_a_copy_serves_again_and_resumes_later() -> None:
    async with clusters("A", "B") as (a, b):
        await a.fill(1500)
        await follow(b, a, PERFORMANCE)
        await until(lambda: has(b, "1499") and is_rolled_back(b), "the first copy ends")
        await interrupt_copy(b, a)
        await until(lambda: is_rolled_back(b), "the copy is rolled back")
        a.world.cut = set()
        await a.write("later", b"1")
        await until(lambda: has(b, "later"), "it follows again")
        assert {await b.value(f"{number}") for number in range(1500)} == {bytes(3000)}


@pytest.mark.parametrize("command", ["disable", "forget_primary", "follow", "superseded"])
def test_leaving_a_primary_during_a_copy_rolls_the_copy_back(command: str) -> None:
    virtual(partial(leave_primary_during_copy, command))()


async def leave_primary_during_copy(command: str) -> None:
    async with clusters("A", "B", "C") as (a, b, c):
        await a.fill(1500)
        await copy(b, a)
        await copy(c, a)
        await asyncio.sleep(3)  # reports name the siblings
        a.world.cut = {frozenset("AC")}
        await interrupt_copy(b, a)
        transitions = (await b.leading()).transitions
        if command == "disable":
            await transitions.disable()
        elif command == "forget_primary":
            await transitions.detach_from_primary(Mode.DR)
        else:
            a.world.cut.add(frozenset("BC"))
            standing = await (await c.leading()).transitions.promote(force=False)
            if command == "follow":
                await transitions.follow(c.parts["a"].site(), standing.epochs, "B")
            else:
                await transitions.superseded(c.parts["a"].site(), standing.epochs, "B")
                await transitions.retain_unsent()
        assert is_rolled_back(b)


@virtual
async def test_an_unfinished_first_copy_does_not_become_promotable_with_another_primary() -> None:
    async with clusters("A", "B") as (a, b):
        site, history = a.parts["a"].site(), (Epoch(1, "a"),)
        transitions = (await b.leading()).transitions

        async def other_keys() -> Batch:
            return Batch(puts=(Put(b"c\x00\x01k", b"other keys"),))

        await transitions.follow(site, history, "B", other_keys)
        await transitions.follow(site, history, "B")
        with pytest.raises(FailedPrecondition, match="never had a complete copy"):
            await transitions.promote(force=True)


@virtual
async def test_unsent_deletions_are_retained_by_the_old_primary_after_a_restart_and_by_a_sibling() -> None:
    async with clusters("A", "B", "C") as (a, b, c):
        for name in ("sent", "unsent", "written again", "in a full batch"):
            await a.write(name, b"1")
        await copy(b, a)
        await copy(c, a)
        await delete(a, "sent")
        await wait_in_sync(b, a)
        await asyncio.sleep(3)  # reports name the siblings
        a.world.cut = {frozenset("AB")}
        await asyncio.sleep(2)
        await delete(a, "unsent")
        await delete(a, "written again")
        await a.write("written again", b"2")
        large = Put(secret_key("large"), bytes(MAX_BATCH_BYTES - 100))
        await delete(a, "in a full batch", large)
        await wait_in_sync(c, a)
        await asyncio.sleep(3 * deletions.PRUNE_EVERY_S)
        await delete(a, "large")
        await wait_in_sync(c, a)
        await a.kill("a")
        await (await b.leading()).transitions.promote(force=False)
        await a.start("a")
        a.world.cut = set()
        expected = {secret_key(name): None for name in ("unsent", "in a full batch", "large")}
        for cluster in (a, c):
            await wait_in_sync(cluster, b)
            assert retained(cluster) == {**expected, secret_key("written again"): b"2"}, cluster.name


@pytest.mark.parametrize("twin", ["", "gone"])
def test_a_deletion_that_was_overwritten_is_not_listed_after_a_copy_removes_the_record(twin: str) -> None:
    virtual(partial(delete_and_filter, twin=twin))()


async def delete_and_filter(*, twin: str) -> None:
    """twin: a record that is deleted in the same batch, and not written again."""
    async with clusters("L", "P", "R") as (london, paris, rome):
        await copy(paris, london)
        await follow(rome, london, PERFORMANCE)
        await london.write("payments", b"1", twin=twin)
        await asyncio.sleep(3)  # reports name the siblings
        london.world.cut = {frozenset("LP")}  # so that rome keeps its journal
        deleted = {secret_key(name) for name in ("payments", twin) if name}
        await (await london.leader()).propose(Batch(deletes=tuple(deleted)), timeout_s=10)
        await until(lambda: journaled(rome) == deleted, "rome has the deletion")
        await london.write("payments", b"2")
        await until(lambda: has(rome, "payments"), "rome has the new record")
        await (await london.leading()).transitions.filter("R", Filter(without=(PAYMENTS,)))
        await until(lambda: rome.nodes["a"].state.get(PAYMENTS) is None, "the filter applies")
        assert journaled(rome) == deleted - {PAYMENTS}


@virtual
async def test_demotion_during_promotion_announcement_is_not_a_failure() -> None:
    async with clusters("L", "P") as (london, paris):
        await copy(paris, london)
        transitions = (await paris.leading()).transitions
        await transitions.promote(force=False)
        while role_of(london.parts["a"]) is Role.PRIMARY:  # noqa: ASYNC110 - finer than `until`, to precede the response
            await asyncio.sleep(0.0001)
        await transitions.demote()
        await asyncio.sleep(1)
        assert not paris.failed


@virtual
async def test_the_deletion_journal_is_pruned_when_all_secondaries_have_the_deletion_and_has_a_size_limit() -> None:
    async with clusters("A", "B", "C") as (a, b, c):
        await copy(b, a)
        await copy(c, a)
        await asyncio.sleep(3)  # reports name the siblings
        a.world.cut = {frozenset("AB")}
        await asyncio.sleep(2)
        for name in "xyz":
            await delete(a, name)
        await asyncio.sleep(3 * deletions.PRUNE_EVERY_S)
        assert journaled(a) == journaled(c) == {secret_key(name) for name in "xyz"}
        with pytest.MonkeyPatch.context() as patched:
            patched.setattr(deletions, "RECORDS_MAX", 1)
            patched.setattr(deletions, "COUNT_EVERY_STEPS", 2)
            await until(lambda: journaled(a) == {secret_key("z")}, "the oldest records are dropped")
        a.world.cut = set()
        await until(lambda: not journaled(a) and not journaled(c), "the journals are pruned")


@virtual
async def test_a_superseded_primary_does_not_prune_the_deletion_journal_before_it_has_retained_it() -> None:
    async with clusters("A", "B") as (a, b):
        await a.write("x", b"1")
        await copy(b, a)
        a.world.cut = {frozenset("AB")}
        await asyncio.sleep(2)
        await delete(a, "x")
        standing = await (await b.leading()).transitions.promote(force=False)
        old = await a.leading()
        async with old.transitions._promotion:  # delays the retention
            await old.transitions.superseded(b.parts["a"].site(), standing.epochs, "A")
            await asyncio.sleep(3 * deletions.PRUNE_EVERY_S)
        await until(lambda: retained(a) == {secret_key("x"): None}, "the deletion is retained")


@virtual
async def test_retained_data_survives_repeated_fork_detection() -> None:
    async with clusters("L", "P", "R") as (london, paris, rome):
        await filter_payments(rome, london)
        await copy(paris, london)
        london.world.cut = {frozenset("LP"), frozenset("LR"), frozenset("PR")}
        await asyncio.sleep(2)
        await delete(london, "common")
        local = Put(b"l" + secret_key("token")[1:], b"1")
        await (await london.leader()).propose(Batch(puts=(local,)), timeout_s=10)
        at_rome = await (await rome.leading()).transitions.promote(PERFORMANCE, force=False)
        at_paris = await (await paris.leading()).transitions.promote(force=False)
        transitions = (await london.leading()).transitions
        await transitions.superseded(rome.parts["a"].site(), at_rome.epochs, "L", PERFORMANCE)
        await transitions.retain_unsent()
        await transitions.superseded(paris.parts["a"].site(), at_paris.epochs, "L")
        await transitions.follow(rome.parts["a"].site(), at_rome.epochs, "L")
        assert retained(london) == {PAYMENTS: b"only copy", secret_key("common"): None, local.key: b"1"}


@virtual
async def test_retention_is_idempotent() -> None:
    async with clusters("A") as (a,):
        await a.write("x", b"1")
        node = await a.leader()

        async def write(puts: Sequence[Put]) -> None:
            await node.propose(Batch(puts=tuple(puts)), timeout_s=10)

        for now_ms in (1, 2):
            await unsent.retain_unsent(
                node.state, epoch="a", fork=epochs.Fork("b", 0), first=b"s", end=None, now_ms=now_ms, write=write
            )
        assert len(list(unsent.kept(node.state))) == 1


@virtual
async def test_a_deletion_that_a_filter_withheld_from_the_promoted_cluster_is_retained() -> None:
    async with clusters("L", "P", "R") as (london, paris, rome):
        await filter_payments(rome, london)
        await copy(paris, london)
        london.world.cut = {frozenset("LP")}  # paris keeps the record, and may be promoted too
        await asyncio.sleep(2)
        await delete(london, "payments")
        await london.write("later", b"1")
        await until(lambda: has(rome, "later"), "rome is past the deletion")
        await (await rome.leading()).transitions.promote(PERFORMANCE, force=False)
        await rome.write("new", b"1")
        await until(lambda: has(london, "new"), "london follows")
        assert retained(london) == {PAYMENTS: None}


@virtual
async def test_a_deletion_stays_in_the_journal_until_the_dr_secondary_of_a_performance_secondary_has_it() -> None:
    async with clusters("L", "P", "R") as (london, paris, rome):
        await filter_payments(rome, london)
        await copy(paris, london)
        london.world.cut = {frozenset("LP")}  # paris does not learn of the promotion, and may be promoted too
        await (await rome.leading()).transitions.promote(PERFORMANCE, force=False)
        await delete(rome, "common")
        await asyncio.sleep(3 * deletions.PRUNE_EVERY_S)
        assert not has(london, "common")
        assert journaled(rome) == {secret_key("common")}
        london.world.cut = set()
        await until(lambda: not journaled(rome), "the journal is pruned")
        assert not has(paris, "common")


@virtual
async def test_only_records_created_after_the_fork_are_retained_as_new() -> None:
    async with clusters("A", "B") as (a, b):
        await copy(b, a)
        for name in ("sent", "recreated"):
            await a.write(name, b"1")
        await wait_in_sync(b, a)
        a.world.cut = {frozenset("AB")}
        await a.write("new", b"1")
        await (await a.leader()).propose(Batch(deletes=(secret_key("new"), secret_key("recreated"))), timeout_s=10)
        for name in ("sent", "recreated", "new", "new"):
            await a.write(name, b"2")
        await (await b.leading()).transitions.promote(force=False)
        a.world.cut = set()
        await wait_in_sync(a, b)
        assert [key for part in unsent.kept(a.nodes["a"].state) for key in part.created] == [secret_key("new")]
