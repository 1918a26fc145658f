"""Long-lived and unauthenticated streams use bounded resources on the real server."""

import asyncio
from pathlib import Path

import grpc
from grpc_health.v1 import health_pb2, health_pb2_grpc
from grpc_reflection.v1alpha import reflection_pb2, reflection_pb2_grpc
from support.node.gateway import served

from holdfast.gateways.grpc.health import SERVICE, GrpcHealth
from holdfast.gateways.grpc.reflection import Reflection
from holdfast.gateways.grpc.rpc import methods_of

WATCH = health_pb2.HealthCheckRequest()
LIST = reflection_pb2.ServerReflectionRequest(list_services="")


async def refused(call: grpc.aio.StreamStreamCall | grpc.aio.UnaryStreamCall) -> bool:
    try:
        await call.read()
    except grpc.aio.AioRpcError as error:
        return error.code() is grpc.StatusCode.RESOURCE_EXHAUSTED
    return False


async def test_stream_cap_does_not_affect_unary_calls(tmp_path: Path) -> None:
    node = GrpcHealth(services=[], state=lambda: "active", watches_max=2)
    await node.start()
    methods = {**methods_of(SERVICE, node), **Reflection([]).methods}
    async with asyncio.timeout(30), served(tmp_path, methods, streams_max=1) as front, front.channel() as channel:
        health = health_pb2_grpc.HealthStub(channel)
        mirror = reflection_pb2_grpc.ServerReflectionStub(channel)
        silent = mirror.ServerReflectionInfo()  # opened, but sends no request
        await silent.write(LIST)
        assert not await refused(silent)
        assert await refused(mirror.ServerReflectionInfo(iter([LIST])))
        watching = [health.Watch(WATCH) for _ in range(2)]  # health-checking clients avoid a node that rejects this
        assert [await refused(call) for call in watching] == [False, False]
        assert await refused(health.Watch(WATCH))
        assert (await health.Check(WATCH)).status == health_pb2.HealthCheckResponse.SERVING
        watching[0].cancel()
        while await refused(call := health.Watch(WATCH)):  # noqa: ASYNC110
            await asyncio.sleep(0.01)
        call.cancel()
    await node.stop()
