"""The asyncio version of `lease.py`. It runs the same threads, whose requests and callbacks go to the event loop."""

import asyncio
import inspect
from collections.abc import Callable, Coroutine, Mapping
from typing import Any, Self

from holdfast.client.api import Logical
from holdfast.client.calls.call import Call
from holdfast.client.renewal import background
from holdfast.client.renewal.lease import Lease
from holdfast.client.session import ClientState
from holdfast.common.tasks import shield


class AsyncLease:
    """A dynamic secret that stays valid inside an `async with` block. `AsyncClient.lease` creates it."""

    def __init__(
        self,
        execute: Callable[[Call[Any]], Coroutine[Any, Any, Any]],
        state: ClientState,
        clock: Callable[[], float],
        path: str,
        data: Mapping[str, Any] | None,
        on_change: Callable[[dict[str, Any]], object] | None,
    ) -> None:
        loop = asyncio.get_running_loop()

        def send[T](call: Call[T]) -> T:
            result: T = asyncio.run_coroutine_threadsafe(execute(call), loop).result()
            return result

        async def notify(successor: dict[str, Any]) -> None:
            if on_change is not None and inspect.isawaitable(result := on_change(successor)):
                await result

        def notify_in_loop(successor: dict[str, Any]) -> None:
            asyncio.run_coroutine_threadsafe(notify(successor), loop).result()

        self._lease = Lease(Logical(send), state, clock, path, data, None if on_change is None else notify_in_loop)

    def __repr__(self) -> str:
        return repr(self._lease).replace("Lease", "AsyncLease")

    async def __aenter__(self) -> Self:
        entering = background.start(self._lease.__enter__, lambda: None)
        try:
            await shield(asyncio.wrap_future(entering))
        except asyncio.CancelledError:
            entering.add_done_callback(lambda _: background.start(self._lease.close, lambda: None))
            raise
        return self

    async def __aexit__(self, *_exception: object) -> None:
        await self.close()

    @property
    def data(self) -> dict[str, Any]:
        """The data of the newest lease. If that has ended, raises the error that prevents a successor."""
        return self._lease.data

    async def close(self) -> None:
        """Revoke the lease. If that fails, a warning is logged and the lease expires."""
        await shield(asyncio.wrap_future(background.start(self._lease.close, lambda: None)))
