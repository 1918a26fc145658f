"""The AWS engine's TTL limits, renewals and handling of IAM's eventual consistency, with a scripted AWS."""

import contextlib
from collections import defaultdict
from types import SimpleNamespace
from typing import Any

import pytest
from support.feature_levels import set_level
from support.mounted_rig import MountedRig

from holdfast.core.plugin import FeatureLevel
from holdfast.engines.aws import AwsEngine, client
from holdfast.proto.errors import FailedPrecondition, InvalidArgument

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
    monkeypatch.setattr(client, "_call", scripted.call)
    monkeypatch.setattr(client, "_PAUSE_S", 0)
    return scripted


async def started() -> MountedRig:
    return await MountedRig(AwsEngine()).begin(WRITTEN)


async def create_and_revoke(rig: MountedRig) -> None:
    lease_id = (await rig.whole("read", "aws/creds/user")).lease_id
    await rig.ask("update", "sys/leases/revoke", {"lease_id": lease_id, "sync": True})


async def test_the_mount_limits_sts_credentials_and_the_caller_does_not_name_a_federated_user(aws: ScriptedAws) -> None:
    rig = await started()
    await rig.ask("update", "sys/mounts/aws/tune", {"max_lease_ttl": "1h"})
    response = await rig.whole("update", "aws/sts/guest", {"ttl": "12h", "role_session_name": "chosen"})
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
    await set_level(rig.node, level)
    await create_and_revoke(rig)
    rig.advance(620)
    await rig.work()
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
    rig.advance(30)
    await rig.work()
    await rig.ask("read", "aws/creds/user")
    assert [call.key_id for call in aws.calls["create_user"]] == ["first", "second"]
    assert [(call.key_id, call.AccessKeyId) for call in aws.calls["delete_access_key"]] == [("second", "first")]


@pytest.mark.usefixtures("aws")
async def test_a_renewal_checks_the_role_and_the_lease_configuration_again() -> None:
    rig = await started()
    renewal = {"lease_id": (await rig.whole("read", "aws/creds/user")).lease_id, "increment": "2h"}
    await rig.ask("update", "aws/config/lease", {"lease": "5m", "lease_max": "10m"})
    assert 590 < (await rig.whole("update", "sys/leases/renew", renewal)).lease_duration_s <= 600
    await rig.ask("delete", "aws/roles/user")
    with pytest.raises(FailedPrecondition, match="role has been deleted"):
        await rig.ask("update", "sys/leases/renew", renewal)
    await rig.ask("update", "sys/config/vault-mode", {"enabled": True})
    assert (await rig.whole("update", "sys/leases/renew", renewal)).lease_duration_s > 0


@pytest.mark.parametrize("enabled", [False, True])
async def test_a_role_written_with_arn_has_one_path_only_in_vault_mode(aws: ScriptedAws, enabled: bool) -> None:
    rig = await started()
    await rig.ask("update", "sys/config/vault-mode", {"enabled": enabled})
    await rig.ask("update", "aws/roles/old", {"arn": "arn:aws:iam::123456789012:role/a"})
    await rig.whole("read", "aws/sts/old")
    with pytest.raises(InvalidArgument, match="only at sts/") if enabled else contextlib.nullcontext():
        await rig.whole("read", "aws/creds/old")
    assert len(aws.calls["assume_role"]) == (1 if enabled else 2)
