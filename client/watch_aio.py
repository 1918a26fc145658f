"""The asyncio version of `watch.py`."""

import asyncio
from collections.abc import AsyncIterator, Awaitable, Callable
from typing import TYPE_CHECKING, Self

from grpc import aio

from holdfast.client.calls.call import Call
from holdfast.client.results import KvEvent
from holdfast.client.session import Attempt, ClientState
from holdfast.client.sites.checker_aio import AsyncSiteChecker
from holdfast.client.transport.grpc_errors import RpcFailure
from holdfast.client.watch import QUIET, Attempts, Broken, OpenStream, Watch
from holdfast.proto.errors import HoldfastError

if TYPE_CHECKING:
    from holdfast.client.renewal.token_keeper import TokenKeeper


class AsyncKvWatch(Watch):
    """The `async for` version of `KvWatch`. Use it in its client's event loop."""

    def __init__(
        self,
        state: ClientState,
        call: Call[KvEvent],
        stream: OpenStream,
        *,
        clock: Callable[[], float],
        sleep: Callable[[float], Awaitable[None]],
        sites: AsyncSiteChecker | None = None,
    ) -> None:
        super().__init__(state, call, stream, clock)
        self._sleep = sleep
        self._sites = sites

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *_exception: object) -> None:
        self.close()

    def close(self) -> None:
        """Stop the watch, which ends any iteration."""
        self._closed = True
        if self._open is not None:
            self._open.cancel()

    async def __aiter__(self) -> AsyncIterator[KvEvent]:
        async for event in self.events():
            if event.kind not in QUIET:
                yield event

    async def events(self) -> AsyncIterator[KvEvent]:
        """Yield every event, including heartbeats, until the watch is closed."""
        keeper, login_s = self._state.keeper, self._state.config.timeout_s
        if keeper is not None and not self._closed:
            await wait_for_token(keeper, login_s)
        attempts = Attempts(self._state, self._position, self._clock)
        while not self._closed:
            attempt = attempts.next()
            self._open = stream = self._stream(self._position.ask(self._clock()), attempt)
            failure: RpcFailure = Broken()
            try:
                timeout_s: float | None = attempt.timeout_s
                while True:
                    async with asyncio.timeout(timeout_s):
                        response = await stream.read()
                    if response is aio.EOF:
                        break
                    if await self._should_move(attempt):
                        break
                    timeout_s = None
                    yield attempts.received(response)
            except aio.AioRpcError as problem:
                failure = problem
            except TimeoutError:
                pass
            except asyncio.CancelledError:  # closing the watch or its client cancels the stream
                if is_cancelling():
                    raise
            finally:
                stream.cancel()
            try:
                if not self._closed:
                    await self._sleep(attempts.failed(failure))
            except HoldfastError as error:
                token = attempts.rejected_token(error)
                if keeper is None or token is None or await wait_for_token(keeper, login_s, token) == token:
                    raise
                attempts.resume()

    async def _should_move(self, attempt: Attempt) -> bool:
        return self._sites is not None and not self._closed and await self._sites.avoids(attempt)


async def wait_for_token(keeper: TokenKeeper, timeout_s: float, rejected: str = "") -> str:
    """The asyncio version of `TokenKeeper.wait`."""
    try:
        async with asyncio.timeout(timeout_s):
            return await asyncio.wrap_future(keeper.ask(rejected))
    except TimeoutError:
        raise keeper.timeout_error() from None


def is_cancelling() -> bool:
    """Return whether the current task is being cancelled, as opposed to only the call that it awaits."""
    task = asyncio.current_task()
    return task is not None and task.cancelling() > 0
