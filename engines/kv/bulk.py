"""What copy, move and restore share: finding a KV mount, authorized writes, and processing a folder page by page.

A page is one transaction. Each secret in it is an attempt (`Delegate.attempt`), so a secret that fails changes nothing
and does not stop the others.
"""

import asyncio
from collections.abc import AsyncGenerator, Awaitable, Callable, Mapping
from contextlib import aclosing
from dataclasses import dataclass, field
from typing import Any

from holdfast.common import json_worker
from holdfast.core.mounts.paths import split
from holdfast.core.mounts.table import Kind, Mount, MountTable
from holdfast.core.plugin import Boolean, Field, HandlerContext, Integer, Operation, StorageView
from holdfast.core.plugin.helpers.times import rfc3339
from holdfast.core.plugin.internal.context import EntryFilter
from holdfast.core.plugin.internal.delegation import AuthorizedRequest, Delegate
from holdfast.engines.kv.contents import Content, Form
from holdfast.engines.kv.fields import CUSTOM_METADATA
from holdfast.engines.kv.listing.folder_walk import AFTER, Cursor, walk_folder
from holdfast.engines.kv.records import decode_secret
from holdfast.engines.kv.resource_policy import check_policy
from holdfast.engines.kv.secret import Secret
from holdfast.engines.kv.versions import Attributes
from holdfast.proto.errors import (
    AlreadyExists,
    Conflict,
    FailedPrecondition,
    HoldfastError,
    InvalidArgument,
    NotFound,
    Overloaded,
    PermissionDenied,
)

SECRETS_MAX = 100

PAGE: Mapping[str, Field] = {
    "preview": Boolean("Report what the request would do, without changing anything.", default=False),
    "after": AFTER,
    "limit": Integer("The maximum number of results in this response.", default=50, minimum=1, maximum=SECRETS_MAX),
}

SECRET_ERRORS = (AlreadyExists, Conflict, FailedPrecondition, InvalidArgument, NotFound, PermissionDenied)
"""The errors that concern one secret. Any other error fails the whole request."""

_WORK_MAX = 2000
"""The number of authorizations and skipped names after which a page ends."""

_PAGE_BYTES_MAX = 1024 * 1024
"""The maximum size of a page's writes, unless it has only one secret."""

Result = dict[str, Any]


@dataclass(frozen=True, repr=False)
class KvMount:
    """A KV mount, today or in a snapshot. path: ends in "/". view: its storage, which is not access-controlled."""

    path: str
    entry: Mount
    view: StorageView = field(compare=False)

    @property
    def versioned(self) -> bool:
        """Whether this is a KV version 2 mount."""
        return self.entry.options.get("version") != "1"

    def route(self, segment: str, name: str) -> str:
        """Return the API path of a secret, such as secret/data/app. KV version 1 has no segment after the mount."""
        return f"{self.path}{segment}/{name}" if self.versioned else self.path + name

    async def secret(self, name: str) -> Secret | None:
        """Return a secret's metadata, even if its recovery window has expired. No policy is checked."""
        return decode_secret(await self.view.get(f"meta/{name}"))


def parse_path(ctx: HandlerContext, name: str) -> str:
    """Return the path in a parameter, without a leading slash. Raise InvalidArgument if it is malformed."""
    path: str = ctx.data[name].removeprefix("/")
    try:
        split(path, Operation.LIST)
    except InvalidArgument:
        raise InvalidArgument(f"{name} must be a path such as secret/app/db or secret/app/", field=name) from None
    return path


def lookup_kv_mount(table: MountTable, path: str) -> tuple[str, Mount] | None:
    """Return the path and the entry of the KV mount that serves a path, or None."""
    try:
        mount_path, entry, _ = table.lookup(split(path, Operation.LIST))
    except NotFound:
        return None
    return (mount_path, entry) if (entry.kind, entry.type) == (Kind.SECRET, "kv") else None


async def find_mount(ctx: HandlerContext, delegate: Delegate, path: str) -> KvMount | None:
    """Return the KV mount that serves a path, or None if there is none or the caller's policies do not reach it."""
    if (found := lookup_kv_mount(await delegate.mounts(), path)) is None:
        return None
    mount_path, entry = found
    with delegate.attempt() as discard:
        try:
            await (await delegate.authorize(Operation.READ, f"sys/internal/ui/mounts/{mount_path[:-1]}")).run()
        except NotFound, PermissionDenied:
            return None
        finally:
            discard()
    return KvMount(mount_path, entry, delegate.view(entry.records(ctx.scope)))


async def authorize(
    delegate: Delegate,
    operation: Operation,
    mount: KvMount,
    segment: str,
    name: str,
    data: Mapping[str, Any] | None = None,
) -> AuthorizedRequest:
    """Authorize a request on a secret or folder, including the secret's resource policy.

    The message of PermissionDenied says which request was denied.
    """
    try:
        request = await delegate.authorize(operation, mount.route(segment, name), data)
        if operation is not Operation.LIST and (secret := await mount.secret(name)) is not None:
            await check_policy(request.ctx, request.view, secret)
    except PermissionDenied as error:
        verb = "write" if operation is Operation.UPDATE else operation.value
        route = f"{segment}/<path>" if mount.versioned else "<path>"
        detail = error.message.removeprefix("permission denied: ")
        raise PermissionDenied(f"permission denied: this needs the right to {verb} {route}, and {detail}") from None
    return request


async def authorize_write(
    delegate: Delegate, mount: KvMount, name: str, content: Content, parameters: Mapping[str, Any], *, cas: int
) -> AuthorizedRequest:
    """Authorize writing a value, in the form that a client would send it, so that parameter constraints apply.

    A policy may require or forbid `options`, so the write is presented with `options.cas` and then without it.
    """
    if not mount.versioned:
        return await authorize(delegate, Operation.UPDATE, mount, "", name, await _as_object(content))
    data = {**await _content_parameter(content), **parameters}
    try:
        return await authorize(delegate, Operation.UPDATE, mount, "data", name, {**data, "options": {"cas": cas}})
    except PermissionDenied:
        return await authorize(delegate, Operation.UPDATE, mount, "data", name, data)


async def _content_parameter(content: Content) -> dict[str, Any]:
    if content.form is Form.TEXT:
        return {"text": content.stored.decode()}
    if content.form is Form.BYTES:
        return {"binary": content.as_object()["value_base64"]}
    return {"data": await _as_object(content)}


async def _as_object(content: Content) -> dict[str, Any]:
    return await json_worker.parse(content.stored, content.as_object)


def settings_parameters(secret: Secret) -> dict[str, Any]:
    """Return the parameters of metadata/<path> that give a new secret the settings and custom metadata of this one."""
    try:
        CUSTOM_METADATA.read(secret.custom_metadata, "custom_metadata")
    except InvalidArgument:  # written through AWS's or Azure's API, whose limits differ
        metadata_name = "tags"
    else:
        metadata_name = "custom_metadata"
    parameters = {
        "max_versions": secret.max_versions,
        "cas_required": secret.cas_required,
        "delete_version_after": secret.delete_version_after_s,
        metadata_name: secret.custom_metadata,
        "description": secret.description,
        "key": secret.key,
        "key_id": secret.key_id,
        "replicas": list(secret.replicas),
    }
    return {name: value for name, value in parameters.items() if value}


def attribute_parameters(attributes: Attributes) -> dict[str, Any]:
    """Return the parameters of data/<path> that give a new version these attributes, except for its tags."""
    parameters = {
        "content_type": attributes.content_type,
        "not_before": attributes.not_before and rfc3339(attributes.not_before),
        "expires": attributes.expires and rfc3339(attributes.expires),
    }
    enabled = {"enabled": False} if attributes.disabled else {}
    return {name: value for name, value in parameters.items() if value} | enabled


def walk_as_caller(
    ctx: HandlerContext, delegate: Delegate, mount: KvMount, view: StorageView, folder: str, after: str
) -> AsyncGenerator[str]:
    """Walk a folder of `view` like `walk_folder`, entering the subfolders that the caller may list in `mount`."""

    async def may_list(subfolder: str) -> bool:
        with delegate.attempt() as discard:
            try:
                await authorize(delegate, Operation.LIST, mount, "metadata", folder + subfolder)
            except PermissionDenied as error:
                discard(error)
                return False
        return True

    def find_filter(subfolder: str) -> Awaitable[EntryFilter | None]:
        return ctx.find_list_filter("/" + mount.route("metadata", folder + subfolder))

    return walk_folder(view, folder, after, may_list, find_filter)


def unlistable_folder() -> PermissionDenied:
    """Return the error for a subfolder that a walk could not enter."""
    return PermissionDenied("permission denied: the token may not list this folder, so its secrets were left out")


class NotReady(Exception):
    """Ends a page before the current secret, because something that it needs is still being prepared."""


class Page:
    """Processes secrets until a limit is reached.

    results: one for each secret that was processed.
    cursor: where the next page starts, or None if nothing is left.
    waiting: whether the page ended with NotReady.
    """

    def __init__(self, delegate: Delegate, start: Cursor, limit: int) -> None:
        self._delegate = delegate
        self._limit = limit
        self.results: list[Result] = []
        self.cursor: Cursor | None = start
        self.waiting = False

    @property
    def next(self) -> str:
        """The response's `next`."""
        return "" if self.cursor is None else str(self.cursor)

    async def fill(
        self,
        positions: AsyncGenerator[Cursor],
        process: Callable[[Cursor], Awaitable[Result | None]],
        describe_failure: Callable[[Cursor, HoldfastError], Result],
    ) -> None:
        """Call `process` for each position. It returns None to leave the position out of the results."""
        skipped, start = 0, self.cursor
        try:
            async with aclosing(positions):
                async for position in positions:
                    count = len(self.results)
                    if count >= self._limit or (self._delegate.requests + skipped >= _WORK_MAX and (count or skipped)):
                        return
                    if not await self._process(position, process, describe_failure):
                        return
                    self.cursor, skipped = position, skipped + (len(self.results) == count)
                    self._delegate.next_object()
                    await asyncio.sleep(0)
            self.cursor = None
        except Overloaded:  # such as a rate limit: keep the progress, and let the next page report it
            if self.cursor is start:
                raise
        except NotReady:
            self.waiting = True

    async def _process(
        self,
        position: Cursor,
        process: Callable[[Cursor], Awaitable[Result | None]],
        describe_failure: Callable[[Cursor, HoldfastError], Result],
    ) -> bool:
        """Process one secret. Return False if its writes may not fit, so that it must begin the next page."""
        delegate = self._delegate
        before = delegate.written_bytes
        shares_page = bool(self.results and before)
        with delegate.attempt() as discard:
            try:
                result = await process(position)
            except NotReady:
                discard()
                raise
            except SECRET_ERRORS as error:
                if shares_page and isinstance(error, InvalidArgument):  # the transaction may have reached its limit
                    discard()
                    return False
                discard(error)
                self.results.append(describe_failure(position, error))
                return True
            if shares_page and delegate.written_bytes > max(before, _PAGE_BYTES_MAX):
                discard()
                return False
            if delegate.written_bytes == before:
                discard()  # a concurrent write to a secret that is left alone must not restart the page
        self.results += [] if result is None else [result]
        return True
