"""EC2 and inferred-instance logins: bindings, nonces, renewals and signing regions, with stubbed AWS lookups."""

from datetime import datetime
from types import SimpleNamespace
from typing import Any

import msgspec
import pytest
from botocore import exceptions
from cryptography import x509
from support.node.core_node import CoreNode

from holdfast.auth.aws import api, configuration, documents, instances, signed_request
from holdfast.auth.aws.engine import AwsMethod
from holdfast.auth.common.rejections import LoginRejected
from holdfast.proto.errors import (
    FailedPrecondition,
    InvalidArgument,
    NotFound,
    Unauthenticated,
    Unavailable,
    Unreachable,
)

ACCOUNT, REGION = "123456789012", "eu-west-1"
ARN = f"arn:aws:iam::{ACCOUNT}:"
EC2 = {"auth_type": "ec2", "bound_account_id": ACCOUNT}
INFERRED = {"inferred_entity_type": "ec2_instance", "inferred_aws_region": REGION, "bound_account_id": ACCOUNT}
SIGNED = dict.fromkeys(("iam_http_request_method", "iam_request_url", "iam_request_body", "iam_request_headers"), "x")
BINDINGS = {
    "bound_account_id": ACCOUNT, "bound_region": REGION, "bound_ami_id": "ami-1", "bound_vpc_id": "vpc-1",
    "bound_subnet_id": "subnet-1", "bound_ec2_instance_id": "i-1", "bound_iam_role_arn": f"{ARN}role/web",
    "bound_iam_instance_profile_arn": f"{ARN}instance-profile/web",
}  # fmt: skip


@pytest.fixture(autouse=True)
def aws(monkeypatch: pytest.MonkeyPatch) -> SimpleNamespace:
    """What AWS reports, which a test may change."""
    state = SimpleNamespace(
        instance=api.Instance("i-1", ACCOUNT, "ami-1", "vpc-1", "subnet-1", f"{ARN}instance-profile/web"),
        document=documents.Document("i-1", ACCOUNT, REGION, "ami-1", "2026-01-01T00:00:00Z"),
    )
    caller = signed_request.Principal(f"arn:aws:sts::{ACCOUNT}:assumed-role/web/i-1", "AROA1", ACCOUNT)
    monkeypatch.setattr(documents, "verify_document", lambda *_: state.document)
    monkeypatch.setattr(api, "instance", lambda *_: state.instance)
    monkeypatch.setattr(api, "role_of", lambda *_: f"{ARN}role/web")
    monkeypatch.setattr(signed_request, "read", lambda *_: "signed")
    monkeypatch.setattr(signed_request, "caller_identity", lambda *_: caller)
    return state


async def node_with(parameters: dict[str, Any], **tuning: str) -> CoreNode:
    node = await CoreNode(methods=[AwsMethod()]).bootstrap()
    await node.ask("update", "sys/auth/aws", {"type": "aws", "config": tuning})
    endpoints = dict.fromkeys(("endpoint", "iam_endpoint", "sts_endpoint"), "http://127.0.0.1:1")
    await node.ask("update", "auth/aws/config/client", {**endpoints, "access_key": "x", "secret_key": "x"})
    await change(node, **parameters)
    return node


async def change(node: CoreNode, **parameters: Any) -> None:
    await node.ask("update", "auth/aws/role/web", parameters)


async def login(node: CoreNode, *, iam: bool = False, nonce: str | None = "n") -> str:
    data = SIGNED if iam else {"pkcs7": "x", "nonce": nonce}
    return str((await node.auth("auth/aws/login", {"role": "web", **data}, token=""))["client_token"])


async def renew(node: CoreNode, token: str) -> None:
    await node.auth("auth/token/renew-self", token=token)


@pytest.mark.parametrize("iam", [False, True])
async def test_every_binding_is_checked_at_login_and_renewal(iam: bool) -> None:
    node = await node_with((INFERRED if iam else EC2) | BINDINGS)
    for name, value in BINDINGS.items():
        await change(node, **BINDINGS)
        token = await login(node, iam=iam)
        await renew(node, token)
        await change(node, **{name: f"{value}0"})
        with pytest.raises(Unauthenticated):
            await login(node, iam=iam)
        with pytest.raises(FailedPrecondition):
            await renew(node, token)


@pytest.mark.parametrize("name", ["bound_iam_role_arn", "bound_iam_instance_profile_arn"])
async def test_a_wildcard_does_not_match_an_instance_without_a_profile(aws: SimpleNamespace, name: str) -> None:
    node = await node_with({**EC2, name: "*"})
    await login(node)
    aws.instance = msgspec.structs.replace(aws.instance, profile="")
    with pytest.raises(Unauthenticated):
        await login(node)


async def test_a_token_without_an_instance_is_not_renewed_once_the_role_requires_one() -> None:
    node = await node_with({"bound_account_id": ACCOUNT})
    token = await login(node, iam=True)
    await change(node, **INFERRED, bound_vpc_id="vpc-other")
    with pytest.raises(FailedPrecondition):
        await renew(node, token)


async def test_disallowing_reauthentication_applies_to_instances_that_have_logged_in() -> None:
    node = await node_with(EC2)
    await login(node)
    await change(node, disallow_reauthentication=True)
    with pytest.raises(Unauthenticated):
        await login(node)


async def test_a_lost_nonce_is_accepted_only_after_a_restart_and_if_the_role_allows_it(aws: SimpleNamespace) -> None:
    node = await node_with({**EC2, "allow_instance_migration": True})
    await login(node)
    for nonce in ("other", "", None):
        with pytest.raises(Unauthenticated):
            await login(node, nonce=nonce)
    aws.document = msgspec.structs.replace(aws.document, pending_time="2026-01-02T00:00:00Z")
    await change(node, allow_instance_migration=False)
    with pytest.raises(Unauthenticated):
        await login(node, nonce="other")
    await change(node, allow_instance_migration=True)
    await login(node, nonce="other")
    with pytest.raises(Unauthenticated):
        await login(node)


async def test_a_renewal_extends_the_entry_that_protects_the_nonce() -> None:
    node = await node_with({**EC2, "token_period": "1h"}, max_lease_ttl="1h")
    token, first = await login(node), await node.ask("read", "auth/aws/identity-accesslist/i-1")
    node.time += 3000
    await renew(node, token)
    second = await node.ask("read", "auth/aws/identity-accesslist/i-1")
    extension = datetime.fromisoformat(second["expiration_time"]) - datetime.fromisoformat(first["expiration_time"])
    assert extension.total_seconds() == pytest.approx(3000, abs=2)


async def test_a_mistyped_tag_is_not_accepted_into_the_deny_list(aws: SimpleNamespace) -> None:
    node = await node_with({**EC2, "role_tag": "holdfast"})
    tags = [(await node.ask("update", "auth/aws/role/web/tag"))["tag_value"] for _ in range(400)]
    assert not any("//" in tag for tag in tags)
    aws.instance = msgspec.structs.replace(aws.instance, tags={"holdfast": tags[0]})
    token = await login(node)
    with pytest.raises(InvalidArgument, match="signature"):
        await node.ask("update", f"auth/aws/roletag-denylist/{tags[0].removesuffix('=')}")
    await node.ask("update", f"auth/aws/roletag-denylist/{tags[0]}")
    with pytest.raises(FailedPrecondition):
        await renew(node, token)


async def test_iam_outage_does_not_hide_a_removed_role_tag(
    aws: SimpleNamespace, monkeypatch: pytest.MonkeyPatch
) -> None:
    def fail(*_: Any) -> str:
        raise Unreachable("iam cannot be reached")

    node = await node_with({**EC2, "role_tag": "holdfast", "bound_iam_role_arn": f"{ARN}role/web"})
    tag = (await node.ask("update", "auth/aws/role/web/tag"))["tag_value"]
    aws.instance = msgspec.structs.replace(aws.instance, tags={"holdfast": tag})
    token = await login(node)
    monkeypatch.setattr(api, "role_of", fail)
    await renew(node, token)
    aws.instance = msgspec.structs.replace(aws.instance, tags={})
    with pytest.raises(FailedPrecondition):
        await renew(node, token)


@pytest.mark.parametrize(
    "binding",
    [
        {"bound_ami_id": "ami-*"},
        {"bound_iam_role_arn": "arn:aws:iam::*:role/web"},
        {"bound_iam_role_arn": f"{ARN}role/*-web"},
        {"bound_region": "us-east-1"},
    ],
)
async def test_a_binding_that_cannot_match_is_diagnosed_or_forbidden(
    monkeypatch: pytest.MonkeyPatch, binding: dict[str, str]
) -> None:
    node = await node_with(INFERRED | binding)
    findings = (await node.ask("read", "sys/diagnostics"))["findings"]
    assert sum(finding["path"] == "auth/aws/role/web" for finding in findings) == 2  # the binding and the inference
    with pytest.raises(Unauthenticated):
        await login(node, iam=True)
    monkeypatch.setenv("_HOLDFAST_FORBID_INSECURE", "1")
    with pytest.raises(InvalidArgument, match="can never match"):
        await change(node, **binding)


async def test_tidy_removes_only_entries_that_expired_before_the_safety_buffer() -> None:
    node = await node_with(EC2, max_lease_ttl="1h")
    await login(node)
    node.time += 7200
    await node.ask("update", "auth/aws/tidy/identity-accesslist")
    await node.ask("read", "auth/aws/identity-accesslist/i-1")
    await node.ask("update", "auth/aws/tidy/identity-whitelist", {"safety_buffer": 60})
    with pytest.raises(NotFound):
        await node.ask("read", "auth/aws/identity-accesslist/i-1")


async def test_periodic_tidy_serves_every_mount(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(instances, "SWEPT_AT_ONCE", 1)
    node = await node_with(EC2, max_lease_ttl="1h")
    await login(node)
    await node.ask("update", "sys/auth/other", {"type": "aws", "config": {"max_lease_ttl": "1h"}})
    client = {"endpoint": "http://127.0.0.1:1", "access_key": "x", "secret_key": "x"}
    await node.ask("update", "auth/other/config/client", client)
    await node.ask("update", "auth/other/role/web", EC2)
    await node.auth("auth/other/login", {"role": "web", "pkcs7": "x"}, token="")
    node.time += 7200
    work = node.periodic_work(AwsMethod())
    while await work.step():
        pass
    for mount in ("aws", "other"):
        with pytest.raises(NotFound):
            await node.ask("read", f"auth/{mount}/identity-accesslist/i-1")


@pytest.mark.parametrize(
    ("code", "error"), [("Throttling", Unavailable), ("InvalidInstanceID.NotFound", LoginRejected)]
)
def test_throttling_is_an_outage_and_not_a_missing_instance(
    monkeypatch: pytest.MonkeyPatch, code: str, error: type[Exception]
) -> None:
    def fail(_: object) -> None:
        raise exceptions.ClientError({"Error": {"Code": code}, "ResponseMetadata": {"HTTPStatusCode": 400}}, "Get")

    monkeypatch.setattr(api, "_client", lambda _: (None, exceptions))
    with pytest.raises(error):
        api._call_aws(api.Access("iam", "http://127.0.0.1:1", "x", "x", REGION), fail, "not found")


@pytest.mark.parametrize(
    ("settings", "sts", "iam"),
    [
        ({"sts_region": "eu-west-1"}, "eu-west-1", "us-east-1"),
        ({"sts_endpoint": "https://sts.amazonaws.com"}, "us-east-1", "us-east-1"),
        ({"sts_endpoint": "https://sts.cn-northwest-1.amazonaws.com.cn"}, "cn-northwest-1", "cn-north-1"),
        ({"sts_region": "us-gov-east-1"}, "us-gov-east-1", "us-gov-west-1"),
    ],
)
def test_sts_and_iam_have_their_own_signing_regions(settings: dict[str, Any], sts: str, iam: str) -> None:
    client = configuration.Client(iam_endpoint="http://127.0.0.1:1", access_key="x", secret_key="x", **settings)
    assert (client.signing_region(), client.access("iam").region) == (sts, iam)


@pytest.mark.mode_difference("EC2 identity documents")
async def test_only_vault_mode_trusts_the_built_in_certificates(
    aws: SimpleNamespace, monkeypatch: pytest.MonkeyPatch, applies: bool
) -> None:
    trusted = list[str]()
    monkeypatch.setattr(documents, "verify_document", lambda _, pems: trusted.extend(pems) or aws.document)
    node = await node_with(EC2)
    await login(node)
    subjects = [x509.load_pem_x509_certificate(pem.encode()).subject.rfc4514_string() for pem in trusted]
    assert len(subjects) == (41 if applies else 0)
    assert all("O=Amazon" in subject and "Root CA" not in subject for subject in subjects)


async def attach_tag(node: CoreNode, aws: SimpleNamespace, **parameters: Any) -> str:
    value = (await node.ask("update", "auth/aws/role/web/tag", parameters))["tag_value"]
    aws.instance = msgspec.structs.replace(aws.instance, tags={"access": value})
    return str(value)


@pytest.mark.parametrize("role_tag", ["access", ""])
async def test_the_tag_of_the_login_still_restricts_renewals(aws: SimpleNamespace, role_tag: str) -> None:
    node = await node_with({**EC2, "role_tag": "access"})
    first = await attach_tag(node, aws, max_ttl=100)
    token = await login(node)
    await attach_tag(node, aws)
    await change(node, role_tag=role_tag)
    assert (await node.auth("auth/token/renew-self", {"increment": 9999}, token=token))["lease_duration"] <= 100
    await node.ask("update", f"auth/aws/roletag-denylist/{first}")
    with pytest.raises(FailedPrecondition):
        await renew(node, token)
