"""The calls of LogicalService: any engine by path, as in `secret/data/myapp/db`."""

import re
from collections.abc import Mapping, Sequence
from typing import Any

from holdfast.client.calls.call import Call, decode_object, encode_object, text
from holdfast.client.local_errors import ApprovalRequired
from holdfast.client.results import LogicalResponse
from holdfast.client.retry import Effect
from holdfast.proto.v1 import logical_pb2 as pb

_LOGIN = re.compile(r"(.+/)?auth/.+/login(/[^/]+)?")
_LOGIN_BY_CODE = re.compile(r"(.+/)?auth/.+/oidc/(callback|poll)")

_METHOD = "/holdfast.v1.LogicalService/Execute"


def read(path: str, data: Mapping[str, Any] | None, *, stale: bool) -> Call[LogicalResponse]:
    """Build the call that reads a path, with `data` as the parameters."""
    effect = Effect.READ if stale else _effect_of(path, Effect.GIVING)
    return _execute(pb.OPERATION_READ, path, data, effect, stale=stale)


def list_(path: str, data: Mapping[str, Any] | None, *, stale: bool) -> Call[LogicalResponse]:
    """Build the call that lists the keys under a path."""
    return _execute(pb.OPERATION_LIST, path, data, Effect.READ, stale=stale)


def write(
    path: str, data: Mapping[str, Any] | None, *, ignore_unknown: bool = False, keep_restrictions: bool = False
) -> Call[LogicalResponse]:
    """Build the call that creates or updates a path.

    A login's only effect is to issue a token. A failed login therefore raises its own error, instead of OutcomeUnknown,
    even if an earlier attempt may have been applied.
    """
    return _execute(
        pb.OPERATION_WRITE,
        path,
        data,
        _effect_of(path, Effect.WRITE),
        ignore_unknown=ignore_unknown,
        keep_restrictions=keep_restrictions,
    )


def log_in_unattended(path: str, data: Mapping[str, Any]) -> Call[LogicalResponse]:
    """Build the login of a program, whose replicas may all send the same wrong credential."""
    call = write(path, data)
    assert isinstance(call.request, pb.ExecuteRequest)
    call.request.is_unattended = True
    return call


def patch(path: str, data: Mapping[str, Any] | None, *, ignore_unknown: bool = False) -> Call[LogicalResponse]:
    """Build the call that updates part of the data at a path."""
    return _execute(pb.OPERATION_PATCH, path, data, Effect.WRITE, ignore_unknown=ignore_unknown)


def delete(path: str, data: Mapping[str, Any] | None) -> Call[LogicalResponse]:
    """Build the call that deletes a path."""
    return _execute(pb.OPERATION_DELETE, path, data, Effect.WRITE)


def _effect_of(path: str, usual: Effect) -> Effect:
    normalized = text(path, name="path").strip("/")
    if _LOGIN_BY_CODE.fullmatch(normalized):
        return Effect.SPENDING
    return Effect.GIVING if _LOGIN.fullmatch(normalized) else usual


def _execute(
    operation: pb.Operation.ValueType,
    path: str,
    data: Mapping[str, Any] | None,
    effect: Effect,
    *,
    stale: bool = False,
    ignore_unknown: bool = False,
    keep_restrictions: bool = False,
) -> Call[LogicalResponse]:
    request = pb.ExecuteRequest(
        operation=operation,
        path=text(path, name="path").strip("/"),
        data=encode_object(data) if data else b"",
        ignore_unknown=ignore_unknown,
        keep_restrictions=keep_restrictions,
        has_final_slash=operation not in (pb.OPERATION_READ, pb.OPERATION_LIST) and path.endswith("/"),
    )
    return Call(_METHOD, request, pb.ExecuteResponse, _to_response, effect, stale=stale)


def approval_required(
    request_id: str, operation: str, path: str, factors: Sequence[Mapping[str, Any]], notes: Sequence[str] = ()
) -> ApprovalRequired:
    """Return the result of a request that lacks approvals. factors: as the node describes them."""
    missing = [(one["required"] - one["approvals"], " or ".join(one["groups"])) for one in factors]
    approvers = " and ".join(f"{n} member{'s' * (n > 1)} of {groups}" for n, groups in missing if n > 0)
    message = f"request {request_id} waits for approval by {approvers}, and has not run"
    details = {"id": request_id, "approvers": approvers, "request": f"{operation} {path}"}
    return ApprovalRequired("; ".join((message, *notes)) + ".", details=details)


def _to_response(response: pb.ExecuteResponse) -> LogicalResponse:
    """Raises ApprovalRequired for a held request, whose response would look like an empty one."""
    info = decode_object(response.wrap_info)
    if info is not None and "factors" in info:
        request_id = info["namespace"] + info["accessor"]
        held = approval_required(
            request_id, info["operation"], info["creation_path"], info["factors"], response.warnings
        )
        held.wrap_info = info
        raise held
    return LogicalResponse(
        decode_object(response.data),
        tuple(response.warnings),
        response.request_id,
        decode_object(response.auth),
        response.lease_id,
        response.lease_duration_s,
        response.renewable,
        info,
    )
