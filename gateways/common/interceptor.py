"""Handles every call of every protocol: admission, deadline, error handling, metrics and logging.

A gateway passes in one function that parses the call's metadata and one that handles it. It gets back the response or a
HoldfastError.
"""

import asyncio
import contextlib
import logging
import math
from collections.abc import Awaitable, Callable, Iterable, Mapping
from typing import Any, Protocol

import msgspec
import structlog

from holdfast.cluster.fail_stop import is_local_damage
from holdfast.cluster.runtime import Runtime
from holdfast.common.tracebacks import drop_traceback
from holdfast.core.fairness.limit import Limit
from holdfast.core.fairness.tally import Tally
from holdfast.core.reads.read_path import Decline, Outcome
from holdfast.core.request import Request, Response
from holdfast.gateways.common.accounts import new_budget
from holdfast.gateways.common.call import LISTENER_TIMEOUT_S, Call
from holdfast.gateways.common.limits import (
    REQUESTS_IN_FLIGHT_MAX,
    STALL_S,
    STREAMS_MAX,
)
from holdfast.gateways.common.usage import Usage
from holdfast.proto.errors import Fatal, HoldfastError, InvalidArgument, OutcomeUnknown, Overloaded, Unavailable

DEADLINE_GRACE_S = 1.0
"""Lower layers enforce deadlines themselves. A call that overruns its deadline by this much is cancelled here."""

SWEEP_INTERVAL_S = 0.5


log = structlog.stdlib.get_logger(__name__)
_verbose = logging.getLogger(__name__).isEnabledFor


class Entry(msgspec.Struct, frozen=True, kw_only=True):
    """Describes one type of call to the interceptor.

    name: the label in metrics and logs.
    counted: whether the limit on concurrent requests or streams applies. False for calls that must reach an overloaded
        node or have their own limit.
    wraps: whether the call supports response wrapping.
    stream_s: the maximum duration of a streaming call; None for a unary call, which has its own deadline.
    """

    name: str
    counted: bool = True
    wraps: bool = False
    stream_s: float | None = None


ReadBatch = Callable[[Mapping[int, Request], Decline], Awaitable[Mapping[int, Outcome]]]
"""`Core.read_batch`."""


class Meter(Protocol):
    """Records metrics of calls."""

    def call_done(self, method: str, outcome: str, seconds: float) -> None:
        """Record a finished call."""


class Interceptor:
    """Applies concurrency limits, deadlines and metrics to every API call; one per process.

    After a Fatal error the node sends the error response and then stops.

    usage: what counts toward the limits. The processes of a node share it.
    """

    def __init__(
        self,
        *,
        meter: Meter,
        runtime: Runtime,
        in_flight_max: int = REQUESTS_IN_FLIGHT_MAX,
        streams_max: int = STREAMS_MAX,
        usage: Usage | None = None,
    ) -> None:
        usage = usage or Usage.private()
        self._meter = meter
        self._runtime = runtime
        self.wall_clock = runtime.wall_clock
        self.id_bytes = in_bulk(runtime.random_bytes)
        self.budget = budget = new_budget(usage)
        self._in_flight_max = in_flight_max
        self._streams_max = streams_max
        self._in_flight = usage.requests
        self._streams = usage.streams
        self._request_limit = _limit_of("open_requests", in_flight_max, usage.requests)
        self._stream_limit = _limit_of("streams", streams_max, usage.streams)
        self.limits = (
            self._request_limit,
            self._stream_limit,
            budget.total.limit,
            budget.incoming.limit,
            budget.outgoing.limit,
        )
        self._loop = asyncio.get_running_loop()
        self._running: dict[asyncio.Task[Any], tuple[float, float, Iterable[tuple[Entry, Call | Request]]]] = {}
        """The deadline and start time of each task, and the entry and metadata of its call or its batch of calls."""
        self._ended: dict[asyncio.Task[Any], HoldfastError] = {}
        self._sweeping = False

    @property
    def in_flight(self) -> int:
        """The number of unary calls in progress on the node."""
        return self._in_flight.total

    def admits_unauthenticated(self) -> bool:
        """Return whether an unauthenticated request may start. A quarter of the limit is reserved for the others."""
        return self._in_flight.total < self._in_flight_max * 3 // 4

    def describe_calls(self) -> list[tuple[str, str, str, float]]:
        """Return the id, method, client address and duration in seconds of every call in this process."""
        now = self._runtime.monotonic()
        return [
            (call.id, entry.name, call.remote_address, now - started)
            for _, started, calls in self._running.values()
            for entry, call in calls
        ]

    async def serve[S, M, R](
        self,
        entry: Entry,
        read: Callable[[S, str], Call],
        source: S,
        handle: Callable[[M, Call], Awaitable[R]],
        message: M,
    ) -> R:
        """Run one API call under the concurrency limits and its deadline, and return the handler's result.

        entry: the type of call. read: parses the call's metadata from `source`, given a new call id.
        handle: serves `message`, given that metadata.
        Raises only HoldfastError and CancelledError.
        """
        started = self._runtime.monotonic()
        call_id = self.id_bytes(16).hex()
        outcome = "OK"
        single = entry.stream_s is None
        if single:
            self._in_flight.add(1)
        else:
            self._streams.add(entry.counted)
        task = asyncio.current_task(self._loop)
        assert task is not None
        try:
            if not single or self._in_flight.total > self._in_flight_max:
                self._admit(entry)
            call = read(source, call_id)
            if call.wrap_ttl_s and not entry.wraps:
                raise _not_wrapped()
            if call.timeout_s > LISTENER_TIMEOUT_S.get():
                call = msgspec.structs.replace(call, timeout_s=LISTENER_TIMEOUT_S.get())
            expires_at = started + (call.timeout_s if entry.stream_s is None else entry.stream_s)
            self._running[task] = expires_at, started, ((entry, call),)
            if not self._sweeping:
                self._sweep()
            return await handle(message, call)
        except HoldfastError as error:
            outcome = error.reason
            if is_local_damage(error):
                log.critical("a call met a fatal error", method=entry.name, request_id=call_id, reason=error.reason)
            if isinstance(error, Fatal):
                self._runtime.on_fatal(error)
            else:
                drop_traceback(error)
            raise
        except asyncio.CancelledError as cancellation:
            drop_traceback(cancellation)
            ended = self._ended.pop(task, None)
            if ended is None or task.uncancel():
                outcome = "CANCELLED"
                raise
            outcome = ended.reason
            raise ended from None
        except Exception:
            outcome = "INTERNAL"
            # The logger records the exception's type and frames, never its message or values.
            log.exception("unexpected exception in a call", method=entry.name, request_id=call_id)
            raise unexpected(call_id) from None
        finally:
            if single:
                self._in_flight.add(-1)
            else:
                self._streams.add(-entry.counted)
            self._running.pop(task, None)
            task = ended = None  # both lead to this frame, and a cycle would outlive a stream until a full collection
            self._meter.call_done(entry.name, outcome, self._runtime.monotonic() - started)
            if _verbose(logging.DEBUG):
                log.debug("call", method=entry.name, outcome=outcome, request_id=call_id)

    async def serve_batch(
        self, calls: dict[int, tuple[Entry, Request]], read_batch: ReadBatch, decline: Decline
    ) -> Mapping[int, Outcome]:
        """Run reads together, as `serve` runs one call. Those without an outcome are left to `serve`, uncounted."""
        if self._in_flight.total + len(calls) > self._in_flight_max:
            return {}

        def remove(indexes: Iterable[int]) -> None:
            for index in sorted(indexes):
                del calls[index]
                self._in_flight.add(-1)
                decline((index,))

        requests = {index: request for index, (_, request) in calls.items()}
        started = self._runtime.monotonic()
        task = asyncio.current_task(self._loop)
        assert task is not None
        self._in_flight.add(len(calls))
        self._running[task] = (
            started + max([request.timeout_s for request in requests.values()]),
            started,
            calls.values(),
        )
        if not self._sweeping:
            self._sweep()
        try:
            outcomes = await read_batch(requests, remove)
        except asyncio.CancelledError:
            ended = self._ended.pop(task, None)
            if ended is None or task.uncancel():
                raise
            outcomes = dict.fromkeys(calls, ended)
        except Exception:
            log.exception("unexpected exception in a batch of reads")
            return {}
        finally:
            self._in_flight.add(-len(calls))
            del self._running[task]
        seconds = self._runtime.monotonic() - started
        is_verbose = _verbose(logging.DEBUG)
        for index, result in outcomes.items():
            entry, request = calls[index]
            outcome = "OK" if isinstance(result, Response) else result.reason
            self._meter.call_done(entry.name, outcome, seconds)
            if is_verbose:
                log.debug("call", method=entry.name, outcome=outcome, request_id=request.id)
        return outcomes

    async def drain(self, timeout_s: float) -> None:
        """Wait up to `timeout_s` for calls in progress, then cancel them. Endless streams are cancelled immediately."""
        for task, (expires_at, *_) in list(self._running.items()):
            if expires_at == math.inf:
                self._end(task, Unavailable("this node is shutting down; use another node"))
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(timeout_s):
                while self._running:
                    await asyncio.wait(list(self._running))
        for task in list(self._running):
            self._end(
                task, OutcomeUnknown("the node stopped before the request finished; retry under the same request id")
            )

    def _admit(self, entry: Entry) -> None:
        if not entry.counted:
            return
        if entry.stream_s is None:
            self._request_limit.note_reached()
            raise Overloaded(f"this node is already serving {self._in_flight_max} requests; retry or use another node")
        if self._streams.total > self._streams_max:
            self._stream_limit.note_reached()
            raise Overloaded(f"this node is already serving {self._streams_max} streams; retry or use another node")

    def _sweep(self) -> None:
        """Cancel overdue calls. All calls share one timer: a timer per call would cost more than a small call."""
        overdue = self._runtime.monotonic() - DEADLINE_GRACE_S
        for task in [task for task, call in self._running.items() if call[0] < overdue]:
            self._end(task, OutcomeUnknown("the node did not finish in time; retry under the same request id"))
        self._sweeping = bool(self._running)
        if self._sweeping:
            self._loop.call_later(SWEEP_INTERVAL_S, self._sweep)

    def _end(self, task: asyncio.Task[Any], error: HoldfastError) -> None:
        """Cancel a call, and make it raise `error`."""
        if task not in self._ended:
            self._ended[task] = error
            task.cancel()


def _limit_of(name: str, capacity: int, tally: Tally) -> Limit:
    return Limit(name, capacity, lambda: tally.total, spans_processes=True)


async def with_stall_timeout[R](part: Awaitable[R], *, stall_s: float = STALL_S) -> R:
    """Await the transfer of one chunk. Raises Unavailable if the client stalls.

    A stalled client must not hold resources for hours: a node creates only one snapshot at a time, and retains a copy
    of its state meanwhile.
    """
    try:
        async with asyncio.timeout(stall_s):
            return await part
    except TimeoutError:
        raise Unavailable(f"the stream stalled for {stall_s:.0f} s; check the connection and retry") from None


def in_bulk(random_bytes: Callable[[int], bytes], size: int = 4096) -> Callable[[int], bytes]:
    """Return a buffered `random_bytes`, which saves system calls. Use it for ids, never for secrets: future output
    stays in memory.
    """
    held = b""
    at = 0

    def take(count: int) -> bytes:
        nonlocal held, at
        if at + count > len(held):
            held = random_bytes(max(size, count))
            at = 0
        at += count
        return held[at - count : at]

    return take


def unexpected(request_id: str) -> HoldfastError:
    """Return the error for an unexpected exception. It reveals only the request id to look for in the log."""
    return HoldfastError(
        f"internal error; the node's log has the details under request {request_id}", details={"request_id": request_id}
    )


def _not_wrapped() -> InvalidArgument:
    return InvalidArgument(
        "the response of this call cannot be wrapped: read the path instead, as in `holdfast read"
        " -wrap-ttl=5m secret/data/myapp/db`, or unset HOLDFAST_WRAP_TTL",
        field="x-vault-wrap-ttl",
    )
