"""Unmodified AWS Secrets Manager clients against real nodes."""

import json
import subprocess
import sys
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from datetime import UTC, datetime, timedelta
from itertools import groupby
from pathlib import Path
from typing import Any

import pytest
from aws_secretsmanager_caching import SecretCache
from botocore.exceptions import ClientError
from support.clients.aws_clients import POLICY, AwsAccount, RotationFunction
from support.processes.running import Running, eventually
from support.pytest_plugins.prerequisites import require

from holdfast.proto.errors import PermissionDenied

pytestmark = pytest.mark.recommended_mode

ROOT = Path(__file__).parents[4]
TOKEN = "11111111-2222-3333-4444-555555555555"


@pytest.fixture(scope="module")
def account(running: Running) -> AwsAccount:
    return AwsAccount(running)


@pytest.fixture(scope="module")
def aws(account: AwsAccount) -> Any:
    return account.client()


def code(call: Callable[..., Any], **members: Any) -> str:
    """Return the error code of a rejected call."""
    with pytest.raises(ClientError) as refused:
        call(**members)
    return str(refused.value.response["Error"]["Code"])


def test_secret_round_trips_and_is_readable_through_vault_api(aws: Any, running: Running) -> None:
    made = aws.create_secret(Name="myapp/db", SecretString='{"username": "admin"}', Description="the database")
    assert made["ARN"].startswith("arn:aws:secretsmanager:us-west-2:000000000000:secret:myapp/db-")
    read = aws.get_secret_value(SecretId="myapp/db")
    assert (read["SecretString"], read["VersionStages"]) == ('{"username": "admin"}', ["AWSCURRENT"])
    assert (read["ARN"], read["VersionId"]) == (made["ARN"], made["VersionId"])
    with running.client() as client:
        assert client.kv.get("myapp/db").data == {"username": "admin"}
        client.kv.put("myapp/db", {"username": "root"})
    assert aws.get_secret_value(SecretId=made["ARN"])["SecretString"] == '{"username":"root"}'
    assert aws.get_secret_value(SecretId="myapp/db", VersionStage="AWSPREVIOUS")["VersionId"] == made["VersionId"]
    described = aws.describe_secret(SecretId="myapp/db")
    assert described["Description"] == "the database"
    assert sorted(described["VersionIdsToStages"].values()) == [["AWSCURRENT"], ["AWSPREVIOUS"]]


def test_retried_requests_are_idempotent(aws: Any) -> None:
    first = aws.create_secret(Name="once", SecretString="a", ClientRequestToken=TOKEN)
    assert first["VersionId"] == TOKEN
    assert aws.create_secret(Name="once", SecretString="a", ClientRequestToken=TOKEN)["ARN"] == first["ARN"]
    assert code(aws.create_secret, Name="once", SecretString="a") == "ResourceExistsException"
    put = {"SecretId": "once", "SecretString": "b", "ClientRequestToken": TOKEN}
    assert code(aws.put_secret_value, **put) == "ResourceExistsException"
    assert code(aws.put_secret_value, SecretId="nowhere", SecretString="b") == "ResourceNotFoundException"


def test_version_stages_move_as_documented(aws: Any) -> None:
    now = aws.create_secret(Name="staged", SecretBinary=b"\0\xff")["VersionId"]
    later = aws.put_secret_value(SecretId="staged", SecretString="next", VersionStages=["AWSPENDING"])
    assert later["VersionStages"] == ["AWSPENDING"]
    assert aws.get_secret_value(SecretId="staged")["SecretBinary"] == b"\0\xff"
    move = {"SecretId": "staged", "VersionStage": "AWSCURRENT", "MoveToVersionId": later["VersionId"]}
    assert code(aws.update_secret_version_stage, **move) == "InvalidParameterException"
    aws.update_secret_version_stage(**move, RemoveFromVersionId=now)
    assert aws.describe_secret(SecretId="staged")["VersionIdsToStages"] == {
        now: ["AWSPREVIOUS"],
        later["VersionId"]: ["AWSCURRENT", "AWSPENDING"],
    }
    drop = {"SecretId": "staged", "VersionStage": "AWSPREVIOUS", "RemoveFromVersionId": now}
    aws.update_secret_version_stage(**drop)
    assert len(aws.list_secret_version_ids(SecretId="staged")["Versions"]) == 1
    pages = aws.list_secret_version_ids(SecretId="staged", IncludeDeprecated=True, MaxResults=1)
    rest = aws.list_secret_version_ids(SecretId="staged", IncludeDeprecated=True, NextToken=pages["NextToken"])
    assert [one["VersionId"] for one in pages["Versions"] + rest["Versions"]] == [now, later["VersionId"]]


def test_deleted_secret_is_restored_or_purged(aws: Any) -> None:
    made = aws.create_secret(Name="gone", SecretString="a", Tags=[{"Key": "team", "Value": ""}])
    assert code(aws.delete_secret, SecretId="gone", RecoveryWindowInDays=6) == "InvalidParameterException"
    deletion = aws.delete_secret(SecretId="gone")["DeletionDate"] - datetime.now(UTC)
    assert timedelta(days=29) < deletion <= timedelta(days=30)
    assert code(aws.get_secret_value, SecretId="gone") == "InvalidRequestException"
    assert code(aws.create_secret, Name="gone", SecretString="b") == "InvalidRequestException"
    assert "DeletedDate" in aws.describe_secret(SecretId="gone")
    aws.restore_secret(SecretId="gone")
    assert aws.get_secret_value(SecretId="gone")["SecretString"] == "a"
    aws.delete_secret(SecretId="gone", ForceDeleteWithoutRecovery=True)
    aws.delete_secret(SecretId="gone", ForceDeleteWithoutRecovery=True)
    again = aws.create_secret(Name="gone")
    assert again["ARN"] != made["ARN"]
    assert code(aws.get_secret_value, SecretId="gone") == "ResourceNotFoundException"
    assert code(aws.put_secret_value, SecretId=made["ARN"], SecretString="b") == "ResourceNotFoundException"


def test_list_secrets_filters_sorts_and_paginates(aws: Any) -> None:
    for number in range(5):
        name, tags = f"/list/{number}", [{"Key": "number", "Value": str(number)}]
        aws.create_secret(Name=name, SecretString=str(number), Description=f"The Number {number}", Tags=tags)
    aws.tag_resource(SecretId="/list/0", Tags=[{"Key": "first", "Value": ""}])
    aws.untag_resource(SecretId="/list/1", TagKeys=["number", "nothing"])

    def names(*filters: tuple[str, str], **more: Any) -> list[str]:
        given = [{"Key": key, "Values": [value]} for key, value in (("name", "/list/"), *filters)]
        pages = aws.get_paginator("list_secrets").paginate(Filters=given, PaginationConfig={"PageSize": 2}, **more)
        return [one["Name"][-1] for page in pages for one in page["SecretList"]]

    assert names() == ["0", "1", "2", "3", "4"]
    assert names(SortOrder="asc", SortBy="name") == ["0", "1", "2", "3", "4"]
    assert names(("tag-key", "first")) == ["0"]
    assert names(("tag-value", "!2"), SortOrder="asc") == ["0", "1", "3", "4"]
    assert names(("description", "the number 3")) == ["3"]
    assert names(("all", "NUMBER 4")) == ["4"]
    aws.delete_secret(SecretId="/list/4")
    assert names(IncludePlannedDeletion=True)[-1] == "4"
    assert names()[-1] == "3"

    batch = aws.batch_get_secret_value(SecretIdList=["/list/0", "/list/4", "nowhere"])
    assert [one["SecretString"] for one in batch["SecretValues"]] == ["0"]
    assert [one["ErrorCode"] for one in batch["Errors"]] == ["InvalidRequestException", "ResourceNotFoundException"]
    chosen = aws.batch_get_secret_value(Filters=[{"Key": "tag-value", "Values": ["3"]}])
    assert [one["Name"] for one in chosen["SecretValues"]] == ["/list/3"]


def test_rotation_by_function_and_built_in_rotator(aws: Any, running: Running) -> None:
    aws.create_secret(Name="by/function", SecretString="old")
    aws.create_secret(Name="by/itself", SecretString='{"username": "admin", "password": "old"}')
    assert code(aws.rotate_secret, SecretId="by/itself") == "InvalidRequestException"
    function = RotationFunction(aws)
    with function, running.client() as client, ThreadPoolExecutor(1) as thread:
        client.logical.write("secret/rotators/shop", {"type": "http", "url": function.url})
        client.logical.write("secret/rotators/default", {"type": "password"})
        arn, rules = "arn:aws:lambda:us-west-2:000000000000:function:shop", {"AutomaticallyAfterDays": 30}
        begun = aws.rotate_secret(SecretId="by/function", RotationLambdaARN=arn, RotationRules=rules)
        aws.rotate_secret(SecretId="by/itself")
        assert aws.get_secret_value(SecretId="by/function")["SecretString"] == "old"
        thread.submit(function.serve_forever)  # earlier calls block, so nothing is rotated before this
        try:
            for name in ("by/function", "by/itself"):
                eventually(lambda name=name: "LastRotatedDate" in aws.describe_secret(SecretId=name), "rotated")
        finally:
            function.shutdown()
    steps = [step for step, _ in groupby(function.steps)]  # a new leader repeats an unfinished step
    assert steps == ["createSecret", "setSecret", "testSecret", "finishSecret"]
    read = aws.get_secret_value(SecretId="by/function")
    assert (read["SecretString"], read["VersionId"]) == ("new", begun["VersionId"])
    described = aws.describe_secret(SecretId="by/function")
    assert (described["RotationEnabled"], described["RotationRules"]) == (True, rules)
    assert json.loads(aws.get_secret_value(SecretId="by/itself")["SecretString"])["password"] != "old"
    aws.cancel_rotate_secret(SecretId="by/function")
    assert not aws.describe_secret(SecretId="by/function")["RotationEnabled"]


def test_customer_managed_key_adds_encryption(account: AwsAccount, running: Running) -> None:
    with running.client() as client:
        client.logical.write("sys/mounts/transit", {"type": "transit"})
        client.logical.write("transit/keys/shop", {})
    allowed = 'path "transit/encrypt/shop" { capabilities = ["update"] }'
    aws = AwsAccount(running, POLICY + allowed, name="writer").client()
    aws.create_secret(Name="keyed", SecretString="a", KmsKeyId="alias/shop")
    assert aws.describe_secret(SecretId="keyed")["KmsKeyId"] == "alias/shop"
    assert code(aws.get_secret_value, SecretId="keyed") == "AccessDeniedException"
    with running.client() as client:
        assert client.kv.get("keyed").data == {"value": "a"}


def test_random_passwords_follow_their_rules(aws: Any) -> None:
    password = aws.get_random_password(PasswordLength=20, ExcludePunctuation=True, ExcludeCharacters="abcABC012")
    assert len(password["RandomPassword"]) == 20
    assert not set(password["RandomPassword"]) & set("abcABC012!@#")
    assert code(aws.get_random_password, PasswordLength=3) == "InvalidParameterException"


def test_unauthorized_caller_gets_aws_error_codes(account: AwsAccount, running: Running) -> None:
    read = {"SecretId": "private"}
    assert code(account.client(secret="x" * 40).get_secret_value, **read) == "InvalidSignatureException"
    assert code(account.client(key_id="AKIDEXAMPLE").get_secret_value, **read) == "UnrecognizedClientException"
    other = AwsAccount(running, 'path "secret/data/public" { capabilities = ["read"] }', name="other")
    assert code(other.client().get_secret_value, **read) == "AccessDeniedException"
    with running.client() as client:
        client.logical.write("auth/token/revoke-accessor", {"accessor": other.accessor})
    assert code(other.client().get_secret_value, **read) == "UnrecognizedClientException"


def test_a_resource_policy_denies_by_every_protocol(aws: Any, account: AwsAccount, running: Running) -> None:
    def policy(effect: str, action: str, principal: Any) -> str:
        statement = {"Effect": effect, "Action": action, "Principal": principal, "Resource": "*"}
        return json.dumps({"Version": "2012-10-17", "Statement": [statement]})

    arn = {"AWS": "arn:aws:iam::000000000000:role/intern"}
    aws.create_secret(Name="guarded", SecretString="a")
    everybody = policy("Allow", "secretsmanager:GetSecretValue", "*")
    put = {"SecretId": "guarded", "ResourcePolicy": everybody, "BlockPublicPolicy": True}
    assert code(aws.put_resource_policy, **put) == "PublicPolicyException"
    assert not aws.validate_resource_policy(ResourcePolicy=everybody)["PolicyValidationPassed"]
    aws.put_resource_policy(SecretId="guarded", ResourcePolicy=policy("Deny", "secretsmanager:Get*", arn))
    intern = AwsAccount(running, name="intern")
    assert code(intern.client().get_secret_value, SecretId="guarded") == "AccessDeniedException"
    with running.client() as client:
        token = client.logical.write("auth/token/create", {"policies": ["intern"]}).auth["client_token"]
    with running.cluster.client(token=token) as client, pytest.raises(PermissionDenied):
        client.kv.get("guarded")
    assert aws.get_secret_value(SecretId="guarded")["SecretString"] == "a"
    aws.delete_resource_policy(SecretId="guarded")
    assert "ResourcePolicy" not in aws.get_resource_policy(SecretId="guarded")
    assert intern.client().get_secret_value(SecretId="guarded")["SecretString"] == "a"


def test_token_signs_as_temporary_credentials(account: AwsAccount, running: Running) -> None:
    with running.client() as client:
        token = client.logical.write("auth/token/create", {"policies": ["shop"]}).auth["client_token"]
    aws = account.client(key_id="any", secret=token, token=token)
    aws.create_secret(Name="by/token", SecretString="a")
    assert code(account.client(key_id="any", secret="no", token=token).list_secrets) == "InvalidSignatureException"


@pytest.mark.exhaustive
@pytest.mark.slow
def test_aws_cli_commands_work_as_typed(account: AwsAccount, tmp_path: Path) -> None:
    def typed(line: str) -> Any:
        done = subprocess.run(
            ["/bin/sh", "-c", f"{Path(sys.executable).parent}/{line}"],
            env=account.environment(tmp_path),
            capture_output=True,
            text=True,
            timeout=60,
        )
        assert done.returncode == 0, done.stderr
        return json.loads(done.stdout)

    secret = """'{"username":"admin","password":"secret"}'"""
    typed(f"aws secretsmanager create-secret --name typed/db --secret-string {secret}")
    read = typed("aws secretsmanager get-secret-value --secret-id typed/db")
    assert json.loads(read["SecretString"]) == {"username": "admin", "password": "secret"}
    assert typed("aws secretsmanager describe-secret --secret-id typed/db")["Name"] == "typed/db"
    to = "--add-replica-regions Region=us-east-1"
    replicated = typed(f"aws secretsmanager replicate-secret-to-regions --secret-id typed/db {to}")
    [replica] = replicated["ReplicationStatus"]
    assert (replica["Region"], replica["Status"]) == ("us-east-1", "Failed"), "no cluster follows this one"


def test_aws_caching_client_refreshes_secret(aws: Any) -> None:
    aws.create_secret(Name="cached", SecretString="old")
    cache = SecretCache(client=aws)
    assert cache.get_secret_string("cached") == "old"
    aws.put_secret_value(SecretId="cached", SecretString="new")
    assert cache.get_secret_string("cached") == "old"
    assert SecretCache(client=aws).get_secret_string("cached") == "new"


def test_aws_client_retries_after_rate_limit(account: AwsAccount, running: Running) -> None:
    account.client().create_secret(Name="busy", SecretString='{"a": 1}')
    aws = account.client(attempts=2)
    with running.client() as client:
        client.logical.write("sys/quotas/rate-limit/busy", {"path": "secret/", "rate": 0.001})

        def get(back_off: Callable[[], object]) -> Any:
            """Read the secret as an application does."""
            try:
                return json.loads(aws.get_secret_value(SecretId="busy")["SecretString"])
            except ClientError as error:
                if error.response["Error"]["Code"] == "ThrottlingException":
                    back_off()
                    return get(back_off)
                raise

        assert get(lambda: None) == {"a": 1}
        waits: list[object] = []
        assert get(lambda: waits.append(client.logical.delete("sys/quotas/rate-limit/busy"))) == {"a": 1}
        assert len(waits) == 1


def test_the_sdk_for_javascript_works_unmodified(account: AwsAccount, tmp_path: Path) -> None:
    require("node-modules")
    script = [require("node"), str(ROOT / "tests/clients/node/secrets.js"), "node/secret"]
    done = subprocess.run(script, env=account.environment(tmp_path), capture_output=True, text=True, timeout=120)
    assert done.returncode == 0, done.stderr
    said = json.loads(done.stdout)
    assert (said["binary"], said["before"], said["made"][:2]) == ([0, 255], "from Node", "20")
