"""Search in the names and custom metadata of the secrets below a folder: a LIST request with `search`.

Names are encrypted, so there is no index. A request scans for a bounded time and returns a cursor. Names are
scanned ahead of the metadata, because a name costs a fraction of a metadata record.
"""

import asyncio
from collections.abc import Awaitable, Callable, Mapping
from contextlib import aclosing
from typing import Any

from holdfast.core.plugin import Field, HandlerContext, Response, StorageView, Text
from holdfast.engines.kv.listing.folder_walk import Cursor, walk_folder
from holdfast.engines.kv.listing.names import Lister, NameFilter
from holdfast.proto.errors import InvalidArgument

ALL, NAMES, METADATA = "all", "names", "metadata"
_STAGES = {ALL: (NAMES, METADATA), NAMES: (NAMES,), METADATA: (METADATA,)}

MATCHES_DEFAULT, MATCHES_MAX = 100, 1000
WORDS_MAX = 16

WORK_MAX = 20_000
"""The work of one request, in scanned names. Reading a metadata record or entering a folder counts as `_RECORD_WORK`.

The work never depends on a record's content, so the place where a page ends reveals nothing about hidden metadata.
"""
_WORK_WITH_MATCHES_MAX = 5000
_RECORD_WORK = 10
_YIELD_WORK = 250

_SEPARATOR = "//"
"""Separates the two names in a cursor. No path contains it or begins with a slash."""

SEARCH: Mapping[str, Field] = {
    "search": Text(
        "Search at any depth for the secrets whose path or custom metadata contains all of these words, ignoring case."
        " Send the response's `next` as `after` until it is empty.",
        bytes_max=512,
    ),
    "after": Text("The last key of the previous page, or the `next` of a search.", bytes_max=4096),
    "search_in": Text("With `search`: what to search. Defaults to all.", choices=tuple(_STAGES)),
}

ReadMetadata = Callable[[HandlerContext, StorageView, str], Awaitable[Mapping[str, str] | None]]
"""Returns the custom metadata of the secret at a path, or None if the caller may not read it."""


class SearchingLister:
    """A list handler that searches if the request has `search`. read_metadata: None if secrets have no metadata."""

    def __init__(self, lister: Lister, read_metadata: ReadMetadata | None = None) -> None:
        self._lister = lister
        self._read_metadata = read_metadata

    async def __call__(self, ctx: HandlerContext, view: StorageView) -> Response:
        """Return one page of matches, or the list if the request is not a search."""
        if not ctx.data["search"]:
            return await self._lister(ctx, view)
        return await _Search(ctx, view, self._lister.name_filter(ctx), self._read_metadata).page()


class _Search:
    """One search request."""

    def __init__(
        self, ctx: HandlerContext, view: StorageView, names: NameFilter, read_metadata: ReadMetadata | None
    ) -> None:
        self._ctx = ctx
        self._view = view
        self._names = names
        self._read_metadata = read_metadata
        self._words = ctx.data["search"].casefold().split()
        if not 1 <= len(self._words) <= WORDS_MAX:
            raise InvalidArgument(f"search must have 1 to {WORDS_MAX} words", field="search")
        self._stages = [stage for stage in _STAGES[ctx.data["search_in"] or ALL] if read_metadata or stage == NAMES]
        self._limit = min(ctx.data["limit"] or MATCHES_DEFAULT, MATCHES_MAX)
        self._matches: list[dict[str, Any]] = []
        self._scanned = self._work = self._yielded_at = 0

    async def page(self) -> Response:
        """Scan from the request's cursor until the page is full, its work is done, or the search is complete."""
        start = Cursor.parse(self._ctx.data["after"] or "", max(len(self._stages), 1))
        if len(self._stages) == 2 and not start.stage:
            cursor = await self._scan_both(start.name)
        else:
            last = await self._scan(self._stages[start.stage], start.name) if self._stages else ""
            cursor = Cursor(start.stage, last) if last else None
        return Response(data={"matches": self._matches, "scanned": self._scanned, "next": str(cursor or "")})

    async def _scan_both(self, after: str) -> Cursor | None:
        """Scan the names, and then the metadata. after: the positions of both scans, or only that of the names.

        A page without a matching name also scans a little metadata, so that common metadata is found early.
        """
        name, _, metadata_name = after.rpartition(_SEPARATOR) if _SEPARATOR in after else (after, "", "")
        if not (name := await self._scan(NAMES, name)):
            last = await self._scan(METADATA, metadata_name)
            return Cursor(1, last) if last else None
        if not self._matches:
            self._work = self._yielded_at = WORK_MAX - WORK_MAX // 4
            metadata_name = await self._scan(METADATA, metadata_name) or metadata_name
        return Cursor(0, name + _SEPARATOR + metadata_name if metadata_name else name)

    async def _scan(self, stage: str, after: str) -> str:
        """Collect the matches of one stage. Return the name at which the page ends, or "" if the stage is complete."""
        walk = walk_folder(self._view, self._names.path(""), after, self._may_list, self._names.find_list_filter)
        async with aclosing(walk) as names:
            async for name in names:
                self._work += 1
                if not name.endswith("/"):
                    self._scanned += 1
                    if stage == METADATA:
                        await self._match_metadata(name)
                    elif not self._missing_words(name):
                        self._add(name, "name", await self._metadata(name))
                if self._work >= WORK_MAX or (self._matches and self._is_worth_returning()):
                    return name
                if self._work - self._yielded_at >= _YIELD_WORK:
                    self._yielded_at = self._work
                    await asyncio.sleep(0)
        return ""

    def _is_worth_returning(self) -> bool:
        """Return whether the matches fill the page, or have waited long enough for more."""
        return len(self._matches) >= self._limit or self._work >= _WORK_WITH_MATCHES_MAX

    async def _match_metadata(self, name: str) -> None:
        words = self._missing_words(name) if NAMES in self._stages else self._words
        if words and (metadata := await self._metadata(name)):
            text = "\n".join(f"{key}={value}" for key, value in metadata.items()).casefold()
            if all(word in text for word in words):
                self._add(name, "metadata", metadata)

    def _missing_words(self, name: str) -> list[str]:
        folded = name.casefold()
        return [word for word in self._words if word not in folded]

    def _add(self, name: str, matched: str, metadata: Mapping[str, str] | None) -> None:
        self._matches.append({"path": name, "matched": matched, "custom_metadata": metadata})

    async def _metadata(self, name: str) -> Mapping[str, str] | None:
        if self._read_metadata is None:
            return None
        self._work += _RECORD_WORK
        return await self._read_metadata(self._ctx, self._view, self._names.path(name))

    async def _may_list(self, folder: str) -> bool:
        self._work += _RECORD_WORK
        return await self._names.may_use(folder)
