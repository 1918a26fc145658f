"""Deleting a provider's user mapping, or a Python plugin's user, ends subscriptions whenever they were created."""

import asyncio
from collections.abc import Awaitable, Callable, Mapping
from contextlib import nullcontext, suppress
from dataclasses import replace
from unittest import mock

import pytest
from support.node.subscriptions import SUBSCRIBE, grant
from support.virtual.notified_sites import MANAGE, SUBSCRIPTIONS, URL, Inbox, allow, ask, put, run_notified, subscribe
from support.virtual.owner_logins import METHODS, Holder, Method, below_level_8, replace_providers
from support.virtual.simulated_sites import PERFORMANCE, Site

from holdfast.auth import ldap
from holdfast.auth.common.ldap_search import Person
from holdfast.auth.userpass import UserpassMethod
from holdfast.core.notifications.logins import UNDISTINGUISHED_USER, Loss
from holdfast.core.plugin import Login, LoginDenied, StorageView
from holdfast.proto.errors import PermissionDenied

APP = f"{SUBSCRIPTIONS}/app"
POLICY = (
    MANAGE + SUBSCRIBE + grant("secret/*") + 'path "sys/notifications/config" { capabilities = ["update", "sudo"] }'
)
ENDED = [Loss.ACCOUNT.text]

MAPPED = [one for one in METHODS if one.is_mapping and "users/" in one.account]
(LDAP,) = (one for one in MAPPED if one.name == "ldap")


def run(test: Callable[..., Awaitable[None]], method: Method = LDAP, count: int = 1, **options: bool) -> None:
    with replace_providers():
        run_notified(test, count, method=method.engine, **options)


async def enable(site: Site, method: Method = LDAP) -> Holder:
    """Enable a method whose logins can subscribe without a mapping."""
    config = {**method.configs["config"], "token_policies": ["owner"]}
    holder = Holder(site, replace(method, configs={"config": config}))
    await holder.enable()
    await site.write("sys/policies/acl/owner", policy=POLICY)
    return holder


async def log_in(site: Site, holder: Holder) -> Site:
    return Site(site.cluster, (await holder.log_in())["client_token"], {})


async def recreate(site: Site, path: str) -> None:
    await ask(site, "delete", path)
    await site.write(path, policies="extra")


async def is_sent(inbox: Inbox, site: Site, after_s: float = 1) -> bool:
    await put(site, "db")
    return "app kv-v2/data-write secret/data/db" in await inbox.take(after_s)


@pytest.mark.parametrize("level", [below_level_8, nullcontext])
@pytest.mark.parametrize("method", MAPPED, ids=lambda method: method.name)
def test_user_without_a_mapping_gets_messages_until_a_later_one_is_deleted(method: Method, level) -> None:
    async def test(inbox: Inbox, site: Site) -> None:
        with level():
            holder = await enable(site, method)
            owner = await log_in(site, holder)
            await subscribe(owner)
        await ask(site, "delete", holder.account)  # there is none
        await site.write(f"{holder.account}m", **{method.policies_field: "extra"})
        await ask(site, "delete", f"{holder.account}m")
        assert await is_sent(inbox, site)
        await holder.write_account("extra")
        assert await is_sent(inbox, site)
        await ask(site, "delete", holder.account)
        assert not await is_sent(inbox, site)
        with pytest.raises(PermissionDenied, match="log in again"):
            await owner.write(APP, url=URL)
        await (await log_in(site, holder)).write(APP, url=URL)
        await holder.write_account("extra")
        assert await is_sent(inbox, site)

    run(test, method)


@pytest.mark.parametrize("name", ["ada", "lovelace"])
def test_mapping_of_either_ldap_name_counts(name: str) -> None:
    async def test(inbox: Inbox, site: Site) -> None:
        holder = await enable(site)
        for one in ("ada", "lovelace"):
            await site.write(f"auth/ldap/users/{one}", policies="extra")
            await recreate(site, f"auth/ldap/users/{one}")
        person = Person("cn=ada", (), alias="lovelace", names=("ada", "lovelace"))
        with mock.patch.object(ldap, "authenticate_user", return_value=person):
            await subscribe(await log_in(site, holder))
        assert await is_sent(inbox, site)
        await recreate(site, f"auth/ldap/users/{name.upper()}")
        assert not await is_sent(inbox, site)

    run(test)


def test_write_of_the_url_that_races_the_deletion_revives_nothing() -> None:
    async def test(inbox: Inbox, site: Site) -> None:
        async def set_url(owner: Site, turns: int) -> None:
            for _ in range(turns):
                await asyncio.sleep(0)
            with suppress(PermissionDenied):
                await owner.write(APP, url=URL)

        holder = await enable(site)
        await holder.write_account("extra")
        for turns in range(0, 40, 4):
            owner = await log_in(site, holder)
            await owner.write(APP, url=URL)
            assert await is_sent(inbox, site)
            await asyncio.gather(set_url(owner, turns), recreate(site, holder.account))
            assert not await is_sent(inbox, site)

    run(test)


def test_next_leader_knows_of_a_deletion_at_a_follower() -> None:
    async def test(inbox: Inbox, leader: Site, follower: Site, _other: Site) -> None:
        with below_level_8():
            holder = await enable(leader)
            await holder.write_account("extra")
            await subscribe(await log_in(leader, holder))
        assert await is_sent(inbox, leader)
        await recreate(follower, holder.account)
        leader.cluster.crash()
        await asyncio.sleep(10)
        assert not await is_sent(inbox, follower)
        assert (await ask(follower, "read", APP))["warnings"] == ENDED

    run(test, count=3, as_members=True)


def test_secondary_that_was_cut_off_learns_of_the_deletion() -> None:
    async def test(inbox: Inbox, primary: Site, secondary: Site) -> None:
        with below_level_8():
            holder = await enable(primary)
            await holder.write_account("extra")
        await secondary.follow(primary, PERFORMANCE)
        with below_level_8():
            owner = await log_in(secondary, Holder(secondary, LDAP))
            await allow(owner)
            await subscribe(owner)
        assert await is_sent(inbox, primary)
        primary.disconnect(secondary)
        await recreate(primary, holder.account)
        await put(primary, "db")
        primary.cluster.network.cut.clear()
        assert await inbox.take(60) == []
        assert (await ask(owner, "read", APP))["warnings"] == ENDED

    run(test, count=2)


def test_deletion_counts_only_in_its_namespace() -> None:
    async def test(_inbox: Inbox, site: Site) -> None:
        with below_level_8():
            for name in ("shop", "bank"):
                await site.write(f"sys/namespaces/{name}")
                await site.write(f"{name}/sys/policies/acl/extra", policy=POLICY)
                await site.write(f"{name}/sys/auth/ldap", type="ldap")
                await site.write(f"{name}/auth/ldap/config", **LDAP.configs["config"])
                await site.write(f"{name}/auth/ldap/users/ada", policies="extra")
                login = await site.cluster.request("update", f"{name}/auth/ldap/login/ada", dict(LDAP.credentials))
                await subscribe(Site(site.cluster, login.auth["client_token"], {}), namespace=f"{name}/")
        await recreate(site, "shop/auth/ldap/users/ada")
        assert (await ask(site, "read", f"shop/{APP}"))["warnings"] == ENDED
        assert (await ask(site, "read", f"bank/{APP}"))["warnings"] == []

    run(test)


class PluginMethod:
    """Has `login_now` as its only hook, and rejects the users that have the policy `locked`."""

    kind, type, help = "auth", "userpass", "A Python plugin."

    def __init__(self) -> None:
        self._users = UserpassMethod()
        self.paths = self._users.paths

    async def login_now(self, metadata: Mapping[str, str], view: StorageView) -> Login | None:
        login = await self._users.login_now(metadata, view)
        return None if login is None or "locked" in login.policies else login


(USERPASS,) = (one for one in METHODS if one.name == "userpass")
PLUGIN = replace(USERPASS, engine=PluginMethod)


async def enable_plugin(site: Site) -> Holder:
    holder = Holder(site, PLUGIN)
    await holder.enable()
    await site.write("sys/policies/acl/owner", policy=POLICY)
    await holder.write_account("owner")
    return holder


def test_plugins_login_outlives_its_token_with_a_warning() -> None:
    async def test(inbox: Inbox, site: Site) -> None:
        owner = await log_in(site, await enable_plugin(site))
        written = await owner.cluster.request("update", APP, {"url": URL}, token=owner.token)
        assert list(written.warnings) == (await ask(owner, "read", APP))["warnings"] == [UNDISTINGUISHED_USER]
        await owner.write("auth/token/revoke-self")
        assert await is_sent(inbox, site, after_s=70)
        (item,) = (await ask(site, "read", "sys/attention"))["items"]
        assert (item["path"], item["detail"]) == (APP, UNDISTINGUISHED_USER)

    run(test, PLUGIN)


@pytest.mark.parametrize("level", [below_level_8, nullcontext])
def test_next_leader_knows_that_a_plugins_user_was_deleted(level) -> None:
    async def test(inbox: Inbox, leader: Site, follower: Site, _other: Site) -> None:
        with level():
            holder = await enable_plugin(leader)
            await subscribe(await log_in(leader, holder))
        assert await is_sent(inbox, leader)
        await ask(follower, "delete", holder.account)
        await asyncio.sleep(1)
        await holder.write_account("owner")
        leader.cluster.crash()
        await asyncio.sleep(10)
        assert not await is_sent(inbox, follower)
        assert (await ask(follower, "read", APP))["warnings"] == [Loss.PLUGIN_USER.text]
        await (await log_in(follower, Holder(follower, PLUGIN))).write(APP, url=URL)
        assert await is_sent(inbox, follower)

    run(test, PLUGIN, count=3, as_members=True)


def test_plugins_user_that_is_locked_is_only_suspended() -> None:
    async def test(inbox: Inbox, site: Site) -> None:
        holder = await enable_plugin(site)
        await subscribe(await log_in(site, holder))
        await site.write(holder.account, token_policies=["owner", "locked"])
        assert not await is_sent(inbox, site)
        await site.write(holder.account, token_policies=["owner"], password="another password")
        assert await is_sent(inbox, site)

    run(test, PLUGIN)


def test_plugin_that_raises_its_rejection_delays_no_other_subscription() -> None:
    class RaisingMethod(PluginMethod):
        async def login_now(self, metadata: Mapping[str, str], view: StorageView) -> Login | None:
            if (login := await super().login_now(metadata, view)) is None:
                raise LoginDenied("invalid credentials", why="no such user")
            return login

    async def test(inbox: Inbox, site: Site) -> None:
        holder = await enable_plugin(site)
        await subscribe(await log_in(site, holder), "plugin")
        await subscribe(site)
        await ask(site, "delete", holder.account)
        assert await is_sent(inbox, site)
        await holder.write_account("owner")
        assert (await ask(site, "read", f"{SUBSCRIPTIONS}/plugin"))["warnings"] == [Loss.PLUGIN_USER.text]

    run(test, replace(PLUGIN, engine=RaisingMethod))
