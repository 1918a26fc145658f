"""Keeps a write from losing a restriction through its spelling, whichever engine stores the object.

The guard reads the object with its path's own read handler, before and after the write and in the same transaction.
It therefore needs no code in an engine, and no read capability. It reveals only the names of parameters.
"""

from collections.abc import Mapping, Sequence
from typing import Any

import msgspec

from holdfast.core.pipeline.call import Admitted
from holdfast.core.pipeline.contexts import run_handler, view_of
from holdfast.core.plugin import Operation, OperationSpec
from holdfast.core.plugin.fields import parse
from holdfast.core.plugin.forms import names_policy
from holdfast.core.plugin.internal.restricting_parameters import (
    check_nulls,
    find_nulls,
    find_omitted,
    is_restricting,
    names_policies,
)
from holdfast.core.policy_names import policy_prefix
from holdfast.core.request import Response
from holdfast.proto.errors import FailedPrecondition, InvalidArgument, NotFound, PermissionDenied
from holdfast.storage.bad_records import BadRecord

_PUTS = (Operation.CREATE, Operation.UPDATE)


async def run_guarded(admitted: Admitted) -> Response:
    """Run the handler of a write. After an error, the caller must discard the transaction.

    Raises InvalidArgument for null in place of a stored restriction, and for policy names that spaces separate.
    Raises FailedPrecondition if the write drops a restriction although the request `keeps_restrictions`.
    """
    route, request = admitted.route, admitted.target.call.request
    if route.path_spec.unauthenticated or route.spec.free_form or route.spec.imports or route.is_binary:
        return await run_handler(admitted)
    declared = route.spec.fields
    for name, value in request.data.items():
        if isinstance(value, str) and name in declared and names_policies(declared[name]):
            await _check_separators(admitted, name, value)
    if request.operation not in _PUTS or (reader := _find_reader(admitted)) is None:
        return await run_handler(admitted)
    nulls, omitted = find_nulls(request.data, declared), find_omitted(request.data, declared)
    if not request.keeps_restrictions:
        # A partial update declares no defaults. Only a replacing write to a mount pays for the warning's two reads.
        is_replacing = route.mount is not None and route.path_spec.null_clears
        omitted = [name for name in omitted if is_replacing and declared[name].default is not None]
    before = await _read(admitted, reader) if nulls or omitted else {}
    response = await run_handler(admitted)  # its own errors come first
    check_nulls(nulls, declared, before)
    if not (at_risk := [name for name in omitted if is_restricting(name, declared, before)]):
        return response
    after, sent = await _read(admitted, reader), list(request.data.values())
    # A parameter that has taken a value of the request is another name of the one that was sent.
    dropped = [name for name in at_risk if after.get(name) != before[name] and not _is_sent(after.get(name), sent)]
    if not dropped:
        return response
    if request.keeps_restrictions:
        raise FailedPrecondition(
            f"this write replaces the stored object, and would reset what it omits: {', '.join(dropped)}. Send these"
            " parameters too",
            details={"dropped": ",".join(dropped)},
        )
    warning = f"this write replaced the stored object, and reset what it omitted: {', '.join(dropped)}"
    return msgspec.structs.replace(response, warnings=(*response.warnings, warning))


def _is_sent(value: Any, sent: Sequence[Any]) -> bool:
    return isinstance(value, str) and bool(value) and value in sent


async def _check_separators(admitted: Admitted, parameter: str, text: str) -> None:
    """Raise InvalidArgument if a comma-separated string has a name with a space, and no such policy exists."""
    spaced = [name.strip().lower() for name in text.split(",") if len(name.split()) > 1]
    for name in spaced:
        policies = admitted.target.txn.view(policy_prefix(admitted.context.scope))
        if not names_policy(name) or await policies.get(name) is None:
            raise InvalidArgument(
                f"{parameter} has a name with a space, and no such policy exists: separate names with commas",
                field=parameter,
            )


def _find_reader(admitted: Admitted) -> OperationSpec | None:
    """Return the operation that reads the object of a write, unless there is none or it has effects of its own."""
    write = admitted.route.spec
    if write.stored is not None:
        return OperationSpec(write.stored, write.help)
    read = admitted.route.path_spec.operations.get(Operation.READ)
    if read is None or write.reads or read.handler == write.handler:
        return None
    return None if read.writes or read.reads or read.calls_external or read.action or read.delegates else read


async def _read(admitted: Admitted, reader: OperationSpec) -> Mapping[str, Any]:
    """Return the stored settings. A missing or damaged object has none, so a write can always replace it."""
    try:
        context = msgspec.structs.replace(
            admitted.context,
            operation=Operation.READ,
            data=parse({}, reader.fields) if admitted.route.spec.stored is None else admitted.context.data,
            as_stored=False,
            effects=reader.effects,
            check_effect=_allow_effect,
        )
        return (await reader.handler(context, view_of(admitted.target.txn, admitted.route))).data or {}
    except BadRecord, FailedPrecondition, InvalidArgument, NotFound, PermissionDenied:
        return {}


async def _allow_effect(_request: object, *, audit: bool) -> str:  # noqa: ARG001
    return ""
