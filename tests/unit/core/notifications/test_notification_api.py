"""`sys/notifications`: who may manage subscriptions, and what the requests accept and reveal."""

import asyncio
import json
from unittest import mock

import pytest
from support.node.subscriptions import SUBSCRIBE
from support.virtual.notified_sites import (
    HOST,
    MANAGE,
    SUBSCRIPTIONS,
    URL,
    Inbox,
    ask,
    create_user,
    notified,
    put,
    subscribe,
)
from support.virtual.simulated_sites import Site

from holdfast.core.notifications import engine, receivers, transport
from holdfast.proto.errors import FailedPrecondition, InvalidArgument, NotFound, PermissionDenied, Unimplemented
from holdfast.server.telemetry.notifications import NotificationCollector

APP = f"{SUBSCRIPTIONS}/app"
ALL = '{ capabilities = ["create", "read", "update", "delete", "list", "sudo"] }\n'


@notified()
async def test_write_changes_only_what_it_names(inbox: Inbox, site: Site) -> None:
    await subscribe(site, types=["kv-v2/*"], paths=["secret/a"])
    assert await site.write(APP, format="slack", paths=["*"]) == {}
    shown = await ask(site, "read", APP)
    assert (shown["format"], shown["types"], shown["paths"], shown["state"]) == ("slack", ["kv-v2/*"], ["*"], "active")
    assert await ask(site, "list", SUBSCRIPTIONS) == {"keys": ["app"], "key_info": {"app": shown}}
    assert await site.write(f"{APP}/test") == {"delivered": True, "error": ""}
    assert [attempt.url for attempt in inbox.attempts] == [URL]
    await ask(site, "delete", APP)
    with pytest.raises(NotFound):
        await ask(site, "list", SUBSCRIPTIONS)


@notified()
async def test_invalid_settings_are_rejected_without_quoting_the_url(inbox: Inbox, site: Site) -> None:
    for settings in (
        {},
        {"url": f"http://{HOST}/hook-credential"},
        {"url": f"https://user:hook-credential@{HOST}/"},
        {"url": f"{URL} x"},
        {"url": URL, "types": ["transit/*"]},
        {"url": URL, "paths": ["secret/"]},
        {"url": URL, "paths": ["a" * 257]},
        {"url": URL, "ca_cert": "nonsense"},
        *({"url": URL, "authorization": text} for text in (" ", "hook-credential\n", "hook-credential\r\nA: b", "é")),
    ):
        with pytest.raises(InvalidArgument) as raised:
            await site.write(APP, **settings)
        assert "hook-credential" not in raised.value.message
    with pytest.raises(InvalidArgument, match="name must be"):
        await subscribe(site, "a:b")


@notified(2)
async def test_only_the_root_namespace_allows_destinations(inbox: Inbox, site: Site, new: Site) -> None:
    with pytest.raises(FailedPrecondition, match="allowed_hosts"):
        await subscribe(new)
    await site.write("sys/namespaces/team")
    with pytest.raises(Unimplemented):
        await site.write("team/sys/notifications/config", allowed_hosts=["other.test"])
    await subscribe(site)
    await site.write("sys/notifications/config", allowed_hosts=[])
    await put(site, "a")
    assert await inbox.take(20) == []
    assert (await ask(site, "read", APP))["last_error"] == transport.HOST_NOT_ALLOWED
    assert (await site.write(f"{APP}/test"))["error"] == transport.HOST_NOT_ALLOWED
    await site.write("sys/notifications/config", allowed_hosts=[HOST])
    assert await inbox.take(1) == ["app kv-v2/data-write secret/data/a"]


@notified()
async def test_only_a_rule_that_names_the_path_grants_writes(inbox: Inbox, site: Site) -> None:
    await subscribe(site)
    for pattern in ("*", "sys/*", "sys/+/subscriptions/*", "sys/n*"):
        user = await create_user(site, "broad", f'path "{pattern}" {ALL}{SUBSCRIBE}')
        for path in (f"{SUBSCRIPTIONS}/new", APP):
            with pytest.raises(PermissionDenied, match="only a wildcard"):
                await user.write(path, url=URL)
        for path in (f"{APP}/rotate", f"{APP}/skip", f"{APP}/test"):
            with pytest.raises(PermissionDenied, match="only a wildcard"):
                await user.write(path)
    assert await subscribe(await create_user(site, "named", MANAGE + SUBSCRIBE), "new")


@notified()
async def test_token_that_cannot_subscribe_cannot_own(inbox: Inbox, site: Site) -> None:
    with pytest.raises(PermissionDenied, match="would send nothing"):
        await subscribe(await create_user(site, "blind", MANAGE))
    with pytest.raises(PermissionDenied, match="use limit"):
        await subscribe(await create_user(site, "limited", MANAGE + SUBSCRIBE, num_uses=5))


@notified()
async def test_url_and_secrets_appear_in_no_response_audit_entry_log_or_metric(inbox: Inbox, site: Site) -> None:
    audit = await site.enable_audit("first")
    first = await subscribe(site, authorization="Bearer header-credential")
    secrets = [first, (await site.write(f"{APP}/rotate"))["signing_secret"]]
    inbox.failing.add("app")
    await put(site, "a")
    await asyncio.sleep(310)
    responses = [
        await site.write(f"{APP}/test"),
        await ask(site, "list", SUBSCRIPTIONS),
        await ask(site, "read", "sys/attention"),
    ]
    metrics = [str(one) for one in NotificationCollector(site.cluster.running_node().requests.notifier).collect()]
    text = json.dumps([responses, audit.entries, site.cluster._trace.lines, metrics])
    for shown in ("notification_failed", "not_delivered", "holdfast_notification_backlog", f"{APP}/rotate"):
        assert shown in text
    assert HOST not in json.dumps([responses[-1], audit.entries, site.cluster._trace.lines, metrics])
    for hidden in ("hook-credential", "header-credential", *(secret.removeprefix("whsec_") for secret in secrets)):
        assert hidden not in text


@notified()
async def test_read_shows_the_host_and_the_time_of_the_last_change(inbox: Inbox, site: Site) -> None:
    await subscribe(site)
    shown = await ask(site, "read", APP)
    assert (shown["host"], shown["has_authorization"], shown["updated_time"]) == (HOST, False, shown["created_time"])
    await asyncio.sleep(1)
    await site.write(f"{APP}/rotate")
    assert (await ask(site, "read", APP))["updated_time"] > shown["updated_time"]


@notified()
async def test_authorization_is_sent_only_where_it_was_meant_to_go(inbox: Inbox, site: Site) -> None:
    async def change(caller: Site, **data: object) -> tuple[str | None, bool]:
        """Return the header that is sent afterwards, and whether the write has warned of its loss."""
        await owner.write(APP, url=URL, authorization="Bearer a")
        response = await site.cluster.request("update", APP, data, token=caller.token)
        await site.write(f"{APP}/test")
        header = inbox.attempts[-1].headers.get("Authorization")
        assert (await ask(site, "read", APP))["has_authorization"] == (header is not None)
        return header, receivers.AUTHORIZATION_DROPPED in response.warnings

    await site.write("sys/notifications/config", allowed_hosts=[HOST, f"{HOST}:8443", "other.test"])
    owner = await create_user(site, "owner", MANAGE + SUBSCRIBE)
    other = await create_user(site, "other", MANAGE + SUBSCRIBE)
    assert await change(other, format="slack") == ("Bearer a", False)
    assert await change(owner, url=URL) == ("Bearer a", False)
    assert await change(other, url=URL) == (None, True)  # as the owner, it could then choose another path
    assert await change(owner, url=f"https://{HOST.upper()}:443/new") == ("Bearer a", False)
    assert await change(other, url=f"{URL}/new") == (None, True)
    assert await change(owner, url="https://other.test/") == (None, True)
    assert await change(owner, url=f"https://{HOST}:8443/") == (None, True)
    assert await change(other, url="https://other.test/", authorization="Bearer b") == ("Bearer b", False)
    assert await change(owner, url=URL, remove_authorization=True) == (None, False)
    assert await change(owner, url=URL, remove_authorization=False) == ("Bearer a", False)
    for data, error in (
        ({"authorization": "Bearer a"}, "send url with it"),
        ({"authorization": "Bearer b"}, "send url with it"),
        ({"remove_authorization": True}, "send url with it"),
        ({"url": URL, "authorization": ""}, "authorization is empty"),
        ({"url": URL, "authorization": "Bearer b", "remove_authorization": True}, "send either"),
    ):
        with pytest.raises(InvalidArgument, match=error):
            await change(owner, **data)


@notified()
async def test_only_exact_allowed_hosts_can_be_proxied(inbox: Inbox, site: Site) -> None:
    config = "sys/notifications/config"
    await site.write(config, allowed_hosts=[HOST, "*.chat.test"])
    for host in ("*.chat.test", "other.test", f"{HOST}:8443", f"https://{HOST}"):
        with pytest.raises(InvalidArgument, match="proxied_hosts"):
            await site.write(config, proxied_hosts=[host])
    response = await site.cluster.request("update", config, {"proxied_hosts": [HOST, "A.chat.test"]}, token=site.token)
    assert ["has no outbound_proxy" in warning for warning in response.warnings] == [True, True]
    assert (await site.write(config, allowed_hosts=["*.chat.test"]))["proxied_hosts"] == ["a.chat.test"]


@notified()
async def test_number_of_subscriptions_is_limited(inbox: Inbox, site: Site) -> None:
    await site.write("sys/namespaces/team")
    with mock.patch.multiple(engine, PER_NAMESPACE_MAX=2, PER_CLUSTER_MAX=3):
        await subscribe(site, "a")
        await subscribe(site, "b")
        with pytest.raises(FailedPrecondition, match="delete one"):
            await subscribe(site, "c")
        await subscribe(site, "a", "team/")
        with pytest.raises(FailedPrecondition, match="delete one"):
            await subscribe(site, "b", "team/")
    assert (await ask(site, "list", f"team/{SUBSCRIPTIONS}"))["keys"] == ["a"]
