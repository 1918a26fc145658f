"""Data with many values is never parsed, encoded or hashed on the event loop, and is returned as it was written."""

import json
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from types import FrameType
from typing import Any

import pytest
from support.node.core_node import CoreNode, request_id
from support.node.declared import Recorder
from support.node.gateway import vault_json_response, vault_raw_response

from holdfast.common import json_codec
from holdfast.core.audit import AuditBroker
from holdfast.core.audit.hashing import KEY_PATH, Hasher
from holdfast.core.request import Operation, Request, Response
from holdfast.gateways.common.call import Call
from holdfast.gateways.grpc.logical_service import LogicalService
from holdfast.proto.v1 import logical_pb2
from holdfast.server.members.forwarding import PeerForwarder, serve_forwarded
from holdfast.storage.transaction import Transaction

ARRAYS = b'{"ttl":"1h","b":[1e-07' + b",[]" * 5000 + b"]}"
NESTED = b'{"b":[%b]}' % b",".join([b"[" * 90 + b"]" * 90] * 100)
INTEGERS = b'{"b":[%b]}' % b",".join([b"9" * 4300] * 10)

secrets = pytest.mark.parametrize("secret", [ARRAYS, NESTED, INTEGERS], ids=["arrays", "nested", "integers"])


@contextmanager
def no_large_json_on_the_loop() -> Iterator[None]:
    """Fail if the calling thread gives a JSON codec a large argument, or has it write a long integer."""
    calls: list[str] = []

    def profile(frame: FrameType, event: str, _: object) -> None:
        code = frame.f_code
        if event != "call" or "json" not in code.co_filename or not code.co_argcount:
            return
        if code.co_name in ("loads", "parse_object", "dumps", "encode", "canonical"):
            value = frame.f_locals[code.co_varnames[0]]
            if len(value) > 10_000 if isinstance(value, bytes) else json_codec.is_expensive_value(value):
                calls.append(code.co_name)

    sys.setprofile(profile)
    try:
        yield
    finally:
        sys.setprofile(None)
    assert calls == []


async def _node(device: Recorder | None = None) -> CoreNode:
    node = await CoreNode(audit=AuditBroker([device or Recorder()])).bootstrap()
    await node.ask("update", "sys/mounts/plain", {"type": "kv", "options": {"version": "1"}})
    return node


@secrets
@pytest.mark.parametrize("path", ["cubbyhole/x", "plain/x", "secret/data/x"])
@pytest.mark.parametrize("uses", [0, 10])
async def test_large_secret_round_trips_over_http_and_grpc(path: str, secret: bytes, uses: int) -> None:
    node = await _node()
    token = await node.token_by("auth/token/create", {"policies": ["root"], "num_uses": uses})
    body = b'{"data":%b}' % secret if "data" in path else secret
    read = logical_pb2.ExecuteRequest(operation=logical_pb2.OPERATION_READ, path=path)
    with no_large_json_on_the_loop():
        await vault_raw_response(node.core.handle, "POST", path, body, token=token)
        for _ in range(2):  # the second read uses the cached decision
            status, response = await vault_raw_response(node.core.handle, "GET", path, token=token)
            assert (status, b'"data":' + secret in response) == (200, True)
        assert (
            secret
            in (
                await LogicalService(node.core.handle, node.core.authenticate).Execute(read, Call(id="", token=token))
            ).data
        )


@secrets
async def test_large_read_is_parsed_off_event_loop(secret: bytes) -> None:
    device, data = Recorder(), json_codec.loads(secret)
    node = await _node(device)
    await node.ask("update", "plain/x", data)
    with no_large_json_on_the_loop():
        assert [await node.ask("read", "plain/x") for _ in range(2)] == [data, data]
    hasher = await Transaction(node.consensus, node.barrier).parsed(KEY_PATH, Hasher.load)
    assert [json.loads(line)["response"]["data"] for line in device.lines[-3::2]] == [hasher.scrub(data)] * 2


async def test_a_large_unversioned_secret_keeps_its_ttl_and_is_audited_as_one_hash() -> None:
    device = Recorder()
    node = await _node(device)
    await vault_raw_response(node.core.handle, "POST", "plain/x", ARRAYS, token=node.token)
    assert (await vault_json_response(node.core.handle, "GET", "plain/x", token=node.token))[1][
        "lease_duration"
    ] == 3600
    hasher = await Transaction(node.consensus, node.barrier).parsed(KEY_PATH, Hasher.load)
    assert json.loads(device.lines[-1])["response"]["data"] == hasher.hash(ARRAYS.decode())


@secrets
async def test_large_response_is_wrapped_and_unwrap_is_retried(secret: bytes) -> None:
    node, data = await _node(), json_codec.loads(secret)
    wrap = Request(operation=Operation.UPDATE, path="sys/wrapping/wrap", data=data, token=node.token, wrap_ttl_s=60)
    with no_large_json_on_the_loop():
        token = ((await node.core.handle(wrap)).wrap_info or {})["token"]
        for _ in range(2):
            assert await node.ask("update", "sys/wrapping/unwrap", {"token": token}, request_id=request_id(1)) == data


@secrets
async def test_large_request_and_response_are_forwarded(secret: bytes) -> None:
    class Loopback:
        """Peer calls that this process serves, and metrics that count nothing."""

        def serve(self, name: str, handler: Any, **_: Any) -> None:
            handlers[name] = handler

        async def call(self, node_id: str, name: str, payload: bytes, timeout_s: float) -> Any:
            return await handlers[name](node_id, payload)

        def forward_done(self, outcome: str) -> None: ...

    async def echo(request: Request) -> Response:
        return Response(data=request.data)

    handlers: dict[str, Any] = {}
    peers: Any = Loopback()
    serve_forwarded(peers, echo, echo, pytest.fail)
    request = Request(operation=Operation.UPDATE, path="a", data=json_codec.loads(secret))
    with no_large_json_on_the_loop():
        assert (await PeerForwarder(peers, peers).forward("node-1", request)).data == request.data


@pytest.mark.parametrize("limit", [0, -1, 1001, 10_001])
@pytest.mark.parametrize("path", ["plain", "secret/metadata", "cubbyhole", "sys/policies/acl", "auth/token/accessors"])
async def test_a_list_accepts_any_limit(path: str, limit: int) -> None:
    node = await _node()
    for name in "cab":
        for folder in ("plain", "secret/data", "cubbyhole"):
            await node.ask("update", f"{folder}/{name}", {"data": {"a": 1}})
    complete, limited = [
        await vault_json_response(node.core.handle, "LIST", path + query, token=node.token)
        for query in ("", f"?limit={limit}")
    ]
    assert (limited[0], limited[1]["data"]) == (200, complete[1]["data"])
