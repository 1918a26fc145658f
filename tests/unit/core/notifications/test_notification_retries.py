"""What happens to a message that the receiver does not accept, and what the subscription shows meanwhile."""

import asyncio
from datetime import UTC, datetime
from itertools import pairwise
from unittest import mock

import pytest
from hypothesis import given
from hypothesis import strategies as st
from prometheus_client import CollectorRegistry
from support.node.subscriptions import SUBSCRIBE, grant
from support.virtual.notified_sites import (
    MANAGE,
    SUBSCRIPTIONS,
    URL,
    Inbox,
    ask,
    create_user,
    notified,
    put,
    run_notified,
    subscribe,
)
from support.virtual.simulated_sites import Site

from holdfast.core.notifications import retries, senders, transport
from holdfast.core.notifications.retries import Rejections, Result
from holdfast.core.notifications.transport import read_response
from holdfast.proto.errors import FailedPrecondition
from holdfast.server.telemetry.notifications import NotificationCollector

APP = f"{SUBSCRIPTIONS}/app"
GAP = "app gap rejected"
NOW = datetime(2027, 1, 12, 9, 30, tzinfo=UTC)


def written(name: str) -> str:
    return f"app kv-v2/data-write secret/data/{name}"


async def read_state(site: Site) -> tuple[str, int]:
    shown = await ask(site, "read", APP)
    return shown["state"], shown["waiting"]


async def list_attention(site: Site) -> list[str]:
    return [item["last_error"] or item["detail"] for item in (await ask(site, "read", "sys/attention"))["items"]]


async def reject(inbox: Inbox, site: Site, text: bytes, status: int, retry_after: str = "") -> None:
    await subscribe(site, types=["kv*"])
    inbox.rejected.add(text)
    inbox.failure = read_response(status, retry_after)


async def restart(site: Site) -> None:
    site.cluster.crash()
    await site.cluster.start()
    await site.cluster.unseal()


def read_metric(site: Site, name: str, **labels: str) -> float:
    registry = CollectorRegistry()
    registry.register(NotificationCollector(site.cluster.running_node().requests.notifier))
    return registry.get_sample_value(f"holdfast_notification_{name}", labels)


_OUTCOMES = {
    "refused": Result("refused"),
    "timeout": Result(transport.TIMED_OUT, was_sent=True),
    **{status: read_response(status) for status in (400, 401, 404, 410, 413, 422, 429, 500, 502, 503)},
}


@given(st.lists(st.tuples(st.sampled_from("aab"), st.sampled_from(list(_OUTCOMES)), st.sampled_from((1, 59, 86_399)))))
def test_drop_needs_a_day_of_rejections_or_a_minute_of_invalid_ones(attempts: list[tuple[str, object, int]]) -> None:
    rejections = Rejections()
    history: list[tuple[str, object, int]] = []
    now_s = 0
    for message, outcome, pause_s in attempts:
        now_s += pause_s
        history.append((message, outcome, now_s))
        rejections.note(message, _OUTCOMES[outcome], now_s)
        expected = False
        for start, (_, _, since_s) in enumerate(history):
            if all(one == message for one, _, _ in history[start:]):
                outcomes = {one for _, one, _ in history[start:]}
                expected |= now_s - since_s >= 60 and outcomes <= {400, 413, 422}
                expected |= now_s - since_s >= 86_400 and not outcomes & {"refused", 410, 429, 503}
        assert rejections.allow_drop(now_s) == expected


@pytest.mark.parametrize(
    ("header", "pause_s"),
    [
        (" 120 ", 120),
        ("1.5", 1.5),
        ("9" * 5000, 3600),
        ("Tue, 12 Jan 2027 09:40:00 GMT", 600),
        ("Tue Jan 12 09:40:00 2027", 600),
        ("Fri, 31 Dec 9999 23:59:59 -2300", 3600),
        ("Tue, 12 Jan 2027 09:00:00 GMT", 0),
        *((text, 0) for text in ("", "-1", "nan", "inf", "soon", "Tue, 99 Jan 2027 09:40:00 GMT")),
    ],
    ids=lambda value: str(value)[:32],
)
def test_retry_after_is_read_in_both_forms_up_to_an_hour(header: str, pause_s: float) -> None:
    assert read_response(429, header).find_requested_pause_s(NOW) == pause_s


@notified()
async def test_invalid_message_is_dropped_after_a_minute(inbox: Inbox, site: Site) -> None:
    await reject(inbox, site, b"secret/data/bad", 422)
    await put(site, "bad", "good")
    assert await inbox.take(60) == []
    assert await inbox.take(8) == [GAP, written("good")]
    assert await read_state(site) == ("active", 0)
    assert read_metric(site, "gaps_total", reason="rejected") == 1


@pytest.mark.parametrize("failure", ["rejected", "stalling"])
def test_other_failure_drops_a_message_only_after_the_long_limit(failure: str) -> None:
    async def test(inbox: Inbox, site: Site) -> None:
        await subscribe(site, types=["kv*"])
        getattr(inbox, failure).add(b"secret/data/bad")
        await put(site, "bad", "good")
        assert await inbox.take(120) == []
        assert await inbox.take(80) == [GAP, written("good")]

    with mock.patch.object(retries, "REJECTED_S", 120):
        run_notified(test)


@pytest.mark.parametrize(("text", "status"), [(b"kv-v2/", 503), (b"kv-v2/", 429), (b"", 400), (b"", 502)])
def test_overload_and_outage_drop_nothing(text: bytes, status: int) -> None:
    async def test(inbox: Inbox, site: Site) -> None:
        await reject(inbox, site, text, status)
        await put(site, "a")
        assert await inbox.take(70) == []
        inbox.rejected.clear()
        await site.write(APP, url=f"{URL}/repaired")
        assert await inbox.take(1) == [written("a")]

    with mock.patch.object(retries, "REJECTED_S", 10):
        run_notified(test)


@notified()
async def test_outage_that_ends_between_a_message_and_its_gap_loses_nothing(inbox: Inbox, site: Site) -> None:
    await reject(inbox, site, b"", 400)
    await put(site, "a")
    await asyncio.sleep(64)
    assert len(inbox.attempts) == 7
    inbox.rejected.clear()
    assert await inbox.take() == [GAP, written("a")]


@notified()
async def test_drop_stays_visible_until_a_real_message_arrives(inbox: Inbox, site: Site) -> None:
    await site.write("sys/mounts/old", type="kv")
    await reject(inbox, site, b"secret/data/bad", 400)
    await put(site, "bad")
    assert await inbox.take(68) == [GAP]
    await restart(site)
    await ask(site, "delete", "sys/mounts/old")
    assert await inbox.take(240) == ["app gap mount_changed"]
    assert (await site.write(f"{APP}/test"))["delivered"]
    shown = await ask(site, "read", APP)
    assert (shown["state"], shown["waiting"], shown["last_delivery_time"]) == ("failing", 0, "")
    assert await list_attention(site) == [shown["last_error"]]
    assert "was dropped" in shown["last_error"]
    assert read_metric(site, "subscriptions", state="failing") == 1
    await put(site, "good")
    await asyncio.sleep(3)
    assert (await read_state(site), await list_attention(site)) == (("active", 0), [])


@notified()
async def test_skip_stays_visible_if_another_gap_waits_during_a_restart(inbox: Inbox, site: Site) -> None:
    await site.write("sys/mounts/old", type="kv")
    await reject(inbox, site, b"", 502)
    await put(site, "a")
    await asyncio.sleep(3)
    await site.write(f"{APP}/skip")
    await asyncio.sleep(1)
    await ask(site, "delete", "sys/mounts/old")
    await asyncio.sleep(3)
    await restart(site)
    inbox.rejected.clear()
    assert (await inbox.take(10), await read_state(site)) == (["app gap mount_changed"], ("failing", 0))
    await put(site, "b")
    await asyncio.sleep(3)
    inbox.rejected.add(b"")
    await ask(site, "delete", "sys/mounts/secret")
    await asyncio.sleep(3)
    await restart(site)
    inbox.rejected.clear()
    await asyncio.sleep(10)
    assert await read_state(site) == ("active", 0)


@notified()
async def test_accepted_gap_does_not_restart_a_failure(inbox: Inbox, site: Site) -> None:
    await site.write("sys/mounts/old", type="kv")
    await reject(inbox, site, b"kv-v2/", 502)
    await put(site, "a")
    await asyncio.sleep(3)
    before = await ask(site, "read", APP)
    await ask(site, "delete", "sys/mounts/old")
    assert await inbox.take(10) == ["app gap mount_changed"]
    assert await ask(site, "read", APP) == before


@notified()
async def test_failure_of_a_gap_alone_ends_when_the_gap_arrives(inbox: Inbox, site: Site) -> None:
    await site.write("sys/mounts/old", type="kv")
    await reject(inbox, site, b"", 502)
    await ask(site, "delete", "sys/mounts/old")
    await asyncio.sleep(3)
    await restart(site)
    assert await read_state(site) == ("failing", 0)
    inbox.rejected.clear()
    assert await inbox.take(10) == ["app gap mount_changed"]
    assert await read_state(site) == ("active", 0)


@pytest.mark.parametrize("status", [429, 400])
def test_nothing_is_sent_before_retry_after_has_passed(status: int) -> None:
    async def test(inbox: Inbox, site: Site) -> None:
        await reject(inbox, site, b"", status, "40")
        await put(site, "a")
        await asyncio.sleep(170)
        assert [round(later.time_s - first.time_s) for first, later in pairwise(inbox.attempts)] == [40] * 4

    run_notified(test)


@notified()
async def test_deletion_ends_the_wait_for_retry_after(inbox: Inbox, site: Site) -> None:
    def count_senders() -> int:
        return sum(task.get_name() == "notification sender" for task in asyncio.all_tasks())

    await subscribe(site, "other", types=["kv-v1/*"])
    await reject(inbox, site, b"", 503, "3600")
    await put(site, "a")
    await asyncio.sleep(3)
    assert count_senders() == 1
    await ask(site, "delete", APP)
    await asyncio.sleep(3)
    assert count_senders() == 0


@notified()
async def test_attempts_are_paced_for_each_namespace(inbox: Inbox, site: Site) -> None:
    await site.write("sys/namespaces/team")
    await site.write("team/sys/mounts/secret", type="kv", options={"version": "2"})
    for number in range(5):
        await subscribe(site, f"busy-{number}", paths=["secret/*"])
    await subscribe(site, "quiet", namespace="team/")
    with mock.patch.object(senders, "_START_INTERVAL_S", 1):
        await put(site, "a")
        await put(site, "a", mount="team/secret")
        await asyncio.sleep(6)
    busy = [attempt.time_s for attempt in inbox.attempts if b"busy" in attempt.body]
    (quiet,) = (attempt.time_s for attempt in inbox.attempts if b"quiet" in attempt.body)
    assert [round(later - first) for first, later in pairwise(busy)] == [1] * 4
    assert quiet < busy[1]


@notified()
async def test_timeout_of_a_test_says_that_other_messages_wait_longer(inbox: Inbox, site: Site) -> None:
    await subscribe(site)
    inbox.hanging.add("app")
    assert "5 seconds, and other messages 30" in (await site.write(f"{APP}/test"))["error"]


@notified()
async def test_status_410_pauses_until_the_url_is_replaced(inbox: Inbox, site: Site) -> None:
    await reject(inbox, site, b"", 410)
    await put(site, "a", "b")
    await asyncio.sleep(3)
    await restart(site)
    await asyncio.sleep(10)
    assert (len(inbox.attempts), await read_state(site)) == (1, ("paused", 2))
    assert "410" in (await ask(site, "read", APP))["last_error"]
    assert ["410" in text for text in await list_attention(site)] == [True]
    assert read_metric(site, "subscriptions", state="failing") == 1
    inbox.rejected.clear()
    await site.write(APP, url=f"{URL}/new")
    assert await inbox.take() == [written("a"), written("b")]
    assert (await read_state(site), await list_attention(site)) == (("active", 0), [])


@notified()
async def test_pausing_acknowledges_a_410_and_a_test_causes_none(inbox: Inbox, site: Site) -> None:
    await reject(inbox, site, b"", 410)
    assert not (await site.write(f"{APP}/test"))["delivered"]
    assert await read_state(site) == ("active", 0)
    await put(site, "a")
    await asyncio.sleep(3)
    await site.write(APP, paused=True)
    await site.write(APP, url=f"{URL}/new")
    assert (await read_state(site), await list_attention(site)) == (("paused", 1), [])


@notified()
async def test_410_of_a_replaced_url_pauses_nothing(inbox: Inbox, site: Site) -> None:
    async def exchange(subscription: mock.Mock, *arguments: mock.Mock) -> Result:
        if subscription.url != URL:
            return await inbox.exchange(subscription, *arguments)
        await asyncio.sleep(5)
        return read_response(410)

    await subscribe(site, types=["kv*"])
    with mock.patch.object(transport, "exchange", exchange):
        await put(site, "a")
        await asyncio.sleep(1)
        await site.write(APP, url=f"{URL}/new")
        assert await inbox.take(8) == [written("a")]


@notified()
async def test_skip_replaces_only_the_failing_message_with_a_gap(inbox: Inbox, site: Site) -> None:
    await reject(inbox, site, b"secret/data/bad", 503, "3600")
    with pytest.raises(FailedPrecondition, match="none was skipped"):
        await site.write(f"{APP}/skip")
    await put(site, "bad", "good", "bad")
    await asyncio.sleep(3)
    member = await create_user(site, "member", MANAGE)
    await asyncio.gather(member.write(f"{APP}/skip"), member.write(f"{APP}/skip"))
    assert await inbox.take() == [GAP, written("good")]
    await restart(site)
    assert (await inbox.take(), await read_state(site)) == ([], ("failing", 1))
    await site.write(f"{APP}/skip")
    assert (await inbox.take(), await read_state(site)) == ([GAP], ("failing", 0))
    assert "was skipped" in (await ask(site, "read", APP))["last_error"]


@notified()
async def test_skip_works_while_paused(inbox: Inbox, site: Site) -> None:
    await reject(inbox, site, b"secret/data/bad", 410)
    await put(site, "bad", "good")
    await asyncio.sleep(3)
    await site.write(f"{APP}/skip")
    assert (await inbox.take(), await read_state(site)) == ([], ("paused", 1))
    await site.write(APP, paused=False)
    assert await inbox.take() == [GAP, written("good")]


@notified()
async def test_withheld_messages_share_a_gap_and_leave_no_failure(inbox: Inbox, site: Site) -> None:
    policy = MANAGE + SUBSCRIBE + grant("secret/*")
    owner = await create_user(site, "owner", policy)
    await subscribe(owner, types=["kv*"], paused=True)
    await put(site, "hr/a", "hr/b", "hr/c", "shop")
    await asyncio.sleep(2)
    denial = 'path "secret/data/hr/*" { capabilities = ["deny"] }'
    await site.write("sys/policies/acl/owner", policy=policy + denial)
    await site.write(APP, paused=False)
    assert await inbox.take() == ["app gap access", "app gap access", written("shop")]  # the first is the policy's
    await site.write("sys/policies/acl/owner", policy=MANAGE)
    assert (await inbox.take(), await read_state(site)) == ([], ("failing", 0))
    await site.write("sys/policies/acl/owner", policy=policy)
    assert (await inbox.take(), await read_state(site)) == (["app gap access"], ("active", 0))
