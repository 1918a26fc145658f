"""List responses of the identity store, in Vault's format."""

from collections.abc import AsyncGenerator, Awaitable, Callable, Mapping
from typing import Any

from holdfast.core.identity.directory import Directory, name_key
from holdfast.core.identity.fields import Name
from holdfast.core.plugin import Field, Handler, HandlerContext, Operation, OperationSpec, Response
from holdfast.core.plugin.names import PAGING, Page, paced, select_page
from holdfast.proto.errors import NotFound

NAME_PAGING: Mapping[str, Field] = {**PAGING, "after": Name(PAGING["after"].help, slashes=True)}


def listing(handler: Handler, paging: Mapping[str, Field] = PAGING) -> dict[Operation, OperationSpec]:
    """Return the operations of a list path."""
    return {Operation.LIST: OperationSpec(handler, "List the IDs or names, with a summary of each.", paging)}


async def by_id[T](
    ctx: HandlerContext,
    store: Directory,
    kind: str,
    *,
    find: Callable[[str], Awaitable[T | None]],
    info: Callable[[str, T], Mapping[str, Any]],
    what: str,
) -> Response:
    """List IDs with their `key_info`. Raises NotFound, naming `what`, if there are none.

    kind: the prefix in the store. find: loads the record for an ID.
    """
    page = await store.select(ctx, kind)
    key_info = {id_: info(id_, record) async for id_ in paced(page.keys) if (record := await find(id_)) is not None}
    return _respond(ctx, page, {"keys": list(key_info), "key_info": key_info}, what)


async def by_name(
    ctx: HandlerContext, store: Directory, kind: str, *, find: Callable[[str], Awaitable[str | None]], what: str
) -> Response:
    """List names. Raises NotFound like `by_id`. kind: the name index.

    Alphabetical pages ignore case, as the index does, so that a page reads only its own records.
    find: returns an ID's name in its original case.
    """

    async def names(after: str) -> AsyncGenerator[str]:
        async for key in store.scan(kind, name_key(after), alphabetical=ctx.sorted_lists):
            if (name := await find(await store.named_by(kind, key))) is not None:
                yield name

    page = await select_page(ctx, names, presorted=True)
    complete = ctx.data["limit"] is None and not ctx.data["after"]
    return _respond(ctx, page, {"keys": sorted(page.keys) if complete else page.keys}, what)


def _respond(ctx: HandlerContext, page: Page, data: dict[str, Any], what: str) -> Response:
    if not page.keys and not ctx.data["after"]:
        raise NotFound(f"there are no {what}")
    return Response(data=data, warnings=page.warnings)
