"""The AWS engine's TTL limits, renewals, retries and handling of IAM's eventual consistency, with a scripted AWS."""

import contextlib
from collections import defaultdict
from types import SimpleNamespace
from typing import Any

import pytest
from botocore.exceptions import ClientError
from support.core_node import CoreNode
from support.feature_levels import set_level
from support.node.engines import mounted_node

from holdfast.core.plugin import FeatureLevel
from holdfast.engines.aws import AwsEngine, client
from holdfast.proto.errors import FailedPrecondition, InvalidArgument, Overloaded, Unavailable

ENDPOINT = "http://127.0.0.1:1"
WRITTEN = {
    "config/root": {
        "access_key": "first", "secret_key": "x", "region": "eu-west-1", "iam_endpoint": ENDPOINT,
        "sts_endpoint": ENDPOINT,
    },
    "roles/user": {"credential_type": "iam_user", "policy_arns": "arn:aws:iam::aws:policy/p"},
    "roles/guest": {"credential_type": "federation_token", "policy_arns": "arn:aws:iam::aws:policy/p"},
}  # fmt: skip
_KEY = {"AccessKeyId": "second", "SecretAccessKey": "y", "SessionToken": "z"}
_RESPONSE = {
    "AccessKey": _KEY, "Credentials": _KEY, "AccessKeyMetadata": [_KEY], "Groups": [], "PolicyNames": [],
    "AttachedPolicies": [{"PolicyArn": "p"}], "AssumedRoleUser": {"Arn": "a"},
}  # fmt: skip


class ScriptedAws:
    """calls: the successful calls of each operation. errors: the error codes that its next calls return."""

    def __init__(self) -> None:
        self.calls = defaultdict[str, list[SimpleNamespace]](list)
        self.errors = defaultdict[str, list[str]](list)

    def call(self, service: Any, operation: str, **arguments: Any) -> Any:
        if self.errors[operation]:
            raise client._translate_error(self.errors[operation].pop())
        key_id = service._get_credentials().access_key
        self.calls[operation].append(SimpleNamespace(region=service.meta.region_name, key_id=key_id, **arguments))
        return _RESPONSE


@pytest.fixture
def aws(monkeypatch: pytest.MonkeyPatch) -> ScriptedAws:
    scripted = ScriptedAws()
    monkeypatch.setenv("AWS_EC2_METADATA_DISABLED", "true")
    monkeypatch.setattr(client, "_send", scripted.call)
    monkeypatch.setattr(client, "_PAUSE_S", 0)
    monkeypatch.setattr(client, "_BACKOFF_S_MAX", 0)
    return scripted


async def started() -> CoreNode:
    return await mounted_node(AwsEngine(), WRITTEN)


async def create_and_revoke(rig: CoreNode) -> None:
    lease_id = (await rig.respond("read", "aws/creds/user")).lease_id
    await rig.ask("update", "sys/leases/revoke", {"lease_id": lease_id, "sync": True})


async def test_the_mount_limits_sts_credentials_and_the_caller_does_not_name_a_federated_user(aws: ScriptedAws) -> None:
    rig = await started()
    await rig.ask("update", "sys/mounts/aws/tune", {"max_lease_ttl": "1h"})
    response = await rig.respond("update", "aws/sts/guest", {"ttl": "12h", "role_session_name": "chosen"})
    [call] = aws.calls["get_federation_token"]
    assert call.DurationSeconds == response.lease_duration_s == response.data["ttl"] == 3600
    assert (call.Name[:6], call.region) == ("vault-", "eu-west-1")
    await rig.ask("update", "sys/mounts/aws/tune", {"max_lease_ttl": "10m"})
    with pytest.raises(InvalidArgument, match="max_lease_ttl"):
        await rig.ask("update", "aws/sts/guest")


async def test_a_new_user_that_has_not_propagated_is_completed(aws: ScriptedAws) -> None:
    aws.errors.update(attach_user_policy=["NoSuchEntity"] * 2, create_access_key=["NoSuchEntity"])
    await (await started()).ask("read", "aws/creds/user")
    assert [call.region for call in aws.calls["attach_user_policy"]] == ["us-east-1"]


@pytest.mark.parametrize(("level", "deleted"), [(FeatureLevel.V0_3, 1), (FeatureLevel.V0_2, 0)])
async def test_a_user_that_has_not_propagated_is_deleted_later(
    aws: ScriptedAws, level: FeatureLevel, deleted: int
) -> None:
    """An older leader could not process the index entry, so a mixed cluster does not write it."""
    rig, aws.errors["delete_user"] = await started(), ["NoSuchEntity"] * 2
    await set_level(rig, level)
    await create_and_revoke(rig)
    await rig.jobs.run_periodic(70)
    await rig.jobs.run_periodic(550)
    assert len(aws.calls["delete_user"]) == deleted


async def test_a_rejected_step_does_not_stop_a_revocation(aws: ScriptedAws) -> None:
    aws.errors["delete_access_key"] = ["AccessDenied"] * 10
    with pytest.raises(FailedPrecondition):
        await create_and_revoke(await started())
    assert aws.calls["detach_user_policy"]


async def test_the_previous_root_key_is_used_while_the_new_key_propagates(aws: ScriptedAws) -> None:
    rig = await started()
    await rig.ask("update", "aws/config/rotate-root")
    await rig.ask("read", "aws/creds/user")
    rig.jobs.advance(30)
    await rig.jobs.run_periodic()
    await rig.ask("read", "aws/creds/user")
    assert [call.key_id for call in aws.calls["create_user"]] == ["first", "second"]
    assert [(call.key_id, call.AccessKeyId) for call in aws.calls["delete_access_key"]] == [("second", "first")]


@pytest.mark.vault_mode(False)
@pytest.mark.usefixtures("aws")
async def test_a_renewal_checks_the_role_and_the_lease_configuration_again() -> None:
    rig = await started()
    renewal = {"lease_id": (await rig.respond("read", "aws/creds/user")).lease_id, "increment": "2h"}
    await rig.ask("update", "aws/config/lease", {"lease": "5m", "lease_max": "10m"})
    assert 590 < (await rig.respond("update", "sys/leases/renew", renewal)).lease_duration_s <= 600
    await rig.ask("delete", "aws/roles/user")
    with pytest.raises(FailedPrecondition, match="role has been deleted"):
        await rig.ask("update", "sys/leases/renew", renewal)
    await rig.ask("update", "sys/config/vault-mode", {"enabled": True})
    assert (await rig.respond("update", "sys/leases/renew", renewal)).lease_duration_s > 0


@pytest.mark.mode_difference("AWS roles written with `arn`")
async def test_a_role_written_with_arn_has_one_path_only_in_vault_mode(aws: ScriptedAws, vault_mode: bool) -> None:
    rig = await started()
    await rig.ask("update", "aws/roles/old", {"arn": "arn:aws:iam::123456789012:role/a"})
    await rig.respond("read", "aws/sts/old")
    with pytest.raises(InvalidArgument, match="only at sts/") if vault_mode else contextlib.nullcontext():
        await rig.respond("read", "aws/creds/old")
    assert len(aws.calls["assume_role"]) == (1 if vault_mode else 2)


async def retrying(max_retries: int = -1, *, vault_mode: bool = True) -> CoreNode:
    rig = await started()
    await rig.ask("update", "sys/config/vault-mode", {"enabled": vault_mode})
    await rig.ask("update", "aws/config/root", {"max_retries": max_retries})
    return rig


@pytest.mark.mode_difference("AWS calls")
@pytest.mark.parametrize(("max_retries", "limit"), [(-1, 3), (0, 0), (5, 5)])
async def test_max_retries_limits_the_retries_in_vault_mode(
    aws: ScriptedAws, max_retries: int, vault_mode: bool, limit: int
) -> None:
    retries = limit if vault_mode else 0
    rig = await retrying(max_retries, vault_mode=vault_mode)
    for path, operation, code, error in (
        ("aws/creds/user", "create_user", "Throttling", Overloaded),
        ("aws/sts/guest", "get_federation_token", "Throttling", Overloaded),
        ("aws/sts/guest", "get_federation_token", "ServiceFailure", Unavailable),
    ):
        aws.errors[operation] = [code] * retries
        await rig.ask("read", path)
        aws.errors[operation] = [code] * (retries + 1)
        with pytest.raises(error):
            await rig.ask("read", path)
        assert not aws.errors[operation]


@pytest.mark.parametrize("operation", ["create_user", "create_access_key"])
async def test_a_creation_is_revoked_and_not_repeated_after_a_server_error(aws: ScriptedAws, operation: str) -> None:
    rig = await retrying()
    aws.errors[operation] = ["ServiceFailure"]
    with pytest.raises(Unavailable):
        await rig.ask("read", "aws/creds/user")
    aws.errors["delete_user"] = ["Throttling"]
    await rig.ask("update", "sys/leases/revoke-prefix/aws", {"sync": True})
    assert aws.calls["delete_user"]
    assert not aws.calls["create_access_key"]


@pytest.mark.parametrize(
    ("path", "data"),
    [("aws/config/rotate-root", {}), ("aws/static-roles/app", {"username": "app", "rotation_period": "1h"})],
)
@pytest.mark.parametrize(
    ("code", "vault_mode", "error"),
    [("Throttling", True, None), ("Throttling", False, Overloaded), ("ServiceFailure", True, Unavailable)],
)
async def test_a_rotation_never_repeats_a_key_creation_with_an_unknown_outcome(
    aws: ScriptedAws, path: str, data: dict[str, str], code: str, vault_mode: bool, error: type[Exception] | None
) -> None:
    rig = await retrying(vault_mode=vault_mode)
    aws.errors.update(create_access_key=[code], get_user=["AccessDenied"])
    with pytest.raises(error) if error else contextlib.nullcontext():
        await rig.ask("update", path, data)
    assert len(aws.calls["create_access_key"]) == (0 if error else 1)
    assert (await rig.ask("read", "aws/config/root"))["max_retries"] == -1


async def test_no_retry_outlasts_the_deadline(aws: ScriptedAws, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(client, "_THROTTLED_BACKOFF_S", 20)
    monkeypatch.setattr(client, "_BACKOFF_S_MAX", 20)
    rig, aws.errors["create_user"] = await retrying(), ["Throttling"]
    with pytest.raises(Overloaded):
        await rig.ask("read", "aws/creds/user")


def test_a_server_error_without_a_known_code_has_an_unknown_outcome() -> None:
    def create_user() -> None:
        raise ClientError({"Error": {"Code": "502"}, "ResponseMetadata": {"HTTPStatusCode": 502}}, "CreateUser")

    with pytest.raises(Unavailable):
        client._send(SimpleNamespace(create_user=create_user), "create_user")
