"""Leases end when the provider's credential does, errors have its reason, and AWS sessions can have Vault's names."""

import json
from collections.abc import Iterator
from typing import Any

import pytest
from support.fakes.aws_cloud import AwsCloud, aws_cloud
from support.fakes.stub_http_server import stub_http_server
from support.node.core_node import CoreNode
from support.node.engines import mounted_node

from holdfast.core.plugin.helpers.provider_errors import describe_codes, redact_reason
from holdfast.engines.aws import AwsEngine
from holdfast.engines.kubernetes import KubernetesEngine
from holdfast.proto.errors import FailedPrecondition

pytestmark = pytest.mark.loopback_only


@pytest.fixture
def aws() -> Iterator[AwsCloud]:
    with aws_cloud() as cloud:
        yield cloud


async def aws_node(aws: AwsCloud) -> CoreNode:
    role = {"credential_type": "assumed_role", "role_arns": aws.add_role("deploy").arn}
    return await mounted_node(AwsEngine(), {"config/root": aws.config(), "roles/deploy": role})


async def kubernetes_node(url: str) -> CoreNode:
    config = {"kubernetes_host": url, "service_account_jwt": "hunter2", "disable_local_ca_jwt": True}
    role = {"allowed_kubernetes_namespaces": "shop", "service_account_name": "app"}
    return await mounted_node(KubernetesEngine(), {"config": config, "roles/app": role})


async def assert_lease_ttl(node: CoreNode, path: str, ttl_s: int) -> None:
    response = await node.core.handle(node.request("update", path))
    assert response.lease_duration_s == ttl_s
    assert (await node.ask("update", "sys/leases/lookup", {"lease_id": response.lease_id}))["ttl"] == ttl_s


async def test_lease_ends_with_a_shortened_kubernetes_token() -> None:
    body = json.dumps({"spec": {"expirationSeconds": 86400}, "status": {"token": "t"}}).encode()
    with stub_http_server(lambda _: (201, body)) as url:
        await assert_lease_ttl(await kubernetes_node(url), "kubernetes/creds/app", 86400)


@pytest.mark.parametrize(("offset_s", "ttl_s"), [(-600, 3000), (600, 3600)])
async def test_lease_ends_at_the_earlier_of_its_ttl_and_the_sts_expiry(
    aws: AwsCloud, offset_s: int, ttl_s: int
) -> None:
    node = await aws_node(aws)
    aws.clock = lambda: node.time + offset_s
    await assert_lease_ttl(node, "aws/sts/deploy", ttl_s)


async def test_session_names_the_role_only_after_the_opt_in(aws: AwsCloud) -> None:
    node = await aws_node(aws)
    updates: list[dict[str, Any]] = [{}, {"vault_session_names": True}, {"arn": aws.roles["deploy"].arn}]
    for update in updates:
        await node.ask("update", "aws/roles/deploy", update)
        await node.ask("read", "aws/sts/deploy")
    assert ["-deploy-" in call["RoleSessionName"] for call in aws.calls["AssumeRole"]] == [False, True, True]


async def test_aws_error_has_the_reason(aws: AwsCloud) -> None:
    node = await aws_node(aws)
    with pytest.raises(FailedPrecondition, match="MaxSessionDuration"):
        await node.ask("update", "aws/sts/deploy", {"ttl": "4h"})


async def test_kubernetes_error_has_the_reason_without_the_engines_token() -> None:
    with stub_http_server(lambda _: (403, b'{"message": "hunter2 cannot create tokens"}')) as url:
        node = await kubernetes_node(url)
        with pytest.raises(FailedPrecondition, match=r"403: \[redacted\] cannot create tokens"):
            await node.ask("update", "kubernetes/creds/app")


@pytest.mark.parametrize("secret", ["123456", "eyJhbGc.eyJzdWI.c2ln", "ya29.a0-b", "A1b2" * 16, "-----BEGIN KEY x"])
def test_reason_omits_secrets_and_further_lines(secret: str) -> None:
    assert redact_reason(f"Invalid: {secret}\nThe request was", ["123456"]) == "Invalid: [redacted]"


def test_login_errors_have_only_codes() -> None:
    document = {"error": "invalid_client", "error_codes": [7000222], "error_description": "names the application"}
    assert describe_codes(401, document) == "HTTP status 401, invalid_client, AADSTS7000222"
