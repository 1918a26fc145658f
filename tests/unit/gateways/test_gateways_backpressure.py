"""Responses that a client does not read use bounded memory on the real server."""

import asyncio
import ssl
from pathlib import Path
from typing import Any

import grpc
import pytest
from support.node.gateway import Meter, Served, served

from holdfast.cluster.runtime import Runtime
from holdfast.gateways.asgi import Event
from holdfast.gateways.aws import responses as aws
from holdfast.gateways.aws.gateway import AwsGateway
from holdfast.gateways.aws.names import AwsConfig
from holdfast.gateways.common.call import Call
from holdfast.gateways.common.interceptor import Interceptor
from holdfast.gateways.grpc.frames import frame
from holdfast.gateways.grpc.rpc import methods_of, rpc
from holdfast.gateways.vault import responses as vault
from holdfast.gateways.vault.gateway import VaultGateway
from holdfast.proto.v1 import replica_pb2 as pb

SERVICE = pb.DESCRIPTOR.services_by_name["ReplicaService"]
PATH = "/holdfast.v1.ReplicaService/ReplicaState"
MIB = 1024 * 1024
HEADERS, DATA, SETTINGS, END_STREAM, END_HEADERS = 1, 0, 4, 1, 4  # RFC 9113, section 6


class LargeResponseService:
    """Responds with `size` bytes."""

    size = MIB

    @rpc
    async def ReplicaState(self, message: pb.ReplicaStateRequest, call: Call) -> pb.ReplicaStateResponse:
        return pb.ReplicaStateResponse(node_id="x" * self.size)


def framed(kind: int, flags: int, stream: int, content: bytes) -> bytes:
    return len(content).to_bytes(3, "big") + bytes([kind, flags]) + stream.to_bytes(4, "big") + content


def field(name: bytes, value: bytes) -> bytes:
    return b"\0" + bytes([len(name)]) + name + bytes([len(value)]) + value  # RFC 7541, section 6.2.2


async def asks_and_never_reads(front: Served, calls: int) -> asyncio.StreamWriter:
    """A client that never extends the flow-control window."""
    context = ssl.create_default_context(cadata=front.ca.decode())
    context.set_alpn_protocols(["h2"])
    _, writer = await asyncio.open_connection("localhost", front.listener.port, ssl=context)
    writer.write(b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n" + framed(SETTINGS, 0, 0, b""))
    head = b"".join(
        field(name, value)
        for name, value in (
            (b":method", b"POST"),
            (b":scheme", b"https"),
            (b":path", PATH.encode()),
            (b":authority", b"localhost"),
            (b"content-type", b"application/grpc"),
            (b"te", b"trailers"),
        )
    )
    for stream in range(1, 2 * calls, 2):
        writer.write(framed(HEADERS, END_HEADERS, stream, head) + framed(DATA, END_STREAM, stream, frame(b"")))
    return writer


async def test_grpc_large_responses_are_rejected_under_backpressure(tmp_path: Path) -> None:
    answering = LargeResponseService()
    async with (
        asyncio.timeout(60),
        served(tmp_path, methods_of(SERVICE, answering)) as front,
        front.channel() as channel,
    ):
        outflow = front.interceptor.budget.outgoing
        outflow.limit.capacity = 3 * MIB
        ask = channel.unary_unary(PATH)
        silent, refused = [], None
        while refused is None:
            silent.append(await asks_and_never_reads(front, 5))  # the server's buffers absorb some of them
            try:
                await ask(b"")
            except grpc.aio.AioRpcError as error:
                refused = error.code()
        assert refused is grpc.StatusCode.RESOURCE_EXHAUSTED
        assert outflow.held.total < 3 * MIB
        answering.size = 1
        await ask(b"")
        for writer in silent:
            writer.close()
        while outflow.held.total:  # noqa: ASYNC110
            await asyncio.sleep(0.01)
        answering.size = MIB
        assert len(await ask(b"")) > MIB


@pytest.mark.parametrize("protocol", ["vault", "aws"])
async def test_http_large_responses_are_rejected_under_backpressure(
    protocol: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    unused: Any = None
    interceptor = Interceptor(meter=Meter(), runtime=Runtime())
    gateway: Any = (
        VaultGateway(interceptor, unused, unused, unused, unused)
        if protocol == "vault"
        else AwsGateway(interceptor, unused, unused, unused, AwsConfig(), Runtime().now)
    )

    async def answer(*_request: Any) -> vault.VaultResponse | aws.AwsResponse:
        return vault.VaultResponse(200, b"x" * MIB) if protocol == "vault" else aws.AwsResponse({"x": "x" * MIB})

    monkeypatch.setattr(gateway, "_serve_request", answer)
    held = list[tuple[int, int]]()

    async def receive() -> Event:
        return {"type": "http.request", "body": b""}

    async def send(event: Event) -> None:
        if "status" in event:
            held.append((event["status"], interceptor.budget.outgoing.held.total))

    scope = {
        "method": "GET",
        "path": "/",
        "raw_path": b"/v1/secret/x",
        "query_string": b"",
        "headers": [],
        "extensions": {},
    }
    await gateway(scope, receive, send)
    interceptor.budget.outgoing.limit.capacity = MIB - 1
    await gateway(scope, receive, send)
    (status, size), (refused, _) = held
    assert status == 200
    assert size >= MIB
    assert refused >= 400
