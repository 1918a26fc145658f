"""`client.approvals`: the requests that a policy holds until other people approve them."""

import functools
import math
from collections.abc import Awaitable, Callable, Coroutine
from typing import Any, Concatenate

from holdfast.client.calls import logical
from holdfast.client.calls.call import Call
from holdfast.client.held_calls import Procedure, check_not_denied, control_call, data_of, run, run_async
from holdfast.client.logical_response import LogicalResponse
from holdfast.proto.errors import FailedPrecondition, HoldfastError, NotFound, PermissionDenied

_POLL_S_MIN, _POLL_S_MAX = 0.25, 5.0

_PAGE_SIZE = 1000


def _list() -> Procedure[dict[str, dict[str, Any]]]:
    """Return the requests that the caller made or may approve, by ID. Each is as in `show`, without `changes`."""
    try:
        return (yield from _list_route("pending"))
    except PermissionDenied as error:
        if "mfa_method" in error.details:
            raise
    return (yield from _list_route("own"))


def _list_route(route: str) -> Procedure[dict[str, dict[str, Any]]]:
    found: dict[str, dict[str, Any]] = {}
    while True:
        parameters = {"after": max(found, default=""), "limit": _PAGE_SIZE}
        try:
            page = data_of((yield logical.list_(f"sys/control-group/{route}", parameters, stale=False)))
        except NotFound:
            return found
        found |= page["key_info"]
        if len(page["keys"]) < _PAGE_SIZE:
            return found


def _show(request_id: str, *, values: bool = False) -> Procedure[dict[str, Any]]:
    """Return a request's requester, target, reason, submitted keys, approvals and `state`.

    If the caller may read the secret, `changes` has the keys that would change, and with `values` their values.
    """
    try:
        return data_of((yield control_call("request", request_id, changes=True, values=values)))
    except PermissionDenied as error:
        if "mfa_method" in error.details:
            raise
    return data_of((yield control_call("own/status", request_id, changes=True, values=values)))


def _approve(request_id: str) -> Procedure[bool]:
    """Approve another person's request, and return whether it now has enough approvals."""
    return bool(data_of((yield control_call("authorize", request_id)))["approved"])


def _deny(request_id: str, reason: str = "") -> Procedure[None]:
    """Deny another person's request, which then never runs."""
    yield control_call("deny", request_id, reason=reason)


def _explain(request_id: str, reason: str) -> Procedure[None]:
    """Give the reason for one's own request: once, and before its first approval."""
    yield control_call("own/reason", request_id, reason=reason)


def _withdraw(request_id: str) -> Procedure[None]:
    """Delete one's own request."""
    yield control_call("own/withdraw", request_id)


def _complete(request_id: str, *, wait_s: float = 0) -> Procedure[LogicalResponse]:
    """Run an approved request, once, and return its response. Only the token that made it can.

    wait_s: how long to wait for approvals; `math.inf` waits until the request expires.

    Raises ApprovalRequired if it still lacks approvals, FailedPrecondition if it was denied or its secret has changed,
    and InvalidArgument if it has expired or has already run.
    """
    pause_s = _POLL_S_MIN
    while True:
        try:
            status = data_of((yield control_call("own/status", request_id)))
        except HoldfastError as error:
            if not error.retryable or wait_s <= 0:
                raise
        else:
            check_not_denied(status)
            if status["state"] == "outdated":
                raise FailedPrecondition("the secret has changed since the request was made: send the request again.")
            if status["approved"]:
                response: LogicalResponse = yield control_call("own/complete", request_id)
                return response
            if wait_s <= 0:
                operation, path = status["request_operation"], status["request_path"]
                raise logical.approval_required(request_id, operation, path, status["factors"])
        yield min(pause_s, wait_s)
        wait_s -= pause_s
        pause_s = min(pause_s * math.sqrt(2), _POLL_S_MAX)


def _blocking[**P, T](procedure: Callable[P, Procedure[T]]) -> Callable[Concatenate[Approvals, P], T]:
    def method(self: Approvals, /, *args: P.args, **kwargs: P.kwargs) -> T:
        return run(procedure(*args, **kwargs), self._execute, self._sleep)

    return functools.update_wrapper(method, procedure, assigned=("__doc__",))


def _awaited[**P, T](
    procedure: Callable[P, Procedure[T]],
) -> Callable[Concatenate[AsyncApprovals, P], Coroutine[Any, Any, T]]:
    async def method(self: AsyncApprovals, /, *args: P.args, **kwargs: P.kwargs) -> T:
        return await run_async(procedure(*args, **kwargs), self._execute, self._sleep)

    return functools.update_wrapper(method, procedure, assigned=("__doc__",))


class Approvals:
    """Requests that wait for approval. A call that is held raises ApprovalRequired, whose `id` these methods take."""

    def __init__(self, execute: Callable[[Call[Any]], Any], sleep: Callable[[float], None]) -> None:
        self._execute = execute
        self._sleep = sleep

    list = _blocking(_list)
    show = _blocking(_show)
    approve = _blocking(_approve)
    deny = _blocking(_deny)
    explain = _blocking(_explain)
    withdraw = _blocking(_withdraw)
    complete = _blocking(_complete)


class AsyncApprovals:
    """The asyncio version of `Approvals`."""

    def __init__(
        self, execute: Callable[[Call[Any]], Awaitable[Any]], sleep: Callable[[float], Awaitable[None]]
    ) -> None:
        self._execute = execute
        self._sleep = sleep

    list = _awaited(_list)
    show = _awaited(_show)
    approve = _awaited(_approve)
    deny = _awaited(_deny)
    explain = _awaited(_explain)
    withdraw = _awaited(_withdraw)
    complete = _awaited(_complete)
