"""The subscriptions of users that Holdfast does not store: those of a provider, and those of a Python plugin."""

from collections.abc import Awaitable, Callable, Mapping
from contextlib import nullcontext
from dataclasses import replace
from unittest import mock

import pytest
from support.node.subscriptions import SUBSCRIBE, grant
from support.virtual.notified_sites import MANAGE, SUBSCRIPTIONS, URL, Inbox, ask, put, run_notified, subscribe
from support.virtual.owner_logins import METHODS, Holder, Method, below_level_8, replace_providers
from support.virtual.simulated_sites import Site

from holdfast.auth.common.policy_mappings import Deletion, Entries
from holdfast.auth.userpass import UserpassMethod
from holdfast.core.notifications.logins import Loss, OwnerLogins
from holdfast.core.notifications.ownership import ENDS_WITH_TOKEN
from holdfast.core.plugin import HandlerContext, Login, LoginDenied, StorageView, records
from holdfast.proto.errors import FailedPrecondition

APP = f"{SUBSCRIPTIONS}/app"
POLICY = (
    MANAGE + SUBSCRIBE + grant("secret/*") + 'path "sys/notifications/config" { capabilities = ["update", "sudo"] }'
)
ENDED = [Loss.ACCOUNT.text]

MAPPED = [one for one in METHODS if one.is_mapping and "users/" in one.account]
(LDAP,) = (one for one in MAPPED if one.name == "ldap")


def run(test: Callable[..., Awaitable[None]], method: Method = LDAP) -> None:
    with replace_providers():
        run_notified(test, method=method.engine)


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


async def is_sent(inbox: Inbox, site: Site) -> bool:
    await put(site, "db")
    return "app kv-v2/data-write secret/data/db" in await inbox.take(1)


@pytest.mark.parametrize("level", [below_level_8, nullcontext])
@pytest.mark.parametrize("method", MAPPED, ids=lambda method: method.name)
def test_deleting_a_mapping_ends_nothing(method: Method, level) -> None:
    async def test(inbox: Inbox, site: Site) -> None:
        with level():
            holder = await enable(site, method)
            await holder.write_account("owner")
            owner = await log_in(site, holder)
            await subscribe(owner)
        await ask(site, "delete", holder.account)
        assert await is_sent(inbox, site)
        await owner.write(APP, url=URL)

    run(test, method)


def test_subscription_that_a_recorded_deletion_ended_stays_ended() -> None:
    async def record_deletion(_self: Entries, ctx: HandlerContext, view: StorageView, _record: object) -> None:
        records.save(view, "deleted-users/ada", Deletion(mapping_deleted=ctx.now))

    async def test(inbox: Inbox, site: Site) -> None:
        holder = await enable(site)
        await holder.write_account("extra")
        await subscribe(await log_in(site, holder))
        with mock.patch.object(Entries, "delete_dependents", record_deletion):  # as below feature level 9
            await recreate(site, holder.account)
        assert not await is_sent(inbox, site)
        assert (await ask(site, "read", APP))["warnings"] == ENDED
        await (await log_in(site, holder)).write(APP, url=URL)
        assert await is_sent(inbox, site)

    run(test)


class PluginMethod:
    """Has `login_now` as its only hook, and rejects the users that have the policy `locked`."""

    kind, type, help = "auth", "staff", "A Python plugin."

    def __init__(self) -> None:
        self._users = UserpassMethod()
        self.paths = self._users.paths

    async def login_now(self, metadata: Mapping[str, str], view: StorageView) -> Login | None:
        login = await self._users.login_now(metadata, view)
        return None if login is None or "locked" in login.policies else login


class IdentifyingMethod(PluginMethod):
    """Also reports a unique ID of each user."""

    async def login_user_id(self, metadata: Mapping[str, str], view: StorageView) -> str | None:
        return (await self._users.account_of_login(metadata, view)).id


(USERPASS,) = (one for one in METHODS if one.name == "userpass")


def run_plugin(test: Callable[[Inbox, Site, Holder], Awaitable[None]], engine: type) -> None:
    async def start(inbox: Inbox, site: Site) -> None:
        holder = Holder(site, replace(USERPASS, engine=engine))
        await holder.enable()
        await site.write("sys/policies/acl/owner", policy=POLICY)
        await holder.write_account("owner")
        await test(inbox, site, holder)

    run_notified(start, method=engine)


async def list_warnings(owner: Site) -> list[str]:
    return list((await owner.cluster.request("update", APP, {"url": URL}, token=owner.token)).warnings)


def test_subscription_of_a_plugin_without_user_ids_ends_with_its_token() -> None:
    async def test(inbox: Inbox, site: Site, holder: Holder) -> None:
        owner = await log_in(site, holder)
        assert await list_warnings(owner) == [ENDS_WITH_TOKEN]
        assert await is_sent(inbox, site)
        await owner.write("auth/token/revoke-self")
        assert not await is_sent(inbox, site)

    run_plugin(test, PluginMethod)


def test_stored_subscription_of_such_a_plugin_ends_with_its_token_too() -> None:
    async def test(inbox: Inbox, site: Site, holder: Holder) -> None:
        owner = await log_in(site, holder)
        with mock.patch.object(OwnerLogins, "_identifies_accounts", return_value=True):  # as below feature level 9
            assert await list_warnings(owner) == []
        await owner.write("auth/token/revoke-self")
        await site.write(holder.account, token_ttl=600)
        assert not await is_sent(inbox, site)
        assert (await ask(site, "read", APP))["warnings"] == [Loss.TOKEN.text]

    run_plugin(test, PluginMethod)


def test_plugins_user_id_keeps_a_subscription_and_a_token_from_a_later_user() -> None:
    async def test(inbox: Inbox, site: Site, holder: Holder) -> None:
        owner, other = await log_in(site, holder), await log_in(site, holder)
        assert await list_warnings(owner) == []
        await owner.write("auth/token/revoke-self")
        await other.write("auth/token/renew-self")
        assert await is_sent(inbox, site)
        await ask(site, "delete", holder.account)
        await holder.write_account("owner")
        assert not await is_sent(inbox, site)
        assert (await ask(site, "read", APP))["warnings"] == ENDED
        with pytest.raises(FailedPrecondition, match="created again"):
            await other.write("auth/token/renew-self")

    run_plugin(test, IdentifyingMethod)


def test_plugins_user_that_is_locked_is_only_suspended() -> None:
    async def test(inbox: Inbox, site: Site, holder: Holder) -> None:
        await subscribe(await log_in(site, holder))
        await site.write(holder.account, token_policies=["owner", "locked"])
        assert not await is_sent(inbox, site)
        await site.write(holder.account, token_policies=["owner"], password="another password")
        assert await is_sent(inbox, site)

    run_plugin(test, IdentifyingMethod)


def test_plugin_that_raises_its_rejection_delays_no_other_subscription() -> None:
    class RaisingMethod(IdentifyingMethod):
        async def login_now(self, metadata: Mapping[str, str], view: StorageView) -> Login | None:
            if (login := await super().login_now(metadata, view)) is None:
                raise LoginDenied("invalid credentials", why="the user is locked")
            return login

    async def test(inbox: Inbox, site: Site, holder: Holder) -> None:
        await subscribe(await log_in(site, holder), "plugin")
        await subscribe(site)
        await site.write(holder.account, token_policies=["owner", "locked"])
        assert await is_sent(inbox, site)
        assert (await ask(site, "read", f"{SUBSCRIPTIONS}/plugin"))["warnings"] == [Loss.LOGIN.text]

    run_plugin(test, RaisingMethod)
