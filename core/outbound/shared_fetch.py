"""One HTTP fetch for all requests that need its result, such as an issuer's keys or an access token."""

import asyncio
import math
from collections.abc import Callable
from datetime import datetime
from typing import Any

from holdfast.common import http
from holdfast.core.outbound.attempts import is_caused_by
from holdfast.core.outbound.caller import calling_for, current_caller, in_lane
from holdfast.core.outbound.resources import resources
from holdfast.core.outbound.threads import run_in_thread
from holdfast.proto.errors import Cancelled, InvalidArgument, Rejected, Unavailable, Unreachable

REUSE_S = 10
"""How long a server's response is reused, so that login attempts cannot flood the server."""

TIMEOUT_S = 30.0
"""The time limit of a fetch, which may consist of several requests."""

_FAILURE_MEMORY_S = 60


class SharedFetch[T]:
    """Runs a fetch in its own task and lane, so that no caller's deadline or cancellation affects the others.

    It reuses only responses, including errors. Whether to call a server that does not respond is up to its breaker.
    """

    def __init__(self, lane: str) -> None:
        self._lane = lane
        self._task: asyncio.Task[T] | None = None
        self._awaited_at = -math.inf
        """When a caller last began to wait for the task, in Unix seconds."""
        self.previous_error: BaseException | None = None
        """The error of the fetch before the current one, if that was recent."""

    @property
    def is_running(self) -> bool:
        """Whether a fetch is in progress."""
        return self._task is not None and not self._task.done()

    async def get(self, now: datetime, function: Callable[..., T], /, *args: Any) -> T:
        """Return the result of a blocking function, or of its current or recent call. Raises Unavailable."""
        task = self._task
        age_s = abs(now.timestamp() - self._awaited_at)
        if task is None or (task.done() and not (age_s < REUSE_S and _has_response(task))):
            self.previous_error = _error_of(task) if task is not None and age_s < _FAILURE_MEMORY_S else None
            task = self._task = self._start(function, args)
        if not task.done():
            self._awaited_at = now.timestamp()
            await asyncio.wait([task])  # which does not pass a cancellation on
        if isinstance(error := _error_of(task), Unavailable):
            raise type(error)(error.message)  # a copy, because each request adds its own details
        return task.result()

    def _start(self, function: Callable[..., T], args: tuple[Any, ...]) -> asyncio.Task[T]:
        task = resources().fetches.spawn(self._fetch(function, args), name="shared-fetch")
        task.add_done_callback(_error_of)  # asyncio logs an error that nobody has retrieved
        return task

    async def _fetch(self, function: Callable[..., T], args: tuple[Any, ...]) -> T:
        caller = current_caller()
        try:
            with calling_for(caller.mount_uuid, caller.tenant, TIMEOUT_S), in_lane(self._lane):
                return await run_in_thread(function, *args)
        except InvalidArgument as error:  # the document is at fault, not the request that needs it
            raise Rejected(error.message) from None


def _error_of[T](task: asyncio.Task[T]) -> BaseException | None:
    return Cancelled("this node is stopping: retry the request") if task.cancelled() else task.exception()


def _has_response[T](task: asyncio.Task[T]) -> bool:
    error = _error_of(task)
    if isinstance(error, Unreachable):
        return not is_caused_by(error, http.HttpError)
    return error is None or isinstance(error, Rejected)
