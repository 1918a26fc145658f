"""The connection between a node's main process and one worker: calls and notifications in one ordered stream.

Both sides can call the other. Messages are handled in the order in which they were sent, which is what makes a worker's
cache correct: the notification of a change precedes every response that was computed after the change.
"""

import asyncio
import itertools
from collections.abc import Callable, Coroutine, Mapping
from types import CoroutineType
from typing import Any, cast

import msgspec
import structlog

from holdfast.proto.errors import Fatal, HoldfastError, OutcomeUnknown, from_wire

_CALL, _NOTIFY, _RESULT, _ERROR, _CANCEL = range(5)
_LENGTH_BYTES = 4

_encode = msgspec.msgpack.Encoder().encode
_decode = msgspec.msgpack.Decoder().decode

log = structlog.stdlib.get_logger(__name__)

Handlers = Mapping[str, Callable[..., Any]]
"""The function for each message name. A plain function runs immediately, and a coroutine function runs as a task."""


class Link(asyncio.Protocol):
    """One end of the connection. Messages from one event loop iteration are sent together.

    on_closed: called when the other process has gone. on_fatal: called when a handler raises Fatal.
    """

    def __init__(self, *, on_closed: Callable[[], None], on_fatal: Callable[[Fatal], None]) -> None:
        self.handlers: dict[str, Callable[..., Any]] = {}
        self.on_received: Callable[[], None] = lambda: None
        """Called whenever bytes arrive."""
        self._on_closed = on_closed
        self._on_fatal = on_fatal
        self._loop = asyncio.get_running_loop()
        self._transport: asyncio.Transport | None = None
        self._received = bytearray()
        self._unsent: list[bytes] = []
        self._numbers = itertools.count(1)
        self._calls: dict[int, asyncio.Future[Any]] = {}
        self._tasks: dict[int, asyncio.Task[None]] = {}

    @property
    def unsent_bytes(self) -> int:
        """The size of the messages that the other process has not read."""
        return 0 if self._transport is None else self._transport.get_write_buffer_size()

    def notify(self, name: str, *arguments: Any) -> None:
        """Send a message that has no response."""
        self._send(_NOTIFY, 0, name, arguments)

    async def call(self, name: str, *arguments: Any) -> Any:
        """Run a handler in the other process, and return its result. Cancelling the caller cancels the handler.

        Raises the handler's HoldfastError, or OutcomeUnknown if the connection is closed.
        """
        if self._transport is None:
            raise _closed()
        number = next(self._numbers)
        self._send(_CALL, number, name, arguments)
        future = self._calls[number] = self._loop.create_future()
        try:
            return await future
        except asyncio.CancelledError:
            if self._calls.pop(number, None) is not None:
                self._send(_CANCEL, number, "", None)
            raise

    def close(self) -> None:
        """Close the connection, and discard what was not sent."""
        if self._transport is not None:
            self._transport.abort()

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self._transport = cast("asyncio.Transport", transport)

    def connection_lost(self, exc: Exception | None) -> None:
        self._transport = None
        calls, self._calls = self._calls, {}
        for future in calls.values():
            if not future.done():
                future.set_exception(_closed())
        for task in self._tasks.values():
            task.cancel()
        self._on_closed()

    def data_received(self, data: bytes) -> None:
        self.on_received()
        received, start = self._received, 0
        received += data
        while (body := start + _LENGTH_BYTES) <= len(received):
            end = body + int.from_bytes(received[start:body], "big")
            if end > len(received):
                break
            start = end
            self._dispatch(*_decode(received[body:end]))
        del received[:start]

    def _dispatch(self, kind: int, number: int, name: str, payload: Any) -> None:
        if kind == _NOTIFY:
            self.handlers[name](*payload)  # an exception closes the connection: no notification may be skipped
        elif kind == _CALL:
            self._serve(number, name, payload)
        elif kind == _CANCEL:
            if (task := self._tasks.get(number)) is not None:
                task.cancel()
        elif (future := self._calls.pop(number, None)) is not None and not future.done():
            if kind == _RESULT:
                future.set_result(payload)
            else:
                future.set_exception(from_wire(name, **payload))

    def _serve(self, number: int, name: str, arguments: Any) -> None:
        try:
            result = self.handlers[name](*arguments)
            if type(result) is not CoroutineType:
                self._send(_RESULT, number, "", result)
                return
        except Exception as error:  # noqa: BLE001 - reported to the caller
            self._send_error(number, name, error)
            return

        def finished(_: asyncio.Task[None]) -> None:
            del self._tasks[number]
            result.close()  # it has never run if the task was cancelled before its first step

        task = self._tasks[number] = self._loop.create_task(self._finish(number, name, result))
        task.add_done_callback(finished)

    async def _finish(self, number: int, name: str, work: Coroutine[Any, Any, Any]) -> None:
        try:
            self._send(_RESULT, number, "", await work)
        except asyncio.CancelledError:
            self._send_error(number, name, OutcomeUnknown("the call was cancelled; retry under the same request id"))
            raise
        except Exception as error:  # noqa: BLE001 - reported to the caller
            self._send_error(number, name, error)

    def _send_error(self, number: int, name: str, error: Exception) -> None:
        if isinstance(error, Fatal):
            self._on_fatal(error)
        if not isinstance(error, HoldfastError):
            log.error("unexpected exception in a call between a node's processes", call=name, exc_info=error)
            error = HoldfastError("internal error; the node's log has the details")
        fields = {
            "message": error.message,
            "field": error.field,
            "retry_after_ms": error.retry_after_ms,
            "details": error.details,
        }
        self._send(_ERROR, number, error.reason, fields)

    def _send(self, *message: Any) -> None:
        encoded = _encode(message)
        if not self._unsent:
            self._loop.call_soon(self._flush)
        self._unsent += len(encoded).to_bytes(_LENGTH_BYTES, "big"), encoded

    def _flush(self) -> None:
        unsent, self._unsent = self._unsent, []
        if self._transport is not None and not self._transport.is_closing():
            self._transport.write(b"".join(unsent))


def _closed() -> OutcomeUnknown:
    return OutcomeUnknown("a process of this node stopped during the request; retry under the same request id")
