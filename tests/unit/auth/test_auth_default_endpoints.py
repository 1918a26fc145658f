"""The default endpoints of the cloud auth methods, as a loopback proxy that refuses every tunnel sees them."""

import base64
import json
import os
import socketserver
import threading
from collections.abc import Iterator
from datetime import UTC, datetime
from typing import Any
from unittest import mock

import jwt
import pytest
from cryptography.hazmat.primitives.asymmetric import rsa
from support.node.cloud_identity import cloud_identity_for
from support.node.core_node import CoreNode

from holdfast.auth.aws import AwsMethod, api
from holdfast.auth.azure import AzureMethod
from holdfast.auth.gcp import GcpMethod
from holdfast.auth.github import GithubMethod
from holdfast.common import proxy
from holdfast.proto.errors import InvalidArgument, Unauthenticated, Unavailable

KEY = rsa.generate_private_key(65537, 2048)
ROLE_ARN = "arn:aws:iam::123456789012:role/web"


@pytest.fixture
def hosts() -> Iterator[list[str]]:
    """The hosts to which the node has requested a tunnel."""
    requested: list[str] = []

    class RejectingProxy(socketserver.StreamRequestHandler):
        def handle(self) -> None:
            requested.append(self.rfile.readline().split()[1].decode().removesuffix(":443"))
            while self.rfile.readline().strip():
                pass
            self.wfile.write(b"HTTP/1.1 403 Forbidden\r\n\r\n")

    with socketserver.TCPServer(("127.0.0.1", 0), RejectingProxy) as server, mock.patch.dict(os.environ):
        threading.Thread(target=server.serve_forever, args=(0.01,)).start()
        proxy.export(proxy.Proxy(f"http://127.0.0.1:{server.server_address[1]}"))
        api._client.cache_clear()  # a client keeps its proxy
        try:
            yield requested
        finally:
            server.shutdown()
            api._client.cache_clear()


async def mounted(method: Any, writes: dict[str, dict[str, Any]]) -> CoreNode:
    node = await CoreNode(methods=[method]).bootstrap()
    await node.ask("update", "sys/auth/cloud", {"type": method.type})
    for path, data in writes.items():
        await node.ask("update", f"auth/cloud/{path}", data)
    return node


async def fails_to_connect(node: CoreNode, **login: str) -> None:
    with pytest.raises(Unavailable):
        await node.ask("update", "auth/cloud/login", login, token="", vault_api=False)


async def test_github_default_endpoint(hosts: list[str]) -> None:
    node = await mounted(GithubMethod(), {"config": {"organization": "acme", "organization_id": 7}})
    await fails_to_connect(node, token="ghp_1")
    assert hosts == ["api.github.com"]
    assert (await node.ask("read", "auth/cloud/config"))["base_url"] == ""


@pytest.mark.parametrize(
    ("environment", "host"), [("", "login.microsoftonline.com"), ("AzureChinaCloud", "login.chinacloudapi.cn")]
)
async def test_azure_default_endpoint(hosts: list[str], environment: str, host: str) -> None:
    config = {"tenant_id": "t", "resource": "r", "environment": environment}
    node = await mounted(AzureMethod(), {"config": config, "role/web": {"bound_group_ids": "g"}})
    await fails_to_connect(node, role="web", jwt=jwt.encode({}, jwt.Key.load(KEY, "RS256"), headers={"kid": "k"}))
    assert hosts == [host]


async def test_gcp_needs_no_configuration(hosts: list[str]) -> None:
    node = await mounted(GcpMethod(), {"role/web": {"type": "gce", "bound_projects": "shop"}})
    token = jwt.encode({"iss": "accounts.google.com"}, jwt.Key.load(KEY, "RS256"), headers={"kid": "k"})
    await fails_to_connect(node, role="web", jwt=token)
    assert hosts == ["www.googleapis.com"]


def signed_for(node: CoreNode, region: str, host: str) -> dict[str, str]:
    now = datetime.fromtimestamp(node.time, UTC)
    scope = f"AKIA/{now:%Y%m%d}/{region}/sts/aws4_request"
    authorization = f"AWS4-HMAC-SHA256 Credential={scope}, SignedHeaders=host;x-amz-date, Signature={'0' * 64}"
    return {
        "role": "web",
        "iam_http_request_method": "POST",
        "iam_request_url": base64.b64encode(f"https://{host}/".encode()).decode(),
        "iam_request_body": base64.b64encode(b"Action=GetCallerIdentity&Version=2011-06-15").decode(),
        "iam_request_headers": json.dumps({"X-Amz-Date": f"{now:%Y%m%dT%H%M%SZ}", "Authorization": authorization}),
    }


@pytest.mark.parametrize(
    ("config", "region", "host"),
    [
        ({}, "us-east-1", "sts.amazonaws.com"),
        ({"sts_region": "eu-west-1"}, "eu-west-1", "sts.eu-west-1.amazonaws.com"),
        ({"use_sts_region_from_client": True}, "us-east-1", "sts.amazonaws.com"),
        ({"use_sts_region_from_client": True}, "us-gov-west-1", "sts.us-gov-west-1.amazonaws.com"),
        ({"use_sts_region_from_client": True}, "cn-north-1", "sts.cn-north-1.amazonaws.com.cn"),
    ],
)
async def test_aws_sts_default_endpoint(hosts: list[str], config: dict[str, Any], region: str, host: str) -> None:
    writes = {"role/web": {"bound_account_id": "123456789012"}} | ({"config/client": config} if config else {})
    node = await mounted(AwsMethod(), writes)
    await fails_to_connect(node, **signed_for(node, region, host))
    assert hosts == [host]


@pytest.mark.parametrize("region", ["s3", "s3-us-west-2", "s3-website-us-east-1"])
async def test_a_client_can_choose_only_a_region_of_sts(hosts: list[str], region: str) -> None:
    writes = {"role/web": {"bound_account_id": "123456789012"}, "config/client": {"use_sts_region_from_client": "true"}}
    node = await mounted(AwsMethod(), writes)
    with pytest.raises(Unauthenticated):
        await node.ask("update", "auth/cloud/login", signed_for(node, region, f"sts.{region}.amazonaws.com"), token="")
    assert hosts == []


@pytest.mark.mode_difference("AWS logins")
async def test_aws_uses_the_nodes_credentials_only_in_vault_mode(hosts: list[str], applies: bool) -> None:
    os.environ.update(AWS_ACCESS_KEY_ID="node", AWS_SECRET_ACCESS_KEY="node")
    node, role = await mounted(AwsMethod(), {}), {"bound_iam_principal_arn": ROLE_ARN}
    with (
        pytest.raises(Unavailable)
        if applies
        else pytest.raises(InvalidArgument, match="write access_key and secret_key")
    ):
        await node.ask("update", "auth/cloud/role/web", role)
    assert hosts == (["iam.amazonaws.com"] if applies else [])


@pytest.mark.vault_mode(True)
async def test_aws_uses_the_nodes_credentials_only_in_listed_namespaces(hosts: list[str]) -> None:
    os.environ.update(AWS_ACCESS_KEY_ID="node", AWS_SECRET_ACCESS_KEY="node")
    node = await mounted(AwsMethod(), {})
    await node.ask("update", "sys/namespaces/team")
    await node.ask("update", "team/sys/auth/aws", {"type": "aws"})
    write = ("update", "team/auth/aws/role/web", {"bound_iam_principal_arn": ROLE_ARN})
    with pytest.raises(InvalidArgument, match="cloud_identity_namespaces"):
        await node.ask(*write)
    assert hosts == []
    with cloud_identity_for("team"), pytest.raises(Unavailable):
        await node.ask(*write)
    assert hosts == ["iam.amazonaws.com"]
