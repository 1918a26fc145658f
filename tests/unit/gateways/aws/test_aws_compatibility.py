"""Order, filters, errors and regions of the AWS API, compared with moto and with botocore's service description."""

import asyncio
import json
import time
from collections.abc import Iterator
from typing import Any

import boto3
import botocore.session
import moto
import pytest
from botocore.exceptions import ClientError
from support.clients.boto3_in_process import boto3_client
from support.node.core_node import CoreNode

from holdfast.core.mounts.router import Paths, SystemMount
from holdfast.core.plugin import Operation, OperationSpec, PathSpec
from holdfast.core.request import Response
from holdfast.engines.transit.engine import TransitEngine
from holdfast.gateways.aws import secrets
from holdfast.gateways.aws.account import Account
from holdfast.gateways.aws.errors import code_of
from holdfast.gateways.aws.gateway import _OPERATIONS
from holdfast.gateways.aws.names import AwsConfig
from holdfast.gateways.common.call import Call
from holdfast.proto.errors import InvalidArgument

TOKEN, OTHER_TOKEN = "a" * 32, "b" * 32


async def no_replication(*_: Any) -> Response:
    return Response(data={"dr": {}, "performance": {}})


async def start() -> tuple[CoreNode, Any]:
    """Return a node and its boto3 client. The node's clock advances with each call."""
    status = PathSpec("status", {Operation.READ: OperationSpec(no_replication, "Read the replication status.")})
    replication = SystemMount("sys/replication/", Paths("replication", "Replication.", [status]), "cluster/replication")
    node = await CoreNode(engines=[TransitEngine()], system=[replication]).bootstrap()
    node.time = time.time() - 60  # boto3 signs with the real clock
    call = await boto3_client(node)

    async def call_later(operation: str, **members: Any) -> Any:
        node.time += 0.5
        return await call(operation, **members)

    return node, call_later


@pytest.fixture
def emulator() -> Iterator[Any]:
    with moto.mock_aws(config={"core": {"reset_boto3_session": False}}):
        session = boto3.session.Session("key", "secret", region_name="us-west-2")
        client = session.client("secretsmanager")

        async def call(operation: str, **members: Any) -> Any:
            return await asyncio.to_thread(getattr(client, operation), **members)

        yield call


async def error_of(aws: Any, operation: str, **members: Any) -> tuple[str, str]:
    with pytest.raises(ClientError) as raised:
        await aws(operation, **members)
    return raised.value.response["Error"]["Code"], raised.value.response["Error"]["Message"]


def account_of(node: CoreNode, members: dict[str, Any], handle: Any = None) -> Account:
    call = Call(id="test", token=node.token, timeout_s=10, remote_address="")
    return Account(handle or node.core.handle, call, AwsConfig(), json.dumps(members).encode(), node.runtime.now())


async def test_lists_and_filtered_batches_match_moto(emulator: Any) -> None:
    _, aws = await start()
    stored = {"shop/PaymentGateway": "billing database", "b": "Mail relay", "shop/a": "DataBase replica", "c": "x"}
    filters = [
        ("name", "!none"),
        ("name", "shop/"),
        ("description", "database"),
        ("description", "REL"),
        ("description", "relay mail"),
        ("description", "base"),
        ("description", "illing"),
        ("all", "Gateway"),
        ("all", "billing"),
        ("all", "west"),
        ("all", "/"),
    ]

    async def results(client: Any) -> dict[Any, Any]:
        for name, description in stored.items():
            await client("create_secret", Name=name, SecretString="x", Description=description)
        found = {}
        for key, value in filters:
            selection = [{"Key": key, "Values": [value]}]
            listed = (await client("list_secrets", Filters=selection))["SecretList"]
            batch = (await client("batch_get_secret_value", Filters=selection))["SecretValues"]
            found[key, value] = [secret["Name"] for secret in listed], [secret["Name"] for secret in batch]
        return found

    ours, expected = await results(aws), await results(emulator)
    # Unlike moto, Holdfast also keeps a word with inner capitals whole, so that a search is case-insensitive.
    expected["description", "database"] = (["shop/PaymentGateway", "shop/a"],) * 2
    assert ours == expected
    assert ours["name", "!none"][1] == list(stored)


async def test_a_filtered_batch_is_paged_oldest_first() -> None:
    _, aws = await start()
    names = ["app/c", "app/a", "app/d", "app/b", "app/e"]
    for name in names:
        await aws("create_secret", Name=name, SecretString="x")
    request, seen = {"Filters": [{"Key": "name", "Values": ["app/"]}], "MaxResults": 2}, []
    for _ in range(3):
        page = await aws("batch_get_secret_value", **request)
        seen += [secret["Name"] for secret in page["SecretValues"]]
        request["NextToken"] = page.get("NextToken")
    assert (seen, request["NextToken"]) == (names, None)


async def test_stage_labels_keep_their_order() -> None:
    _, aws = await start()
    await aws("create_secret", Name="app", SecretString="a")
    await aws("put_secret_value", SecretId="app", SecretString="b", VersionStages=["ALPHA"])
    stages = ["AWSCURRENT", "ZULU", "ALPHA"]
    put = await aws("put_secret_value", SecretId="app", SecretString="c", VersionStages=stages)
    assert (await aws("get_secret_value", SecretId="app"))["VersionStages"] == stages
    assert (await aws("describe_secret", SecretId="app"))["VersionIdsToStages"][put["VersionId"]] == stages
    put = await aws("put_secret_value", SecretId="app", SecretString="d", VersionStages=stages[::-1])
    assert put["VersionStages"] == stages[::-1]


async def test_errors_match_moto(emulator: Any) -> None:
    _, aws = await start()
    named = [{"Key": "name", "Values": ["a"]}]
    same_message = [
        ("get_secret_value", {"SecretId": "none"}),
        ("describe_secret", {"SecretId": "none"}),
        ("put_secret_value", {"SecretId": "none", "SecretString": "a"}),
        ("update_secret", {"SecretId": "none", "Description": "a"}),
        ("delete_secret", {"SecretId": "none"}),
        ("restore_secret", {"SecretId": "none"}),
        ("tag_resource", {"SecretId": "none", "Tags": [{"Key": "a", "Value": "b"}]}),
        ("get_resource_policy", {"SecretId": "none"}),
        ("get_secret_value", {"SecretId": "empty"}),
        ("get_secret_value", {"SecretId": "app", "VersionId": OTHER_TOKEN}),
        ("create_secret", {"Name": "app", "SecretString": "b"}),
        ("delete_secret", {"SecretId": "replicated"}),
        ("batch_get_secret_value", {"SecretIdList": ["app"], "MaxResults": 5}),
        ("batch_get_secret_value", {"SecretIdList": ["app"], "Filters": named}),
    ]
    same_code = [
        ("list_secrets", {"Filters": [{"Key": "colour", "Values": ["red"]}]}),
        ("list_secrets", {"Filters": [{"Values": ["red"]}]}),
        ("list_secrets", {"Filters": [{"Key": "name"}]}),
        ("put_secret_value", {"SecretId": "app", "SecretString": "b", "ClientRequestToken": "c" * 65}),
        ("create_secret", {"Name": "app", "SecretString": "b", "ClientRequestToken": TOKEN}),
        ("delete_secret", {"SecretId": "app", "RecoveryWindowInDays": 6}),
        ("delete_secret", {"SecretId": "app", "RecoveryWindowInDays": 7, "ForceDeleteWithoutRecovery": True}),
        ("rotate_secret", {"SecretId": "app", "RotationRules": {"AutomaticallyAfterDays": 1001}}),
    ]

    async def results(client: Any) -> list[Any]:
        await client("create_secret", Name="app", SecretString="a", ClientRequestToken=TOKEN)
        await client("create_secret", Name="empty")
        await client("create_secret", Name="replicated", SecretString="a", AddReplicaRegions=[{"Region": "eu-west-1"}])
        errors = [await error_of(client, operation, **members) for operation, members in same_message]
        return errors + [(await error_of(client, operation, **members))[0] for operation, members in same_code]

    assert await results(aws) == await results(emulator)


async def test_error_messages_and_field_names_match_aws() -> None:
    node, aws = await start()
    arn = (await aws("create_secret", Name="app", SecretString="a", ClientRequestToken=TOKEN))["ARN"]
    await aws("put_secret_value", SecretId="app", SecretString="b")
    _, text = await error_of(aws, "get_secret_value", SecretId=arn, VersionStage="AWSPENDING")
    assert text == "Secrets Manager can't find the specified secret value for staging label: AWSPENDING"
    _, text = await error_of(aws, "get_secret_value", SecretId="app", VersionId=TOKEN, VersionStage="AWSCURRENT")
    assert text.startswith("You provided a VersionStage that is not associated to the provided VersionId.")
    move = {"SecretId": "app", "VersionStage": "AWSCURRENT", "MoveToVersionId": TOKEN}
    assert (await error_of(aws, "update_secret_version_stage", **move))[1].endswith("RemoveFromVersionId")
    _, text = await error_of(await boto3_client(node, policy="default"), "get_secret_value", SecretId="app")
    assert text.startswith("User is not authorized to perform: secretsmanager:GetSecretValue.")


def value_of(shape: Any, size: int) -> Any:
    """Return a value of a botocore shape with a given length or magnitude."""
    if shape.type_name == "list":
        item = {"Key": "name", "Values": ["a"], "Region": "eu-west-1"}
        return [item if shape.member.type_name == "structure" else "eu-west-1"] * size
    return {"string": "a" * size, "blob": "YWFh" * -(-size // 3)}.get(shape.type_name, size)


async def test_every_bound_in_the_service_description_is_enforced() -> None:
    node, _ = await start()
    model = botocore.session.get_session().get_service_model("secretsmanager")
    await secrets.create(account_of(node, {"Name": "a", "SecretString": "a"}))
    wrong, checked = [], 0
    for operation in _OPERATIONS.keys() & set(model.operation_names):
        request = model.operation_model(operation).input_shape
        valid = {name: value_of(request.members[name], 1) for name in request.required_members}
        for name, shape in request.members.items():
            low, high = shape.metadata.get("min", 0), shape.metadata.get("max")
            for size in [low - 1] * (low > 0) + ([high + 1] if high else []):
                checked += 1
                try:
                    await _OPERATIONS[operation](account_of(node, valid | {name: value_of(shape, size)}))
                except InvalidArgument as error:
                    is_named = name.lower() in error.message.lower()
                    if is_named and code_of(error) in ("ValidationException", "InvalidParameterException"):
                        continue
                wrong.append((operation, name, size))
    assert (wrong, checked > 100) == ([], True)


async def test_a_kms_key_id_is_returned_as_given_and_a_missing_key_is_reported() -> None:
    node, aws = await start()

    async def key_id() -> str | None:
        return (await aws("describe_secret", SecretId="app")).get("KmsKeyId")

    for _ in ("no mount", "no key"):
        code, text = await error_of(aws, "create_secret", Name="app", SecretString="a", KmsKeyId="alias/shop")
        assert (code, "transit key is missing" in text) == ("EncryptionFailure", True)
        if "transit/" not in await node.ask("read", "sys/mounts"):
            await node.ask("update", "sys/mounts/transit", {"type": "transit"})
    for name in ("shop", "other"):
        await node.ask("update", f"transit/keys/{name}")
    await aws("create_secret", Name="app", SecretString="a", KmsKeyId="alias/shop")
    assert await key_id() == "alias/shop"
    await aws("update_secret", SecretId="app", KmsKeyId="other")
    await aws("update_secret", SecretId="app", Description="changed")
    assert await key_id() == "other"
    await node.ask("update", "secret/metadata/app", {"key": "transit/shop", "key_id": "alias/other"})
    assert await key_id() == AwsConfig().key_arn("shop"), "an id that names another key is never shown"
    await node.ask("update", "transit/keys/shop/config", {"deletion_allowed": True})
    await node.ask("delete", "transit/keys/shop")
    assert (await error_of(aws, "get_secret_value", SecretId="app"))[0] == "DecryptionFailure"


async def test_a_replica_region_serves_only_its_replicas() -> None:
    node, aws = await start()
    for name, region in (("home", ""), ("elsewhere", "us-east-1"), ("shared", "eu-west-1"), ("deleted", "")):
        replicas = {"AddReplicaRegions": [{"Region": region}]} if region else {}
        await aws("create_secret", Name=name, SecretString=name, **replicas)
    await aws("delete_secret", SecretId="deleted")
    config = AwsConfig(region="eu-west-1", replicas_only=True)
    replica = await boto3_client(node, config, secondary=True)

    shared = await replica("get_secret_value", SecretId="shared")
    assert (await replica("get_secret_value", SecretId=shared["ARN"]))["SecretString"] == "shared"
    assert "staging label" in (await error_of(replica, "get_secret_value", SecretId="shared", VersionStage="X"))[1]
    missing = await error_of(replica, "get_secret_value", SecretId="none")
    for name in ("home", "elsewhere", "deleted"):
        for operation in ("get_secret_value", "describe_secret", "list_secret_version_ids", "get_resource_policy"):
            assert await error_of(replica, operation, SecretId=name) == missing
        assert await error_of(replica, "get_secret_value", SecretId=name, VersionStage="X") == missing
    page = await replica("list_secrets", MaxResults=1, IncludePlannedDeletion=True)
    assert ([secret["Name"] for secret in page["SecretList"]], page.get("NextToken")) == (["shared"], None)
    batch = await replica("batch_get_secret_value", SecretIdList=["home", "shared"])
    assert [secret["Name"] for secret in batch["SecretValues"]] == ["shared"]
    assert "not permitted" in (await error_of(replica, "put_secret_value", SecretId="shared", SecretString="b"))[1]

    misdirected = await boto3_client(node, config, region="us-west-2")
    assert (await error_of(misdirected, "get_secret_value", SecretId="shared"))[0] == "InvalidSignatureException"
    promoted = await boto3_client(node, config)
    by_default = await boto3_client(node, AwsConfig(region="eu-west-1"), secondary=True, region="us-west-2")
    for client in (promoted, by_default):
        assert (await client("get_secret_value", SecretId="home"))["SecretString"] == "home"
