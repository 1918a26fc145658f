"""A large body is parsed only for a caller with a valid token, and what others send leaves small audit entries."""

import asyncio
import json
from datetime import UTC, datetime
from typing import Any

import msgspec
import pytest
from support.node.core_node import CoreNode, request_id
from support.node.engines import mounted_node
from support.node.gateway import Meter, aws_headers, vault_json_response, vault_raw_response
from support.node.local_consensus import LocalConsensus

from holdfast.cluster.raft.consensus import Role
from holdfast.cluster.runtime import Runtime
from holdfast.core import request_data
from holdfast.core.audit import AuditBroker
from holdfast.core.audit.hashing import KEY_PATH, Hasher
from holdfast.core.plugin.helpers import batches
from holdfast.core.quotas.limiter import RateLimiter
from holdfast.core.request import Operation, Request
from holdfast.engines.transit import TransitEngine
from holdfast.gateways.asgi import App, Event
from holdfast.gateways.aws.gateway import AwsGateway
from holdfast.gateways.aws.names import AwsConfig
from holdfast.gateways.azure.config import AzureConfig
from holdfast.gateways.azure.gateway import AzureGateway
from holdfast.gateways.common.bodies import BodyParser
from holdfast.gateways.common.call import Call
from holdfast.gateways.common.interceptor import Interceptor
from holdfast.gateways.common.limits import LIST_MESSAGE_BYTES_MAX, UNAUTHENTICATED_BYTES_MAX
from holdfast.gateways.grpc.frames import frame
from holdfast.gateways.grpc.gateway import GrpcGateway
from holdfast.gateways.grpc.kv_service import KvService
from holdfast.gateways.grpc.logical_service import LogicalService
from holdfast.gateways.grpc.rpc import methods_of
from holdfast.proto.errors import InvalidArgument
from holdfast.proto.v1 import kv_pb2, logical_pb2
from holdfast.storage.transaction import Transaction

MANY_VALUES = b'{"data":{"a":[1.10,1e+16,1E5,"\xf0\x9f\x98\x80"' + b",0" * 5000 + b"]}}"
MANY_BYTES = b'{"data":{"a":"%b"}}' % (b"x" * UNAUTHENTICATED_BYTES_MAX)

large_bodies = pytest.mark.parametrize("body", [MANY_VALUES, MANY_BYTES], ids=["many values", "many bytes"])
invalid_tokens = pytest.mark.parametrize("token", ["", "unknown"])


class Lines:
    """An audit device that records its lines."""

    name = "lines"

    def __init__(self) -> None:
        self.lines: list[bytes] = []

    async def record(self, entry: bytes) -> None:
        self.lines.append(entry)


async def _respond(app: App, path: str, body: bytes, headers: dict[str, str], method: str = "POST") -> list[Event]:
    query = b"" if path == "/" else b"api-version=7.6"
    sent = list[Event]()

    async def receive() -> Event:
        return {"type": "http.request", "body": body, "more_body": False}

    async def send(event: Event) -> None:
        sent.append(event)

    scope = {
        "method": method,
        "path": path,
        "raw_path": path.encode(),
        "query_string": query,
        "headers": [(name.encode(), value.encode()) for name, value in headers.items()],
        "extensions": {},
        "client": None,
    }
    await app(scope, receive, send)
    return sent


def _interceptor() -> Interceptor:
    return Interceptor(meter=Meter(), runtime=Runtime(on_fatal=pytest.fail))


async def _grpc_status(node: CoreNode, method: str, message: bytes, token: str) -> bytes:
    unused: Any = None
    methods = {
        **methods_of(
            kv_pb2.DESCRIPTOR.services_by_name["KvService"],
            KvService(node.core.handle, node.core.authenticate, unused, unused),
        ),
        **methods_of(
            logical_pb2.DESCRIPTOR.services_by_name["LogicalService"],
            LogicalService(node.core.handle, node.core.authenticate),
        ),
    }
    gateway = GrpcGateway(_interceptor(), methods)
    sent = await _respond(gateway, f"/holdfast.v1.{method}", frame(message), {"x-holdfast-token": token})
    return dict(header for event in sent for header in event.get("headers", ()))[b"grpc-status"]


@large_bodies
@invalid_tokens
async def test_every_gateway_checks_the_token_before_it_parses(body: bytes, token: str) -> None:
    node, malformed = await CoreNode().bootstrap(), body + b"!"
    put = kv_pb2.PutRequest(path="a", data=malformed).SerializeToString()
    execute = logical_pb2.ExecuteRequest(operation=logical_pb2.OPERATION_WRITE, path="secret/data/a", data=malformed)
    azure = AzureGateway(_interceptor(), node.core.handle, node.core.authenticate, AzureConfig())

    async def statuses(token: str) -> list[object]:
        headers = {"host": "vault.example.com", "authorization": f"Bearer {token}"}
        return [
            (await vault_json_response(node.core.handle, "POST", "secret/data/a", malformed, token=token))[0],
            await _grpc_status(node, "KvService/Put", put, token),
            await _grpc_status(node, "LogicalService/Execute", execute.SerializeToString(), token),
            (await _respond(azure, "/secrets/a", malformed, headers, "PUT"))[0]["status"],
        ]

    assert await statuses(token) == [403, b"16", b"16", 401]
    assert await statuses(node.token) == [400, b"3", b"3", 400]


@large_bodies
async def test_a_large_secret_is_stored_and_read_with_its_exact_spelling(body: bytes) -> None:
    node = await CoreNode(audit=AuditBroker([Lines()])).bootstrap()
    assert (await vault_json_response(node.core.handle, "POST", "secret/data/a", body, token=node.token))[0] == 200
    assert body[1:-1] in (await vault_raw_response(node.core.handle, "GET", "secret/data/a", token=node.token))[1]


@pytest.mark.parametrize(
    "body",
    [MANY_VALUES, MANY_BYTES, b'{"a":[%b]}' % b",".join([b"9" * 4000] * 10), b'{"a":"%b"}' % (b"%" * 5000)],
    ids=["many values", "many bytes", "long integers", "many escapes"],
)
async def test_login_rejects_large_body(body: bytes) -> None:
    node = await CoreNode().bootstrap()
    await node.ask("update", "sys/auth/userpass", {"type": "userpass"})
    status, response = await vault_json_response(node.core.handle, "POST", "auth/userpass/login/a", body, token="")
    assert status == 400
    assert "without a valid token" in response["errors"][0]


async def _untag(node: CoreNode, token: str, count: int) -> dict[str, str]:
    aws = AwsGateway(
        _interceptor(),
        node.core.handle,
        node.core.authenticate,
        node.core.signer,
        AwsConfig(),
        lambda: datetime.now(UTC),
    )
    body = json.dumps({"SecretId": "a", "TagKeys": [str(number) for number in range(count)]}).encode()
    sent = await _respond(aws, "/", body, aws_headers("UntagResource", body, "test", token, token))
    error: dict[str, str] = json.loads(sent[1]["body"])
    return error


async def test_aws_rejects_and_audits_an_invented_session_token_before_it_parses() -> None:
    device = Lines()
    node = await CoreNode(audit=AuditBroker([device])).bootstrap()
    assert (await _untag(node, "invented", 150_000))["__type"] == "UnrecognizedClientException"
    assert [json.loads(line)["error_code"] for line in device.lines] == ["UNAUTHENTICATED"] * 2


async def test_the_lists_of_aws_and_azure_are_bounded_for_a_valid_token() -> None:
    node = await CoreNode().bootstrap()
    assert "length less than or equal to 64" in (await _untag(node, node.token, 65))["message"]
    assert "more than 4096 JSON values" in (await _untag(node, node.token, 5000))["message"]
    azure = AzureGateway(_interceptor(), node.core.handle, node.core.authenticate, AzureConfig())
    headers = {"host": "vault.example.com", "authorization": f"Bearer {node.token}"}
    assert (
        b"more than 4096 JSON values" in (await _respond(azure, "/secrets/a", MANY_VALUES, headers, "PUT"))[1]["body"]
    )
    commas = json.dumps({"value": '",[' * 5000}).encode()
    assert (await _respond(azure, "/secrets/a", commas, headers, "PUT"))[0]["status"] == 200


async def test_the_login_form_of_azure_is_limited() -> None:
    core = (await CoreNode().bootstrap()).core
    azure = AzureGateway(_interceptor(), core.handle, core.authenticate, AzureConfig())
    sent = await _respond(azure, "/adfs/oauth2/token", b"a=" + b"%" * UNAUTHENTICATED_BYTES_MAX, {"host": "vault"})
    assert sent[0]["status"] == 400
    assert b"the login form is too large" in sent[1]["body"]


async def test_a_grpc_message_with_a_list_is_limited_before_it_is_decoded() -> None:
    node = await CoreNode().bootstrap()
    malformed = b"\xff" * (LIST_MESSAGE_BYTES_MAX + 1)
    statuses = [await _grpc_status(node, f"KvService/{name}", malformed, "") for name in ("BatchGet", "Delete", "Put")]
    assert statuses == [b"8", b"8", b"3"]


@large_bodies
@invalid_tokens
async def test_a_follower_rejects_and_audits_without_forwarding(body: bytes, token: str) -> None:
    device, consensus = Lines(), LocalConsensus()
    node = await CoreNode(consensus, audit=AuditBroker([device])).bootstrap()
    consensus.set_role(Role.FOLLOWER, leader_id="node-2")
    assert (await vault_json_response(node.core.handle, "POST", "secret/data/a", body, token=token))[0] == 403
    assert node.forwarder.forwarded == []
    entries = [json.loads(line) for line in device.lines]
    assert [(entry["type"], entry["request"]["path"], entry["error_code"]) for entry in entries] == [
        (kind, "secret/data/a", "UNAUTHENTICATED") for kind in ("request", "response")
    ]


async def test_a_large_request_counts_once_against_a_rate_limit_whether_accepted_or_rejected() -> None:
    node = await CoreNode(rate_limiter=RateLimiter(runtime=Runtime(monotonic=lambda: 0.0))).bootstrap()
    await node.ask("update", "sys/quotas/rate-limit/three", {"path": "secret/", "rate": 3})
    tokens = (node.token, "", node.token, "")
    statuses = [
        (await vault_json_response(node.core.handle, "POST", "secret/data/a", MANY_VALUES, token=one))[0]
        for one in tokens
    ]
    assert statuses == [200, 403, 200, 429]


@pytest.mark.parametrize(
    "data", [{"a" * 200_000: 1}, {"a": [0] * 4000}, {"password": "p" * 200_000}], ids=["name", "values", "clear value"]
)
@pytest.mark.parametrize("path", ["secret/data/a", "auth/userpass/login/a"])
async def test_the_audit_entries_of_an_unauthenticated_request_are_small(path: str, data: dict[str, Any]) -> None:
    device = Lines()
    node = await CoreNode(audit=AuditBroker([device])).bootstrap()
    config = {"audit_non_hmac_request_keys": ["password", "a"]}
    await node.ask("update", "sys/auth/userpass", {"type": "userpass", "config": config})
    await node.ask("update", "sys/auth/userpass/tune", config)
    device.lines.clear()
    status, _ = await vault_json_response(node.core.handle, "POST", path, json.dumps(data).encode(), token="")
    assert status in (400, 403)
    assert [len(line) < 2000 for line in device.lines] == [True, True]


async def test_long_names_are_one_hash_in_the_audit_entries_of_an_authenticated_request() -> None:
    device = Lines()
    node = await CoreNode(audit=AuditBroker([device])).bootstrap()
    await node.ask("update", "secret/data/a", {"data": {"a" * 1_000_000: 1}})
    await node.ask("read", "secret/data/a")
    assert [len(line) < 2000 for line in device.lines] == [True] * 4


async def test_data_with_many_values_is_checked_hashed_and_idempotent_like_any_other() -> None:
    device = Lines()
    node = await CoreNode(audit=AuditBroker([device])).bootstrap()
    data = {"data": {"b": [0] * 5000, "a": 1}}
    written = [await node.ask("update", "secret/data/a", data, request_id=request_id(1)) for _ in range(2)]
    assert [one["version"] for one in written] == [1, 1]
    with pytest.raises(InvalidArgument, match="used for a different request"):
        await node.ask("update", "secret/data/a", {"data": {"b": [1] * 5000}}, request_id=request_id(1))
    with pytest.raises(InvalidArgument, match="NaN"):
        await node.ask("update", "secret/data/a", {**data, "ignored": float("nan")}, vault_api=True)
    hasher = await Transaction(node.consensus, node.barrier).parsed(KEY_PATH, Hasher.load)
    assert json.loads(device.lines[0])["request"]["data"] == hasher.scrub(data)


def test_a_copy_of_a_prepared_request_with_other_data_is_not_prepared() -> None:
    prepared = request_data.prepare(Request(operation=Operation.UPDATE, path="a", data={"a": 1}))
    assert request_data.canonical_json(msgspec.structs.replace(prepared, data={"b": 2})) == '{"b":2}'


async def test_the_time_spent_on_a_large_body_counts_towards_the_age_of_its_request_id() -> None:
    node = await CoreNode().bootstrap()
    call = Call(id="", token=node.token, timeout_s=90, request_id=request_id(1, age_ms=60_000))
    _, call = await BodyParser(node.core.authenticate).parse(call, Operation.UPDATE, "secret/data/a", MANY_VALUES, len)
    assert call.timeout_s < 30


async def test_a_batch_yields_by_time_and_not_by_count(monkeypatch: pytest.MonkeyPatch) -> None:
    clock_s, order = 0.0, list[str]()
    monkeypatch.setattr("holdfast.core.plugin.helpers.batches.time.perf_counter", lambda: clock_s)

    async def serve(_: object) -> dict[str, Any]:
        nonlocal clock_s
        clock_s += 0.01
        order.append("item")
        asyncio.get_running_loop().call_soon(order.append, "other work")
        return {}

    await batches.answer({"batch_input": [{}] * 3}, {}, serve)
    assert order == ["item", "other work"] * 3


@pytest.mark.parametrize(("path", "status"), [("transit/decrypt/k", b"0"), ("cubbyhole/k", b"3")])
async def test_grpc_decrypts_a_ciphertext_that_is_larger_than_a_secret(path: str, status: bytes) -> None:
    node = await mounted_node(TransitEngine(), {"keys/k": {}})
    encrypted = await node.ask("update", "transit/encrypt/k", {"plaintext": "A" * 2**20})
    data = json.dumps({"ciphertext": encrypted["ciphertext"]}).encode()
    message = logical_pb2.ExecuteRequest(operation=logical_pb2.OPERATION_WRITE, path=path, data=data)
    assert await _grpc_status(node, "LogicalService/Execute", message.SerializeToString(), node.token) == status
