"""What a client does with a call that a policy holds for approval. This module does no I/O.

A procedure is a generator. It yields a call, and receives its result or its error, or it yields seconds to sleep.
"""

import copy
from collections.abc import Awaitable, Callable, Generator, Mapping
from contextlib import suppress
from typing import Any

from holdfast.client.calls import logical
from holdfast.client.calls.call import Call
from holdfast.client.local_errors import ApprovalRequired, LocalError
from holdfast.client.logical_response import LogicalResponse
from holdfast.client.retry import Effect
from holdfast.proto.errors import FailedPrecondition, HoldfastError, InvalidArgument, PermissionDenied
from holdfast.proto.v1 import logical_pb2

type Procedure[T] = Generator[Call[Any] | float, Any, T]

_READS_MAX = 1024


def run[T](procedure: Procedure[T], execute: Callable[[Call[Any]], Any], sleep: Callable[[float], object]) -> T:
    """Run a procedure to its end."""
    try:
        step = next(procedure)
        while True:
            try:
                result = execute(step) if isinstance(step, Call) else sleep(step)
            except HoldfastError as error:
                step = procedure.throw(error)
            else:
                step = procedure.send(result)
    except StopIteration as end:
        return end.value  # type: ignore[no-any-return]


async def run_async[T](
    procedure: Procedure[T], execute: Callable[[Call[Any]], Awaitable[Any]], sleep: Callable[[float], Awaitable[None]]
) -> T:
    """Like `run`, for asyncio."""
    try:
        step = next(procedure)
        while True:
            try:
                result = await (execute(step) if isinstance(step, Call) else sleep(step))
            except HoldfastError as error:
                step = procedure.throw(error)
            else:
                step = procedure.send(result)
    except StopIteration as end:
        return end.value  # type: ignore[no-any-return]


def control_call(route: str, request_id: str, **parameters: Any) -> Call[LogicalResponse]:
    """Build a call about a request. Its ID is its accessor, after its namespace if that is below the client's."""
    namespace, slash, accessor = request_id.strip().rpartition("/")
    if not accessor:
        raise LocalError("the request's ID is empty.", field="request_id")
    return logical.write(f"{namespace}{slash}sys/control-group/{route}", {"accessor": accessor, **parameters})


def data_of(response: LogicalResponse) -> dict[str, Any]:
    """Return the data of a response about a request. Raises LocalError if it is wrapped."""
    if response.wrap_info is not None:
        raise LocalError("a client that wraps responses cannot read the state of a request.", field="wrap_ttl")
    return response.data or {}


def check_not_denied(status: Mapping[str, Any]) -> None:
    """Raise FailedPrecondition, with the approver's name and reason, if a request was denied."""
    if denial := status.get("denial"):
        name = denial.get("readable_name") or denial["entity_name"]
        reason = f": {denial['reason']}" if denial["reason"] else "."
        raise FailedPrecondition(f"{name} denied the request{reason}", details={"state": "denied"})


class HeldCalls:
    """Files a client's held calls, and remembers the reads among them.

    A cache, an agent or a program's own loop repeats a read. It then continues its request, so that the approvers get
    only one, and it receives the value once that is approved.

    remembers: False for a client that wraps responses, which cannot read the state of a request.
    """

    def __init__(self, *, remembers: bool) -> None:
        self._remembers = remembers
        self._reads: dict[tuple[str, str, bytes], ApprovalRequired] = {}

    def send[T](self, call: Call[T], token: str) -> Procedure[T]:
        """Send a call. Raises ApprovalRequired if it is held. token: the client's, which alone can complete it."""
        if self._reads and _is_read(call) and (key := _key(call, token)) in self._reads:
            if not isinstance(call.request, logical_pb2.ExecuteRequest):
                # Such a call is never filed itself. It succeeds if the policies no longer require approval.
                with suppress(FailedPrecondition, PermissionDenied):
                    result: T = yield call
                    self._reads.pop(key, None)
                    return result
            if (response := (yield from self._continue(key))) is not None:
                from holdfast.client.calls.kv_by_path import result_of

                return result_of(call, response)
        try:
            return (yield from _send_or_file(call))
        except ApprovalRequired as held:
            if self._remembers and _is_read(call):
                if len(self._reads) >= _READS_MAX:
                    self._reads.clear()
                self._reads[_key(call, token)] = known = copy.copy(held)
                known.is_new = False
            raise

    def _continue(self, key: tuple[str, str, bytes]) -> Procedure[LogicalResponse | None]:
        """Return the response to a read's earlier request, or None if there is no such request any more."""
        if (held := self._reads.get(key)) is None:
            return None
        try:
            status = data_of((yield control_call("own/status", held.id)))
        except InvalidArgument:  # it has expired, or was completed or withdrawn
            self._reads.pop(key, None)
            return None
        check_not_denied(status)
        if not status["approved"]:
            raise copy.copy(held)
        response: LogicalResponse = yield control_call("own/complete", held.id)
        self._reads.pop(key, None)
        return response


def _send_or_file[T](call: Call[T]) -> Procedure[T]:
    try:
        result: T = yield call
    except FailedPrecondition as error:
        if error.details.get("ask") != "by path":
            raise
        from holdfast.client.calls.kv_by_path import by_path, result_of

        if (generic := by_path(call)) is None:
            raise
    else:
        return result
    return result_of(call, (yield generic))  # it is held, unless the policies have just changed


def _is_read(call: Call[Any]) -> bool:
    if isinstance(call.request, logical_pb2.ExecuteRequest):
        return call.request.operation in (logical_pb2.OPERATION_READ, logical_pb2.OPERATION_LIST)
    return call.effect is Effect.READ


def _key(call: Call[Any], token: str) -> tuple[str, str, bytes]:
    return token, call.method, call.request.SerializeToString()
