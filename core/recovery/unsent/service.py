"""Lists, reads and re-applies the changes that this cluster had and a promoted cluster lacked."""

import asyncio
import copy
from collections.abc import AsyncIterator, Awaitable, Callable, Collection, Iterable, Sequence
from contextlib import asynccontextmanager, suppress
from dataclasses import dataclass, field, replace
from datetime import UTC, datetime
from typing import Any

from holdfast.cluster.replication.unsent import UnsentPart
from holdfast.core.mounts.scope import ROOT
from holdfast.core.mounts.table import mark_used, mount_table
from holdfast.core.plugin.internal.merging import MergeContext, Step
from holdfast.core.plugin.internal.node_actions import ReadAsCaller
from holdfast.core.recovery.markers import prune_some
from holdfast.core.recovery.restore.records import Declarations
from holdfast.core.recovery.unsent.catalog import Catalog
from holdfast.core.recovery.unsent.change import Change, Plan
from holdfast.core.recovery.unsent.retained import open_retained
from holdfast.core.recovery.unsent.rows import describe, read_encrypted, read_sides
from holdfast.core.scheduling.throttle import throttle
from holdfast.proto.errors import Conflict, FailedPrecondition, HoldfastError, InvalidArgument, NotFound
from holdfast.storage.batch import Batch
from holdfast.storage.keyring import Keyring
from holdfast.storage.overlay import Overlay
from holdfast.storage.transaction import Transaction

APPLIED_MAX = 1000
"""The most unreplicated changes that one request re-applies."""

LISTED_MAX = 1000
"""How many listed or skipped changes one response describes."""

BATCH_CHANGES, BATCH_BYTES = 50, 512 * 1024
ATTEMPTS = 5

_PRUNE_TIMEOUT_S = 5.0

_NO_SUCH_CHANGE = "no unsent change matches this ID: see `holdfast operator replication unsent list`"

_RECORD_OVERHEAD_BYTES = 4096
"""An upper bound on a record's key and envelope."""


@dataclass
class Page:
    """A part of the list of changes. next: where the following page starts; empty on the last page."""

    changes: list[dict[str, Any]] = field(default_factory=list)
    next: str = ""


@dataclass
class ApplyResult:
    """The result of re-applying unreplicated changes at the primary.

    skipped: the first LISTED_MAX of the `skipped_count` changes that are blocked or have a conflict.
    more: whether the request stopped at APPLIED_MAX.
    """

    applied: list[dict[str, Any]] = field(default_factory=list)
    skipped: list[dict[str, Any]] = field(default_factory=list)
    skipped_count: int = 0
    more: bool = False


class UnsentChanges:
    """Lists, reads and re-applies the changes that did not reach a promoted cluster.

    parts: the retained data.
    begin: starts a transaction on the present state.
    commit: commits a batch at the primary and returns whether its preconditions held.
    """

    def __init__(
        self,
        *,
        parts: Callable[[], Iterable[UnsentPart]],
        open_keyring: Callable[[bytes], Keyring],
        begin: Callable[[], Transaction],
        commit: Callable[[Batch], Awaitable[bool]],
        now: Callable[[], datetime],
        random_bytes: Callable[[int], bytes],
        plugins: Declarations,
    ) -> None:
        self._random_bytes = random_bytes
        self._plugins = plugins
        self._parts = parts
        self._open_keyring = open_keyring
        self._begin = begin
        self._commit = commit
        self._now = now
        self._is_preview = False

    async def summarize(self) -> dict[str, Any]:
        """Return the unreplicated KV secrets and the number of other unreplicated records, even if
        already re-applied.
        """
        async with self._catalogs() as catalogs:
            secrets = [
                {"path": secret.path, **secret.changed.summary, "revision": secret.revision, "epoch": secret.epoch}
                for catalog in catalogs
                async for secret in catalog.secrets(self._begin())
                if secret.changed.summary is not None
            ]
            return {"secrets": secrets, "other_records": sum(catalog.count_other_records() for catalog in catalogs)}

    async def list_changes(
        self, path: str = "", *, after: str = "", limit: int = LISTED_MAX, detailed: bool = False, change_id: str = ""
    ) -> Page:
        """Return one page of the changes at or below a path that the present state does not include, sorted by path.

        after: `next` of the previous page. A page exceeds `limit` only to include all changes of its last path.
        detailed: whether each user, role or similar object is a change of its own, with an ID.
        change_id: select only this change of the detailed list. Raises NotFound.
        """
        page = Page()
        async with self._catalogs(detailed=detailed or bool(change_id)) as catalogs:
            selected = [one for one in await self._select(catalogs, path, change_id) if not after or one.path > after]
            for turn, change in enumerate(sorted(selected, key=lambda change: change.path), 1):
                await throttle(turn)
                if (plan := await change.plan(self._begin())) is None:
                    continue
                if len(page.changes) >= limit and change.path != page.changes[-1]["path"]:
                    page.next = page.changes[-1]["path"]
                    break
                page.changes.append(describe(change, plan))
        return page

    async def read_change(self, path: str, change_id: str, read: ReadAsCaller) -> dict[str, Any]:
        """Return a row of the detailed list, with its object on both sides. Raises NotFound."""
        async with self._catalogs(detailed=True) as catalogs:
            for change in await self._select(catalogs, "", change_id):
                if change.path.strip("/") == path.strip("/") and (plan := await change.plan(self._begin())) is not None:
                    return describe(change, plan) | await read_sides(change, self._begin, read)
        raise NotFound(_NO_SUCH_CHANGE)

    async def read_secret(self, path: str, read: ReadAsCaller | None = None) -> dict[str, Any]:
        """Return the newest version of a KV secret that never reached the promoted cluster. Raises NotFound.

        read: decrypts a version that has a transit key, which needs the caller's own rights to the secret and the key.
        """
        async with self._catalogs() as catalogs:
            for catalog in reversed(catalogs):
                async for secret in catalog.secrets(self._begin()):
                    if secret.path == path and secret.changed.read is not None:
                        try:
                            return secret.changed.read() | {"epoch": secret.epoch}
                        except FailedPrecondition:
                            if read is None:
                                raise
                        return await read_encrypted(secret, catalog.retained, self._begin, read)
        raise NotFound("there is no unsent secret at this path: see `holdfast operator replication unsent list`")

    def for_preview(self) -> UnsentChanges:
        """Return a copy whose `apply` commits only to memory, and does not stop at APPLIED_MAX."""
        overlay = Overlay()

        async def commit(batch: Batch) -> bool:
            overlay.apply(batch)
            return True

        preview = copy.copy(self)
        preview._begin = lambda: overlay.on_top_of(self._begin())  # noqa: SLF001
        preview._commit = commit  # noqa: SLF001
        preview._is_preview = True  # noqa: SLF001
        return preview

    async def apply(
        self, path: str = "", *, force: bool = False, recover_as: str = "", detailed: bool = False, change_id: str = ""
    ) -> ApplyResult:
        """Re-apply the unreplicated changes at or below a path. Idempotent.

        force: also re-apply those that may undo a change at the new primary.
        recover_as: the new name of the colliding key at the path.
        detailed, change_id: as for `list_changes`.
        """
        result = ApplyResult()
        forced = (Step.RETIRE, Step.CONFIGURE) if force else ()
        async with self._catalogs(forced, recover_as, detailed=detailed or bool(change_id)) as catalogs:
            changes = await self._select(catalogs, path, change_id)
            if recover_as and not change_id and {change.path for change in changes} != {path.strip("/")}:
                raise InvalidArgument("recover_as names one key: set `path` to its path in the list", field="path")
            position = 0
            while position < len(changes) and (self._is_preview or len(result.applied) < APPLIED_MAX):
                for _ in range(ATTEMPTS):
                    if done := await self._apply_batch(changes[position : position + BATCH_CHANGES], result, force):
                        position += done
                        break
                else:
                    raise Conflict("the data keeps changing at the primary: list the changes, then apply them again")
            result.more = position < len(changes)
        return result

    async def prune_markers(self) -> None:
        """Delete the markers of what was applied, before the changes are discarded. Gives up on an absent primary."""
        with suppress(HoldfastError, TimeoutError):
            async with asyncio.timeout(_PRUNE_TIMEOUT_S), open_retained(self._parts(), self._open_keyring) as forks:
                # Only a former primary knows of creations. A secondary must leave the markers for that cluster.
                for epoch in sorted({retained.epoch for retained in forks if retained.created}):
                    while await prune_some(txn := self._begin(), epoch):
                        await self._commit(txn.batch())

    async def _apply_batch(self, changes: Sequence[Change], result: ApplyResult, force: bool) -> int:  # noqa: FBT001
        """Re-apply as many changes as fit in a batch. Returns how many were handled; 0 if a precondition failed."""
        txn = self._begin()
        applied: list[dict[str, Any]] = []
        skipped: list[dict[str, Any]] = []
        handled = 0
        for path, mount in (await mount_table(txn, ROOT)).mounts.items():
            if mount.unused:  # re-applied secrets bypass the write path, which would clear the flag
                await mark_used(txn, ROOT, path)
                if not await self._commit(txn.batch()):
                    return 0
                txn = self._begin()
        for change in changes:
            await throttle(handled + 1)
            plan = await change.plan(txn)
            if plan is not None and plan.pages:
                if txn.writes and (not plan.shares_batch or txn.written_bytes + plan.pages[0].size > BATCH_BYTES):
                    break
                description = describe(change, replace(plan, conflict="", blocked=""))
                if plan.shares_batch:
                    if not await plan.pages[0].write(txn):
                        return 0
                    applied.append(description)
                else:
                    if not await self._commit_merge(plan, txn):
                        return 0
                    txn = self._begin()
                    result.applied.append(description)
                if plan.blocked or plan.conflict:
                    skipped.append(describe(change, plan))
            elif plan is not None and (plan.blocked or (plan.conflict and not force)):
                skipped.append(describe(change, plan))
            elif plan is not None:
                pages = _paginate(plan)
                if handled and (len(pages) > 1 or txn.written_bytes + _size(pages[0]) > BATCH_BYTES):
                    break
                if len(pages) > 1:
                    if not await self._commit_pages(pages, txn):
                        return 0
                    result.applied.append(describe(change, plan))
                    return 1
                _write(txn, pages[0])
                if plan.edit is not None:
                    await plan.edit(txn)
                applied.append(describe(change, plan))
            handled += 1
        if txn.writes and not await self._commit(txn.batch()):
            return 0
        result.applied += applied
        result.skipped += skipped[: LISTED_MAX - len(result.skipped)]
        result.skipped_count += len(skipped)
        return handled

    async def _commit_merge(self, plan: Plan, txn: Transaction) -> bool:
        """Commit the pages of a merge, the first in the transaction that planned it. Return False if it is outdated."""
        for page in plan.pages or ():
            if not await page.write(txn) or (txn.writes and not await self._commit(txn.batch())):
                return False
            txn = self._begin()
        return True

    async def _commit_pages(self, pages: Sequence[dict[str, bytes | None]], planned: Transaction) -> bool:
        """Commit a change that is too large for one batch, unless its records have changed since it was planned."""
        written: dict[str, bytes | None] = {}
        for page in pages:
            txn = self._begin()
            for path in page:
                if await txn.get(path) != (written[path] if path in written else await planned.get(path)):
                    return False
            _write(txn, page)
            written = page
            if not await self._commit(txn.batch()):
                return False
        return True

    async def _select(self, catalogs: Sequence[Catalog], path: str, change_id: str) -> list[Change]:
        prefix = f"{path.strip('/')}/".lstrip("/")
        changes = [change for catalog in catalogs for change in await catalog.changes(self._begin())]
        if not change_id:
            return [change for change in changes if change.is_selected(prefix)]
        selected = [change for change in changes if change.id == change_id]
        if len(selected) != 1:
            raise NotFound(_NO_SUCH_CHANGE)
        return selected

    @asynccontextmanager
    async def _catalogs(
        self, forced: Collection[Step] = (), new_name: str = "", *, detailed: bool = False
    ) -> AsyncIterator[list[Catalog]]:
        async with open_retained(self._parts(), self._open_keyring) as forks:
            catalogs = []
            for retained in forks:
                context = MergeContext(
                    now=self._now(),
                    random_bytes=self._random_bytes,
                    generate=asyncio.to_thread,
                    forked=datetime.fromtimestamp(retained.fork.at_ms / 1000, UTC),
                    after_restore=False,
                    replicated_revision=retained.fork.after,
                    permitted={Step.ADOPT, *forced, *([Step.RECOVER] if new_name else [])},
                    new_name=new_name,
                )
                catalogs.append(await Catalog.load(retained, self._begin(), self._plugins, context, detailed=detailed))
            yield catalogs


def _paginate(plan: Plan) -> list[dict[str, bytes | None]]:
    """A plan's writes in pages that each fit in a batch; at least one page."""
    pages: list[dict[str, bytes | None]] = [{}]
    size = 0
    for path, value in plan.writes.items():
        length = _size({path: value})
        if size and size + length > BATCH_BYTES:
            pages.append({})
            size = 0
        pages[-1][path] = value
        size += length
    if plan.marker is not None:
        for page in pages:
            page.update(plan.marker.encode(page, is_last=page is pages[-1]))
    return pages


def _size(page: dict[str, bytes | None]) -> int:
    return sum(_RECORD_OVERHEAD_BYTES + len(value or b"") for value in page.values())


def _write(txn: Transaction, page: dict[str, bytes | None]) -> None:
    for path, value in page.items():
        if value is None:
            txn.delete(path)
        else:
            txn.put(path, value)
