"""GCP logins and renewals ask Google whether the instance or service account still exists."""

import json
from collections.abc import Iterator
from typing import Any

import jwt
import pytest
from cryptography.hazmat.primitives.asymmetric import rsa
from support.core_node import CoreNode
from support.node.attention import attention_items
from support.samples.gcp import credentials
from support.stub_http_server import ReceivedRequest, stub_http_server

from holdfast.auth.gcp import GcpMethod
from holdfast.proto.errors import FailedPrecondition, Unauthenticated, Unavailable

KEY = rsa.generate_private_key(65537, 2048)
ACCOUNT = "web@shop.iam.gserviceaccount.com"
ROLES = {"gce": {"bound_projects": "shop"}, "iam": {"bound_service_accounts": ACCOUNT}}

each_role = pytest.mark.parametrize("role", ROLES)


class Google:
    """statuses: of the lookups, by role type. Without its project, IAM reports a missing account as forbidden."""

    url: str

    def __init__(self) -> None:
        self.statuses = {"gce": 200, "iam": 200}
        self.instance_id = "42"

    def answer(self, request: ReceivedRequest) -> tuple[int, bytes]:
        if request.path == "/token":
            return 200, b'{"access_token": "token"}'
        if "/instances/" in request.path:
            return self.statuses["gce"], json.dumps({"id": self.instance_id}).encode()
        if "/serviceAccounts/" in request.path:
            status = self.statuses["iam"]
            return 403 if status == 404 and "/projects/-/" in request.path else status, b'{"uniqueId": "1001"}'
        key = json.loads(jwt.algorithms.RSAAlgorithm.to_jwk(KEY.public_key()))
        return 200, json.dumps({"keys": [{**key, "kid": "key"}]}).encode()

    def config(self) -> dict[str, Any]:
        endpoints = dict.fromkeys(("api", "compute", "iam"), self.url)
        return {"custom_endpoint": endpoints, "credentials": credentials(token_uri=f"{self.url}/token")}


@pytest.fixture
def google() -> Iterator[Google]:
    served = Google()
    with stub_http_server(served.answer) as served.url:
        yield served


async def configured(config: dict[str, Any]) -> CoreNode:
    node = await CoreNode(methods=[GcpMethod()]).bootstrap()
    await node.ask("update", "sys/auth/gcp", {"type": "gcp"})
    await node.ask("update", "auth/gcp/config", config)
    for role, bindings in ROLES.items():
        await node.ask("update", f"auth/gcp/role/{role}", {"type": role, "token_period": "1h", **bindings})
    return node


async def log_in(node: CoreNode, role: str) -> str:
    claims: dict[str, Any] = {"aud": f"vault/{role}", "sub": ACCOUNT, "exp": int(node.time) + 60}
    if role == "gce":
        instance = {"instance_id": "42", "instance_name": "web", "project_id": "shop", "zone": "europe-west3-a"}
        claims |= {"iss": "accounts.google.com", "sub": "1001", "google": {"compute_engine": instance}}
    signed = jwt.encode(claims, KEY, "RS256", headers={"kid": "key"})
    return await node.token_by("auth/gcp/login", {"role": role, "jwt": signed}, token="")


async def renew(node: CoreNode, token: str) -> None:
    await node.auth("auth/token/renew-self", token=token)


async def assert_rejected(node: CoreNode, role: str, token: str) -> None:
    with pytest.raises(FailedPrecondition, match="log in again"):
        await renew(node, token)
    with pytest.raises(Unauthenticated):
        await log_in(node, role)


@each_role
@pytest.mark.both_modes
@pytest.mark.usefixtures("vault_mode")
async def test_deleted_identity_is_rejected_even_if_its_login_was_not_checked(google: Google, role: str) -> None:
    node = await configured({"custom_endpoint": {"api": google.url}})
    token = await log_in(node, role)
    await renew(node, token)
    (item,) = await attention_items(node)
    assert (item["path"], item["reason"]) == ("auth/gcp/config", "fallback")
    await node.ask("update", "auth/gcp/config", google.config())
    google.statuses[role] = 404
    await assert_rejected(node, role, token)


async def test_another_instance_of_the_same_name_is_rejected(google: Google) -> None:
    node = await configured(google.config())
    token = await log_in(node, "gce")
    google.instance_id = "43"
    await assert_rejected(node, "gce", token)


async def test_instance_is_rejected_once_its_bound_account_is_deleted(google: Google) -> None:
    node = await configured(google.config())
    await node.ask("update", "auth/gcp/role/gce", {"bound_service_accounts": "1001"})
    token = await log_in(node, "gce")
    google.statuses["iam"] = 404
    await assert_rejected(node, "gce", token)


@each_role
async def test_forbidden_lookup_is_skipped_only_until_it_has_succeeded(google: Google, role: str) -> None:
    node = await configured(google.config())
    google.statuses[role] = 403
    await log_in(node, "iam" if role == "gce" else "gce")  # the other lookup needs another permission
    token = await log_in(node, role)
    (item,) = await attention_items(node)
    assert ".get" in item["last_error"]
    google.statuses[role] = 200
    await renew(node, token)
    assert await attention_items(node) == []
    google.statuses[role] = 403
    with pytest.raises((FailedPrecondition, Unavailable)):
        await renew(node, token)
    await node.ask("update", "auth/gcp/config", {"credentials": ""})
    await assert_rejected(node, role, token)


@each_role
async def test_outage_fails_logins_but_not_renewals(google: Google, role: str) -> None:
    node = await configured(google.config())
    google.statuses[role] = 503
    with pytest.raises(Unavailable):
        await log_in(node, role)
    google.statuses[role] = 200
    token = await log_in(node, role)
    google.statuses[role] = 503
    await renew(node, token)
    assert [item["path"] for item in await attention_items(node)] == [f"auth/gcp/role/{role}"]
