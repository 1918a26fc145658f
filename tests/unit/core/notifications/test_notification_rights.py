"""A message names only what the subscription's owner could see now."""

import asyncio
import random
from datetime import timedelta
from unittest import mock

import pytest
from support.node.subscriptions import SUBSCRIBE, grant
from support.virtual.notified_sites import (
    ATTENTION,
    MANAGE,
    SUBSCRIPTIONS,
    URL,
    Inbox,
    add_expiring_issuer,
    ask,
    create_user,
    notified,
    put,
    run_notified,
    subscribe,
)
from support.virtual.restored_sites import restore, save
from support.virtual.simulated_sites import Site

from holdfast.core.notifications.owner_access import OwnerAdmission
from holdfast.core.notifications.rights import NOT_ENTITLED
from holdfast.proto.errors import InvalidArgument, PermissionDenied

APP = f"{SUBSCRIPTIONS}/app"
BASE = MANAGE + SUBSCRIBE
SHOP = grant("secret/+/shop/*")
LIST_PKI = 'path "pki/*" { capabilities = ["list"] }\n'


@notified()
async def test_hidden_events_are_neither_sent_nor_counted(inbox: Inbox, site: Site) -> None:
    owner = await create_user(site, "owner", BASE + SHOP + grant("secret/+/typed/*", '["kv-v2/destroy"]'))
    await subscribe(owner, paused=True)
    await put(site, "shop/db", "hidden", "typed/a")
    await asyncio.sleep(2)
    assert (await ask(site, "read", APP))["waiting"] == 1
    await site.write(APP, paused=False)
    assert await inbox.take() == ["app kv-v2/data-write secret/data/shop/db"]


@notified()
async def test_waiting_event_is_checked_again_before_each_attempt(inbox: Inbox, site: Site) -> None:
    await subscribe(await create_user(site, "owner", BASE + SHOP + grant("secret/+/kept")))
    inbox.failing.add("app")
    await put(site, "shop/db", "kept")
    await asyncio.sleep(2)
    await site.write("sys/policies/acl/owner", policy=BASE + grant("secret/+/kept"))
    inbox.failing.clear()
    assert set(await inbox.take()) == {"app gap access", "app kv-v2/data-write secret/data/kept"}


@notified()
async def test_owner_is_whoever_set_the_url(inbox: Inbox, site: Site) -> None:
    await subscribe(site, paused=True)
    other = await create_user(site, "other", BASE + SHOP, display_name="other")
    with pytest.raises(InvalidArgument, match="send url"):
        await other.write(APP, ca_cert="another CA")
    assert (await ask(site, "read", APP))["owner"] == "root"
    await put(site, "hidden", "shop/db")
    await asyncio.sleep(1)
    await other.write(APP, url=f"{URL}/other", paused=False)
    assert set(await inbox.take()) == {"app gap access", "app kv-v2/data-write secret/data/shop/db"}
    await site.write(APP, types=["kv*"])
    await put(site, "hidden")
    assert await inbox.take() == []
    assert (await ask(site, "read", APP))["owner"] == "token-other"


@notified()
async def test_filters_change_only_with_the_owners_rights_or_with_the_url(inbox: Inbox, site: Site) -> None:
    wide = BASE + grant("secret/*")
    await subscribe(await create_user(site, "owner", wide), types=["kv-v2/data-*"], paths=["secret/shop/*"])
    other = await create_user(site, "other", BASE + SHOP)
    for change in ({"paths": ["*"]}, {"paths": ["secret/shop/a*"]}, {"types": ["*"]}):
        with pytest.raises(PermissionDenied, match="send url"):
            await other.write(APP, **change)
    await other.write(APP, paths=["secret/shop/*"], paused=False)
    await put(site, "hidden")
    assert await inbox.take() == []
    await (await create_user(site, "owner", wide)).write(APP, paths=["secret/hidden"])
    await put(site, "hidden")
    assert await inbox.take() == ["app kv-v2/data-write secret/data/hidden"]
    await other.write(APP, url=URL, paths=["*"])
    await put(site, "hidden", "shop/db")
    assert await inbox.take() == ["app gap access", "app kv-v2/data-write secret/data/shop/db"]


@notified()
async def test_entity_that_leaves_its_group_loses_the_groups_events(inbox: Inbox, site: Site) -> None:
    await site.write("sys/policies/acl/owner", policy=BASE)
    await site.write("sys/policies/acl/shop", policy=SHOP)
    await site.write("auth/token/roles/person", allowed_entity_aliases=["ada", "bob"], allowed_policies=["owner"])
    ada, bob = [
        (await site.cluster.request("update", "auth/token/create/person", {"entity_alias": one}, token=site.token)).auth
        for one in ("ada", "bob")
    ]
    await site.write("identity/group/name/shop", policies=["shop"], member_entity_ids=[ada["entity_id"]])
    await subscribe(Site(site.cluster, ada["client_token"], {}))
    with pytest.raises(PermissionDenied, match="send url"):
        await Site(site.cluster, bob["client_token"], {}).write(APP, paths=["secret/shop/a*"])
    await put(site, "shop/db")
    assert await inbox.take() == ["app kv-v2/data-write secret/data/shop/db"]
    await site.write("identity/group/name/shop", member_entity_ids=[bob["entity_id"]])
    await put(site, "shop/db")
    assert await inbox.take() == ["app gap access"]


@notified()
async def test_disabled_entity_gets_no_event_and_no_gap_until_it_is_enabled(inbox: Inbox, site: Site) -> None:
    await site.write("sys/policies/acl/owner", policy=BASE + SHOP)
    await site.write("auth/token/roles/person", allowed_entity_aliases=["ada"], allowed_policies=["owner"])
    created = await site.cluster.request(
        "update", "auth/token/create/person", {"entity_alias": "ada"}, token=site.token
    )
    entity = f"identity/entity/id/{created.auth['entity_id']}"
    await subscribe(Site(site.cluster, created.auth["client_token"], {}))
    await site.write(entity, disabled=True)
    await put(site, "shop/db")
    assert await inbox.take(70) == []
    assert (await ask(site, "read", APP))["last_error"] == NOT_ENTITLED
    await site.write(entity, disabled=False)
    assert await inbox.take(70) == ["app gap access"]


@notified()
async def test_gap_of_a_hidden_mount_is_not_sent(inbox: Inbox, site: Site) -> None:
    await site.write("sys/mounts/hidden", type="kv")
    await subscribe(await create_user(site, "owner", BASE + SHOP))
    await ask(site, "delete", "sys/mounts/hidden")
    assert await inbox.take() == []
    await ask(site, "delete", "sys/mounts/secret")
    assert await inbox.take() == ["app gap mount_changed"]


@notified()
async def test_attention_items_need_the_route_and_the_list(inbox: Inbox, site: Site) -> None:
    issuer = await add_expiring_issuer(site)
    await subscribe(await create_user(site, "no-route", BASE + LIST_PKI + SHOP), "no-route")
    await subscribe(await create_user(site, "owner", BASE + ATTENTION), types=["attention/*"])
    assert await inbox.take() == []
    await site.write("sys/policies/acl/owner", policy=BASE + ATTENTION + LIST_PKI)
    assert await inbox.take(65) == [f"app attention/added {issuer}"]
    await site.write("sys/policies/acl/owner", policy=BASE + ATTENTION)
    await ask(site, "delete", "sys/mounts/pki")
    assert await inbox.take(65) == []


@notified()
async def test_network_rules_apply_to_the_owners_address(inbox: Inbox, site: Site) -> None:
    rule = {"path": "secret/office", "cidrs": ["10.0.0.0/8"], "mode": "enforced"}
    await site.write("sys/network-rules/rule/office", **rule)
    for name, address in (("inside", "10.0.0.1:1"), ("outside", "192.0.2.1:1")):
        path = f"{SUBSCRIPTIONS}/{name}"
        await site.cluster.request("update", path, {"url": URL}, token=site.token, remote_address=address)
    data = {"data": {"a": "b"}}
    await site.cluster.request("update", "secret/data/office", data, token=site.token, remote_address="10.0.0.1:1")
    assert await inbox.take() == ["inside kv-v2/data-write secret/data/office"]


@notified()
async def test_access_is_derived_again_only_after_a_change_of_its_records(inbox: Inbox, site: Site) -> None:
    await put(site, "first")  # it stores the mount table
    await subscribe(await create_user(site, "owner", BASE + SHOP))
    await inbox.take()
    with mock.patch.object(OwnerAdmission, "derive", autospec=True, side_effect=OwnerAdmission.derive) as derive:
        await put(site, "shop/a", "shop/b", "hidden")
        await create_user(site, "other", BASE)
        assert len(await inbox.take(65)) == 2
        assert derive.call_count == 0
        await site.write("sys/policies/acl/owner", policy=BASE)
        await put(site, "shop/a")
        assert await inbox.take() == ["app gap access"]
        assert derive.call_count == 1


@notified()
async def test_rule_for_one_secret_is_not_overtaken_by_its_siblings_verdict(inbox: Inbox, site: Site) -> None:
    rules = ["secret/data/a/x", "secret/data/b/x*", "secret/+/c/x", "secret/data/+/y"]
    denials = "".join(f'path "{pattern}" {{ capabilities = ["deny"] }}\n' for pattern in rules)
    await subscribe(await create_user(site, "owner", BASE + grant("secret/*") + denials))
    await subscribe(await create_user(site, "one", BASE + grant("secret/data/a/x")), "one")
    names = [f"{folder}/{name}" for folder in "abc" for name in "wxyz"]
    await put(site, *random.Random(1).sample(names, len(names)))
    visible = [f"app kv-v2/data-write secret/data/{name}" for name in names if name[-1] in "wz"]
    assert sorted(await inbox.take()) == [*visible, "one kv-v2/data-write secret/data/a/x"]


@pytest.mark.parametrize("written", [(), ("shop/db",), ("hidden",)], ids=["no write", "withheld", "hidden"])
@pytest.mark.parametrize("reduced", [MANAGE, BASE, BASE + SHOP + grant("secret/data/shop/db", '["kv-v2/destroy"]')])
def test_short_loss_of_access_leaves_gaps_that_no_write_influences(reduced: str, written: tuple[str, ...]) -> None:
    async def test(inbox: Inbox, site: Site) -> None:
        await subscribe(await create_user(site, "owner", BASE + SHOP))
        await inbox.take()
        await site.write("sys/policies/acl/owner", policy=reduced)
        await put(site, *written)
        assert await inbox.take(1) == ([] if reduced == MANAGE else ["app gap access"])
        await site.write("sys/policies/acl/owner", policy=BASE + SHOP)
        assert await inbox.take(1) == ["app gap access"]

    run_notified(test)


@notified()
async def test_change_of_rights_beside_the_filters_leaves_no_gap(inbox: Inbox, site: Site) -> None:
    await subscribe(await create_user(site, "owner", BASE + SHOP), paths=["secret/shop/*"])
    await inbox.take()
    await site.write("sys/policies/acl/owner", policy=BASE + SHOP + LIST_PKI + grant("secret/data/other/*"))
    await site.write("sys/mounts/other", type="kv")
    await site.write("sys/network-rules/rule/office", path="other/", cidrs=["10.0.0.0/8"], mode="enforced")
    assert await inbox.take() == []


@notified()
async def test_network_rule_that_excludes_the_owner_leaves_a_gap(inbox: Inbox, site: Site) -> None:
    await site.cluster.request("update", APP, {"url": URL}, token=site.token, remote_address="192.0.2.1:1")
    await inbox.take()
    await site.write("sys/network-rules/rule/office", path="secret/office", cidrs=["10.0.0.0/8"], mode="enforced")
    assert await inbox.take() == ["app gap access"]


@notified()
async def test_end_of_a_rules_time_window_stops_the_next_message(inbox: Inbox, site: Site) -> None:
    now = site.cluster.running_node().base.runtime.now()
    window = f'allowed_times = ["{now - timedelta(hours=1):%H:%M}-{now + timedelta(minutes=2):%H:%M}"]'
    await subscribe(await create_user(site, "owner", BASE + grant("secret/*", more=window)))
    await put(site, "db")
    assert await inbox.take(125) == ["app kv-v2/data-write secret/data/db", "app gap access"]
    await put(site, "db")
    assert await inbox.take() == []


@notified()
async def test_child_namespaces_network_rule_that_excludes_the_owner_leaves_gaps(inbox: Inbox, site: Site) -> None:
    await site.write("sys/namespaces/team")
    await site.write("team/sys/mounts/secret", type="kv", options={"version": "2"})
    await site.cluster.request("update", APP, {"url": URL}, token=site.token, remote_address="192.0.2.1:1")
    await inbox.take()
    rule = "team/sys/network-rules/rule/office"
    await site.write(rule, path="secret/office", cidrs=["10.0.0.0/8"], mode="enforced")
    assert await inbox.take() == ["app gap access"]
    await ask(site, "delete", rule)
    assert await inbox.take() == ["app gap access"]


@notified()
async def test_new_owner_gets_a_gap_for_what_was_withheld_from_the_last(inbox: Inbox, site: Site) -> None:
    await subscribe(await create_user(site, "owner", BASE + SHOP), paths=["secret/shop/*"])
    await inbox.take()
    await (await create_user(site, "colleague", BASE + SHOP)).write(APP, url=URL)
    assert await inbox.take() == []
    await site.write("sys/policies/acl/colleague", policy=BASE)
    assert await inbox.take() == ["app gap access"]
    await put(site, "shop/db")
    assert await inbox.take() == []
    await (await create_user(site, "owner", BASE + SHOP)).write(APP, url=URL)
    assert await inbox.take() == ["app gap access"]


@notified()
async def test_change_of_a_templates_value_stops_the_next_message(inbox: Inbox, site: Site) -> None:
    await site.write("sys/policies/acl/owner", policy=BASE + grant("secret/data/{{identity.entity.metadata.team}}/*"))
    await site.write("auth/token/roles/person", allowed_entity_aliases=["ada"], allowed_policies=["owner"])
    ada = await site.cluster.request("update", "auth/token/create/person", {"entity_alias": "ada"}, token=site.token)
    entity = f"identity/entity/id/{ada.auth['entity_id']}"
    await site.write(entity, metadata={"team": "shop"})
    await subscribe(Site(site.cluster, ada.auth["client_token"], {}))
    await put(site, "shop/a", "bank/a")
    assert await inbox.take() == ["app kv-v2/data-write secret/data/shop/a"]
    await site.write(entity, metadata={"team": "bank"})
    await put(site, "shop/b", "bank/b")
    assert await inbox.take() == ["app gap access", "app kv-v2/data-write secret/data/bank/b"]


@notified()
async def test_network_rule_for_one_secret_is_not_overtaken_by_its_siblings_verdict(inbox: Inbox, site: Site) -> None:
    await site.cluster.request("update", APP, {"url": URL}, token=site.token, remote_address="192.0.2.1:1")
    await put(site, "a")
    await inbox.take()
    await site.write("sys/network-rules/rule/office", path="secret/office", cidrs=["10.0.0.0/8"], mode="enforced")
    for path in ("secret/data/b", "secret/data/office"):
        await site.cluster.request("update", path, {"data": {"a": "b"}}, token=site.token, remote_address="10.0.0.1:1")
    assert await inbox.take() == ["app gap access", "app kv-v2/data-write secret/data/b"]


@notified()
async def test_restore_of_a_narrower_policy_stops_the_next_message(inbox: Inbox, site: Site) -> None:
    await subscribe(await create_user(site, "owner", BASE + SHOP))
    await inbox.take()
    snapshot = await save(site)
    await site.write("sys/policies/acl/owner", policy=BASE + grant("secret/*"))
    await put(site, "bank/a")
    assert "app kv-v2/data-write secret/data/bank/a" in await inbox.take()
    await restore(site, snapshot)
    await put(site, "bank/b", "shop/b")
    assert await inbox.take() == ["app gap interrupted", "app kv-v2/data-write secret/data/shop/b"]
