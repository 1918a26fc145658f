"""Tells an engine whether a transit key has been rotated, even if its caller may not use the key."""

from collections.abc import Callable, Sequence

import msgspec

from holdfast.core.mounts.moved_keys import follow_moves
from holdfast.core.mounts.router import Router
from holdfast.core.mounts.table import mount_table
from holdfast.core.pipeline.call import HandOver
from holdfast.core.pipeline.effect_guard import RoutedRequest
from holdfast.core.plugin import HandlerContext
from holdfast.core.request import Operation
from holdfast.proto.errors import InvalidArgument, NotFound, Unimplemented


async def find_key_version(
    router: Router, context_of: Callable[[RoutedRequest], HandlerContext], routed: RoutedRequest, key: str
) -> int | None:
    """Return the latest version of the key "<mount>/<name>", or None if there is no such transit key.

    Implements `HandlerContext.find_key_version`. No policy applies, so nothing else about the key may be returned.
    """
    txn = routed.target.txn
    scope = routed.target.namespace_path.scope
    table = await mount_table(txn, scope)

    async def read_version(mount_path: str, inner: str, _former_paths: Sequence[str] = ()) -> int | None:
        path = mount_path + inner
        request = msgspec.structs.replace(routed.request, operation=Operation.READ, path=path, data={}, needs="")
        found = router.find(table, path, Operation.READ, scope)
        if found.mount is None or found.mount.type != "transit":
            return None
        route = router.resolve(found, request)
        context = context_of(msgspec.structs.replace(routed, request=request, route=route))
        response = await route.spec.handler(context, txn.view(route.view_prefix))
        return (response.data or {}).get("latest_version")

    mount, _, name = key.rpartition("/")
    try:
        try:
            return await read_version(mount, f"/keys/{name}")
        except (InvalidArgument, NotFound) as failure:
            return await follow_moves(table, f"{mount}/keys/{name}", failure, read_version)
    except InvalidArgument, NotFound, Unimplemented:
        if routed.target.call.is_remote:  # a worker process loads only some engines
            raise HandOver from None
        return None
