"""What a subscription sends, and when, on one node."""

import asyncio
from itertools import pairwise
from unittest import mock

from prometheus_client import CollectorRegistry
from support.virtual.notified_sites import (
    SUBSCRIPTIONS,
    URL,
    Inbox,
    add_expiring_issuer,
    ask,
    notified,
    put,
    subscribe,
)
from support.virtual.simulated_sites import Site

from holdfast.core.mounts.scope import ROOT
from holdfast.core.mounts.table import find_mount_table
from holdfast.core.notifications import outbox, records
from holdfast.core.plugin.walking import walk
from holdfast.server.telemetry.notifications import NotificationCollector
from holdfast.storage.transaction import Transaction

APP = f"{SUBSCRIPTIONS}/app"


async def list_stored(site: Site, folder: str) -> list[str]:
    consensus = site.cluster.running_node().consensus
    return sorted(await walk(Transaction(consensus.raft, consensus.barrier()), folder))


async def replace_record(site: Site, path: str, record: bytes = b"damaged") -> bytes:
    """Overwrite a record, and return the previous one."""
    consensus = site.cluster.running_node().consensus
    txn = Transaction(consensus.raft, consensus.barrier())
    previous = await txn.get(path)
    assert previous is not None
    txn.put(path, record)
    await site.cluster.run(consensus.raft.propose(txn.batch(), timeout_s=5))
    return previous


def read_metric(site: Site, name: str, **labels: str) -> float:
    registry = CollectorRegistry()
    registry.register(NotificationCollector(site.cluster.running_node().requests.notifier))
    return registry.get_sample_value(f"holdfast_notification_{name}", labels)


@notified()
async def test_events_arrive_in_order_without_their_values(inbox: Inbox, site: Site) -> None:
    await put(site, "earlier")
    await subscribe(site)
    await put(site, "a", "b", "a")
    assert await inbox.take(1) == [f"app kv-v2/data-write secret/data/{name}" for name in "aba"]
    data = {"subscription": "app", "path": "secret/data/a", "current_version": "2", "oldest_version": "0"}
    assert inbox.attempts[-1].message["data"].items() >= data.items()
    assert not any(b"the-value" in attempt.body or b"password" in attempt.body for attempt in inbox.attempts)
    await asyncio.sleep(3)
    assert await list_stored(site, records.MESSAGES) == []


@notified()
async def test_filters_select_by_type_and_path(inbox: Inbox, site: Site) -> None:
    await subscribe(site, "route", paths=["secret/data/shop/*"], types=["*write"])
    await subscribe(site, "name", paths=["secret/shop/db"], types=["kv-v2/delete"])
    await put(site, "shop/db", "other")
    await ask(site, "delete", "secret/data/shop/db")
    await ask(site, "delete", "secret/data/other")
    expected = ["name kv-v2/delete secret/delete/shop/db", "route kv-v2/data-write secret/data/shop/db"]
    assert sorted(await inbox.take()) == expected


@notified()
async def test_failed_message_is_repeated_with_its_id_and_backoff(inbox: Inbox, site: Site) -> None:
    await subscribe(site)
    inbox.failing.add("app")
    await put(site, "a", "b")
    await asyncio.sleep(40)
    assert [round(later.time_s - first.time_s) for first, later in pairwise(inbox.attempts)] == [1, 2, 4, 8, 16]
    shown = await ask(site, "read", APP)
    assert (shown["state"], shown["waiting"]) == ("failing", 2)
    inbox.failing.clear()
    assert len(await inbox.take(30)) == 2
    assert len({attempt.headers["webhook-id"] for attempt in inbox.attempts[:-1]}) == 1
    shown = await ask(site, "read", APP)
    assert (shown["state"], shown["waiting"], shown["failing_since"]) == ("active", 0, "")


@notified()
async def test_rejected_gap_is_overtaken_and_keeps_the_subscription_failing(inbox: Inbox, site: Site) -> None:
    await site.write("sys/mounts/old", type="kv")
    await subscribe(site)
    inbox.rejected.add(b'"gap"')
    await ask(site, "delete", "sys/mounts/old")
    await put(site, "a", "b")
    assert await inbox.take(68) == [f"app kv-v2/data-write secret/data/{name}" for name in "ab"]
    assert (await ask(site, "read", APP))["state"] == "failing"
    inbox.rejected.clear()
    await site.write(APP, url=f"{URL}/repaired")
    assert await inbox.take() == ["app gap mount_changed"]


@notified()
async def test_narrower_filter_drops_the_waiting_messages_that_it_excludes(inbox: Inbox, site: Site) -> None:
    await subscribe(site)
    inbox.rejected.add(b"secret/data/bad")
    await put(site, "bad", "good")
    assert await inbox.take(1) == []
    await site.write(APP, paths=["secret/good"])
    assert await inbox.take(1) == ["app kv-v2/data-write secret/data/good"]


@notified()
async def test_dead_receiver_delays_no_other_and_needs_attention(inbox: Inbox, site: Site) -> None:
    await subscribe(site, "dead")
    await subscribe(site)
    inbox.hanging.add("dead")
    await put(site, "a", "b")
    assert await inbox.take(0.5) == ["app kv-v2/data-write secret/data/a", "app kv-v2/data-write secret/data/b"]
    assert await inbox.take(380) == [f"app attention/added {SUBSCRIPTIONS}/dead"]
    (item,) = (await ask(site, "read", "sys/attention"))["items"]
    assert (item["kind"], item["reason"]) == ("subscription", "not_delivered")
    assert item["last_error"].encode() not in inbox.attempts[-1].body
    assert (read_metric(site, "subscriptions", state="failing"), read_metric(site, "backlog")) == (1, 2)


@notified()
async def test_overflow_costs_only_the_longest_queue_and_is_announced(inbox: Inbox, site: Site) -> None:
    await subscribe(site, "noisy", paths=["secret/n*"], paused=True)
    await subscribe(site, "quiet", paths=["secret/q"], paused=True)
    with mock.patch.object(outbox, "MESSAGES_MAX", 3):
        await put(site, "q", "n1", "n2", "n3", "n4")
        assert await inbox.take() == []
    assert len(await list_stored(site, records.MESSAGES)) == 3
    await site.write(f"{SUBSCRIPTIONS}/quiet", paused=False)
    assert await inbox.take() == ["quiet kv-v2/data-write secret/data/q"]
    await site.write(f"{SUBSCRIPTIONS}/noisy", paused=False)
    assert await inbox.take() == ["noisy gap overflow", *(f"noisy kv-v2/data-write secret/data/n{n}" for n in (3, 4))]


@notified()
async def test_attention_items_are_announced_once_and_when_they_leave(inbox: Inbox, site: Site) -> None:
    issuer = await add_expiring_issuer(site)
    await subscribe(site, types=["attention/*"])
    await subscribe(site, "elsewhere", types=["attention/*"], paths=["secret/*"])
    assert await inbox.take(70) == [f"app attention/added {issuer}"]
    assert inbox.attempts[0].message["data"].keys() >= {"subscription", "path", "kind", "reason", "due"}
    site.cluster.crash()
    await site.cluster.start()
    await site.cluster.unseal()
    assert await inbox.take() == []
    await ask(site, "delete", "sys/mounts/pki")
    assert await inbox.take(65) == [f"app attention/removed {issuer}"]


@notified()
async def test_disabled_mount_is_a_gap_for_those_who_follow_it(inbox: Inbox, site: Site) -> None:
    await site.write("sys/mounts/old", type="kv")
    await subscribe(site, paths=["old/*"])
    await subscribe(site, "other", paths=["secret/*"])
    await ask(site, "delete", "sys/mounts/old")
    assert await inbox.take() == ["app gap mount_changed"]


@notified()
async def test_namespace_sees_only_its_subtree_and_its_deletion_ends_subscriptions(inbox: Inbox, site: Site) -> None:
    await site.write("sys/namespaces/team")
    await site.write("team/sys/mounts/kv", type="kv", options={"version": "2"})
    await subscribe(site, "inner", "team/")
    await subscribe(site, "outer", paths=["team/*"])
    await put(site, "a")
    await put(site, "b", mount="team/kv")
    assert sorted(await inbox.take()) == ["inner kv-v2/data-write kv/data/b", "outer kv-v2/data-write team/kv/data/b"]
    await ask(site, "delete", f"{SUBSCRIPTIONS}/outer")
    inbox.failing.add("inner")
    await put(site, "waiting", mount="team/kv")
    await ask(site, "delete", "sys/namespaces/team")
    inbox.failing.clear()
    assert await inbox.take(10) == []
    assert await list_stored(site, records.SUBSCRIPTIONS) == await list_stored(site, records.OUTBOX) == []


@notified()
async def test_idle_cluster_with_a_dead_receiver_writes_nothing(inbox: Inbox, site: Site) -> None:
    raft = site.cluster.running_node().consensus.raft
    await subscribe(site, types=["kv*"])
    inbox.failing.add("app")
    await put(site, "a")
    await asyncio.sleep(20)
    before = raft.applied_index()
    await asyncio.sleep(130)
    consensus = site.cluster.running_node().consensus
    outbox_key = consensus.barrier().physical(records.OUTBOX)
    assert not [key for key in raft.list_written_keys(before, raft.applied_index()) if key.startswith(outbox_key)]


@notified()
async def test_writes_reach_no_notification_code_without_a_subscription(inbox: Inbox, site: Site) -> None:
    node = site.cluster.running_node()
    await asyncio.sleep(2)
    listener = node.consensus.raft.on_transitions
    assert listener.__qualname__ == "Publisher.note"
    await subscribe(site)
    assert node.consensus.raft.on_transitions != listener
    await ask(site, "delete", APP)
    await asyncio.sleep(65)
    assert node.consensus.raft.on_transitions == listener


@notified()
async def test_unreadable_subscription_causes_no_stream_of_writes(inbox: Inbox, site: Site) -> None:
    raft = site.cluster.running_node().consensus.raft
    await subscribe(site)
    path = records.subscription_path("", "app")
    record = await replace_record(site, path)
    before = raft.applied_index()
    await asyncio.sleep(0.5)
    assert raft.applied_index() - before < 5
    await replace_record(site, path, record)
    await put(site, "a")
    assert (await inbox.take())[-1] == "app kv-v2/data-write secret/data/a"


@notified()
async def test_item_that_cannot_be_checked_has_not_left(inbox: Inbox, site: Site) -> None:
    issuer = await add_expiring_issuer(site)
    await subscribe(site, types=["attention/*"], paths=[issuer])
    assert await inbox.take() == [f"app attention/added {issuer}"]
    consensus = site.cluster.running_node().consensus
    table = await find_mount_table(Transaction(consensus.raft, consensus.barrier()), ROOT)
    folder = table.mounts["pki/"].records(ROOT).removesuffix("/")
    stored = [f"{folder}/{name}" for name in await list_stored(site, folder)]
    (path,) = (one for one in stored if one.endswith(issuer.rpartition("/")[2]))
    record = await replace_record(site, path)
    assert await inbox.take(65) == []
    await replace_record(site, path, record)
    assert await inbox.take(65) == []
