"""Batches concurrent asyncio reads, such as those of `asyncio.gather`, into one request.

The first read waits for one event loop iteration, during which others join it. A lone read is sent unchanged.
"""

import asyncio
from collections.abc import Awaitable, Callable, Sequence
from typing import Any

from holdfast.client.calls import kv
from holdfast.client.calls.call import Call
from holdfast.client.results import KvSecret
from holdfast.common.tasks import BackgroundTasks
from holdfast.proto import errors

_FINAL_ERRORS = (errors.NotFound, errors.PermissionDenied, errors.Unauthenticated)
"""Errors that mean the same for a batched read as for an individual one, so they need no retry."""

type _Waiting = tuple[Call[KvSecret], "asyncio.Future[KvSecret]"]


class Batcher:
    """Batches the reads of one client. `run` executes a call."""

    def __init__(self, run: Callable[[Call[Any]], Awaitable[Any]]) -> None:
        self._run = run
        self._joining: dict[bool, list[_Waiting]] = {}
        self._sending = BackgroundTasks()

    async def get(self, call: Call[KvSecret]) -> KvSecret:
        """Return the result of a `Get`, batched with concurrent ones if there are any."""
        joining = self._joining.get(call.stale)
        if joining is not None and len(joining) < kv.BATCH_SIZE_MAX - 1:
            future: asyncio.Future[KvSecret] = asyncio.get_running_loop().create_future()
            joining.append((call, future))
            return await future
        others = self._joining[call.stale] = []
        try:
            await asyncio.sleep(0)
        except asyncio.CancelledError:
            if others:
                self._send(others)
            raise
        finally:
            if self._joining.get(call.stale) is others:
                del self._joining[call.stale]
        if not others:
            return await self._run(call)  # type: ignore[no-any-return]
        own: asyncio.Future[KvSecret] = asyncio.get_running_loop().create_future()
        self._send([(call, own), *others])
        return await own

    def _send(self, batch: Sequence[_Waiting]) -> None:
        """Send the batch in its own task, so that cancelling one caller does not affect the others."""
        self._sending.spawn(self._run_batch(batch))

    async def _run_batch(self, batch: Sequence[_Waiting]) -> None:
        pending = [(call, future) for call, future in batch if not future.done()]
        try:
            results = await self._run(kv.get_together([call for call, _ in pending]))
        except Exception as error:  # noqa: BLE001  it is for those who wait
            for _, future in pending:
                _fail(future, error)
            return
        alone = []
        for (call, future), result in zip(pending, results, strict=True):
            if isinstance(result, KvSecret):
                if not future.done():
                    future.set_result(result)
            elif isinstance(result, _FINAL_ERRORS):
                _fail(future, result)
            else:  # retry individually, for failover and a complete error
                alone.append(self._run_single(call, future))
        await asyncio.gather(*alone)

    async def _run_single(self, call: Call[KvSecret], future: asyncio.Future[KvSecret]) -> None:
        try:
            result = await self._run(call)
        except Exception as error:  # noqa: BLE001  it is for the one who waits
            _fail(future, error)
        else:
            if not future.done():
                future.set_result(result)


def _fail(future: asyncio.Future[KvSecret], error: Exception) -> None:
    if not future.done():
        future.set_exception(error)
