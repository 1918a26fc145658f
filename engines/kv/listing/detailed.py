"""Secret lists that include metadata, for protocols whose lists contain more than names."""

from collections.abc import AsyncGenerator
from contextlib import aclosing
from functools import partial
from typing import Any

from holdfast.core.plugin import Boolean, HandlerContext, Operation, Response, StorageView
from holdfast.core.plugin.helpers.times import rfc3339
from holdfast.core.plugin.names import paced, select_page
from holdfast.engines.kv.details import details_in_list
from holdfast.engines.kv.last_access import last_access_date
from holdfast.engines.kv.listing.names import Lister, NameFilter
from holdfast.engines.kv.listing.overdue import is_overdue, may_have_overdue
from holdfast.engines.kv.records import decode_secret
from holdfast.engines.kv.rotation.state import rotation_status
from holdfast.engines.kv.secret import Secret

PAGE_SIZE_MAX = 100
SCANNED_MAX = 1000
"""The most secrets that one unsorted list page returns, and how many are examined before a page ends early.

A page's cursor is a name, which the caller sees. After this many secrets, the page therefore ends at the first position
where the cursor does not reveal a name that is hidden from the caller.
"""


EXCLUDE_DELETED = {"exclude_deleted": Boolean("Omit secrets whose current version is deleted.", default=False)}


class DetailedLister(Lister):
    """A list handler that also returns each secret's metadata if the request sets `details`."""

    async def __call__(self, ctx: HandlerContext, view: StorageView) -> Response:
        if ctx.data["details"]:
            return await self._detailed(ctx, view)
        if not ctx.data["exclude_deleted"]:
            return await super().__call__(ctx, view)
        page = await select_page(ctx, partial(self._visible, ctx, view, self.name_filter(ctx)), presorted=True)
        return Response(data={"keys": page.keys} | ({"more": page.more} if ctx.data["more"] else {}))

    async def names(self, ctx: HandlerContext, view: StorageView, after: str) -> AsyncGenerator[str]:
        """Yield the names that follow `after`; with `exclude_deleted`, not those whose current version is deleted."""
        omits_overdue = await self.omits_names(ctx, view)
        async for name in super().names(ctx, view, after):
            if omits_overdue and await is_overdue(view, _path(ctx, name), ctx.now):
                continue
            secret = await _load(ctx, view, name) if ctx.data["exclude_deleted"] and name[-1] != "/" else None
            if not (secret and (version := secret.version(0)) and version.deleted(ctx.now)):
                yield name

    async def omits_names(self, ctx: HandlerContext, view: StorageView) -> bool:
        """A detailed list omits overdue secrets itself, and counts them toward the limit of a page."""
        return not ctx.data["details"] and await may_have_overdue(view, _path(ctx, ""), ctx.now)

    async def _detailed(self, ctx: HandlerContext, view: StorageView) -> Response:
        """Return the metadata of each listed secret in `secrets`.

        A secret is listed if the caller may read its data or, unless the list is `filtered`, its metadata. `next` is
        the next page's `after`, or "" on the last page.
        """
        if ctx.data["names"]:
            name_filter, cursor = self.name_filter(ctx), ""
            names = [name for name in ctx.data["names"] if await _is_listed(ctx, view, name_filter, name)]
        elif ctx.sorted_lists or ctx.data["limit"] is None:
            page = await select_page(ctx, partial(self._listed, ctx, view), presorted=True)
            names, cursor = page.keys, page.keys[-1] if page.more else ""
        else:
            names, cursor = await self._bounded_page(ctx, view)
        if ctx.data["sort_key"]:
            keys = {
                name: await _sort_key(view, secret, ctx.data["sort_key"])
                async for name in paced(names)
                if (secret := await _load(ctx, view, name)) is not None
            }
            return Response(data={"keys": list(keys), "sort_keys": list(keys.values()), "next": cursor})
        secrets: list[dict[str, Any]] = []
        async for name in paced(names):
            if (secret := await _load(ctx, view, name)) is not None:
                status = {
                    "rotation": await rotation_status(ctx, view, secret),
                    "accessed": await last_access_date(view, secret),
                }
                details = details_in_list(secret)
                if secret.current:
                    details["current"]["has_value"] = secret.readable(secret.current, ctx.now)
                secrets.append({"name": name, **details, **status})
        return Response(data={"keys": [secret["name"] for secret in secrets], "secrets": secrets, "next": cursor})

    async def _bounded_page(self, ctx: HandlerContext, view: StorageView) -> tuple[list[str], str]:
        """Return a page in storage order and its cursor. As in AWS and Azure, the page may be short or empty."""
        limit = min(ctx.data["limit"], SCANNED_MAX if ctx.data["sort_key"] else PAGE_SIZE_MAX)
        name_filter, previous, examined = self.name_filter(ctx), "", 0
        names: list[str] = []
        async with aclosing(self.names(ctx, view, ctx.data["after"] or "")) as candidates:
            async for name in candidates:
                if len(names) == limit:
                    return names, names[-1]
                if examined >= SCANNED_MAX and (cursor := await _cursor_between(previous, name, names, name_filter)):
                    return names, cursor
                if await _is_listed(ctx, view, name_filter, name):
                    names.append(name)
                # With prefixes, where a page ends must not reveal whether a hidden name has one of them.
                previous, examined = name, len(names) if ctx.data["prefixes"] else examined + 1
        return names, ""

    async def _listed(self, ctx: HandlerContext, view: StorageView, after: str) -> AsyncGenerator[str]:
        name_filter = self.name_filter(ctx)
        async for name in self.names(ctx, view, after):
            if await _is_listed(ctx, view, name_filter, name):
                yield name


async def _cursor_between(previous: str, following: str, listed: list[str], name_filter: NameFilter) -> str:
    """Return a list cursor that lies between the names `previous` and `following`, or "" if none is safe to return.

    A cursor is safe if it is a name that the caller may know: one that this page returns (`listed`), or one that the
    list of the request's folder shows.
    """
    if listed[-1:] == [previous]:
        return previous
    if "/" not in previous.removesuffix("/"):
        return previous if await name_filter.reveals(previous) else ""
    folder, separator, _ = following.partition("/")
    is_new_folder = bool(separator) and folder != previous.partition("/")[0]
    return folder if is_new_folder and await name_filter.reveals(f"{folder}/") else ""


async def _is_listed(ctx: HandlerContext, view: StorageView, name_filter: NameFilter, name: str) -> bool:
    if name.endswith("/") or await name_filter.is_restricted(name):
        return False
    if ctx.vault_api and not await name_filter.reveals(name):  # as in Vault, read does not imply list
        return False
    is_described = not ctx.data["filtered"] and await ctx.allows(Operation.READ, f"metadata/{_path(ctx, name)}")
    secret = await _load(ctx, view, name) if is_described or await name_filter.may_use(name) else None
    return secret is not None and not secret.gone(ctx.now) and ctx.data["deleted"] in (None, secret.deleted is not None)


async def _sort_key(view: StorageView, secret: Secret, field: str) -> str:
    """Return the metadata field by which a detailed list sorts a secret, without computing its other fields."""
    if field == "accessed":
        return await last_access_date(view, secret)
    return rfc3339(secret.created if field == "created_time" else max(secret.updated, secret.changed or secret.updated))


def _path(ctx: HandlerContext, name: str) -> str:
    return f"{ctx.fields['path'].removesuffix('/')}/{name}".removeprefix("/")


async def _load(ctx: HandlerContext, view: StorageView, name: str) -> Secret | None:
    return decode_secret(await view.get(f"meta/{_path(ctx, name)}"))
