"""Lists of the identity store, in the form that Vault returns them."""

from __future__ import annotations

from collections.abc import AsyncGenerator, Awaitable, Callable, Mapping
from typing import Any, TypeVar

from holdfast.core.identity.directory import Directory
from holdfast.core.plugin import Handler, HandlerContext, Operation, OperationSpec, Response
from holdfast.core.plugin.names import PAGING, Page, paced, select_page
from holdfast.proto.errors import NotFound

T = TypeVar("T")


def listing(handler: Handler) -> dict[Operation, OperationSpec]:
    """The operations of a path that lists."""
    return {Operation.LIST: OperationSpec(handler, "List them.", PAGING)}


async def by_id(
    ctx: HandlerContext,
    store: Directory,
    kind: str,
    *,
    find: Callable[[str], Awaitable[T | None]],
    info: Callable[[str, T], Mapping[str, Any]],
    what: str,
) -> Response:
    """List ids with their `key_info`. kind: the part of the store. find: loads the record of an id. Raises NotFound,
    naming `what`, if there are none."""
    page = await select_page(ctx, lambda after: store.scan(kind, after))
    found = {id_: info(id_, record) async for id_ in paced(page.keys) if (record := await find(id_)) is not None}
    return _respond(ctx, page, {"keys": list(found), "key_info": found}, what)


async def by_name(
    ctx: HandlerContext, store: Directory, kind: str, *, find: Callable[[str], Awaitable[str | None]], what: str
) -> Response:
    """List names. kind: their index. find: the name of an id, in its original case. Raises NotFound as `by_id`."""

    async def names(after: str) -> AsyncGenerator[str, None]:
        async for key in store.scan(kind, after.lower()):
            if (name := await find(await store.named_by(kind, key))) is not None:
                yield name

    page = await select_page(ctx, names)
    complete = ctx.data["limit"] is None and not ctx.data["after"]
    return _respond(ctx, page, {"keys": sorted(page.keys) if complete else page.keys}, what)


def _respond(ctx: HandlerContext, page: Page, data: dict[str, Any], what: str) -> Response:
    if not page.keys and not ctx.data["after"]:
        raise NotFound(f"there are no {what}")
    return Response(data=data, warnings=page.warnings)
