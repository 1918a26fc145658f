"""AWS responses whose exact messages or omitted fields matter to boto3 and its users."""

import time
from typing import Any

import pytest
from botocore.exceptions import ClientError
from support.clients.boto3_in_process import boto3_client
from support.node.core_node import CoreNode


async def client(node: CoreNode | None = None) -> Any:
    node = await (node or CoreNode()).bootstrap()
    node.time = time.time()  # boto3 signs with the real clock
    return await boto3_client(node)


async def refusal(aws: Any, operation: str, **members: Any) -> tuple[str, str]:
    with pytest.raises(ClientError) as refused:
        await aws(operation, **members)
    error = refused.value.response["Error"]
    return error["Code"], error["Message"]


async def test_deleted_secret_error_has_phrase_that_terraform_matches() -> None:
    aws = await client()
    await aws("create_secret", Name="app", SecretString="a")
    await aws("delete_secret", SecretId="app")
    for operation, more in (("get_secret_value", {}), ("put_secret_value", {"SecretString": "b"})):
        code, text = await refusal(aws, operation, SecretId="app", **more)
        assert code == "InvalidRequestException"
        assert "You can't perform this operation on the secret because it was marked for deletion" in text
    code, text = await refusal(aws, "create_secret", Name="app", SecretString="c")
    assert (code, "scheduled for deletion" in text) == ("InvalidRequestException", True)
    [error] = (await aws("batch_get_secret_value", SecretIdList=["app"]))["Errors"]
    assert "marked for deletion" in error["Message"]


async def test_secret_without_value_has_no_versions_until_written() -> None:
    aws = await client()
    await aws("create_secret", Name="app")
    assert "VersionIdsToStages" not in await aws("describe_secret", SecretId="app")
    assert (await refusal(aws, "put_secret_value", SecretId="app"))[0] == "InvalidRequestException"
    await aws("put_secret_value", SecretId="app", SecretString="a")
    assert (await aws("get_secret_value", SecretId="app"))["SecretString"] == "a"


async def test_secret_is_limited_to_50_tags_in_every_operation() -> None:
    node = CoreNode()
    aws = await client(node)
    tags = [{"Key": f"{number}", "Value": "x"} for number in range(51)]
    code, text = await refusal(aws, "create_secret", Name="app", SecretString="a", Tags=tags)
    assert (code, "50" in text) == ("InvalidParameterException", True)
    await aws("create_secret", Name="app", SecretString="a", Tags=tags[:50])
    await aws("tag_resource", SecretId="app", Tags=tags[:50])
    assert (await refusal(aws, "tag_resource", SecretId="app", Tags=tags[50:]))[0] == "InvalidParameterException"
    many = {"custom_metadata": {f"{number}": "x" for number in range(60)}}
    await node.ask("update", "secret/metadata/app", many)
    await aws("untag_resource", SecretId="app", TagKeys=["1"])
    assert len((await aws("describe_secret", SecretId="app"))["Tags"]) == 59, "Vault's clients have more"


async def test_invalid_enum_value_is_not_echoed() -> None:
    aws = await client()
    filters = [{"Key": "s3cr3t", "Values": ["a"]}]
    code, text = await refusal(aws, "list_secrets", Filters=filters)
    assert (code, "filters.1.member.key" in text, "s3cr3t" in text) == ("ValidationException", True, False)
