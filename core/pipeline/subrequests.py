"""What the policies are asked about a request, and what an engine has another mount do for its caller
(`HandlerContext.elsewhere`), such as encrypting a secret: in the same transaction, and changing nothing.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from datetime import datetime
from typing import TYPE_CHECKING, Any

import msgspec

from holdfast.core.mounts.router import Route
from holdfast.core.mounts.table import mount_table
from holdfast.core.namespaces import Place
from holdfast.core.pipeline.call import Call
from holdfast.core.plugin import StorageView
from holdfast.core.policy.acl import AccessRequest
from holdfast.core.request import Operation, Request
from holdfast.core.tokens import Known
from holdfast.proto.errors import FailedPrecondition
from holdfast.storage.transaction import Transaction

if TYPE_CHECKING:
    from holdfast.core.pipeline.admission import Admission


async def elsewhere(
    admission: Admission,
    now: Callable[[], datetime],
    call: Call,
    txn: Transaction,
    known: Known,
    operation: Operation,
    path: str,
    data: Mapping[str, Any],
) -> Mapping[str, Any]:
    """See AskElsewhere."""
    request = msgspec.structs.replace(
        call.request, operation=operation, path=path, data=dict(data), needs="", wrap_ttl_s=0, as_stored=False
    )
    place = msgspec.structs.replace(call.place, path=path)
    await admission.permit(txn, known, access_request(request, place, known, operation, now=now()))
    found = admission.router.find(await mount_table(txn, place.scope), path, operation, place.scope)
    route = admission.router.resolve(found, request)
    special = route.mount is None or route.path_spec.sudo or route.path_spec.caseless
    if special or (operation.writes and not route.spec.reads):
        raise FailedPrecondition("an engine asks other mounts for what changes nothing and needs no more than a policy")
    context = msgspec.structs.replace(admission.context_of(call, txn, route, known, ()), operation=operation)
    written_bytes = txn.written_bytes
    response = await route.spec.handler(context, view_of(txn, route))
    if txn.written_bytes != written_bytes:
        raise FailedPrecondition("what was asked of another mount is not there yet: make it first")
    return response.data or {}


def access_request(
    request: Request,
    place: Place,
    known: Known,
    operation: Operation,
    *,
    sudo: bool = False,
    now: datetime | None = None,
    settled: bool = False,
) -> AccessRequest:
    """What the policies are asked: the path relative to the token's namespace. A list is one of a path that ends in
    "/", as Vault's are."""
    path = place.scope.path.removeprefix(known.scope.path) + place.path
    if operation is Operation.LIST:
        path = path.removesuffix("/") + "/"
    wrap_s = request.wrap_ttl_s or None
    return AccessRequest(path, operation, request.data, sudo, wrap_s, request.remote_address, now, settled)


def view_of(txn: Transaction, route: Route) -> StorageView:
    """The storage that a handler is given."""
    return txn if route.path_spec.tree else txn.view(route.view_prefix)
