"""Applies a write only if an object is still as its client saw it (`Request.precondition`).

The client's read is repeated in the write's transaction, so the records that it reads are preconditions of the batch,
and no engine needs code for it. The outcome tells whether a guess about the object is right. The read is therefore
authorized and audited as the caller's own.
"""

import hashlib
from collections.abc import Mapping, Sequence
from http import HTTPStatus
from typing import Any

import msgspec

from holdfast.common import json_codec
from holdfast.core.namespaces.table import stored_namespaces
from holdfast.core.pipeline.admission import Admission, record_caller
from holdfast.core.pipeline.call import Admitted, Call, CallKind, HandOver
from holdfast.core.pipeline.contexts import run_handler, view_of
from holdfast.core.policy.approvals import PendingRequest
from holdfast.core.policy.conditions import Factor
from holdfast.core.policy.guard import NeedsAuthorization
from holdfast.core.request import Operation, Precondition, Response
from holdfast.proto.errors import (
    Conflict,
    FailedPrecondition,
    HoldfastError,
    InvalidArgument,
    NotFound,
    PermissionDenied,
    Unimplemented,
)

DETAIL = "precondition"
"""The error detail that says why a precondition failed: `changed`, `deleted`, `exists` or `unchecked`."""


def digest_of(response: Response, fields: Sequence[str]) -> str:
    """Return the digest of some fields of a read's response, or of all if none is named. "" if it found no object."""
    data: Mapping[str, Any] | None = response.data
    if data is None or response.status == HTTPStatus.NOT_FOUND:
        return ""
    selected = {name: data.get(name) for name in fields} if fields else data
    return hashlib.sha256(json_codec.canonical(selected).encode()).hexdigest()


def uncheckable(why: str) -> FailedPrecondition:
    """Return the error for a write whose precondition cannot be checked together with it."""
    return FailedPrecondition(
        f"the precondition cannot be checked, because {why}: compare the object yourself, and write without one",
        details={DETAIL: "unchecked"},
    )


async def check_precondition(admission: Admission, write: Admitted, expected: Precondition) -> None:
    """Raise Conflict unless a write's precondition holds, and FailedPrecondition if it cannot be checked."""
    if write.target.call.is_remote:  # a worker process loads only some engines
        raise HandOver
    if write.route.is_binary:
        raise uncheckable("a binary plugin serves the write")
    exists = write.route.path_spec.exists
    if not expected.digest and exists is not None and expected.path == write.target.call.request.path:
        # A token that may write a path can tell whether its object exists, so this needs no right to read.
        if await exists(write.context, view_of(write.target.txn, write.route)):
            raise _already_exists()
        return
    if (read := await _admit_read(admission, write, expected)) is None:
        return
    found = await _read_digest(write, read, expected)
    if found == expected.digest:
        return
    if not expected.digest:
        raise _already_exists()
    what = "changed" if found else "deleted"
    raise Conflict(f"the object was {what} after it was read: read it again before you retry", details={DETAIL: what})


def _already_exists() -> Conflict:
    return Conflict("the object already exists: choose another name, or edit it", details={DETAIL: "exists"})


async def _read_digest(write: Admitted, read: Admitted, expected: Precondition) -> str:
    outcome: Response | HoldfastError
    try:
        outcome = await run_handler(read)
    except PermissionDenied:  # by a secret's resource policy, for example
        raise uncheckable("the token may not read the object") from None
    except (FailedPrecondition, InvalidArgument, NotFound) as error:  # engines report a missing object in these ways
        outcome = error
    await write.target.call.trail.note_subrequest(read.target.call.request, read.target.namespace_path, outcome)
    return digest_of(outcome, expected.fields) if isinstance(outcome, Response) else ""


async def _admit_read(admission: Admission, write: Admitted, expected: Precondition) -> Admitted | None:
    """Route and authorize the read of a precondition, with the token and in the transaction of the write.

    A write's approval also covers a read of the same path that needs no other approval. Returns None for such a read
    while the write is not yet approved: it must wait too, or a guess about the object would cost no approval.
    """
    if write.is_public:
        raise uncheckable("the path takes no token")
    parent = write.target.call
    request = msgspec.structs.replace(
        parent.request,
        operation=Operation.READ,
        path=expected.path,
        data=expected.data,
        needs="",
        wrap_ttl_s=0,
        has_final_slash=False,
        precondition=None,
    )
    is_same_path = expected.path == parent.request.path
    approval = parent.approval if is_same_path and isinstance(parent.approval, PendingRequest) else None
    call = Call(request, parent.deadline, parent.trail.another(request), CallKind.DELEGATED, approval=approval)
    try:
        target = await admission.locate(call, write.target.txn)
        if not write.token.scope.contains(target.namespace_path.scope):
            raise uncheckable("the object is outside the token's namespace")
        if (await stored_namespaces(target.txn)).locked(target.namespace_path.scope.path):
            raise uncheckable("the object's namespace is locked")
        record_caller(call, write.token)
        read = await admission.route(target, write.token)
    except NeedsAuthorization as needs:
        if is_same_path and not needs.proven.methods and _cover(write.awaits, needs.factors):
            return None
        raise uncheckable("reading the object needs MFA or an approval") from None
    except PermissionDenied:
        raise uncheckable("the token may not read the object") from None
    except InvalidArgument, NotFound, Unimplemented:
        raise uncheckable("its path cannot be read") from None
    spec = read.route.spec
    if read.route.is_binary or spec.action or spec.calls_external or spec.delegates or (spec.writes and not spec.reads):
        raise uncheckable("reading the object does more than read the storage")
    return read


def _cover(given: Sequence[Factor], needed: Sequence[Factor]) -> bool:
    """Return whether approvals that satisfy the given factors also satisfy the needed ones."""
    return all(
        any(one.groups <= other.groups and one.approvals >= other.approvals for one in given) for other in needed
    )
