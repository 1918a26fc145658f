"""The AWS engine deletes its users completely, and in the account that has them."""

from collections.abc import Iterator
from contextlib import nullcontext

import pytest
from support.fakes.aws_cloud import AwsCloud, aws_cloud
from support.fakes.aws_cloud.iam import ATTACHMENTS
from support.node.core_node import CoreNode
from support.node.engines import mounted_node
from support.node.legacy_obligations import legacy_obligations
from support.node.obligations import listed_objects, work_for

from holdfast.engines.aws import AwsEngine
from holdfast.engines.aws.client import AwsClient
from holdfast.proto.errors import FailedPrecondition

pytestmark = pytest.mark.loopback_only

ROLE = {"credential_type": "iam_user", "policy_arns": "arn:aws:iam::aws:policy/ReadOnlyAccess"}


@pytest.fixture
def cloud() -> Iterator[AwsCloud]:
    with aws_cloud() as cloud:
        yield cloud


async def issue_user(cloud: AwsCloud) -> tuple[CoreNode, str]:
    node = await mounted_node(AwsEngine(), {"config/root": cloud.config(), "roles/user": ROLE})
    cloud.clock = lambda: node.time
    await node.ask("read", "aws/creds/user")
    return node, list(cloud.users)[-1]


async def revoke(node: CoreNode) -> None:
    await node.ask("update", "sys/leases/revoke-prefix/aws", {"sync": True})


async def test_user_is_deleted_with_every_kind_of_attachment(cloud: AwsCloud) -> None:
    node, user = await issue_user(cloud)
    for kind in {"password", *ATTACHMENTS} - {"keys"}:
        cloud.users[user].attachments[kind] += ["A" * 24, "B" * 24]
    cloud.users[user].attachments["mfa_devices"].append("arn:aws:iam::123456789012:mfa/phone")
    cloud.page_size = 1
    await revoke(node)
    assert user not in cloud.users
    assert len(cloud.calls["DeleteVirtualMFADevice"]) == 1


async def test_only_the_permissions_for_existing_attachments_are_needed(cloud: AwsCloud) -> None:
    node, user = await issue_user(cloud)
    cloud.users[user].attachments["password"].append("x")
    cloud.failing.update(DeleteLoginProfile="AccessDenied", ListSSHPublicKeys="AccessDenied")
    with pytest.raises(FailedPrecondition, match="AccessDenied"):
        await revoke(node)
    del cloud.failing["DeleteLoginProfile"]
    await revoke(node)
    assert user not in cloud.users


@pytest.mark.parametrize("is_legacy", [True, False])
async def test_user_that_appears_after_the_unmount_is_deleted(cloud: AwsCloud, is_legacy: bool) -> None:
    node, user = await issue_user(cloud)
    cloud.users[user].visible_at = node.time + 200
    with legacy_obligations() if is_legacy else nullcontext():
        await revoke(node)
        await work_for(node, 1)
    await node.ask("delete", "sys/mounts/aws")
    assert await listed_objects(node, "pending") == [f"the IAM user {user}"]
    await work_for(node, 3)
    assert user not in cloud.users
    assert await listed_objects(node, "pending") == []


async def test_missing_user_counts_as_deleted_only_in_its_own_account(
    cloud: AwsCloud, monkeypatch: pytest.MonkeyPatch
) -> None:
    node, user = await issue_user(cloud)
    cloud.delete_user(user)
    cloud.add_key("engine")
    await node.ask("update", "aws/config/root", cloud.config())
    with monkeypatch.context() as patch:
        patch.setattr(AwsClient, "account_id", lambda *_: "999999999999")
        with pytest.raises(FailedPrecondition, match="another server or account"):
            await revoke(node)
    await revoke(node)


async def test_replaced_root_key_is_listed_if_other_credentials_are_written(cloud: AwsCloud) -> None:
    node, user = await issue_user(cloud)
    replaced = cloud.config()["access_key"]
    await node.ask("update", "aws/config/rotate-root")
    await node.ask("update", "aws/config/root", cloud.config(user))
    await work_for(node, 1)
    assert await listed_objects(node, "left_in_place") == [f"the access key {replaced}"]


async def test_static_roles_key_that_has_not_propagated_is_deleted_later_and_its_user_stays(cloud: AwsCloud) -> None:
    cloud.add_user("app")
    role = {"username": "app", "rotation_period": "1h"}
    node = await mounted_node(AwsEngine(), {"config/root": cloud.config(), "static-roles/app": role})
    cloud.errors["DeleteAccessKey"] = ["NoSuchEntity"]
    await node.ask("delete", "aws/static-roles/app")
    await work_for(node, 1)
    assert cloud.users["app"].attachments["keys"] == []
