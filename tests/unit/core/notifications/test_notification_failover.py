"""No event is lost silently through crashes, seals, restores and promotions, and only one cluster sends it."""

import asyncio
from unittest import mock

import pytest
from support.node.subscriptions import grant
from support.virtual.notified_sites import (
    MANAGE,
    SUBSCRIPTIONS,
    Inbox,
    add_expiring_issuer,
    allow,
    ask,
    notified,
    put,
    subscribe,
)
from support.virtual.restored_sites import restore, save
from support.virtual.simulated_sites import DR, PERFORMANCE, Site

from holdfast.core.notifications import tail
from holdfast.core.notifications.recorder import LAG_MAX, Recorder
from holdfast.proto.errors import FailedPrecondition

APP = f"{SUBSCRIPTIONS}/app"
INTERRUPTED = "app gap interrupted"
ADMIN = MANAGE + grant("*", capabilities='"create", "read", "update", "list", "sudo", "subscribe"')


def written(name: str) -> str:
    return f"app kv-v2/data-write secret/data/{name}"


async def put_unrecorded(site: Site, name: str) -> None:
    """Commit a write that the leader has not turned into a message when this returns."""
    with mock.patch.object(Recorder, "record", mock.AsyncMock(return_value=False)):
        await put(site, name)
        await asyncio.sleep(1)


async def restart(site: Site) -> None:
    await site.cluster.run(asyncio.to_thread(site.cluster.state.sync))
    site.cluster.crash()
    await site.cluster.start()
    await site.cluster.unseal()


@notified(3, as_members=True)
async def test_next_leader_sends_what_the_dead_one_had_not_stored(inbox: Inbox, leader: Site, *_others: Site) -> None:
    await subscribe(leader)
    inbox.failing.add("app")
    await put(leader, "stored")
    await asyncio.sleep(3)
    await put_unrecorded(leader, "unstored")
    leader.cluster.crash()
    inbox.failing.clear()
    assert await inbox.take(10) == [written("stored"), written("unstored")]
    assert inbox.attempts[0].sender != inbox.attempts[-2].sender
    assert inbox.attempts[0].headers["webhook-id"] == inbox.attempts[-2].headers["webhook-id"]


@notified()
async def test_restart_keeps_waiting_messages_and_announces_no_gap(inbox: Inbox, site: Site) -> None:
    await subscribe(site)
    await put(site, "delivered")
    assert await inbox.take() == [written("delivered")]
    inbox.failing.add("app")
    await put(site, "waiting")
    await asyncio.sleep(1)
    for _ in range(LAG_MAX + 10):
        await site.write("cubbyhole/other", a="b")
    await restart(site)
    inbox.failing.clear()
    assert await inbox.take() == [written("waiting")]


@notified()
async def test_event_that_a_restart_loses_is_a_gap(inbox: Inbox, site: Site) -> None:
    await subscribe(site)
    await asyncio.sleep(3)
    await put_unrecorded(site, "lost")
    await restart(site)
    assert await inbox.take() == [INTERRUPTED]


@notified()
async def test_sealed_node_sends_nothing_and_keeps_the_event(inbox: Inbox, site: Site) -> None:
    await subscribe(site)
    inbox.failing.add("app")
    await put(site, "stored")
    await asyncio.sleep(1)
    with mock.patch.object(Recorder, "record", mock.AsyncMock(return_value=False)):
        await put(site, "unstored")
        await site.write("sys/seal")
    inbox.failing.clear()
    assert await inbox.take(10) == []
    await site.cluster.unseal()
    assert await inbox.take() == [written("stored"), written("unstored")]


@notified()
async def test_writes_beyond_the_memory_limit_are_a_gap(inbox: Inbox, site: Site) -> None:
    await subscribe(site)
    await asyncio.sleep(3)
    with mock.patch.object(tail, "BYTES_MAX", 0):
        await put(site, "lost")
    await put(site, "next")
    assert await inbox.take() == [INTERRUPTED, written("next")]


@notified()
async def test_restore_into_the_same_cluster_continues_after_a_gap(inbox: Inbox, site: Site) -> None:
    await subscribe(site, types=["kv*"])
    await asyncio.sleep(3)
    await restore(site, await save(site))
    await put(site, "a")
    assert await inbox.take() == [INTERRUPTED, written("a")]


@notified(2)
async def test_restore_into_a_new_cluster_pauses_until_resumed(inbox: Inbox, old: Site, new: Site) -> None:
    await subscribe(old, types=["kv*"])
    new.cluster.shares = old.cluster.shares
    await restore(new, await save(old))
    new.token = old.token
    await put(new, "a")
    await asyncio.sleep(3)
    await restart(new)
    assert await inbox.take(10) == []
    assert APP in [item["path"] for item in (await ask(new, "read", "sys/attention"))["items"]]
    await new.write(APP, paused=False)
    assert await inbox.take() == [INTERRUPTED, written("a")]
    await restart(new)
    assert (await ask(new, "read", APP))["state"] == "active"


@notified(2)
async def test_drill_sends_nothing(inbox: Inbox, old: Site, drill: Site) -> None:
    await subscribe(old)
    drill.cluster.shares = old.cluster.shares
    await restore(drill, await save(old), drill=True)
    drill.token = old.token
    await asyncio.sleep(3)
    await drill.write(APP, paused=False)
    await subscribe(drill, "new")
    await put(drill, "a")
    with pytest.raises(FailedPrecondition, match="drill"):
        await drill.write(f"{APP}/test")
    await asyncio.sleep(10)
    assert inbox.attempts == []


@notified(2)
async def test_dr_secondary_sends_only_after_its_promotion(inbox: Inbox, london: Site, paris: Site) -> None:
    await subscribe(london)
    await paris.follow(london)
    await put(london, "delivered")
    assert await inbox.take() == [written("delivered")]
    inbox.failing.add("app")
    await put(london, "waiting")
    await asyncio.sleep(3)
    assert {attempt.sender for attempt in inbox.attempts} == {"london"}
    waiting_id = inbox.attempts[-1].headers["webhook-id"]
    london.cluster.crash()
    inbox.failing.clear()
    await paris.recover(f"{DR}/secondary/promote", force=True)
    assert await inbox.take(10) == [INTERRUPTED, written("waiting")]
    assert inbox.attempts[-1].headers["webhook-id"] == waiting_id
    await london.cluster.start()
    await london.until(lambda status: status["mode"] == "secondary")
    await london.cluster.unseal()
    await put(paris, "later")
    assert await inbox.take(10) == [written("later")]


@notified(2)
async def test_performance_secondary_has_its_own_subscriptions(inbox: Inbox, london: Site, paris: Site) -> None:
    await subscribe(london)
    await london.write("sys/mounts/site", type="kv", options={"version": "2"}, local=True)
    await london.write("sys/auth/approle", type="approle")
    await london.write("sys/policies/acl/admin", policy=ADMIN)
    await london.write("auth/approle/role/admin", token_policies=["admin"], role_id="admin")
    secret_id = (await london.write("auth/approle/role/admin/secret-id"))["secret_id"]
    await paris.follow(london, PERFORMANCE)
    login = await paris.cluster.request("update", "auth/approle/login", {"role_id": "admin", "secret_id": secret_id})
    paris.token = login.auth["client_token"]
    await allow(paris)
    await subscribe(paris, "paris")
    await put(paris, "shared")
    await put(paris, "own", mount="site")
    issuer = await add_expiring_issuer(paris, local=True)
    assert sorted(await inbox.take(65)) == [
        written("shared"),
        f"paris attention/added {issuer}",
        "paris kv-v2/data-write secret/data/shared",
        "paris kv-v2/data-write site/data/own",
    ]
    senders = {(attempt.message["data"]["subscription"], attempt.sender) for attempt in inbox.attempts}
    assert senders == {("app", "london"), ("paris", "paris")}


async def check_new_performance_secondary(inbox: Inbox, london: Site, paris: Site) -> None:
    await allow(paris)
    await subscribe(paris)
    await put(paris, "own")
    assert await inbox.take() == [written("own")]
    await london.write(f"{PERFORMANCE}/primary/enable")
    invitation = await london.write(f"{PERFORMANCE}/primary/secondary-token", id="paris")
    await paris.write(f"{PERFORMANCE}/secondary/enable", token=invitation["token"], confirm="paris")
    await paris.until(lambda status: status["whole"], PERFORMANCE)
    assert INTERRUPTED in await inbox.take(10)
    await put(london, "shared")
    assert await inbox.take() == [written("shared")]


@notified(2)
async def test_subscription_outlasts_becoming_a_performance_secondary(inbox: Inbox, london: Site, paris: Site) -> None:
    await check_new_performance_secondary(inbox, london, paris)


@notified(2)
async def test_kept_writes_under_replaced_keys_are_a_gap(inbox: Inbox, london: Site, paris: Site) -> None:
    with mock.patch.object(tail.Tail, "stop"):  # as if the whole copy fell between two steps
        await check_new_performance_secondary(inbox, london, paris)
