"""Request handling in the AWS gateway: botocore's signatures and secret names."""

from collections.abc import Awaitable, Callable
from datetime import UTC, datetime, timedelta
from typing import Any

import msgspec
import pytest
from botocore.auth import SigV4Auth
from botocore.awsrequest import AWSRequest
from botocore.credentials import Credentials
from support.node.core_node import CoreNode

from holdfast.common.aws_signing import sign_with_token
from holdfast.core.pipeline.idempotency import RETRY_AGE_MS_MAX
from holdfast.core.plugin.helpers.times import rfc3339
from holdfast.core.request import Request, RequestId, Response
from holdfast.engines.kv.versions import arn_suffix
from holdfast.engines.transit import TransitEngine
from holdfast.gateways.aws import gateway, lists, replication, secrets
from holdfast.gateways.aws.account import Account
from holdfast.gateways.aws.errors import code_of
from holdfast.gateways.aws.gateway import AwsGateway
from holdfast.gateways.aws.names import AwsConfig, name_of, path_of, without_suffix
from holdfast.gateways.aws.replication import RECIPIENTS_PATH, STATUS_PATH
from holdfast.gateways.aws.signature import SKEW, Signature, parse_signature
from holdfast.gateways.common.accesses import REST_S, AccessTracker
from holdfast.gateways.common.call import Call
from holdfast.gateways.common.interceptor import Interceptor
from holdfast.gateways.common.validation import encode_page_token
from holdfast.proto.errors import FailedPrecondition, HoldfastError, NotFound, Overloaded

SECRET = "wJalrXUtnFEMI/K7MDENG"
BODY = b'{"SecretId": "a"}'


class Unmetered:
    """A Meter that counts nothing."""

    def call_done(self, method: str, outcome: str, seconds: float) -> None: ...


Headers = list[tuple[bytes, bytes]]


@pytest.fixture
def headers() -> Headers:
    """Return the headers of a request that botocore has just signed."""
    request = AWSRequest(
        "POST",
        "https://127.0.0.1:8200/",
        data=BODY,
        headers={"X-Amz-Target": "secretsmanager.GetSecretValue", "Content-Type": "application/x-amz-json-1.1"},
    )
    SigV4Auth(Credentials("AKID", SECRET, "a-token"), "secretsmanager", "eu-central-1").add_auth(request)
    found = {name.lower().encode(): value.encode() for name, value in request.headers.items()}
    return list({b"host": b"127.0.0.1:8200", **found}.items())


def check(headers: Headers, body: bytes = BODY, later: timedelta = timedelta()) -> Signature:
    return parse_signature("POST", b"/", b"", headers, body, datetime.now(UTC) + later)


def test_the_load_generators_sign_as_the_gateway_expects() -> None:
    headers = sign_with_token("GetSecretValue", BODY, "a-token", datetime.now(UTC))
    assert check([(name.encode(), value.encode()) for name, value in headers.items()]).is_signed_with("a-token")


def test_signature_is_bound_to_secret_and_request(headers: Headers) -> None:
    said = check(headers)
    assert (said.key_id, said.token) == ("AKID", "a-token")
    assert said.is_signed_with(SECRET)
    assert not said.is_signed_with(SECRET + "x")
    assert not check(headers, body=b'{"SecretId": "b"}').is_signed_with(SECRET)
    for name, value in headers:
        if name.startswith(b"x-amz-") and name != b"x-amz-date":
            changed = [(key, b"other" if key == name else one) for key, one in headers]
            assert not check(changed).is_signed_with(SECRET), (name, value)


@pytest.mark.parametrize(
    ("changed", "later", "code"),
    [
        ({b"authorization": None}, timedelta(), "MissingAuthenticationTokenException"),
        ({b"authorization": b"Bearer x"}, timedelta(), "IncompleteSignatureException"),
        ({b"x-amz-date": b"today"}, timedelta(), "IncompleteSignatureException"),
        ({b"x-amz-more": b"unsigned"}, timedelta(), "InvalidSignatureException"),
        ({}, SKEW + timedelta(seconds=5), "InvalidSignatureException"),
        ({}, -SKEW - timedelta(minutes=1), "InvalidSignatureException"),
    ],
)
def test_partial_or_stale_signature_is_rejected(
    headers: Headers, changed: dict[bytes, bytes | None], later: timedelta, code: str
) -> None:
    found = [(name, value) for name, value in (dict(headers) | changed).items() if value is not None]
    with pytest.raises(HoldfastError) as refused:
        check(found, later=later)
    assert code_of(refused.value) == code
    assert SECRET not in str(refused.value)


def test_duplicate_header_is_rejected(headers: Headers) -> None:
    found = [
        (name, value.replace(b"=host;", b"=host;host;").replace(b";host;", b";host;host;")) for name, value in headers
    ]
    with pytest.raises(HoldfastError, match="twice"):
        check(found)


def test_signature_for_another_service_is_rejected(headers: Headers) -> None:
    found = [(name, value.replace(b"/secretsmanager/", b"/s3/")) for name, value in headers]
    with pytest.raises(HoldfastError, match="a service other than"):
        check(found)


@pytest.mark.parametrize("name", ["a", "/prod/db", "a//b", "a/", "./..", "...", "a/.b", "a@b.c"])
def test_secret_names_map_to_distinct_paths(name: str) -> None:
    path = path_of(name)
    assert all(part not in ("", ".", "..") for part in path.split("/"))
    assert name_of(path) == name


def test_arn_suffix_distinguishes_recreated_secret() -> None:
    places = AwsConfig(region="eu-central-1", account="123456789012")
    arn = places.arn("app", "0123456789abcdef" * 2)
    name, suffix = without_suffix(places.name_in(arn))
    assert (name, suffix) == ("app", arn_suffix("0123456789abcdef" * 2))
    assert places.arn("app", "1123456789abcdef" * 2) != arn
    assert without_suffix("app") == ("app", "")


async def test_create_secret_accepts_all_aws_parameters() -> None:
    node = await CoreNode(engines=[TransitEngine()]).bootstrap()
    await node.ask("update", "sys/mounts/transit", {"type": "transit"})
    await node.ask("update", "transit/keys/shop")

    heard_at: datetime | None = None
    recipients = ["eu-west-1"]

    async def handle(request: Request) -> Response:
        if request.path == STATUS_PATH:
            heard = rfc3339(heard_at or node.runtime.now())
            behind = {"connection_status": "connected", "lag_entries": 3, "lag_ms": 5000, "last_heartbeat": heard}
            serves = {"mode": "primary", "secondaries": [{"node_id": "eu-west-1", **behind}]}
            return Response(data={"dr": {"mode": "disabled"}, "performance": serves})
        if request.path == f"{RECIPIENTS_PATH}/secret":
            return Response(data={"keys": recipients})
        return await node.core.handle(request)

    async def ask(operation: Callable[[Account], Awaitable[dict[str, Any]]], **members: Any) -> Any:
        call = Call(id="test", token=node.token)
        return await operation(Account(handle, call, AwsConfig(), msgspec.json.encode(members), node.runtime.now()))

    made = await ask(
        secrets.create,
        Name="app",
        SecretString="a",
        Description="of the shop",
        KmsKeyId="arn:aws:kms:us-west-2:123456789012:key/shop",
        Tags=[{"Key": "team", "Value": "web"}],
        AddReplicaRegions=[{"Region": "eu-west-1"}, {"Region": "eu-west-2"}],
    )
    assert [one["Status"] for one in made["ReplicationStatus"]] == ["InProgress", "Failed"]
    node.time += 5
    heard_at = node.runtime.now()
    node.time += 5
    described = await ask(secrets.describe, SecretId=made["ARN"])
    assert described["ReplicationStatus"][0]["Status"] == "InProgress", (
        "by a report that is as old as the secret's lead"
    )
    heard_at = None
    described = await ask(secrets.describe, SecretId=made["ARN"])
    assert [one["Status"] for one in described["ReplicationStatus"]] == ["InSync", "Failed"]
    recipients.clear()
    described = await ask(secrets.describe, SecretId=made["ARN"])
    assert "mount is not replicated" in described["ReplicationStatus"][0]["StatusMessage"]
    assert described["KmsKeyId"].endswith(":key/shop")
    assert described["Tags"] == [{"Key": "team", "Value": "web"}]
    with pytest.raises(HoldfastError, match="still has replica regions"):
        await ask(secrets.delete, SecretId="app")
    await ask(replication.remove, SecretId="app", RemoveReplicaRegions=["eu-west-1", "eu-west-2"])
    await ask(secrets.delete, SecretId="app")
    for token in ("x", "eA", encode_page_token("name")):
        with pytest.raises(HoldfastError) as refused:
            await ask(secrets.list_versions, SecretId="app", NextToken=token)
        assert code_of(refused.value) == "InvalidNextTokenException"


async def test_access_key_is_namespaced_and_revoked_with_token() -> None:
    node = await CoreNode().bootstrap()
    await node.ask("update", "sys/namespaces/team")
    for namespace in ("", "team"):
        await node.ask("update", "auth/token/create")  # its first child gives the root token one more record
        records = len(node.consensus.records)
        made = await node.ask("update", "auth/token/access-key", {"policies": ["x"]}, namespace=namespace)
        assert made["access_key_id"].isalnum()
        signer = await node.core.signer(made["access_key_id"], "")
        assert signer is not None
        assert (signer.secret, signer.namespace.strip("/")) == (made["secret_access_key"], namespace)
        found = await node.ask("read", "auth/token/lookup-self", token=signer.token, namespace=namespace)
        assert found["accessor"] == made["accessor"]
        await node.ask("update", "auth/token/revoke-accessor", {"accessor": made["accessor"]}, namespace=namespace)
        assert await node.core.signer(made["access_key_id"], "") is None
        assert len(node.consensus.records) <= records + 1, "what notes that the token has ended"
    assert await node.core.signer("HFAK", "") is None


async def test_kv_v1_mount_is_not_written() -> None:
    node = await CoreNode().bootstrap()
    await node.ask("update", "sys/mounts/plain", {"type": "kv", "options": {"version": "1"}})
    body = b'{"Name": "app", "SecretString": "a"}'
    call = Call(id="test", token=node.token)
    account = Account(node.core.handle, call, AwsConfig(secrets="plain"), body, node.runtime.now())
    with pytest.raises(FailedPrecondition):
        await secrets.create(account)
    with pytest.raises(NotFound):
        await node.ask("list", "plain")


async def test_list_beyond_sort_limit_uses_storage_order(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(lists, "SORTED_MAX", 4)
    monkeypatch.setattr(lists, "_FETCH_SIZE", 2)
    node = await CoreNode().bootstrap()

    async def page(**members: Any) -> Any:
        body, call = msgspec.json.encode({"MaxResults": 2, **members}), Call(id="test", token=node.token)
        return await lists.list_secrets(Account(node.core.handle, call, AwsConfig(), body, node.runtime.now()))

    for name in "abc":
        await node.ask("update", f"secret/data/{name}", {"text": name})
    ordered = await page(SortBy="name", SortOrder="asc")
    assert [one["Name"] for one in ordered["SecretList"]] == ["a", "b"]
    for name in "defg":
        await node.ask("update", f"secret/data/{name}/x", {"text": name})
    with pytest.raises(HoldfastError) as refused:
        await page(NextToken=ordered["NextToken"])
    assert code_of(refused.value) == "InvalidNextTokenException"
    found, more = [], {}
    for _ in range(10):
        answer = await page(**more)
        found += [one["Name"] for one in answer["SecretList"]]
        if "NextToken" not in answer:
            break
        more = {"NextToken": answer["NextToken"]}
    assert sorted(found) == ["a", "b", "c", "d/x", "e/x", "f/x", "g/x"]


async def test_an_access_key_in_use_outlives_its_period() -> None:
    node = await CoreNode().bootstrap()
    asked = {"policies": ["root"], "period": "24h"}
    made = await node.ask("update", "auth/token/access-key", asked)
    interceptor = Interceptor(meter=Unmetered(), runtime=node.runtime)
    gateway = AwsGateway(
        interceptor, node.core.handle, node.core.authenticate, node.core.signer, AwsConfig(), node.runtime.now
    )

    async def ask() -> int:
        now, statuses = node.runtime.now(), []
        body, target = b"{}", b"secretsmanager.GetRandomPassword"
        headers = [(b"host", b"x"), (b"x-amz-date", f"{now:%Y%m%dT%H%M%SZ}".encode()), (b"x-amz-target", target)]
        credential = f"{made['access_key_id']}/{now:%Y%m%d}/us-west-2/secretsmanager/aws4_request"
        names = "host;x-amz-date;x-amz-target"

        def authorization(signature: str) -> tuple[bytes, bytes]:
            text = f"AWS4-HMAC-SHA256 Credential={credential}, SignedHeaders={names}, Signature={signature}"
            return b"authorization", text.encode()

        said = parse_signature("POST", b"/", b"", [*headers, authorization("0" * 64)], body, now)
        headers.append(authorization(said.signature_by(made["secret_access_key"])))

        async def receive() -> Any:
            return {"type": "http.request", "body": body}

        async def send(event: Any) -> None:
            statuses.append(event.get("status"))

        scope = {"method": "POST", "path": "/", "raw_path": b"/", "query_string": b"", "headers": headers}
        await gateway(scope, receive, send)
        return int(statuses[0])

    for _ in range(4):
        assert await ask() == 200
        node.time += 20 * 3600
    node.time += 5 * 3600
    assert await ask() == 400, "nobody used it for longer than its period"


def test_aws_client_retry_is_given_maximum_age() -> None:
    id_ = b"a0eebc99-9c0b-4ef8-bb6d-6bb9bd380a11"

    def asked(attempt: bytes) -> RequestId | None:
        return gateway._request_id_of(
            {"headers": [(b"amz-sdk-invocation-id", id_), (b"amz-sdk-request", b"attempt=%s; max=3" % attempt)]}
        )

    first, second = asked(b"1"), asked(b"2")
    assert first is not None
    assert second == msgspec.structs.replace(first, age_ms=RETRY_AGE_MS_MAX)
    assert first.age_ms == 0


async def test_last_accessed_date_costs_one_write_per_day_and_no_read() -> None:
    node = await CoreNode().bootstrap()
    refuses = False

    async def core(request: Request) -> Response:
        if refuses and "accessed" in request.data:
            raise Overloaded("no writes now")
        return await node.core.handle(request)

    handle = AccessTracker(core, lambda: node.time)

    async def ask(operation: Callable[[Account], Awaitable[dict[str, Any]]], **members: Any) -> Any:
        call = Call(id="test", token=node.token)
        return await operation(Account(handle, call, AwsConfig(), msgspec.json.encode(members), node.runtime.now()))

    async def day() -> float | None:
        listed = (await ask(lists.list_secrets, SortBy="last-accessed-date"))["SecretList"][0]
        described = await ask(secrets.describe, SecretId="app")
        assert listed.get("LastAccessedDate") == described.get("LastAccessedDate")
        assert listed["LastChangedDate"] == listed["CreatedDate"], "a read changes nothing"
        return described.get("LastAccessedDate")

    await ask(secrets.create, Name="app", SecretString="a")
    assert await day() is None
    for days in range(2):
        node.time += days * 86_400
        before = node.consensus.applied_index
        for _ in range(3):
            assert (await ask(secrets.get_value, SecretId="app"))["SecretString"] == "a"
        assert node.consensus.applied_index == before + 1
        assert await day() == node.time // 86_400 * 86_400

    node.time += 86_400
    refuses = True
    assert (await ask(secrets.get_value, SecretId="app"))["SecretString"] == "a"
    refuses = False
    assert (await ask(secrets.get_value, SecretId="app"))["SecretString"] == "a"
    assert await day() == node.time // 86_400 * 86_400 - 86_400, "it rests after a failure"
    node.time += REST_S
    await ask(secrets.get_value, SecretId="app")
    assert await day() == node.time // 86_400 * 86_400
    records = len(node.consensus.records)
    await ask(secrets.delete, SecretId="app", ForceDeleteWithoutRecovery=True)
    assert len(node.consensus.records) == records - 3 + 1, (
        "the secret, its version and the day go; the erasure is logged"
    )
