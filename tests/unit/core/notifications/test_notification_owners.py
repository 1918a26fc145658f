"""A subscription outlives its owner's token only while the auth method confirms the owner's login."""

from functools import partialmethod
from typing import Any
from unittest import mock

import pytest
from support.inputs.client_certificates import Authority
from support.manual.logins import ADMINISTRATOR, TEAM
from support.manual.pages import find_permissions
from support.node.old_records import storing_without
from support.node.subscriptions import SUBSCRIBE, grant
from support.virtual.notified_sites import (
    ATTENTION,
    MANAGE,
    SUBSCRIPTIONS,
    URL,
    Inbox,
    add_expiring_issuer,
    allow,
    ask,
    create_user,
    notified,
    put,
    run_notified,
    subscribe,
)
from support.virtual.owner_logins import CREDENTIAL, METHODS, Holder, Method, replace_providers
from support.virtual.simulated_sites import PERFORMANCE, Site

from holdfast.auth.approle import ApproleMethod
from holdfast.auth.cert import CertMethod
from holdfast.core.notifications.coverage import SEES_NO_SECRET
from holdfast.core.notifications.logins import Loss
from holdfast.core.notifications.owner_access import OwnerAdmission
from holdfast.core.notifications.ownership import ENDS_WITH_TOKEN
from holdfast.core.notifications.records import subscription_path
from holdfast.core.plugin.helpers.imported import IMPORTED
from holdfast.core.plugin.helpers.token_params import TokenParams
from holdfast.proto.errors import HoldfastError, PermissionDenied
from holdfast.storage.transaction import Transaction

APP = f"{SUBSCRIPTIONS}/app"
POLICY = MANAGE + SUBSCRIBE + grant("secret/*") + 'path "auth/token/create" { capabilities = ["update"] }\n'


async def log_in(site: Site, path: str, data: dict[str, Any], **request: Any) -> Site:
    await site.write("sys/policies/acl/owner", policy=POLICY)
    issued = await site.cluster.request("update", f"auth/{path}", data, **request)
    return Site(site.cluster, issued.auth["client_token"], {})


async def log_in_approle(site: Site, **role: Any) -> Site:
    await site.write("sys/auth/approle", type="approle")
    await site.write("auth/approle/role/ada", role_id="ada", **{"token_policies": ["owner"]} | role)
    secret_id = (await site.write("auth/approle/role/ada/secret-id"))["secret_id"]
    return await log_in(site, "approle/login", {"role_id": "ada", "secret_id": secret_id})


async def create_child(owner: Site) -> Site:
    created = await owner.cluster.request("update", "auth/token/create", token=owner.token)
    return Site(owner.cluster, created.auth["client_token"], {})


async def list_warnings(owner: Site) -> list[str]:
    return list((await owner.cluster.request("update", APP, {"url": URL}, token=owner.token)).warnings)


async def is_sent(inbox: Inbox, site: Site) -> bool:
    await put(site, "db")
    return "app kv-v2/data-write secret/data/db" in await inbox.take(1)


@pytest.mark.parametrize(
    "policies",
    [ADMINISTRATOR, TEAM | {"notifications": find_permissions("operations/notifications")}],
    ids=["administrator", "team"],
)
def test_login_with_the_manuals_policies_gets_the_test_and_every_change(policies: dict[str, str]) -> None:
    async def test(inbox: Inbox, site: Site) -> None:
        for name, text in policies.items():
            await site.write(f"sys/policies/acl/{name}", policy=text)
        owner = await log_in_approle(site, token_policies=list(policies))
        await subscribe(owner, "deploy", types=["kv-v2/*"])
        assert await owner.write(f"{SUBSCRIPTIONS}/deploy/test") == {"delivered": True, "error": ""}
        await subscribe(site, "root", types=["kv-v2/*"])
        await inbox.take(1)
        await put(owner, "shop/db")
        for action in ("delete", "undelete", "destroy"):
            await site.write(f"secret/{action}/shop/db", versions=[1])
        await ask(site, "delete", "secret/metadata/shop/db")
        received: dict[str, list[str]] = {"deploy": [], "root": []}
        for message in await inbox.take():
            name, _, change = message.partition(" ")
            received[name].append(change)
        assert "kv-v2/data-write secret/data/shop/db" in received["deploy"]
        assert received["deploy"] == received["root"]

    run_notified(test)


@pytest.mark.parametrize("is_child", [False, True])
@pytest.mark.parametrize(
    ("operation", "path", "data"),
    [
        ("delete", "auth/approle/role/ada", {}),
        ("update", "auth/approle/role/ada", {"token_policies": ["other"]}),
        ("delete", "sys/auth/approle", {}),
    ],
)
def test_messages_stop_when_the_owners_login_is_no_longer_accepted(operation, path, data, is_child) -> None:
    async def test(inbox: Inbox, site: Site) -> None:
        owner = await log_in_approle(site)
        if is_child:
            owner = await create_child(owner)
        await subscribe(owner)
        await site.write("auth/approle/role/ada", token_policies=["owner", "other"])
        assert await is_sent(inbox, site)
        await site.cluster.request(operation, path, data, token=site.token)
        assert not await is_sent(inbox, site)
        with pytest.raises(HoldfastError, match=r"log in|token"):
            await owner.write(APP, url=URL)

    run_notified(test)


@notified()
async def test_policy_that_the_login_gains_only_narrows_the_messages(inbox: Inbox, site: Site) -> None:
    owner = await log_in_approle(site)
    lists_pki = 'path "pki/*" { capabilities = ["list"] }\n'
    await site.write("sys/policies/acl/owner", policy=POLICY + ATTENTION + lists_pki)
    denials = "".join(f'path "{path}" {{ capabilities = ["deny"] }}\n' for path in ("secret/+/denied", "pki/*"))
    await site.write("sys/policies/acl/gained", policy=denials + grant("other/*"))
    await site.write("sys/mounts/other", type="kv", options={"version": "2"})
    await add_expiring_issuer(site)
    await site.write("auth/approle/role/ada", token_policies=["owner", "gained"])
    await subscribe(owner)
    await put(site, "denied", "db")
    await put(site, "db", mount="other")
    assert await inbox.take() == ["app kv-v2/data-write secret/data/db"]


@notified()
async def test_orphan_tokens_messages_stop_at_its_revocation(inbox: Inbox, site: Site) -> None:
    owner = await create_user(site, "owner", POLICY, no_parent=True)
    assert await list_warnings(owner) == [ENDS_WITH_TOKEN]
    assert await is_sent(inbox, site)
    await site.write("auth/token/revoke", token=owner.token)
    assert not await is_sent(inbox, site)
    assert await inbox.take(65) == []
    assert (await ask(site, "read", APP))["last_error"] == Loss.TOKEN.text
    await site.write(APP, url=URL)
    assert await inbox.take() == ["app gap access"]


@notified()
async def test_orphan_tokens_messages_stop_at_its_expiry(inbox: Inbox, site: Site) -> None:
    await subscribe(await create_user(site, "owner", POLICY, no_parent=True, ttl=5))
    assert await is_sent(inbox, site)
    await inbox.take(5)
    assert not await is_sent(inbox, site)


@notified()
async def test_child_of_a_login_does_not_outlive_its_token(inbox: Inbox, site: Site) -> None:
    child = await create_child(await log_in_approle(site))
    await subscribe(child)
    await site.write("auth/token/revoke", token=child.token)
    assert not await is_sent(inbox, site)


def test_login_that_its_method_cannot_confirm_does_not_outlive_its_token(monkeypatch: pytest.MonkeyPatch) -> None:
    async def test(inbox: Inbox, site: Site) -> None:
        owner = await log_in_approle(site)
        assert await list_warnings(owner) == [ENDS_WITH_TOKEN]
        assert await is_sent(inbox, site)
        await ask(site, "update", "sys/leases/revoke-prefix/auth/approle/login")
        assert not await is_sent(inbox, site)

    monkeypatch.delattr(ApproleMethod, "login_now")
    run_notified(test)


@notified()
async def test_batch_token_cannot_own_a_subscription(inbox: Inbox, site: Site) -> None:
    with pytest.raises(PermissionDenied, match="service token"):
        await subscribe(await log_in_approle(site, token_type="batch"))
    assert not await is_sent(inbox, site)


@notified()
async def test_imported_login_ends_with_its_token(inbox: Inbox, site: Site) -> None:
    with mock.patch.object(TokenParams, "login", partialmethod(TokenParams.login, renewal_data={IMPORTED: "true"})):
        owner = await log_in_approle(site)
    assert await list_warnings(owner) == [ENDS_WITH_TOKEN]
    await owner.write("auth/token/revoke-self")
    assert not await is_sent(inbox, site)


@pytest.mark.parametrize("networks", ["token_bound_cidrs", "secret_id_bound_cidrs"])
def test_messages_stop_while_the_role_excludes_the_owners_address(networks: str) -> None:
    async def test(inbox: Inbox, site: Site) -> None:
        async def set_url() -> None:
            await site.cluster.request("update", APP, {"url": URL}, token=owner.token, remote_address="192.0.2.1:1")

        owner = await log_in_approle(site)
        await set_url()
        await site.write("auth/approle/role/ada", **{networks: "203.0.113.0/24"})
        assert not await is_sent(inbox, site)
        assert (await ask(site, "read", APP))["warnings"] == [Loss.ADDRESS.text]
        with pytest.raises(PermissionDenied, match="from an address that it admits"):
            await set_url()
        await site.write("auth/approle/role/ada", **{networks: "192.0.2.0/24"})
        assert await is_sent(inbox, site)

    run_notified(test)


@notified()
async def test_administrator_without_the_capability_subscribe_is_warned(inbox: Inbox, site: Site) -> None:
    owner = await log_in_approle(site)
    await site.write("sys/policies/acl/owner", policy=MANAGE + 'path "*" { capabilities = ["read", "list"] }')
    assert await list_warnings(owner) == [SEES_NO_SECRET]
    assert not await is_sent(inbox, site)
    await owner.write(APP, types=["attention/*"])
    assert await list_warnings(owner) == []


@pytest.mark.parametrize(
    ("method", "operation", "data"),
    [
        ("radius", "delete", {}),
        ("github", "delete", {}),
        ("aws", "update", {"bound_account_id": "210987654321"}),
        ("cert", "update", {"allowed_common_names": "another"}),
        ("approle", "update", {"role_id": "another"}),
    ],
)
def test_confirmed_login_outlives_its_token_but_not_its_acceptance(method: str, operation, data) -> None:
    (chosen,) = (one for one in METHODS if one.name == method)

    async def test(inbox: Inbox, site: Site) -> None:
        holder = Holder(site, chosen)
        await holder.enable()
        await holder.write_account("owner")
        await site.write("sys/policies/acl/owner", policy=POLICY)
        owner = Site(site.cluster, (await holder.log_in())["client_token"], {})
        assert await list_warnings(owner) == []
        await owner.write("auth/token/revoke-self")
        assert await is_sent(inbox, site)
        consensus = site.cluster.running_node().consensus
        stored = await Transaction(consensus.raft, consensus.barrier()).get(subscription_path("", "app"))
        assert CREDENTIAL.encode() not in stored
        await ask(site, operation, holder.account, **data)
        assert not await is_sent(inbox, site)

    with replace_providers():
        run_notified(test, method=chosen.engine)


@notified()
async def test_token_of_a_deleted_role_cannot_subscribe_under_its_successor(inbox: Inbox, site: Site) -> None:
    owner = await log_in_approle(site)
    await subscribe(owner)
    await subscribe(await create_child(owner), "child")
    await ask(site, "delete", "auth/approle/role/ada")
    await site.write("auth/approle/role/ada", role_id="ada", token_policies=["owner"])
    with pytest.raises(PermissionDenied, match="log in again"):
        await owner.write(APP, url=URL)
    await put(site, "db")
    assert await inbox.take() == []
    assert (await ask(site, "read", APP))["last_error"] == Loss.ACCOUNT.text
    items = (await ask(site, "read", "sys/attention"))["items"]
    assert [item["detail"] for item in items] == [Loss.ACCOUNT.text] * 2


@notified()
async def test_expired_secret_id_changes_nothing(inbox: Inbox, site: Site) -> None:
    await subscribe(await log_in_approle(site, secret_id_ttl=1, token_ttl=2))
    await inbox.take(3)
    assert await is_sent(inbox, site)


@notified(2)
async def test_role_that_was_recreated_while_a_secondary_was_cut_off_revives_nothing_there(
    inbox: Inbox, primary: Site, secondary: Site
) -> None:
    await log_in_approle(primary)
    await primary.write("auth/approle/role/admin", role_id="admin", token_policies=["admin"])
    await primary.write("sys/policies/acl/admin", policy='path "sys/*" { capabilities = ["update", "sudo"] }')
    logins = [
        {"role_id": name, "secret_id": (await primary.write(f"auth/approle/role/{name}/secret-id"))["secret_id"]}
        for name in ("admin", "ada")
    ]
    await secondary.follow(primary, PERFORMANCE)
    issued = [await secondary.cluster.request("update", "auth/approle/login", login) for login in logins]
    admin, owner = (Site(secondary.cluster, one.auth["client_token"], {}) for one in issued)
    await allow(admin)
    await subscribe(owner)
    assert await is_sent(inbox, primary)
    primary.disconnect(secondary)
    await ask(primary, "delete", "auth/approle/role/ada")
    await primary.write("auth/approle/role/ada", role_id="ada", token_policies=["owner"])
    await put(primary, "db")
    primary.cluster.network.cut.clear()
    assert await inbox.take(60) == []
    assert (await ask(owner, "read", APP))["warnings"] == [Loss.ACCOUNT.text]


@notified()
async def test_imported_login_may_be_older_than_its_imported_role(inbox: Inbox, site: Site) -> None:
    """An import writes most roles as a client does, and keeps the tokens' times."""
    imported = partialmethod(TokenParams.login, renewal_data={IMPORTED: "true"})
    with mock.patch.object(TokenParams, "login", imported), storing_without("account_id"):
        owner = await log_in_approle(site)
        await ask(site, "delete", "auth/approle/role/ada")
        await site.write("auth/approle/role/ada", role_id="ada", token_policies=["owner"])
    assert await list_warnings(owner) == [ENDS_WITH_TOKEN]
    assert await is_sent(inbox, site)
    await ask(site, "delete", "auth/approle/role/ada")
    await site.write("auth/approle/role/ada", role_id="ada", token_policies=["owner"])
    assert not await is_sent(inbox, site)


@pytest.mark.parametrize("method", METHODS, ids=lambda method: method.name)
def test_no_methods_login_is_confirmed_again_for_a_write(method: Method) -> None:
    async def test(inbox: Inbox, site: Site) -> None:
        holder = Holder(site, method)
        await holder.enable()
        await holder.write_account("owner")
        await site.write("sys/policies/acl/owner", policy=POLICY)
        await subscribe(Site(site.cluster, (await holder.log_in())["client_token"], {}))
        assert await is_sent(inbox, site)
        with mock.patch.object(OwnerAdmission, "derive", autospec=True, side_effect=OwnerAdmission.derive) as derive:
            assert await is_sent(inbox, site)
        assert derive.call_count == 0

    with replace_providers():
        run_notified(test, method=method.engine)


def test_first_crl_with_the_owners_certificate_stops_the_next_message() -> None:
    async def test(inbox: Inbox, site: Site) -> None:
        authority = Authority(now=site.cluster.running_node().base.runtime.now())
        issued = authority.issue()
        await site.write("sys/auth/cert", type="cert")
        await site.write("auth/cert/certs/ada", certificate=authority.held.pem, token_policies="owner")
        await subscribe(await log_in(site, "cert/login", {}, certificates=issued.chain))
        assert await is_sent(inbox, site)
        await site.write("auth/cert/crls/main", crl=authority.revoke(issued))
        assert not await is_sent(inbox, site)
        await ask(site, "delete", "auth/cert/crls/main")
        assert await is_sent(inbox, site)

    run_notified(test, method=CertMethod)
