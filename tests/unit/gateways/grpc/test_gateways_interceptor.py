"""The interceptor's own parts, without a protocol."""

import asyncio
import gc
import math
import secrets
import weakref

import pytest

from holdfast.cluster.runtime import Runtime
from holdfast.gateways.common.call import Call
from holdfast.gateways.common.interceptor import Entry, Interceptor, in_bulk
from holdfast.proto.errors import Unavailable
from holdfast.server.telemetry.metrics import Metrics


def test_buffered_random_numbers_match_source_without_reuse() -> None:
    drawn: list[bytes] = []

    def source(size: int) -> bytes:
        drawn.append(secrets.token_bytes(size))
        return drawn[-1]

    take = in_bulk(source, size=64)
    taken = [take(16) for _ in range(8)]
    assert b"".join(taken) == b"".join(drawn)
    assert len(drawn) == 2
    assert take(100) == drawn[2]


@pytest.mark.parametrize("ended_by", ["the client", "the node"])
async def test_an_interrupted_stream_is_freed_without_the_cycle_collector(ended_by: str) -> None:
    interceptor = Interceptor(meter=Metrics(version="0").calls, runtime=Runtime())
    entry, message, started = Entry(name="watch", stream_s=math.inf), asyncio.Event(), asyncio.Event()
    reference = weakref.ref(message)

    def metadata(_source: None, call_id: str) -> Call:
        return Call(id=call_id, token="", remote_address="", timeout_s=30)

    async def stream(message: asyncio.Event, _call: Call) -> None:
        started.set()
        await message.wait()

    task = asyncio.create_task(interceptor.serve(entry, metadata, None, stream, message))
    gc.disable()
    try:
        await started.wait()
        if ended_by == "the client":
            task.cancel()
        else:
            await interceptor.drain(30)
        await asyncio.wait([task])
        assert task.cancelled() if ended_by == "the client" else isinstance(task.exception(), Unavailable)
        del task, message
        assert reference() is None
    finally:
        gc.enable()
