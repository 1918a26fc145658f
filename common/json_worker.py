"""The thread in which a node parses, encodes and hashes JSON with many values, so that the event loop keeps running.

There is one such thread per process, because there is one GIL: each further thread would slow the event loop down and
finish nothing sooner. Its queues are bounded by the limit on requests in flight.

Parsed JSON takes up to 50 times the memory of its text, so the largest texts are parsed only when no other work waits.
Requests that already hold parsed data therefore finish first, and a burst of large requests waits unparsed.
"""

import asyncio
from collections import deque
from collections.abc import Callable
from concurrent.futures import Future, ThreadPoolExecutor
from functools import partial
from typing import Any

from holdfast.common import json_codec

_Queue = deque[tuple[Future[Any], Callable[[], Any]]]

_THREAD = ThreadPoolExecutor(1, "json", json_codec.share_gil)
_JOBS: _Queue = deque()
_LARGEST_TEXTS: _Queue = deque()


async def run[T](function: Callable[..., T], /, *args: Any) -> T:
    """Call a function in the thread. If the caller is cancelled while it waits, the function is not called."""
    return await _submit(_JOBS, partial(function, *args))


async def run_if[T](expensive: bool, function: Callable[..., T], /, *args: Any) -> T:  # noqa: FBT001
    """Call a function in the thread if it is expensive, and otherwise directly, without yielding to the event loop."""
    return await run(function, *args) if expensive else function(*args)


async def parse[T](text: bytes, parser: Callable[..., T], /, *args: Any) -> T:
    """Call a function that parses `text`, in the thread if the text has many values."""
    values = json_codec.estimate_values(text) if len(text) > json_codec.MANY_VALUES else 0
    if values <= json_codec.MANY_VALUES:
        return parser(*args)
    return await _submit(_LARGEST_TEXTS if values > json_codec.VERY_MANY_VALUES else _JOBS, partial(parser, *args))


def _submit[T](queue: _Queue, job: Callable[[], T]) -> asyncio.Future[T]:
    result = Future[T]()
    queue.append((result, job))
    _THREAD.submit(_run_next)
    return asyncio.wrap_future(result)


def _run_next() -> None:
    result, job = (_JOBS or _LARGEST_TEXTS).popleft()
    if result.set_running_or_notify_cancel():
        try:
            result.set_result(job())
        except Exception as error:  # noqa: BLE001  (the caller raises it)
            result.set_exception(error)
            del result, job  # the traceback refers to this frame, and a cycle would keep the data in memory
