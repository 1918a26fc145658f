"""Each input member in botocore's service description is read back, or the manual says that it is not."""

import json
import time
from collections.abc import Iterator
from typing import Any

import botocore.session
import pytest
from botocore import xform_name
from botocore.exceptions import ClientError
from support.clients.boto3_in_process import boto3_client
from support.clients.cloud_read_back import NO_EFFECT, REJECTED, documented_exceptions, value_at, with_value
from support.node.core_node import CoreNode

from holdfast.core.request import Request, Response
from holdfast.engines.transit import TransitEngine
from holdfast.gateways.aws.names import AwsConfig
from holdfast.gateways.aws.replication import RECIPIENTS_PATH, STATUS_PATH

SERVICE = botocore.session.get_session().get_service_model("secretsmanager")
EXCEPTIONS = documented_exceptions("aws-secrets-manager")
WRITES = [
    name for name in SERVICE.operation_names if not name.startswith(("Batch", "Describe", "Get", "List", "Valid"))
]

REPLICA = [{"Region": "eu-north-1"}]
ALLOW = {"Effect": "Allow", "Principal": {"Service": "kafka.amazonaws.com"}, "Action": "*", "Resource": "*"}
CONDITION = {"Condition": {"StringEquals": {"aws:PrincipalOrgID": "o-1"}}}
SAMPLES = {
    "KmsKeyId": "alias/shop",
    "Region": "eu-north-1",
    "PolicyName": "default",
    "ResourcePolicy": json.dumps({"Statement": [ALLOW | CONDITION]}, indent=3),
    "RotationLambdaARN": "arn:aws:lambda:us-west-2:000000000000:function:default:live",
    "Duration": "3h",
    "ScheduleExpression": "rate(9 days)",
    "MoveToVersionId": "1" * 32,
}
"""Values for the members that accept less than their shape says."""

CONTEXT = {
    "Tags": {"Tags": [{"Key": "owner"}]},
    "AddReplicaRegions": {"AddReplicaRegions": REPLICA},
    "VersionStage": {"MoveToVersionId": SAMPLES["MoveToVersionId"]},
    "RotationRules": {"RotateImmediately": False},
}
"""The optional members that accompany a member."""

READ_AS = {
    "AddReplicaRegions": "ReplicationStatus",
    "ClientRequestToken": "VersionId",
    "MoveToVersionId": "VersionId",
    "VersionStage": "VersionStages.0",
}

COMMANDS = {
    "SecretId",
    "BlockPublicPolicy",
    "RotateImmediately",
    "RecoveryWindowInDays",
    "ForceDeleteWithoutRecovery",
    "RemoveFromVersionId",
    "RemoveReplicaRegions",
    "TagKeys",
}
"""The members that select, guard or remove something, and so leave no value to read."""


def leaves(shape: Any, path: str) -> Iterator[tuple[str, Any]]:
    """Yield the path and a sample value of each scalar in a shape."""
    if shape.type_name == "structure":
        for name, member in shape.members.items():
            yield from leaves(member, f"{path}.{name}")
    elif shape.type_name == "list":
        yield from leaves(shape.member, f"{path}.0")
    else:
        text = (shape.metadata.get("enum") or ["Sample".ljust(shape.metadata.get("min", 0), "x")])[0]
        by_type = {"string": text, "blob": b"\x00\xff", "boolean": True, "long": 9}
        yield path, SAMPLES.get(path.rpartition(".")[2], by_type[shape.type_name])


async def new_node(**status: Any) -> CoreNode:
    """status: replaces parts of the replication status, which only a whole server reports."""
    node = await CoreNode(engines=[TransitEngine()]).bootstrap()
    node.time = time.time()  # boto3 signs with the real clock
    await node.ask("update", "sys/mounts/transit", {"type": "transit"})
    await node.ask("update", "transit/keys/shop")
    await node.ask("update", "secret/rotators/default", {"type": "password"})
    handle = node.core.handle
    responses = {STATUS_PATH: {"dr": {}, "performance": {}} | status, f"{RECIPIENTS_PATH}/secret": {"keys": ["paris"]}}

    async def handle_with_status(request: Request) -> Response:
        return Response(data=responses[request.path]) if request.path in responses else await handle(request)

    node.core.handle = handle_with_status
    return node


def minimal_request(operation: str, member: str, name: str) -> dict[str, Any]:
    shape = SERVICE.operation_model(operation).input_shape
    request = dict(CONTEXT.get(member, {}))
    for required in shape.required_members:
        request = with_value(request, *next(leaves(shape.members[required], required)))
    if "SecretString" in shape.members and member != "SecretBinary":
        request["SecretString"] = "value"
    return request | {"Name" if operation == "CreateSecret" else "SecretId": name}


async def read_views(aws: Any, name: str) -> list[dict[str, Any]]:
    """Return everything that can be read about a secret, after checking that its list entry agrees."""
    described = await aws("describe_secret", SecretId=name)
    [listed] = [secret for secret in (await aws("list_secrets"))["SecretList"] if secret["Name"] == name]
    shared = SERVICE.shape_for("SecretListEntry").members.keys() & described.keys()
    assert {member: listed.get(member) for member in shared} == {member: described[member] for member in shared}
    versions = [
        {"VersionId": version_id, "VersionStages": [stage]}
        for version_id, stages in described["VersionIdsToStages"].items()
        for stage in stages
    ]
    return [
        described,
        *versions,
        *[await aws(read, SecretId=name) for read in ("get_secret_value", "get_resource_policy")],
    ]


@pytest.mark.parametrize(
    "operation", [name for name in WRITES if SERVICE.operation_model(name).input_shape.members.keys() - COMMANDS]
)
async def test_written_members_are_read_back(operation: str) -> None:
    members = SERVICE.operation_model(operation).input_shape.members
    cases = [leaf for name, shape in members.items() if name not in COMMANDS for leaf in leaves(shape, name)]
    aws = await boto3_client(await new_node())
    actual, expected = {}, {}
    for number, (path, value) in enumerate(cases):
        member = path.partition(".")[0]
        name = value if path == "Name" else f"secret{number}"
        if operation != "CreateSecret":
            await aws("create_secret", Name=name, SecretString="first", ClientRequestToken=SAMPLES["MoveToVersionId"])
        expected[path] = EXCEPTIONS.get(operation) or EXCEPTIONS.get(member, "read back")
        try:
            await aws(xform_name(operation), **with_value(minimal_request(operation, member, name), path, value))
        except ClientError as error:
            actual[path] = REJECTED if "not supported" in str(error) else str(error)
            continue
        read_path = READ_AS.get(member, member) + path.removeprefix(member)
        values = [value_at(view, read_path) for view in await read_views(aws, name)]
        actual[path] = "read back" if value in values else NO_EFFECT
    assert actual == expected


def test_exceptions_name_existing_members() -> None:
    members = {member for name in WRITES for member in SERVICE.operation_model(name).input_shape.members}
    assert {*EXCEPTIONS, *COMMANDS} <= {*WRITES, *members}


async def test_removed_tags_and_replicas_leave_nothing_behind() -> None:
    aws = await boto3_client(await new_node())
    with_key = [REPLICA[0] | {"KmsKeyId": "alias/north"}]
    await aws("create_secret", Name="app", Tags=[{"Key": "owner"}], AddReplicaRegions=with_key)
    await aws("untag_resource", SecretId="app", TagKeys=["owner"])
    await aws("remove_regions_from_replication", SecretId="app", RemoveReplicaRegions=["eu-north-1"])
    await aws("replicate_secret_to_regions", SecretId="app", AddReplicaRegions=REPLICA)
    described = await aws("describe_secret", SecretId="app")
    assert described["Tags"] == []
    assert "KmsKeyId" not in described["ReplicationStatus"][0]


async def test_alias_with_a_slash_needs_a_mapping() -> None:
    node = await new_node()
    await node.ask("update", "transit/keys/prod")
    aws = await boto3_client(node, AwsConfig(key_aliases={"alias/prod/shop": "prod"}))
    cases = [
        ("alias/shop", "shop"),
        ("alias/prod/shop", "prod"),
        ("arn:aws:kms:us-west-2:000000000000:alias/prod/shop", "prod"),
    ]
    await aws("create_secret", Name="app", SecretString="a")
    for alias, key in cases:
        await aws("update_secret", SecretId="app", KmsKeyId=alias)
        with pytest.raises(ClientError, match="key_aliases"):
            await aws("update_secret", SecretId="app", KmsKeyId="alias/test/shop")
        [version] = (await aws("list_secret_version_ids", SecretId="app"))["Versions"]
        assert version["KmsKeyIds"] == [AwsConfig().key_arn(key)]
    with pytest.raises(ClientError, match="key_aliases"):
        await aws("create_secret", Name="other", SecretString="a", KmsKeyId="alias/test/shop")


async def test_secret_keeps_its_unmapped_alias() -> None:
    node = await new_node()
    await node.ask("update", "secret/metadata/app", {"key": "transit/shop", "key_id": "alias/test/shop"})
    aws = await boto3_client(node)
    await aws("update_secret", SecretId="app", Description="new", KmsKeyId="alias/test/shop")
    with pytest.raises(ClientError, match="key_aliases"):
        await aws("update_secret", SecretId="app", KmsKeyId="alias/prod/shop")


async def test_warning_of_the_engine_is_in_a_header() -> None:
    node = await new_node()
    await node.ask("update", "secret/data/large", {"text": "x" * 800_000})
    response = await (await boto3_client(node))("update_secret", SecretId="large", KmsKeyId="alias/shop")
    assert "not re-encrypted" in response["ResponseMetadata"]["HTTPHeaders"]["x-holdfast-warning"]


async def test_managed_key_is_read_back_until_it_is_cleared() -> None:
    aws = await boto3_client(await new_node())
    await aws("create_secret", Name="app", SecretString="a", KmsKeyId="alias/shop")
    for key_id in ("alias/aws/secretsmanager", ""):
        await aws("update_secret", SecretId="app", KmsKeyId=key_id)
        assert (await aws("describe_secret", SecretId="app")).get("KmsKeyId") == (key_id or None)


async def test_status_says_that_a_dr_secondary_must_be_promoted() -> None:
    secondary = {"node_id": "paris", "region": "eu-north-1", "connection_status": "connected", "lag_ms": None}
    aws = await boto3_client(await new_node(dr={"secondaries": [secondary]}))
    [status] = (await aws("create_secret", Name="app", AddReplicaRegions=REPLICA))["ReplicationStatus"]
    assert "promoted" in status["StatusMessage"]


async def test_only_an_allow_may_have_elements_that_are_not_evaluated() -> None:
    node = await new_node()
    aws = await boto3_client(node)
    await aws("create_secret", Name="app")

    async def put(statement: dict[str, Any]) -> None:
        policy = json.dumps({"Statement": statement})
        await aws("put_resource_policy", SecretId="app", ResourcePolicy=policy, BlockPublicPolicy=True)

    for statement in (ALLOW, ALLOW | {"Principal": "*"} | CONDITION):
        await put(statement)
        with pytest.raises(ClientError, match="cannot enforce"):
            await put(statement | {"Effect": "Deny"})
    with pytest.raises(ClientError, match="PublicPolicyException"):
        await put(ALLOW | {"Principal": "*", "Condition": {"Bool": {"aws:SecureTransport": "true"}}})
