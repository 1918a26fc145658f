"""AWS IAM and EC2 logins against moto's server, which verifies signatures as AWS does."""

import asyncio
import base64
import json
import os
from collections.abc import Iterator
from dataclasses import dataclass
from datetime import UTC, datetime
from typing import Any
from unittest import mock

import pytest
import requests
from botocore.auth import SigV4Auth
from botocore.awsrequest import AWSRequest
from botocore.credentials import Credentials
from hvac.api.auth_methods import Aws
from structlog.testing import capture_logs
from support.fakes.instance_documents import ACCOUNT, DocumentSigner
from support.node.core_node import CoreNode
from support.servers.moto_server import REGION, MotoServer, moto_server

from holdfast.auth.aws import AwsMethod
from holdfast.client.cli.login.aws import signed_request
from holdfast.proto.errors import FailedPrecondition, InvalidArgument, Unauthenticated

OTHERS = "210987654321"
BODY = "Action=GetCallerIdentity&Version=2011-06-15"


@dataclass(frozen=True)
class Amazon:
    """keys: by owner name."""

    server: MotoServer
    keys: dict[str, Credentials]

    def judge(self, *, signatures: bool) -> None:
        """Enable or disable the checks of signatures and permissions."""
        free = b"0" if signatures else b"1000"
        requests.post(f"{self.server.endpoint}/moto-api/reset-auth", data=free, timeout=30)

    def assume(self, name: str, session: str, account: str = ACCOUNT) -> Credentials:
        """Assume a role."""
        arn = f"arn:aws:iam::{account}:role/shop/{name}"
        found = self.server.client("sts").assume_role(RoleArn=arn, RoleSessionName=session)["Credentials"]
        return Credentials(found["AccessKeyId"], found["SecretAccessKey"], found["SessionToken"])


@pytest.fixture(scope="module")
def amazon() -> Iterator[Amazon]:
    with pytest.MonkeyPatch.context() as patch, moto_server() as server:
        patch.setenv("AWS_EC2_METADATA_DISABLED", "true")
        patch.setenv("AWS_CONFIG_FILE", os.devnull)
        patch.setenv("AWS_SHARED_CREDENTIALS_FILE", os.devnull)
        iam, keys = server.client("iam"), {}
        for name in ("ada", "bob", "holdfast"):
            iam.create_user(UserName=name, Path="/people/")
            made = iam.create_access_key(UserName=name)["AccessKey"]
            keys[name] = Credentials(made["AccessKeyId"], made["SecretAccessKey"])
        allowed = {"Effect": "Allow", "Action": ["iam:Get*", "ec2:Describe*", "sts:AssumeRole"], "Resource": "*"}
        may = json.dumps({"Version": "2012-10-17", "Statement": [allowed]})
        iam.put_user_policy(UserName="holdfast", PolicyName="look", PolicyDocument=may)
        iam.create_role(RoleName="Web", Path="/shop/", AssumeRolePolicyDocument="{}")
        found = Amazon(server, keys)
        keys["Web"] = found.assume("Web", "build-7")
        keys["another's Web"] = found.assume("Web", "build-7", OTHERS)
        key = keys["another's Web"]
        theirs = server.client("iam", key.access_key, key.secret_key, key.token)
        for name in ("Web", "Look"):
            theirs.create_role(RoleName=name, Path="/shop/", AssumeRolePolicyDocument="{}")
        theirs.put_role_policy(RoleName="Look", PolicyName="look", PolicyDocument=may)
        found.judge(signatures=True)
        yield found


@dataclass(frozen=True)
class Machine:
    """A running instance with the instance profile of the role Web, and a session of that role."""

    id: str
    image: str


@pytest.fixture(scope="module")
def machine(amazon: Amazon) -> Machine:
    amazon.judge(signatures=False)
    iam, ec2 = amazon.server.client("iam"), amazon.server.client("ec2")
    iam.create_instance_profile(InstanceProfileName="web")
    iam.add_role_to_instance_profile(InstanceProfileName="web", RoleName="Web")
    image = ec2.describe_images()["Images"][0]["ImageId"]
    run = ec2.run_instances(ImageId=image, MinCount=1, MaxCount=1, IamInstanceProfile={"Name": "web"})
    found = Machine(run["Instances"][0]["InstanceId"], image)
    amazon.keys["Web"] = amazon.assume("Web", found.id)
    amazon.keys["another's Web"] = amazon.assume("Web", found.id, OTHERS)
    amazon.judge(signatures=True)
    return found


def signed(key: Credentials, host: str = "sts.amazonaws.com", body: str = BODY, **headers: str) -> dict[str, Any]:
    """Return the parameters that `vault login -method=aws` sends."""
    more = {name.replace("_", "-"): value for name, value in headers.items()}
    request = AWSRequest("POST", f"https://{host}/", data=body, headers={"Host": host, **more})
    SigV4Auth(key, "sts", "us-east-1").add_auth(request)
    return {
        "iam_http_request_method": "POST",
        "iam_request_url": base64.b64encode(f"https://{host}/".encode()).decode(),
        "iam_request_body": base64.b64encode(body.encode()).decode(),
        "iam_request_headers": base64.b64encode(
            json.dumps({name: [value] for name, value in request.headers.items()}).encode()
        ).decode(),
    }


async def node_with(amazon: Amazon, **config: Any) -> CoreNode:
    node = await CoreNode(methods=[AwsMethod()]).bootstrap()
    node.time = datetime.now(UTC).timestamp()
    await node.ask("update", "sys/auth/aws", {"type": "aws"})
    where = amazon.server.endpoint
    key = amazon.keys["holdfast"]
    known = {"access_key": key.access_key, "secret_key": key.secret_key, "endpoint": where, "iam_endpoint": where}
    await node.ask("update", "auth/aws/config/client", {"sts_endpoint": where, "sts_region": REGION, **known, **config})
    return node


async def bind(node: CoreNode, name: str = "web", **role: Any) -> None:
    await node.ask("update", f"auth/aws/role/{name}", {"token_policies": name, **role})


async def login(node: CoreNode, data: dict[str, Any], role: str = "web") -> dict[str, Any]:
    answer = await node.core.handle(node.request("update", "auth/aws/login", {"role": role, **data}, token=""))
    assert answer.auth is not None
    return answer.auth


async def refused(node: CoreNode, data: dict[str, Any], role: str = "web") -> str:
    """Return the logged reason for a rejected login."""
    with pytest.raises(Unauthenticated, match="AWS identity could not be verified"), capture_logs() as logs:
        await login(node, data, role)
    (reason,) = [line["reason"] for line in logs if line["event"] == "login_refused"]
    return str(reason)


async def renew(node: CoreNode, found: dict[str, Any]) -> None:
    await node.core.handle(node.request("update", "auth/token/renew-self", token=found["client_token"]))


async def test_iam_login_with_signed_request(amazon: Amazon) -> None:
    node = await node_with(amazon)
    await bind(node, bound_iam_principal_arn=f"arn:aws:iam::{ACCOUNT}:user/people/ada")
    found = await login(node, signed(amazon.keys["ada"]))
    assert found["policies"] == ["default", "web"]
    assert found["metadata"]["account_id"] == ACCOUNT
    assert found["metadata"]["canonical_arn"] == f"arn:aws:iam::{ACCOUNT}:user/ada"
    assert "bound_iam_principal_arn" in await refused(node, signed(amazon.keys["bob"]))
    assert "signature" in await refused(node, signed(Credentials(amazon.keys["ada"].access_key, "guessed")))
    assert "role does not exist" in await refused(node, signed(amazon.keys["ada"]), "others")
    await renew(node, found)
    await bind(node, bound_iam_principal_arn=f"arn:aws:iam::{ACCOUNT}:user/people/bob")
    with pytest.raises(FailedPrecondition, match="log in again"):
        await renew(node, found)
    await node.ask("update", "auth/token/revoke-accessor", {"accessor": found["accessor"]})
    with pytest.raises(Unauthenticated):
        await renew(node, found)


async def test_signed_requests_from_other_clients_are_accepted(amazon: Amazon) -> None:
    node, key = await node_with(amazon, iam_server_id_header_value="vault.example.com"), amazon.keys["Web"]
    await bind(node, bound_iam_principal_arn=f"arn:aws:iam::{ACCOUNT}:role/Web")
    adapter = mock.Mock()
    Aws(adapter).iam_login(
        key.access_key, key.secret_key, key.token, header_value="vault.example.com", role="web", region="eu-west-1"
    )
    await login(node, adapter.login.call_args.kwargs["json"])
    given = {
        "aws_access_key_id": key.access_key, "aws_secret_access_key": key.secret_key, "aws_security_token": key.token,
        "header_value": "vault.example.com", "region": "eu-west-1", "role": "web",
    }  # fmt: skip
    await login(node, signed_request(given))


@pytest.mark.parametrize(
    ("arns", "accepted"),
    [
        (f"arn:aws:iam::{ACCOUNT}:role/Web", True),
        (f"arn:aws:iam::{ACCOUNT}:role/shop/*", True),
        (f"arn:aws:iam::{ACCOUNT}:role/W*", False),  # its path is /shop/
        (f"arn:aws:iam::{ACCOUNT}:*", True),
        (f"arn:aws:iam::{OTHERS}:*", False),
    ],
)
async def test_iam_role_matches_by_name_or_path(amazon: Amazon, arns: str, accepted: bool) -> None:
    node = await node_with(amazon)
    await bind(node, bound_iam_principal_arn=arns)
    if accepted:
        found = await login(node, signed(amazon.keys["Web"]))
        await renew(node, found)
    else:
        assert "bound_iam_principal_arn" in await refused(node, signed(amazon.keys["Web"]))


async def test_same_role_name_in_another_account_is_distinct(amazon: Amazon) -> None:
    node, stranger = await node_with(amazon), signed(amazon.keys["another's Web"])
    await bind(node, bound_account_id=OTHERS)
    assert (await login(node, stranger))["metadata"]["account_id"] == OTHERS
    for arns in ("role/Web", "role/shop/*", "role/shop/Web"):
        await bind(node, "ours", bound_iam_principal_arn=f"arn:aws:iam::{ACCOUNT}:{arns}")
        await login(node, signed(amazon.keys["Web"]), "ours")
        await refused(node, stranger, "ours")
    theirs = f"arn:aws:iam::{OTHERS}:role/Web"
    with pytest.raises(InvalidArgument, match="account"):
        await bind(node, "theirs", bound_iam_principal_arn=theirs)
    account = {"sts_role": f"arn:aws:iam::{OTHERS}:role/shop/Look", "external_id": "x"}
    await node.ask("update", f"auth/aws/config/sts/{ACCOUNT}", account)
    with pytest.raises(InvalidArgument, match="not a role of this account"):
        await bind(node, "ours", bound_iam_principal_arn=f"arn:aws:iam::{ACCOUNT}:role/Web")
    await node.ask("delete", f"auth/aws/config/sts/{ACCOUNT}")
    await node.ask("update", f"auth/aws/config/sts/{OTHERS}", account)
    assert await node.ask("read", f"auth/aws/config/sts/{OTHERS}") == account
    await bind(node, "theirs", bound_iam_principal_arn=theirs)
    await bind(node, "paths", bound_iam_principal_arn=f"arn:aws:iam::{OTHERS}:role/shop/*")
    await login(node, stranger, "paths")
    both = [f"arn:aws:iam::{ACCOUNT}:role/shop/*", theirs]
    await bind(node, "theirs", bound_iam_principal_arn=both, resolve_aws_unique_ids=False)
    await login(node, stranger, "theirs")


async def test_only_get_caller_identity_for_this_server_is_forwarded(amazon: Amazon) -> None:
    node = await node_with(amazon, iam_server_id_header_value="vault.example.com")
    await bind(node, bound_account_id=ACCOUNT)
    key, ours = amazon.keys["ada"], {"X_Vault_AWS_IAM_Server_ID": "vault.example.com"}
    await login(node, signed(key, **ours))
    await login(node, signed(key, **ours, amz_sdk_invocation_id="1", amz_sdk_request="attempt=1; max=3"))
    await login(node, signed(key, f"127.0.0.1:{amazon.server.port}", **ours))
    assert "for this server" in await refused(node, signed(key))
    assert "for this server" in await refused(node, signed(key, X_Vault_AWS_IAM_Server_ID="other.example.com"))
    assert "other than STS" in await refused(node, signed(key, "sts.example.com", **ours))
    assert "other than STS" in await refused(node, signed(key, "iam.amazonaws.com", **ours))
    assert "not a plain GetCallerIdentity" in await refused(node, signed(key, body="Action=GetSessionToken", **ours))
    assert "not a plain GetCallerIdentity" in await refused(
        node, signed(key, body=f"{BODY}&Action=GetSessionToken", **ours)
    )
    assert "not allowed" in await refused(node, signed(key, **ours, X_Amz_Target="Other"))
    assert "not a plain GetCallerIdentity" in await refused(
        node, signed(key, body=f"{BODY}\r\n\r\nPOST / HTTP/1.1", **ours)
    )
    assert "not allowed" in await refused(node, signed(key, **ours, Range="bytes=0-1"))
    assert "Content-Length" in await refused(node, signed(key, **ours, Content_Length="7"))
    right = signed(key, **ours)
    for url in ("https://sts.amazonaws.com/?Action=GetSessionToken", "https://sts.amazonaws.com/other", "http://["):
        with pytest.raises(Unauthenticated):
            await login(node, right | {"iam_request_url": base64.b64encode(url.encode()).decode()})
    node.time = datetime.now(UTC).timestamp() + 901  # the request was signed by the real clock
    assert "too long ago" in await refused(node, right)
    with pytest.raises(InvalidArgument):
        await login(node, {"iam_http_request_method": "POST"})


@pytest.mark.slow  # moto takes seconds to load EC2
async def test_ec2_login_with_identity_document_and_nonce(amazon: Amazon, machine: Machine) -> None:
    node, aws = await node_with(amazon), DocumentSigner()
    await bind(node, auth_type="ec2", bound_account_id=ACCOUNT, bound_region=REGION, bound_ami_id=machine.image)
    mine = aws.document(machine.id, imageId=machine.image)
    assert "config/certificate" in await refused(node, mine)
    await node.ask("update", "auth/aws/config/certificate/eu", {"aws_public_cert": aws.pem})
    found = await login(node, mine)
    assert found["metadata"]["instance_id"] == machine.id
    nonce = found["metadata"]["nonce"]
    await login(node, {**mine, "nonce": nonce})
    await login(node, {**aws.message(machine.id, imageId=machine.image), "nonce": nonce})
    assert "another nonce" in await refused(node, mine), "whoever has read the document knows no nonce"
    assert "config/certificate" in await refused(node, DocumentSigner().document(machine.id))
    older = aws.document(machine.id, imageId=machine.image, pendingTime="2025-01-01T00:00:00Z")
    assert "older" in await refused(node, {**older, "nonce": nonce})
    assert "does not exist in EC2" in await refused(node, aws.document("i-0123456789abcdef0", imageId=machine.image))
    assert "bound_region" in await refused(node, aws.document(machine.id, region="us-east-1"))
    await renew(node, found)
    assert (await node.ask("read", f"auth/aws/identity-accesslist/{machine.id}"))["role"] == "web"
    await node.ask("delete", f"auth/aws/identity-accesslist/{machine.id}")
    with pytest.raises(FailedPrecondition, match="log in again"):
        await renew(node, found)
    once = [login(node, {**mine, "nonce": ""}) for _ in range(4)]
    assert sum(isinstance(one, dict) for one in await asyncio.gather(*once, return_exceptions=True)) == 1
    assert "reauthentication is disallowed" in await refused(node, {**mine, "nonce": ""})


@pytest.mark.slow
async def test_ec2_instance_is_inferred_from_session_name(amazon: Amazon, machine: Machine) -> None:
    node = await node_with(amazon)
    inferred = {"inferred_entity_type": "ec2_instance", "inferred_aws_region": REGION}
    profile, role = f"arn:aws:iam::{ACCOUNT}:instance-profile/*", f"arn:aws:iam::{ACCOUNT}:role/shop/*"
    await bind(node, **inferred, bound_iam_instance_profile_arn=profile, bound_iam_role_arn=role)
    found = await login(node, signed(amazon.keys["Web"]))
    assert found["metadata"]["instance_id"] == machine.id
    assert "not an EC2 instance" in await refused(node, signed(amazon.keys["ada"]))
    await bind(node, "any", **inferred, bound_ami_id=machine.image)
    await login(node, signed(amazon.keys["Web"]), "any")
    assert "belongs to account" in await refused(node, signed(amazon.keys["another's Web"]), "any")
    await bind(node, bound_ami_id="ami-other")
    assert "bound_ami_id" in await refused(node, signed(amazon.keys["Web"]))


async def test_invalid_config_is_rejected_and_keys_are_hidden(amazon: Amazon) -> None:
    node = await node_with(amazon)
    assert amazon.keys["holdfast"].secret_key not in repr(await node.ask("read", "auth/aws/config/client"))
    for role, field in (
        ({}, "bound_iam_principal_arn"),
        ({"bound_ami_id": "ami-1"}, "bound_ami_id"),
        ({"bound_iam_principal_arn": f"arn:aws:iam::{ACCOUNT}:user/nobody"}, "bound_iam_principal_arn"),
        ({"bound_account_id": ACCOUNT, "inferred_aws_region": REGION}, "inferred_entity_type"),
    ):
        with pytest.raises(InvalidArgument) as wrong:
            await bind(node, "other", **role)
        assert wrong.value.field == field
    for arn, problem in (("arn:aws:iam::*", "any AWS account"), ("ada", "can never match")):
        await bind(node, "other", bound_iam_principal_arn=arn)
        assert problem in str(await node.ask("read", "sys/diagnostics"))
    for config in ({"sts_endpoint": "ftp://sts.example.com"}, {"sts_region": "example.com/"}):
        with pytest.raises(InvalidArgument):
            await node.ask("update", "auth/aws/config/client", config)
