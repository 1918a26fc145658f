"""Rejects a doubtful spelling under `strict_requests`, and otherwise reports it.

Admission rejects, in the request's transaction, so the rejection is authorized and audited like that of an invalid
parameter. The node that received the request reports, after it has succeeded. A request is thus reported once, however
often and wherever it was evaluated.
"""

from collections import Counter
from collections.abc import Awaitable, Callable
from contextlib import suppress
from dataclasses import dataclass

import structlog
from msgspec.structs import replace

from holdfast.core.mounts.router import MatchedPath, Router
from holdfast.core.mounts.table import MountTable, mount_table
from holdfast.core.namespaces import NamespacePath
from holdfast.core.namespaces.table import stored_namespaces
from holdfast.core.request import Operation, Request, Response
from holdfast.core.strict_requests.spellings import Doubt, find_doubt, may_be_doubtful
from holdfast.core.strict_requests.state import is_strict
from holdfast.proto.errors import HoldfastError, InvalidArgument, NotFound, Unimplemented
from holdfast.storage.transaction import Transaction

_ANY_SEGMENT = "{}"
"""No pattern can have it as a literal, so only a capture matches it."""

_PUTS = {Operation.CREATE, Operation.UPDATE}

_log = structlog.stdlib.get_logger(__name__)


async def reject_doubtful(router: Router, txn: Transaction, request: Request) -> None:
    """Raise InvalidArgument if a request has a doubtful spelling and the setting is on."""
    if not (may_be_doubtful(request) and await is_strict(txn)):
        return
    doubt = await _examine(router, txn, request)
    if doubt is not None and doubt.is_rejectable:
        raise InvalidArgument(
            f"{doubt.problem}, so strict_requests rejects it: {doubt.advice}",
            field=doubt.field,
            details={"spelling": doubt.spelling.value},
        )


@dataclass(eq=False, repr=False)
class DoubtReporter:
    """Logs and counts the doubtful requests that succeed, and tells their clients. counts: by spelling."""

    router: Router
    transaction: Callable[[], Transaction]
    counts: Counter[str]

    async def serve(self, request: Request, handle: Callable[[Request], Awaitable[Response]]) -> Response:
        """Serve a request from a client, and set `Response.doubt` if its spelling is doubtful."""
        response = await handle(request)
        if response.doubt:  # the main process has reported it for this worker
            return response
        doubt = None
        with suppress(HoldfastError):  # the request has taken effect, even if it sealed the node
            doubt = await _examine(self.router, self.transaction(), request)
        if doubt is None:
            return response
        self.counts[doubt.spelling.value] += 1
        origin = {"id": request.id, "remote_address": request.remote_address}
        _log.warning("doubtful_request", spelling=doubt.spelling.value, problem=doubt.problem, **origin)
        return replace(response, doubt=doubt.text)


async def _examine(router: Router, txn: Transaction, request: Request) -> Doubt | None:
    """Return a request's doubtful spelling. An invalid request has none: it fails anyway."""
    place = (await stored_namespaces(txn)).locate_request(request)
    table = await mount_table(txn, place.scope)
    try:
        found = router.find(table, place.path, request.operation, place.scope)
        data = router.resolve(found, request).data
    except InvalidArgument, NotFound, Unimplemented:
        return None
    return find_doubt(request, found, data, _find_narrower(router, table, place, found, request.operation))


def _find_narrower(
    router: Router, table: MountTable, place: NamespacePath, found: MatchedPath, operation: Operation
) -> MatchedPath | None:
    """Return the route that has the same operation as `found`, and one more segment, which it captures."""
    try:
        longer = router.find(table, f"{place.path}/{_ANY_SEGMENT}", operation, place.scope)
    except InvalidArgument, NotFound, Unimplemented:
        return None
    operations = _PUTS if operation in _PUTS else {operation}
    has_one_more = longer.endpoint.pattern.count("/") == found.endpoint.pattern.count("/") + 1
    return longer if has_one_more and not operations.isdisjoint(longer.spec.operations) else None
