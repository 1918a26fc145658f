"""The asyncio version of `web_channel.py`. Each call waits for the blocking channel in a thread of its own."""

import asyncio
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from typing import Any

from grpc import aio

from holdfast.client.transport.web_channel import WebCall, WebChannel


class AsyncWebChannel:
    """The part of `grpc.aio.Channel` that the client uses."""

    def __init__(self, channel: WebChannel) -> None:
        self._channel = channel

    def unary_stream(self, method: str, **codecs: Any) -> Callable[..., _Stream]:
        """Return the function that starts a server-streaming call."""
        create = self._channel.unary_stream(method, **codecs)
        return lambda request, **options: _Stream(create(request, **options))

    def unary_unary(self, method: str, **codecs: Any) -> Callable[..., asyncio.Future[Any]]:
        """Return the function that starts a call. Cancelling its future cancels the call."""
        create = self.unary_stream(method, **codecs)
        return lambda request, **options: create(request, **options).result()

    async def close(self) -> None:
        """Cancel the calls in progress, and close all connections."""
        self._channel.close()


class _Stream:
    """A call whose messages are awaited."""

    def __init__(self, call: WebCall) -> None:
        self._call = call
        self._thread = ThreadPoolExecutor(1)  # watches would exhaust the event loop's shared pool
        self._cancelled = False

    async def read(self) -> Any:
        """Return the next message, or `aio.EOF`."""
        if self._cancelled:
            return aio.EOF
        return await asyncio.wrap_future(self._thread.submit(next, self._call, aio.EOF))

    def result(self) -> asyncio.Future[Any]:
        """Return the future of the single response message."""
        future = asyncio.wrap_future(self._thread.submit(self._call.result))
        future.add_done_callback(lambda _: self.cancel())
        return future

    def cancel(self) -> None:
        """End the call and its thread."""
        self._cancelled = True
        self._call.cancel()
        self._thread.shutdown(wait=False)
