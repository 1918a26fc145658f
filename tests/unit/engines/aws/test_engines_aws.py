"""The AWS engine's TTL limits, renewals, retries and handling of IAM's eventual consistency."""

import contextlib
from collections.abc import Iterator
from datetime import datetime
from types import SimpleNamespace

import pytest
from botocore.exceptions import ClientError
from support.fakes.aws_cloud import AwsCloud, aws_cloud
from support.node.core_node import CoreNode
from support.node.engines import mounted_node
from support.node.removals import remove_holder

from holdfast.engines.aws import AwsEngine, client
from holdfast.proto.errors import FailedPrecondition, InvalidArgument, Overloaded, Unavailable

pytestmark = pytest.mark.loopback_only

ROLES = {
    "roles/user": {"credential_type": "iam_user", "policy_arns": "arn:aws:iam::aws:policy/p"},
    "roles/guest": {"credential_type": "federation_token", "policy_arns": "arn:aws:iam::aws:policy/p"},
}


@pytest.fixture
def aws(monkeypatch: pytest.MonkeyPatch) -> Iterator[AwsCloud]:
    monkeypatch.setattr(client, "_PAUSE_S", 0)
    monkeypatch.setattr(client, "_BACKOFF_S_MAX", 0)
    with aws_cloud() as cloud:
        cloud.add_user("app")
        cloud.add_role("a")
        yield cloud


async def started(aws: AwsCloud) -> CoreNode:
    config = {**aws.config(), "region": "eu-west-1", "sts_region": ""}
    node = await mounted_node(AwsEngine(), {"config/root": config, **ROLES})
    aws.clock = lambda: node.time
    return node


async def create_and_revoke(rig: CoreNode) -> None:
    lease_id = (await rig.respond("read", "aws/creds/user")).lease_id
    await rig.ask("update", "sys/leases/revoke", {"lease_id": lease_id, "sync": True})


async def test_the_mount_limits_sts_credentials_and_the_caller_does_not_name_a_federated_user(aws: AwsCloud) -> None:
    rig = await started(aws)
    await rig.ask("update", "sys/mounts/aws/tune", {"max_lease_ttl": "1h"})
    response = await rig.respond("update", "aws/sts/guest", {"ttl": "12h", "role_session_name": "chosen"})
    [call] = aws.calls["GetFederationToken"]
    assert call["DurationSeconds"] == response.lease_duration_s == response.data["ttl"] == 3600
    assert (call["Name"][:6], call["region"]) == ("vault-", "eu-west-1")
    await rig.ask("update", "sys/mounts/aws/tune", {"max_lease_ttl": "10m"})
    with pytest.raises(InvalidArgument, match="max_lease_ttl"):
        await rig.ask("update", "aws/sts/guest")


async def test_removal_lists_sts_credentials_with_their_expiry_but_no_iam_user(aws: AwsCloud) -> None:
    assert await remove_holder(await started(aws), "read", "aws/creds/user") == []
    node = await started(aws)
    (remnant,) = await remove_holder(node, "update", "aws/sts/guest", {"ttl": "12h"})
    assert remnant["path"] == "aws/sts/guest"
    lifetime = datetime.fromisoformat(remnant["expire_time"]) - node.runtime.now()
    assert lifetime.total_seconds() == pytest.approx(12 * 3600, abs=60)


async def test_a_new_user_that_has_not_propagated_is_completed(aws: AwsCloud) -> None:
    aws.errors.update(AttachUserPolicy=["NoSuchEntity"] * 2, CreateAccessKey=["NoSuchEntity"])
    await (await started(aws)).ask("read", "aws/creds/user")
    assert [call["region"] for call in aws.calls["AttachUserPolicy"]] == ["us-east-1"]


async def test_a_user_that_has_not_propagated_is_deleted_later(aws: AwsCloud) -> None:
    rig, aws.errors["DeleteUser"] = await started(aws), ["NoSuchEntity"] * 2
    await create_and_revoke(rig)
    await rig.jobs.run_periodic(70)
    await rig.jobs.run_periodic(550)
    assert len(aws.calls["DeleteUser"]) == 1


async def test_a_rejected_step_does_not_stop_a_revocation(aws: AwsCloud) -> None:
    aws.errors["DeleteAccessKey"] = ["AccessDenied"] * 10
    with pytest.raises(FailedPrecondition):
        await create_and_revoke(await started(aws))
    assert aws.calls["DetachUserPolicy"]


async def test_the_previous_root_key_is_used_while_the_new_key_propagates(aws: AwsCloud) -> None:
    rig = await started(aws)
    first = aws.config()["access_key"]
    second = (await rig.ask("update", "aws/config/rotate-root"))["access_key"]
    await rig.ask("read", "aws/creds/user")
    rig.jobs.advance(30)
    await rig.jobs.run_periodic()
    await rig.ask("read", "aws/creds/user")
    assert [call["key_id"] for call in aws.calls["CreateUser"]] == [first, second]
    assert [(call["key_id"], call["AccessKeyId"]) for call in aws.calls["DeleteAccessKey"]] == [(second, first)]


async def test_a_renewal_checks_the_role_and_the_lease_configuration_again(aws: AwsCloud) -> None:
    rig = await started(aws)
    renewal = {"lease_id": (await rig.respond("read", "aws/creds/user")).lease_id, "increment": "2h"}
    await rig.ask("update", "aws/config/lease", {"lease": "5m", "lease_max": "10m"})
    assert 590 < (await rig.respond("update", "sys/leases/renew", renewal)).lease_duration_s <= 600
    await rig.ask("delete", "aws/roles/user")
    with pytest.raises(FailedPrecondition, match="role has been deleted"):
        await rig.ask("update", "sys/leases/renew", renewal)


@pytest.mark.vault_mode(False)
async def test_a_role_written_with_arn_has_one_path(aws: AwsCloud) -> None:
    rig = await started(aws)
    await rig.ask("update", "aws/roles/old", {"arn": "arn:aws:iam::123456789012:role/a"})
    await rig.respond("read", "aws/sts/old")
    with pytest.raises(InvalidArgument, match="only at sts/"):
        await rig.respond("read", "aws/creds/old")
    assert len(aws.calls["AssumeRole"]) == 1


async def retrying(aws: AwsCloud, max_retries: int = -1) -> CoreNode:
    rig = await started(aws)
    await rig.ask("update", "aws/config/root", {"max_retries": max_retries})
    return rig


@pytest.mark.vault_mode(False)
@pytest.mark.parametrize(("max_retries", "retries"), [(-1, 3), (0, 0), (5, 5)])
async def test_max_retries_limits_the_retries(aws: AwsCloud, max_retries: int, retries: int) -> None:
    rig = await retrying(aws, max_retries)
    for path, operation, code, error in (
        ("aws/creds/user", "CreateUser", "Throttling", Overloaded),
        ("aws/sts/guest", "GetFederationToken", "Throttling", Overloaded),
        ("aws/sts/guest", "GetFederationToken", "ServiceFailure", Unavailable),
    ):
        aws.errors[operation] = [code] * retries
        await rig.ask("read", path)
        aws.errors[operation] = [code] * (retries + 1)
        with pytest.raises(error):
            await rig.ask("read", path)
        assert not aws.errors[operation]


@pytest.mark.parametrize("operation", ["CreateUser", "CreateAccessKey"])
async def test_a_creation_is_revoked_and_not_repeated_after_a_server_error(aws: AwsCloud, operation: str) -> None:
    rig = await retrying(aws)
    aws.lost_responses[operation] = 1
    with pytest.raises(Unavailable):
        await rig.ask("read", "aws/creds/user")
    aws.errors["DeleteUser"] = ["Throttling"]
    await rig.ask("update", "sys/leases/revoke-prefix/aws", {"sync": True})
    assert aws.users.keys() == {"engine", "app"}
    assert len(aws.calls[operation]) == 1


@pytest.mark.parametrize(
    ("path", "data"),
    [("aws/config/rotate-root", {}), ("aws/static-roles/app", {"username": "app", "rotation_period": "1h"})],
)
@pytest.mark.parametrize(("code", "error"), [("Throttling", None), ("ServiceFailure", Unavailable)])
async def test_a_rotation_never_repeats_a_key_creation_with_an_unknown_outcome(
    aws: AwsCloud, path: str, data: dict[str, str], code: str, error: type[Exception] | None
) -> None:
    rig = await retrying(aws)
    aws.errors.update(CreateAccessKey=[code], GetUser=["AccessDenied"])
    with pytest.raises(error) if error else contextlib.nullcontext():
        await rig.ask("update", path, data)
    assert len(aws.calls["CreateAccessKey"]) == (0 if error else 1)
    assert (await rig.ask("read", "aws/config/root"))["max_retries"] == -1


async def test_no_retry_outlasts_the_deadline(aws: AwsCloud, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(client, "_THROTTLED_BACKOFF_S", 20)
    monkeypatch.setattr(client, "_BACKOFF_S_MAX", 20)
    rig, aws.errors["CreateUser"] = await retrying(aws), ["Throttling"]
    with pytest.raises(Overloaded):
        await rig.ask("read", "aws/creds/user")


def test_a_server_error_without_a_known_code_has_an_unknown_outcome() -> None:
    def create_user() -> None:
        raise ClientError({"Error": {"Code": "502"}, "ResponseMetadata": {"HTTPStatusCode": 502}}, "CreateUser")

    with pytest.raises(Unavailable):
        client._send(SimpleNamespace(create_user=create_user), "create_user")
