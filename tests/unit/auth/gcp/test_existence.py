"""GCP logins and renewals ask Google whether the instance or service account still exists."""

from collections.abc import Iterator
from typing import Any

import pytest
from support.fakes.google_cloud import GoogleCloud, google_cloud
from support.node.attention import attention_items
from support.node.core_node import CoreNode

from holdfast.auth.gcp import GcpMethod
from holdfast.proto.errors import FailedPrecondition, Rejected, Unauthenticated, Unavailable

pytestmark = pytest.mark.loopback_only

ACCOUNT = "web@shop.iam.gserviceaccount.com"
ROLES = {"gce": {"bound_projects": "shop"}, "iam": {"bound_service_accounts": ACCOUNT}}
LOOKUPS = {"gce": "compute.instances.get", "iam": "iam.projects.serviceAccounts.get"}

each_role = pytest.mark.parametrize("role", ROLES)


@pytest.fixture
def google() -> Iterator[GoogleCloud]:
    with google_cloud() as cloud:
        cloud.add_account(ACCOUNT)
        cloud.add_instance("web")
        yield cloud


async def configured(config: dict[str, Any]) -> CoreNode:
    node = await CoreNode(methods=[GcpMethod()]).bootstrap()
    await node.ask("update", "sys/auth/gcp", {"type": "gcp"})
    await node.ask("update", "auth/gcp/config", config)
    for role, bindings in ROLES.items():
        await node.ask("update", f"auth/gcp/role/{role}", {"type": role, "token_period": "1h", **bindings})
    return node


def sign(node: CoreNode, google: GoogleCloud, role: str) -> str:
    google.clock = lambda: node.time
    if role == "gce":
        return google.identity_token(ACCOUNT, "vault/gce", "web")
    return google.self_signed_token(ACCOUNT, "vault/iam")


async def log_in(node: CoreNode, role: str, signed: str) -> str:
    return await node.token_by("auth/gcp/login", {"role": role, "jwt": signed}, token="")


async def renew(node: CoreNode, token: str) -> None:
    await node.auth("auth/token/renew-self", token=token)


async def assert_rejected(node: CoreNode, role: str, token: str, signed: str) -> None:
    with pytest.raises(FailedPrecondition, match="log in again"):
        await renew(node, token)
    with pytest.raises((Unauthenticated, Rejected)):  # Google no longer publishes a deleted account's keys
        await log_in(node, role, signed)


@each_role
@pytest.mark.both_modes
@pytest.mark.usefixtures("vault_mode")
async def test_deleted_identity_is_rejected_even_if_its_login_was_not_checked(google: GoogleCloud, role: str) -> None:
    node = await configured({"custom_endpoint": {"api": f"{google.url}/www"}})
    signed = sign(node, google, role)
    token = await log_in(node, role, signed)
    await renew(node, token)
    (item,) = await attention_items(node)
    assert (item["path"], item["reason"]) == ("auth/gcp/config", "fallback")
    await node.ask("update", "auth/gcp/config", google.login_config())
    if role == "gce":
        google.instances.clear()
    else:
        google.delete_account(ACCOUNT)
    await assert_rejected(node, role, token, signed)


async def test_account_with_the_same_address_does_not_confirm_an_unchecked_login(google: GoogleCloud) -> None:
    node = await configured(google.login_config())
    google.failing[LOOKUPS["iam"]] = 403
    await node.ask("update", "auth/gcp/role/iam", {"token_period": "20h"})
    former = await log_in(node, "iam", sign(node, google, "iam"))
    google.delete_account(ACCOUNT)
    google.add_account(ACCOUNT)
    google.failing.clear()
    current = await log_in(node, "iam", sign(node, google, "iam"))
    node.time += 15 * 3600
    for token in (former, current):
        await renew(node, token)
    node.time += 10 * 3600
    await renew(node, current)
    with pytest.raises(Unauthenticated):
        await renew(node, former)


async def test_another_instance_of_the_same_name_is_rejected(google: GoogleCloud) -> None:
    node = await configured(google.login_config())
    signed = sign(node, google, "gce")
    token = await log_in(node, "gce", signed)
    google.add_instance("web")
    await assert_rejected(node, "gce", token, signed)


async def test_instance_is_rejected_while_it_is_stopped(google: GoogleCloud) -> None:
    node = await configured(google.login_config())
    signed = sign(node, google, "gce")
    google.instances["web"]["status"] = "STOPPING"
    token = await log_in(node, "gce", signed)
    google.instances["web"]["status"] = "TERMINATED"
    await assert_rejected(node, "gce", token, signed)
    google.instances["web"]["status"] = "RUNNING"
    await renew(node, token)


@each_role
async def test_account_is_rejected_while_it_is_disabled(google: GoogleCloud, role: str) -> None:
    node = await configured(google.login_config())
    await node.ask("update", "auth/gcp/role/gce", {"bound_service_accounts": ACCOUNT})
    signed = sign(node, google, role)
    token = await log_in(node, role, signed)
    google.disabled.add(ACCOUNT)
    await assert_rejected(node, role, token, signed)
    google.disabled.clear()
    await renew(node, token)


async def test_instance_is_rejected_once_its_bound_account_is_deleted(google: GoogleCloud) -> None:
    node = await configured(google.login_config())
    signed = sign(node, google, "gce")
    await node.ask("update", "auth/gcp/role/gce", {"bound_service_accounts": google.unique_id(ACCOUNT)})
    token = await log_in(node, "gce", signed)
    google.delete_account(ACCOUNT)
    await assert_rejected(node, "gce", token, signed)


@each_role
async def test_forbidden_lookup_is_skipped_only_until_it_has_succeeded(google: GoogleCloud, role: str) -> None:
    node = await configured(google.login_config())
    signed = sign(node, google, role)
    google.failing[LOOKUPS[role]] = 403
    other = "iam" if role == "gce" else "gce"
    await log_in(node, other, sign(node, google, other))  # the other lookup needs another permission
    token = await log_in(node, role, signed)
    (item,) = await attention_items(node)
    assert ".get" in item["last_error"]
    google.failing.clear()
    await renew(node, token)
    assert await attention_items(node) == []
    google.failing[LOOKUPS[role]] = 403
    with pytest.raises((FailedPrecondition, Unavailable)):
        await renew(node, token)
    await node.ask("update", "auth/gcp/config", {"credentials": ""})
    await assert_rejected(node, role, token, signed)


@each_role
async def test_outage_fails_logins_but_not_renewals(google: GoogleCloud, role: str) -> None:
    node = await configured(google.login_config())
    signed = sign(node, google, role)
    google.failing[LOOKUPS[role]] = 503
    with pytest.raises(Unavailable):
        await log_in(node, role, signed)
    google.failing.clear()
    token = await log_in(node, role, signed)
    google.failing[LOOKUPS[role]] = 503
    await renew(node, token)
    assert [item["path"] for item in await attention_items(node)] == [f"auth/gcp/role/{role}"]
