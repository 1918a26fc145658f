"""Failed and abandoned requests leave no reference cycle, which would hold their secrets until a full collection."""

import asyncio
import contextlib
import gc
import weakref
from collections.abc import Awaitable, Callable, Iterator
from pathlib import Path

import pytest
from support.network.peers import PATIENCE_S, Certs, cluster, eventually
from support.node.core_node import CoreNode

from holdfast.cluster.runtime import Runtime
from holdfast.core.pipeline.shield import Shield
from holdfast.gateways.common.call import Call
from holdfast.gateways.common.interceptor import Entry, Interceptor
from holdfast.proto.errors import NotFound
from holdfast.server.telemetry.metrics import Metrics


@pytest.fixture(autouse=True)
def without_cycle_collector() -> Iterator[None]:
    gc.disable()
    yield
    gc.enable()


class Secret:
    """An object that a weak reference can observe."""


class Handler:
    """Holds a secret, its task and a future in its frame, as the pipeline's stages do."""

    def __init__(self, outcome: str) -> None:
        self.outcome = outcome
        self.started = asyncio.Event()
        self.secrets: weakref.WeakSet[Secret] = weakref.WeakSet()

    async def __call__(self, *_arguments: object) -> bytes:
        secret, _task, future = Secret(), asyncio.current_task(), asyncio.get_running_loop().create_future()
        self.secrets.add(secret)
        self.started.set()
        if self.outcome == "failed":
            future.set_exception(NotFound("no such secret"))
        return await future

    async def check_freed(self, call: Callable[[], Awaitable[object]]) -> None:
        task = asyncio.ensure_future(call())
        await self.started.wait()
        if self.outcome == "abandoned":
            task.cancel()
        with contextlib.suppress(NotFound, asyncio.CancelledError):
            await task
        await asyncio.wait_for(eventually(lambda: not self.secrets), PATIENCE_S)


@pytest.mark.parametrize("outcome", ["failed", "abandoned"])
async def test_a_client_call_is_freed(outcome: str) -> None:
    interceptor, handler = Interceptor(meter=Metrics(version="0").calls, runtime=Runtime()), Handler(outcome)

    def metadata(_source: None, call_id: str) -> Call:
        return Call(id=call_id, token="", remote_address="", timeout_s=PATIENCE_S)

    await handler.check_freed(lambda: interceptor.serve(Entry(name="call"), metadata, None, handler, None))


@pytest.mark.parametrize("outcome", ["failed", "abandoned"])
async def test_a_peer_call_is_freed(outcome: str, tmp_path: Path) -> None:
    handler = Handler(outcome)
    async with cluster(Certs(tmp_path), "node-1", "node-2") as (one, two):
        two.network.serve("call", handler)
        await handler.check_freed(lambda: one.network.call("node-2", "call", b"", timeout_s=PATIENCE_S))


async def test_an_abandoned_write_is_freed() -> None:
    handler = Handler("abandoned")
    await handler.check_freed(lambda: Shield(pytest.fail).run(handler, lambda: False))


async def test_a_failed_read_in_a_batch_holds_no_frames() -> None:
    node = await CoreNode().bootstrap()
    (error,) = await node.core.read_all([node.request("read", "secret/data/absent")])
    assert isinstance(error, NotFound)
    assert error.__traceback__ is None
