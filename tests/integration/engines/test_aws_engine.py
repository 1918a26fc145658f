"""The AWS engine against moto's server."""

import json
import time
from collections.abc import Iterator
from typing import Any

import pytest
from support.node.core_node import CoreNode
from support.node.engines import engine_node, mount_engine
from support.node.leases import count_lease_records
from support.processes.interrupted import check_no_orphaned_credentials
from support.samples.aws import POLICY
from support.servers.moto_server import REGION, MotoServer, moto_server

from holdfast.core.plugin.side_effects import LATE_S
from holdfast.engines.aws import AwsEngine
from holdfast.engines.aws import client as cloud
from holdfast.proto.errors import FailedPrecondition, Unavailable

pytestmark = pytest.mark.slow  # test_aws_gcp_ldap_rabbitmq_clients.py covers the commands

ROLE_ARN = "arn:aws:iam::123456789012:role/deploy"


@pytest.fixture(scope="module")
def aws() -> Iterator[MotoServer]:
    with moto_server() as server:
        iam = server.client("iam")
        iam.create_group(GroupName="nobody")
        iam.create_group(GroupName="readers")
        iam.put_group_policy(GroupName="readers", PolicyName="read", PolicyDocument=json.dumps(POLICY))
        iam.create_policy(PolicyName="bound", PolicyDocument=json.dumps(POLICY))
        yield server


@pytest.fixture
def root(aws: MotoServer) -> Iterator[dict[str, Any]]:
    """The configuration of an engine with a user and key of its own."""
    iam = aws.client("iam")
    iam.create_user(UserName="engine")
    key = iam.create_access_key(UserName="engine")["AccessKey"]
    yield {
        "access_key": key["AccessKeyId"], "secret_key": key["SecretAccessKey"], "region": REGION,
        "iam_endpoint": aws.endpoint, "sts_endpoint": aws.endpoint,
    }  # fmt: skip
    for name in keys(aws, "engine"):
        iam.delete_access_key(UserName="engine", AccessKeyId=name)
    iam.delete_user(UserName="engine")


def users(aws: MotoServer) -> set[str]:
    return {user["UserName"] for user in aws.client("iam").list_users()["Users"]}


def keys(aws: MotoServer, user: str) -> list[str]:
    return [one["AccessKeyId"] for one in aws.client("iam").list_access_keys(UserName=user)["AccessKeyMetadata"]]


async def started(root: dict[str, Any], **roles: dict[str, Any]) -> CoreNode:
    rig = engine_node(AwsEngine())
    rig.time = time.time()  # AWS keys have real creation times
    return await mount_engine(rig, {"config/root": root, **{f"roles/{name}": role for name, role in roles.items()}})


FULL = {
    "credential_type": "iam_user", "policy_document": POLICY, "iam_groups": "readers", "iam_tags": {"team": "web"},
    "policy_arns": "arn:aws:iam::123456789012:policy/bound", "user_path": "/holdfast/",
    "permissions_boundary_arn": "arn:aws:iam::123456789012:policy/bound",
}  # fmt: skip


async def test_iam_user_has_role_policies_and_expires_with_lease(aws: MotoServer, root: dict[str, Any]) -> None:
    rig = await started(root, web=FULL)
    given = await rig.respond("read", "aws/creds/web")
    iam = aws.client("iam")
    [name] = users(aws) - {"engine"}
    assert keys(aws, name) == [given.data["access_key"]]
    assert iam.get_user(UserName=name)["User"]["Path"] == "/holdfast/"
    assert iam.get_user_policy(UserName=name, PolicyName="web")["PolicyDocument"] == POLICY
    assert [one["PolicyName"] for one in iam.list_attached_user_policies(UserName=name)["AttachedPolicies"]] == [
        "bound"
    ]
    assert [one["GroupName"] for one in iam.list_groups_for_user(UserName=name)["Groups"]] == ["readers"]
    assert iam.list_user_tags(UserName=name)["Tags"] == [{"Key": "team", "Value": "web"}]
    await rig.ask("update", "sys/leases/revoke", {"lease_id": given.lease_id})
    await rig.jobs.expire_leases()
    assert users(aws) == {"engine"}


async def test_permissions_boundary_is_sent_at_user_creation(
    root: dict[str, Any], monkeypatch: pytest.MonkeyPatch
) -> None:
    """Moto ignores permissions boundaries."""
    sent = []
    ask = cloud._send

    def heard(client: Any, operation: str, **arguments: Any) -> Any:
        sent.append((operation, arguments.get("PermissionsBoundary")))
        return ask(client, operation, **arguments)

    monkeypatch.setattr(cloud, "_send", heard)
    rig = await started(root, web=FULL)
    await rig.ask("read", "aws/creds/web")
    assert ("create_user", FULL["permissions_boundary_arn"]) in sent
    await rig.ask("update", "sys/leases/revoke-prefix/aws")
    await rig.jobs.expire_leases()


async def test_sts_credentials_use_requested_role(aws: MotoServer, root: dict[str, Any]) -> None:
    rig = await started(
        root, deploy={"credential_type": "assumed_role", "role_arns": ROLE_ARN, "session_tags": "a=b"},
        guest={"credential_type": "federation_token", "iam_groups": "readers"},
    )  # fmt: skip
    rig.time = time.time()  # moto's expiry limits the lease
    given = await rig.respond("update", "aws/sts/deploy", {"ttl": "20m", "role_session_name": "release-7"})
    assert given.data["arn"] == "arn:aws:sts::123456789012:assumed-role/deploy/release-7"
    assert (given.lease_duration_s, given.data["ttl"], given.renewable) == (1200, 1200, False)
    assert (await rig.ask("read", "aws/creds/guest"))["session_token"]
    await rig.ask("update", "sys/leases/revoke-prefix/aws")
    await rig.jobs.expire_leases()
    assert await count_lease_records(rig) == 0


@pytest.mark.parametrize("group", ["nobody", "nonsuch"])
async def test_token_for_groups_that_allow_nothing_is_rejected(root: dict[str, Any], group: str) -> None:
    """Without a policy, a token may do all that its role may."""
    role = {"credential_type": "assumed_role", "role_arns": ROLE_ARN, "iam_groups": group}
    rig = await started(root, deploy=role)
    with pytest.raises(FailedPrecondition):
        await rig.ask("read", "aws/creds/deploy")
    assert await count_lease_records(rig) == 0


async def test_aws_error_reports_its_code_and_leaves_no_user(aws: MotoServer, root: dict[str, Any]) -> None:
    rig = await started(root, web={**FULL, "policy_arns": "arn:aws:iam::123456789012:policy/s3cr3t"})
    with pytest.raises(FailedPrecondition, match="NoSuchEntity") as refused:
        await rig.ask("read", "aws/creds/web")
    assert "s3cr3t" not in repr(refused.value)
    await rig.jobs.expire_leases()
    assert users(aws) == {"engine"}
    await rig.ask("update", "aws/config/root", {**root, "iam_endpoint": "http://127.0.0.1:1"})
    before = await count_lease_records(rig)
    with pytest.raises(Unavailable, match="cannot be reached"):
        await rig.ask("read", "aws/creds/web")
    assert await count_lease_records(rig) == before, "nothing was done, so there is nothing to undo"


async def test_static_role_retains_current_and_previous_key(aws: MotoServer, root: dict[str, Any]) -> None:
    iam = aws.client("iam")
    iam.create_user(UserName="app")
    theirs = iam.create_access_key(UserName="app")["AccessKey"]["AccessKeyId"]
    rig = await started(root)
    await rig.ask("update", "aws/static-roles/app", {"username": "app", "rotation_period": "1h"})
    first = (await rig.ask("read", "aws/static-creds/app"))["access_key"]
    assert set(keys(aws, "app")) == {theirs, first}, "who has the key from before goes on"
    rig.jobs.advance(3610)
    await rig.jobs.run_periodic()
    second = (await rig.ask("read", "aws/static-creds/app"))["access_key"]
    assert set(keys(aws, "app")) == {first, second}
    await rig.ask("delete", "aws/static-roles/app")
    assert keys(aws, "app") == []
    iam.delete_user(UserName="app")


async def test_root_rotation_deletes_previous_key(aws: MotoServer, root: dict[str, Any]) -> None:
    rig = await started(root, web=FULL)
    made = (await rig.ask("update", "aws/config/rotate-root"))["access_key"]
    assert set(keys(aws, "engine")) == {root["access_key"], made}
    with pytest.raises(FailedPrecondition, match="rotation of this key is in progress"):
        await rig.ask("update", "aws/config/rotate-root")
    rig.jobs.advance(30)
    await rig.jobs.run_periodic()
    assert keys(aws, "engine") == [made]
    assert (await rig.ask("read", "aws/config/root"))["access_key"] == made
    assert await rig.ask("read", "aws/creds/web")
    await rig.ask("update", "sys/leases/revoke-prefix/aws")
    await rig.jobs.expire_leases()


async def test_unmount_deletes_the_previous_root_key(aws: MotoServer, root: dict[str, Any]) -> None:
    node = await started(root)
    new_key = (await node.ask("update", "aws/config/rotate-root"))["access_key"]
    await node.ask("delete", "sys/mounts/aws")
    assert keys(aws, "engine") == [new_key]


async def test_unstored_access_key_is_deleted(
    aws: MotoServer, root: dict[str, Any], monkeypatch: pytest.MonkeyPatch
) -> None:
    rig = await started(root)
    engine: Any = rig.engines[0]
    change_key = engine._root._cloud.change_key

    def unanswered(*args: Any) -> None:
        change_key(*args)
        raise Unavailable("the answer was lost")

    with monkeypatch.context() as patched:
        patched.setattr(engine._root._cloud, "change_key", unanswered)
        with pytest.raises(Unavailable):
            await rig.ask("update", "aws/config/rotate-root")
    assert len(keys(aws, "engine")) == 2
    rig.jobs.advance(LATE_S + 10)
    await rig.jobs.run_periodic()
    assert keys(aws, "engine") == [root["access_key"]]


async def test_interrupted_creation_leaves_no_user(
    aws: MotoServer, root: dict[str, Any], monkeypatch: pytest.MonkeyPatch
) -> None:
    written = {"config/root": root, "roles/web": FULL}
    steps = await check_no_orphaned_credentials(
        monkeypatch, AwsEngine, written, ("read", "creds/web", {}), lambda: users(aws)
    )
    assert steps >= 5


async def test_interrupted_root_rotation_leaves_no_orphaned_key(
    aws: MotoServer, root: dict[str, Any], monkeypatch: pytest.MonkeyPatch
) -> None:
    ask = ("update", "config/rotate-root", {})
    held = await check_no_orphaned_credentials(
        monkeypatch, AwsEngine, {"config/root": root}, ask, lambda: keys(aws, "engine"), leased=False
    )
    assert held >= 2
