"""`holdfast migrate aws` from moto's Secrets Manager on loopback into a real cluster."""

import base64
from collections.abc import Iterator
from typing import Any

import boto3
import pytest
from support.processes.command import Holdfast
from support.processes.running import Running
from support.servers.moto_server import ENVIRONMENT, REGION, MotoServer, moto_server

pytestmark = pytest.mark.slow


@pytest.fixture(scope="module")
def server() -> Iterator[MotoServer]:
    with moto_server() as running:
        yield running


@pytest.fixture
def aws(server: MotoServer, monkeypatch: pytest.MonkeyPatch) -> Any:
    """boto3's client, for a Secrets Manager without secrets. The command finds the same credentials."""
    for name, value in (ENVIRONMENT | {"AWS_REGION": REGION, "AWS_ENDPOINT_URL": server.endpoint}).items():
        monkeypatch.setenv(name, value)
    client = server.client("secretsmanager")
    for page in client.get_paginator("list_secrets").paginate(IncludePlannedDeletion=True):
        for secret in page["SecretList"]:
            client.delete_secret(SecretId=secret["ARN"], ForceDeleteWithoutRecovery=True)
    return client


def test_secrets_are_copied_with_versions_stages_and_notes(holdfast: Holdfast, server: MotoServer, aws: Any) -> None:
    aws.create_secret(
        Name="/prod/db",
        SecretString='{"username": "admin", "port": 5432, "ratio": 3.10}',
        Description="the database\nof the shop",
        Tags=[{"Key": "team", "Value": "web"}, {"Key": "kept", "Value": ""}],
    )
    for number in (2, 3):
        aws.put_secret_value(SecretId="/prod/db", SecretString=f'{{"n": {number}}}')
    aws.create_secret(Name="prod/plain", SecretString="not { json")
    aws.create_secret(Name="prod/binary", SecretBinary=b"\0\xff")
    aws.create_secret(Name="prod/list", SecretString="[1, 2]")
    aws.create_secret(Name="prod/twice", SecretString='{"a": 1, "a": 2}')

    flags = f"-source={server.endpoint} -to=secret/aws"
    assert "Nothing was changed" in holdfast(f"migrate aws {flags} -dry-run")
    report = holdfast(f"migrate aws {flags}")
    assert "/prod/db: copied: changed for AWS clients: its name is prod/db" in report
    assert report.endswith('The target matches the source, except as described under "Notes".')
    assert holdfast.json("kv get -version=1 secret/aws/prod/db")["data"]["data"] == {
        "username": "admin",
        "port": 5432,
        "ratio": 3.1,
    }
    found = holdfast.json("kv get secret/aws/prod/db")["data"]
    assert (found["data"], found["metadata"]["version"]) == ({"n": 3}, 3)
    assert found["metadata"]["custom_metadata"] == {
        "team": "web",
        "kept": "-",
        "aws:description": "the database of the shop",
        "aws:stages": "2=AWSPREVIOUS 3=AWSCURRENT",
    }
    assert holdfast("kv get -field=value secret/aws/prod/plain") == "not { json"
    assert holdfast("kv get -field=value secret/aws/prod/list") == "[1, 2]"
    assert holdfast("kv get -field=value secret/aws/prod/twice") == '{"a": 1, "a": 2}', "nothing of it is lost"
    assert base64.b64decode(holdfast("kv get -field=value_base64 secret/aws/prod/binary")) == b"\0\xff"

    aws.put_secret_value(SecretId="/prod/db", SecretString='{"n": 4}')
    counted = holdfast.json(f"migrate aws {flags} -resume")["counts"]
    assert counted == {"mount same": 1, "secret same": 4, "secret updated": 1}
    assert holdfast("kv get -field=n secret/aws/prod/db") == "4"


def describe(client: Any, name: str) -> dict[str, Any]:
    """Return the labels and the value of each version of a secret."""
    listed = client.list_secret_version_ids(SecretId=name, IncludeDeprecated=True)["Versions"]
    values = (client.get_secret_value(SecretId=name, VersionId=version["VersionId"]) for version in listed)
    return {
        value["VersionId"]: (set(value.get("VersionStages", ())), value.get("SecretString"), value.get("SecretBinary"))
        for value in values
    }


def test_the_aws_api_serves_the_same_names_versions_labels_and_values(
    holdfast: Holdfast, running: Running, aws: Any
) -> None:
    names = ["exact/plain", "/exact/slash", "exact//twice/", "exact/../dots"]
    values = ['{ "b": 1.10,\n  "a": "\\u00e9" }', '{"value": "x"}', " text ", b"\0\xff"]
    for name in names:
        aws.create_secret(Name=name, SecretString="first")
        for number, value in enumerate(values):
            field = "SecretBinary" if isinstance(value, bytes) else "SecretString"
            aws.put_secret_value(SecretId=name, VersionStages=["AWSCURRENT", f"label-{number % 3}"], **{field: value})
    key = holdfast.json("write auth/token/access-key policies=root")["data"]
    cluster = running.cluster
    target = boto3.client(
        "secretsmanager",
        REGION,
        endpoint_url=f"https://{cluster.nodes[0].api_address}",
        verify=str(cluster.ca_file),
        aws_access_key_id=key["access_key_id"],
        aws_secret_access_key=key["secret_access_key"],
    )
    for _ in range(2):  # the second run appends a version
        assert holdfast("migrate aws -keep-names").endswith("Verified: the target matches the source.")
        assert [describe(target, name) for name in names] == [describe(aws, name) for name in names]
        aws.put_secret_value(SecretId=names[1], SecretString="{ }")
    target.close()


def test_changes_visible_to_aws_clients_are_reported(holdfast: Holdfast, aws: Any) -> None:
    first = aws.create_secret(Name="app", SecretString="text")["VersionId"]
    aws.put_secret_value(SecretId="app", SecretString="next", VersionStages=["AWSPENDING"])
    command = "migrate aws -to=secret/changed -text-field=password"
    report = holdfast(command)
    assert "the AWSPENDING version of an unfinished rotation is missing" in report
    assert "the values of versions 1 are not byte for byte the same" in report
    aws.update_secret_version_stage(SecretId="app", VersionStage="stable", MoveToVersionId=first)
    assert "the labels stable are missing" in holdfast(f"{command} -overwrite")
    holdfast("kv put secret/earlier/app value=text")
    assert "the IDs of versions 1 are new" in holdfast("migrate aws -to=secret/earlier -overwrite")


def test_listing_is_paginated_and_filtered_by_prefix(holdfast: Holdfast, aws: Any) -> None:
    for number in range(120):
        aws.create_secret(Name=f"{'many' if number % 2 else 'other'}-{number}", SecretString="x")
    counted = holdfast.json("migrate aws -prefix=many- -exclude='many-1*' -to=fresh/kv -text-field=password")["counts"]
    expected = sum(number % 2 and not str(number).startswith("1") for number in range(120))
    assert counted == {"mount copied": 1, "secret copied": expected}
    assert holdfast("kv get -field=password fresh/kv/many-33") == "x"


def test_deleted_secrets_and_restrictions_that_stay_in_aws_are_named(holdfast: Holdfast, aws: Any) -> None:
    aws.create_secret(Name="guarded", SecretString="1", KmsKeyId="alias/shop")
    aws.put_resource_policy(SecretId="guarded", ResourcePolicy='{"Version": "2012-10-17", "Statement": []}')
    aws.create_secret(Name="deleted", SecretString="2")
    aws.delete_secret(SecretId="deleted")
    report = holdfast("migrate aws -to=secret/rest")
    assert "its KMS key no longer restricts access, its resource policy is not copied" in report
    assert "deleted: this secret is scheduled for deletion" in report


def test_path_collisions_are_reported(holdfast: Holdfast, aws: Any) -> None:
    aws.create_secret(Name="a/b", SecretString="1")
    aws.create_secret(Name="/a//b", SecretString="2")
    report = holdfast("migrate aws -to=secret/one")
    assert "/a//b: a/b maps to the same target path" in report
    assert holdfast("kv get -field=value secret/one/a/b") == "1"


def test_missing_settings_are_reported(holdfast: Holdfast, aws: Any, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.delenv("AWS_REGION")
    assert "region" in holdfast("migrate aws", code=1)
    assert "profile" in holdfast("migrate aws -profile=nobody", code=1)
    monkeypatch.delenv("AWS_SECRET_ACCESS_KEY")
    monkeypatch.delenv("AWS_ACCESS_KEY_ID")
    assert "credentials" in holdfast(f"migrate aws -region={REGION}", code=1)
