"""Removes the entries that a policy's list filter hides from the response of any list handler.

Hidden entries do not count against `limit`: only the last page is short, and a page's cursor is its last key.
"""

import dataclasses
from collections.abc import AsyncGenerator, Mapping
from functools import partial
from typing import Any

import msgspec

from holdfast.common.policy_outline import LIST_FILTER_KEY
from holdfast.core.mounts.router import Route
from holdfast.core.plugin import HandlerContext, OperationSpec, Response, StorageView
from holdfast.core.plugin.fields import INTEGER_MAX, Integer
from holdfast.core.plugin.internal.context import EntryFilter
from holdfast.core.plugin.names import PAGING, Limit, Page, select_page
from holdfast.proto.errors import FailedPrecondition, NotFound

_KEY_FIELDS = ("keys", "policies")
"""The fields that hold a list's keys. The list of policies has both."""

_INFO_FIELD = "key_info"


def with_filter(route: Route, shows: EntryFilter) -> Route:
    """Return a route whose handler omits the hidden entries. A binary plugin's response needs `filter_response`."""
    if route.spec.filters_list or route.is_binary:
        return route
    spec = dataclasses.replace(route.spec, handler=partial(_list, route.spec, shows))
    return msgspec.structs.replace(route, spec=spec)


async def filter_response(response: Response, shows: EntryFilter) -> Response:
    """Return a complete list without its hidden entries. Raises FailedPrecondition if it is not a list of keys."""
    data = _checked_data(response)
    keys = [key for key in data.get("keys") or () if await shows(key)]
    return _respond(data, Page(keys)) if keys else Response()


async def _list(spec: OperationSpec, shows: EntryFilter, ctx: HandlerContext, view: StorageView) -> Response:
    """Serve a list. All empty results look alike, or a caller could find a hidden name by varying `after`."""
    try:
        response = await _select(spec, shows, ctx, view)
    except NotFound as error:
        if error.details:  # such as a deleted object, which the request names
            raise
        response = Response()
    if response.data and response.data["keys"]:
        return response
    if ctx.data.get("after"):
        return Response(data={"keys": [], _INFO_FIELD: {}})
    raise NotFound("no entries found")


async def _select(spec: OperationSpec, shows: EntryFilter, ctx: HandlerContext, view: StorageView) -> Response:
    if not PAGING.keys() <= spec.fields.keys() or not ctx.data["limit"]:
        return await filter_response(await spec.handler(ctx, view), shows)
    merged: dict[str, Any] = {}

    async def visible_keys(_after: str) -> AsyncGenerator[str]:
        async for data in _read_pages(spec, ctx, view):
            info = data.get(_INFO_FIELD) or {}
            merged.update((name, {}) for name in data.keys() - merged.keys())
            for key in data.get("keys") or ():
                if await shows(key):
                    if key in info:
                        merged[_INFO_FIELD][key] = info[key]
                    yield key

    return _respond(merged, await select_page(ctx, visible_keys, presorted=True))


async def _read_pages(spec: OperationSpec, ctx: HandlerContext, view: StorageView) -> AsyncGenerator[Mapping[str, Any]]:
    """Yield the data of the handler's pages, from the request's cursor to the end of the list.

    Each page is twice as long as the one before, because some handlers read their whole list for every page.
    """
    data = _checked_data(await spec.handler(ctx, view))
    yield data
    while data.get("keys"):
        last = data["keys"][-1]
        after = int(last) if isinstance(spec.fields["after"], Integer) else last
        if after == ctx.data["after"]:
            raise _cannot_filter("its engine ignores `after`")
        limit = ctx.data["limit"]
        if isinstance(spec.fields["limit"], Limit):
            limit = min(2 * limit, INTEGER_MAX)
        ctx = msgspec.structs.replace(ctx, data={**ctx.data, "after": after, "limit": limit})
        try:
            data = _checked_data(await spec.handler(ctx, view))
        except NotFound:
            return
        yield data


def _checked_data(response: Response) -> Mapping[str, Any]:
    """Return the data of a list. Raises FailedPrecondition if the response has anything else that could name a key."""
    data = response.data or {}
    keys = data.get("keys") or []
    has_known_fields = not data or ("keys" in data and data.keys() <= {*_KEY_FIELDS, _INFO_FIELD})
    has_names = isinstance(keys, list | tuple) and all(isinstance(key, str) for key in keys)
    has_info = isinstance(data.get(_INFO_FIELD) or {}, Mapping)
    is_plain = msgspec.structs.replace(response, data=None, warnings=(), headers=()) == Response()
    if not (has_known_fields and has_names and has_info and is_plain):
        raise _cannot_filter("its response has more than keys and key_info")
    return data


def _respond(data: Mapping[str, Any], page: Page) -> Response:
    """Return a page with the fields of `data`. The handler's warnings are dropped, because they may name any key."""
    result: dict[str, Any] = {name: page.keys for name in _KEY_FIELDS if name in data}
    if _INFO_FIELD in data:
        info = data[_INFO_FIELD] or {}
        result[_INFO_FIELD] = {key: info[key] for key in page.keys if key in info}
    return Response(data=result, warnings=page.warnings)


def _cannot_filter(reason: str) -> FailedPrecondition:
    return FailedPrecondition(
        f"a policy filters this list, but {reason}: grant this path in a rule without {LIST_FILTER_KEY}"
    )
