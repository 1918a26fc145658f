"""A watch that resumes in a replicating cluster reports what it missed, or tells its client to resynchronize."""

from contextlib import AsyncExitStack

import pytest
from support.node.subscriptions import Interrupted, next_event
from support.virtual.clusters import primary_and_secondary
from support.virtual.clusters.served import ServedCluster
from support.virtual.virtual_time import virtual

from holdfast.cluster.replication.records import Mode
from holdfast.core.watch import Changed, Established, Heartbeat, Resynchronize
from holdfast.core.watch.subscription import EVENT_STREAM
from holdfast.engines.kv.engine import VERSIONED_SECRETS


async def resume(cluster: ServedCluster, since: int) -> tuple[list[type], int]:
    """Watch `secret/db` until the first heartbeat. Return the kinds of messages before it, and its position."""
    request = cluster.request("read", "secret/data/db", needs=VERSIONED_SECRETS)
    kinds: list[type] = []
    async with cluster.watches.open([request], since=since, heartbeat_s=1) as watch:
        async for message in watch:
            if isinstance(message, Heartbeat):
                return kinds, message.revision
            if not isinstance(message, Established):
                kinds.append(type(message))
    raise AssertionError("a watch ends with an error")


async def write(cluster: ServedCluster, name: str = "db", times: int = 1) -> None:
    for _ in range(times):
        await cluster.ask("update", f"secret/data/{name}", {"data": {"a": "1"}})


@virtual
async def test_a_secondary_with_more_writes_than_its_primary_reports_a_missed_change() -> None:
    async with primary_and_secondary() as (primary, secondary):
        await write(secondary)
        for _ in range(30):
            await secondary.token_by("auth/token/create")
        _, since = await resume(secondary, 0)
        for _ in range(2):
            await write(primary)
            await secondary.catch_up(primary)
            kinds, since = await resume(secondary, since)
            assert kinds == [Changed]
        await write(secondary, "other")
        assert (await resume(secondary, since))[0] == []


@virtual
async def test_a_position_from_before_a_promotion_is_not_trusted() -> None:
    async with primary_and_secondary() as (primary, secondary):
        await write(secondary)
        _, own = await resume(secondary, 0)
        secondary.disconnect(primary)
        await write(primary, times=20)  # the promoted cluster never gets these
        _, foreign = await resume(primary, 0)
        await secondary.cluster.promote(Mode.PERFORMANCE, force=True)
        assert (await resume(secondary, own))[0] == [Resynchronize]
        await write(secondary, "other", times=40)
        assert (await resume(secondary, foreign))[0] == [Resynchronize]


@virtual
async def test_a_secondary_reports_a_restore_of_its_primary() -> None:
    async with primary_and_secondary() as (primary, secondary):
        await write(primary)
        snapshot = await primary.cluster.snapshot()
        await write(secondary)
        _, since = await resume(secondary, 0)
        await primary.cluster.restore(snapshot)
        await secondary.catch_up(primary)
        assert (await resume(secondary, since))[0] == [Resynchronize]
        await write(secondary)  # cached records have new revisions too


@virtual
async def test_a_secondary_publishes_each_replicated_write_with_the_primarys_event_id() -> None:
    async with primary_and_secondary() as (primary, secondary), AsyncExitStack() as stack:
        watches = []
        for cluster in (primary, secondary):
            request = cluster.request("read", "sys/events/subscribe/kv*", {"json": True}, needs=EVENT_STREAM)
            watches.append(await stack.enter_async_context(cluster.watches.subscribe(request, heartbeat_s=1e9)))
        await write(primary, times=3)
        await write(secondary)
        own, replicated = [[await next_event(watch) for _ in range(4)] for watch in watches]
        assert [event.details["current_version"] for event in replicated] == ["1", "2", "3", "4"]
        assert [event.id for event in replicated] == [event.id for event in own]
        await secondary.cluster.promote(Mode.PERFORMANCE, force=True)
        with pytest.raises(Interrupted):
            await next_event(watches[1])


@virtual
async def test_a_copy_to_a_secondary_interrupts_its_subscribers() -> None:
    async with primary_and_secondary() as (primary, secondary):
        await primary.enable_kv("kv", "other")
        await primary.filters.set("B", ["kv"])
        await secondary.catch_up(primary)
        request = secondary.request("read", "sys/events/subscribe/kv*", {"json": True}, needs=EVENT_STREAM)
        async with secondary.watches.subscribe(request, heartbeat_s=1e9) as watch:
            await primary.filters.set("B", ["other"])  # the mount's records can arrive before its table entry
            with pytest.raises(Interrupted):
                await next_event(watch)
