"""A pre-encoded response is sent unchanged, because encoding it again would block the event loop."""

import asyncio
from pathlib import Path
from typing import Any

from support.node.gateway import served

from holdfast.gateways.common.call import Call
from holdfast.gateways.grpc.frames import Encoded
from holdfast.gateways.grpc.kv_service import KvService
from holdfast.gateways.grpc.rpc import methods_of
from holdfast.proto.errors import HoldfastError, NotFound
from holdfast.proto.v1 import kv_pb2 as pb

SERVICE = pb.DESCRIPTOR.services_by_name["KvService"]


async def test_a_batch_is_encoded_once(tmp_path: Path) -> None:
    async def read_all(requests: Any) -> list[HoldfastError]:
        return [NotFound(request.path) for request in requests]

    unused: Any = None
    service = KvService(unused, unused, read_all, unused)
    asked = pb.BatchGetRequest(requests=[pb.GetRequest(path=name) for name in ("a", "b")])
    assert type(await service.BatchGet(asked, Call(id="id"))) is Encoded
    async with asyncio.timeout(30), served(tmp_path, methods_of(SERVICE, service)) as front, front.channel() as channel:
        answer = await channel.unary_unary("/holdfast.v1.KvService/BatchGet")(asked.SerializeToString())
    assert [one.error.message for one in pb.BatchGetResponse.FromString(answer).results] == [
        "secret/data/a",
        "secret/data/b",
    ]
