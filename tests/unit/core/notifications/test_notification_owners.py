"""A subscription outlives its owner's token only while the auth method confirms the owner's login."""

from collections.abc import Awaitable, Callable
from functools import partialmethod
from typing import Any
from unittest import mock

import pytest
from support.inputs.client_certificates import Authority
from support.manual.logins import ADMINISTRATOR, TEAM
from support.manual.pages import find_permissions
from support.node.subscriptions import SUBSCRIBE, grant
from support.samples.engines import KEYTAB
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
from support.virtual.simulated_sites import Site

from holdfast.auth import github, kerberos, ldap, radius
from holdfast.auth.approle import ApproleMethod
from holdfast.auth.aws import api, documents
from holdfast.auth.aws.engine import AwsMethod
from holdfast.auth.cert import CertMethod
from holdfast.auth.common.ldap_search import Person
from holdfast.core.notifications.coverage import SEES_NO_SECRET
from holdfast.core.notifications.logins import Loss
from holdfast.core.notifications.ownership import ENDS_WITH_TOKEN
from holdfast.core.notifications.records import subscription_path
from holdfast.core.plugin.helpers.imported import IMPORTED
from holdfast.core.plugin.helpers.token_params import TokenParams
from holdfast.proto.errors import HoldfastError, PermissionDenied
from holdfast.storage.transaction import Transaction

APP = f"{SUBSCRIPTIONS}/app"
POLICY = MANAGE + SUBSCRIBE + grant("secret/*") + 'path "auth/token/create" { capabilities = ["update"] }\n'
CREDENTIAL = "the-holders-credential"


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


@notified()
async def test_messages_stop_when_the_role_excludes_the_owners_address(inbox: Inbox, site: Site) -> None:
    owner = await log_in_approle(site)
    await site.cluster.request("update", APP, {"url": URL}, token=owner.token, remote_address="192.0.2.1:1")
    await site.write("auth/approle/role/ada", token_bound_cidrs="192.0.2.0/24")
    assert await is_sent(inbox, site)
    await site.write("auth/approle/role/ada", token_bound_cidrs="203.0.113.0/24")
    assert not await is_sent(inbox, site)


@notified()
async def test_administrator_without_the_capability_subscribe_is_warned(inbox: Inbox, site: Site) -> None:
    owner = await log_in_approle(site)
    await site.write("sys/policies/acl/owner", policy=MANAGE + 'path "*" { capabilities = ["read", "list"] }')
    assert await list_warnings(owner) == [SEES_NO_SECRET]
    assert not await is_sent(inbox, site)
    await owner.write(APP, types=["attention/*"])
    assert await list_warnings(owner) == []


async def log_in_ldap(site: Site, patch: pytest.MonkeyPatch) -> Site:
    patch.setattr(ldap, "authenticate_user", lambda *_: Person("cn=ada", ("ops",)))
    patch.setattr(ldap, "canonical_name", lambda *_: "")
    await site.write("auth/ldap/config", url="ldaps://127.0.0.1:1", userdn="dc=x", binddn="cn=s", bindpass="x")
    await site.write("auth/ldap/groups/ops", policies="owner")
    return await log_in(site, "ldap/login/ada", {"password": CREDENTIAL})


async def log_in_kerberos(site: Site, patch: pytest.MonkeyPatch) -> Site:
    patch.setattr(kerberos, "verify_ticket", lambda *_: kerberos.TicketVerification("ada@EXAMPLE.COM", "ticket"))
    patch.setattr(kerberos, "look_up", lambda *_: Person("cn=ada", ("ops",)))
    await site.write("auth/kerberos/config", keytab=KEYTAB, service_account="HTTP/vault.example.com")
    await site.write("auth/kerberos/config/ldap", url="ldaps://127.0.0.1:1", userdn="dc=x", binddn="cn=s", bindpass="x")
    await site.write("auth/kerberos/groups/ops", policies="owner")
    return await log_in(site, "kerberos/login", {"authorization": "Negotiate YQ=="})


async def log_in_radius(site: Site, patch: pytest.MonkeyPatch) -> Site:
    patch.setattr(radius, "accepted", lambda *_: "ada")
    await site.write("auth/radius/config", host="127.0.0.1", secret="s", reauthenticate_on_renewal=True)
    await site.write("auth/radius/users/ada", policies="owner")
    return await log_in(site, "radius/login/ada", {"password": CREDENTIAL})


async def log_in_github(site: Site, patch: pytest.MonkeyPatch) -> Site:
    patch.setattr(github, "member", lambda *_: github.Member("ada", ("ops",), 1))
    await site.write("auth/github/config", organization="acme", organization_id=7, base_url="https://127.0.0.1:1")
    await site.write("auth/github/map/teams/ops", value="owner")
    return await log_in(site, "github/login", {"token": CREDENTIAL})


async def log_in_aws(site: Site, patch: pytest.MonkeyPatch) -> Site:
    document = documents.Document("i-1", "123456789012", "eu-west-1", "ami-1", "2027-01-01T00:00:00Z")
    patch.setattr(documents, "verify_document", lambda *_: document)
    patch.setattr(api, "instance", lambda *_: api.Instance("i-1", "123456789012", "ami-1", "vpc-1", "subnet-1", ""))
    await site.write("auth/aws/config/client", endpoint="https://127.0.0.1:1", access_key="x", secret_key="x")
    await site.write("auth/aws/role/ada", auth_type="ec2", bound_account_id="123456789012", token_policies="owner")
    return await log_in(site, "aws/login", {"role": "ada", "pkcs7": "x"})


async def log_in_cert(site: Site, _patch: pytest.MonkeyPatch) -> Site:
    authority = Authority(now=site.cluster.running_node().base.runtime.now())
    await site.write("auth/cert/certs/ada", certificate=authority.held.pem, token_policies="owner")
    return await log_in(site, "cert/login", {}, certificates=authority.issue().chain)


@pytest.mark.parametrize(
    ("method", "log_in_owner", "operation", "path", "data"),
    [
        (ldap.LdapMethod, log_in_ldap, "delete", "groups/ops", {}),
        (kerberos.KerberosMethod, log_in_kerberos, "delete", "groups/ops", {}),
        (radius.RadiusMethod, log_in_radius, "delete", "users/ada", {}),
        (github.GithubMethod, log_in_github, "delete", "map/teams/ops", {}),
        (AwsMethod, log_in_aws, "update", "role/ada", {"bound_account_id": "210987654321"}),
        (CertMethod, log_in_cert, "delete", "certs/ada", {}),
        (CertMethod, log_in_cert, "update", "certs/ada", {"allowed_common_names": "another"}),
    ],
)
def test_confirmed_login_outlives_its_token_but_not_its_mapping(
    method: Any, log_in_owner: Callable[..., Awaitable[Site]], operation, path, data, monkeypatch
) -> None:
    async def test(inbox: Inbox, site: Site) -> None:
        await site.write(f"sys/auth/{method.type}", type=method.type)
        owner = await log_in_owner(site, monkeypatch)
        assert await list_warnings(owner) == []
        await owner.write("auth/token/revoke-self")
        assert await is_sent(inbox, site)
        consensus = site.cluster.running_node().consensus
        stored = await Transaction(consensus.raft, consensus.barrier()).get(subscription_path("", "app"))
        assert CREDENTIAL.encode() not in stored
        await ask(site, operation, f"auth/{method.type}/{path}", **data)
        assert not await is_sent(inbox, site)

    run_notified(test, method=method)
