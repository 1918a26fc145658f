"""GCP logins across projects: whose account it is, where the mount may look, and what `vault_matching` adds."""

from collections.abc import Iterator
from typing import Any

import pytest
from support.fakes.google_cloud import GoogleCloud, google_cloud
from support.node.attention import attention_items
from support.node.core_node import CoreNode

from holdfast.auth.gcp import GcpMethod
from holdfast.proto.errors import FailedPrecondition, Unauthenticated

pytestmark = pytest.mark.loopback_only

OWN = "web@shop.iam.gserviceaccount.com"
FOREIGN = "web@other.iam.gserviceaccount.com"
DEFAULT = "1-compute@developer.gserviceaccount.com"
FOREIGN_DEFAULT = "2-compute@developer.gserviceaccount.com"
AUDIENCE = "vault/web"


@pytest.fixture
def cloud() -> Iterator[GoogleCloud]:
    with google_cloud() as cloud:
        for email, project in {OWN: "shop", DEFAULT: "shop", FOREIGN: "other", FOREIGN_DEFAULT: "other"}.items():
            cloud.add_account(email, project)
        for project in ("shop", "other"):
            cloud.add_instance(project, project)
        yield cloud


async def configured(cloud: GoogleCloud, **role: Any) -> CoreNode:
    node = await CoreNode(methods=[GcpMethod()]).bootstrap()
    cloud.clock = lambda: node.time
    await node.ask("update", "sys/auth/gcp", {"type": "gcp"})
    await node.ask("update", "auth/gcp/config", cloud.login_config())
    defaults = {"type": "iam", "bound_service_accounts": "*", "bound_projects": "shop"}
    await node.ask("update", "auth/gcp/role/web", defaults | role)
    return node


async def log_in(node: CoreNode, jwt: str) -> dict[str, Any]:
    return await node.auth("auth/gcp/login", {"role": "web", "jwt": jwt}, token="")


async def renew(node: CoreNode, login: dict[str, Any]) -> None:
    await node.auth("auth/token/renew-self", token=login["client_token"])


@pytest.mark.parametrize("vault_matching", [False, True])
@pytest.mark.parametrize("may_look_up", [False, True])
async def test_foreign_account_on_an_instance_is_rejected(
    cloud: GoogleCloud, may_look_up: bool, vault_matching: bool
) -> None:
    node = await configured(cloud, vault_matching=vault_matching)
    cloud.forbidden_projects = set() if may_look_up else {"shop", "other"}
    for email in (OWN, DEFAULT):
        await renew(node, await log_in(node, cloud.identity_token(email, AUDIENCE, "shop")))
    for email in (FOREIGN, FOREIGN_DEFAULT):
        with pytest.raises(Unauthenticated):
            await log_in(node, cloud.identity_token(email, AUDIENCE, "shop"))


@pytest.mark.parametrize("kind", ["iam", "gce"])
async def test_project_without_the_permission_is_skipped_and_stays_listed(cloud: GoogleCloud, kind: str) -> None:
    node = await configured(cloud, type=kind, bound_projects="shop,other")
    cloud.forbidden_projects = {"other"}
    for email, instance in ((OWN, "shop"), (FOREIGN, "other"), (OWN, "shop")):
        await renew(node, await log_in(node, cloud.identity_token(email, AUDIENCE, instance)))
    (item,) = await attention_items(node)
    assert "(other)" in item["detail"]


@pytest.mark.parametrize("email", [OWN, DEFAULT])
@pytest.mark.parametrize("by_id", [False, True])
async def test_recreated_account_does_not_renew_earlier_tokens(cloud: GoogleCloud, email: str, by_id: bool) -> None:
    subject = cloud.unique_id(email) if by_id else email
    node = await configured(cloud, bound_service_accounts=subject, bound_projects="")
    login = await log_in(node, cloud.self_signed_token(subject, AUDIENCE))
    await renew(node, login)
    cloud.delete_account(email)
    cloud.add_account(email, "shop")
    with pytest.raises(FailedPrecondition, match="log in again"):
        await renew(node, login)


@pytest.mark.parametrize(("bound", "email"), [("*", OWN), (DEFAULT, DEFAULT)])
async def test_wider_matching_needs_the_opt_in(cloud: GoogleCloud, bound: str, email: str) -> None:
    node = await configured(cloud, bound_service_accounts=bound)
    with pytest.raises(Unauthenticated):
        await log_in(node, cloud.self_signed_token(email, AUDIENCE))
    await node.ask("update", "auth/gcp/role/web", {"vault_matching": True})
    login = await log_in(node, cloud.self_signed_token(email, AUDIENCE))
    assert login["metadata"]["project_id"] == "shop"
    assert login["metadata"]["service_account_id"] == cloud.unique_id(email)
    await renew(node, login)
    with pytest.raises(Unauthenticated):
        await log_in(node, cloud.self_signed_token(FOREIGN, AUDIENCE))
    assert not any(FOREIGN in path for path in cloud.calls), "its keys are not fetched"


async def test_outage_does_not_renew_a_foreign_account(cloud: GoogleCloud) -> None:
    node = await configured(cloud, bound_projects="shop,other")
    own, foreign = [await log_in(node, cloud.identity_token(email, AUDIENCE, "shop")) for email in (OWN, FOREIGN)]
    await node.ask("update", "auth/gcp/role/web", {"bound_projects": "shop"})
    cloud.failing["iam.projects.serviceAccounts.get"] = 503
    await renew(node, own)
    with pytest.raises(FailedPrecondition, match="log in again"):
        await renew(node, foreign)
