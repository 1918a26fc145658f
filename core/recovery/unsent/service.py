"""Lists, reads and re-applies the changes that this cluster had and a promoted cluster lacked."""

import asyncio
import copy
from collections.abc import AsyncIterator, Awaitable, Callable, Collection, Iterable, Sequence
from contextlib import asynccontextmanager, suppress
from dataclasses import dataclass, field, replace
from datetime import UTC, datetime
from itertools import batched
from typing import Any

from holdfast.cluster.replication.unsent import UnsentPart
from holdfast.core.mounts.scope import ROOT
from holdfast.core.mounts.table import mark_used, mount_table
from holdfast.core.plugin.internal.merging import MergeContext, Step
from holdfast.core.plugin.internal.node_actions import ReadAsCaller
from holdfast.core.plugin.names import paced
from holdfast.core.recovery.merge import planning
from holdfast.core.recovery.restore.records import Declarations
from holdfast.core.recovery.unsent import decisions
from holdfast.core.recovery.unsent.catalog import Catalog
from holdfast.core.recovery.unsent.change import Change, Plan, Turn
from holdfast.core.recovery.unsent.decisions import Decision
from holdfast.core.recovery.unsent.judge import Judge
from holdfast.core.recovery.unsent.retained import open_retained
from holdfast.core.recovery.unsent.rows import describe, read_encrypted, read_sides
from holdfast.core.removal.records import load_removal, save_removal
from holdfast.core.removal.repetition import list_removals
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

_SEE_LIST = "see `holdfast operator replication unsent list`"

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
    remaining: the number of rows that are neither applied nor decided, including unselected ones. 0 if `more` is set.
    """

    applied: list[dict[str, Any]] = field(default_factory=list)
    skipped: list[dict[str, Any]] = field(default_factory=list)
    skipped_count: int = 0
    more: bool = False
    remaining: int = 0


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
        self, path: str = "", *, after: str = "", limit: int = LISTED_MAX, ids: Collection[str] = ()
    ) -> Page:
        """Return one page of the changes at or below a path that the present state does not include, sorted by path.

        after: `next` of the previous page. A page exceeds `limit` only to include all changes of its last path.
        ids: select only these changes. Raises NotFound.
        """
        page = Page()
        async with self._open_changes() as changes:
            judge = Judge(changes, self._begin)
            selected = [one for one in _select(changes, path, ids) if not after or one.path > after]
            async for change in paced(sorted(selected, key=lambda change: change.path)):
                if (row := await judge.find_row(change)) is None:
                    continue
                if len(page.changes) >= limit and change.path != page.changes[-1]["path"]:
                    page.next = page.changes[-1]["path"]
                    break
                page.changes.append(row)
        return page

    async def read_change(self, path: str, change_id: str, read: ReadAsCaller) -> dict[str, Any]:
        """Return a row, with its object on both sides. Raises NotFound."""
        async with self._open_changes() as changes:
            for change in _select(changes, "", [change_id]):
                row = await Judge(changes, self._begin).find_row(change)
                if change.path.strip("/") == path.strip("/") and row is not None:
                    return row | await read_sides(change, self._begin, read)
        raise NotFound(f"the primary has this change, or it has another path: {_SEE_LIST}")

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
        raise NotFound(f"there is no unsent secret at this path: {_SEE_LIST}")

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
        self,
        path: str = "",
        *,
        force: bool = False,
        recover_as: str = "",
        ids: Collection[str] = (),
        skip: Collection[str] = (),
    ) -> ApplyResult:
        """Re-apply the pending changes at or below a path, or with these IDs. Idempotent.

        force: also re-apply the selected conflicts.
        recover_as: the new name of the colliding key at the path.
        skip: the IDs of the changes to leave out, now and in later calls.
        """
        result = ApplyResult()
        forced = (Step.ADOPT, Step.RETIRE, Step.CONFIGURE) if force else ()
        async with self._open_changes(forced, recover_as) as changes:
            selected = _select(changes, path, ids)
            if recover_as and {change.path for change in selected} != {selected[0].path if ids else path.strip("/")}:
                raise InvalidArgument("recover_as names one key: set `path` to its path in the list", field="path")
            if skip:
                await self._decide(_select(changes, "", skip), Decision.SKIPPED)
            if not (force and ids):
                selected = [
                    one async for one in paced(selected) if not await decisions.load_decision(self._begin(), one)
                ]
            judge = None if force else Judge(changes, self._begin, is_applying=True)
            await self._apply_all([one for one in selected if one.turn is not Turn.SECRET], judge, result)
            await self._apply_all([one for one in selected if one.turn is Turn.SECRET], judge, result)
            applied = {row["id"] for row in result.applied} if force else ()
            done = [one for one in selected if one.id in applied and not one.is_choice]
            await self._decide([one async for one in paced(done) if not await one.plan(self._begin())], Decision.FORCED)
            await self._repeat_removals(changes)
            if not result.more:
                result.remaining = await Judge(changes, self._begin).count_remaining()
        return result

    async def prune_decisions(self) -> None:
        """Delete the operator's decisions, before the changes are discarded. Gives up on an absent primary."""
        with suppress(HoldfastError, TimeoutError):
            async with asyncio.timeout(_PRUNE_TIMEOUT_S), open_retained(self._parts(), self._open_keyring) as forks:
                for retained in forks:
                    while await decisions.prune_some(txn := self._begin(), retained):
                        await self._commit(txn.batch())

    async def _decide(self, changes: Sequence[Change], decision: Decision) -> None:
        for some in batched(changes, decisions.PER_BATCH, strict=False):
            txn = self._begin()
            for change in some:
                decisions.save_decision(txn, change, decision)
            await self._commit(txn.batch())

    async def _repeat_removals(self, changes: Sequence[Change]) -> None:
        """Run the removals again that this cluster may have missed, even if an interrupted call applied the changes."""
        times = [change.retained.synced for change in changes]
        if not times or self._is_preview:
            return
        async for removal in list_removals(self._begin(), None if None in times else min(filter(None, times))):
            if await load_removal(txn := self._begin(), removal.key) == removal:  # otherwise it runs again anyway
                save_removal(txn, removal.with_further_run(self._random_bytes(8).hex()))
                await self._commit(txn.batch())

    async def _apply_all(self, changes: Sequence[Change], judge: Judge | None, result: ApplyResult) -> None:
        """judge: None if the changes are forced."""
        position = 0
        while position < len(changes) and (self._is_preview or len(result.applied) < APPLIED_MAX):
            for _ in range(ATTEMPTS):
                if done := await self._apply_batch(changes[position : position + BATCH_CHANGES], judge, result):
                    position += done
                    break
            else:
                raise Conflict("the data keeps changing at the primary: list the changes, then apply them again")
        result.more |= position < len(changes)

    async def _apply_batch(self, changes: Sequence[Change], judge: Judge | None, result: ApplyResult) -> int:
        """Re-apply as many changes as fit in a batch. Returns how many were handled; 0 if a precondition failed."""
        txn = self._begin()
        applied: list[dict[str, Any]] = []
        skipped: list[dict[str, Any]] = []
        handled = 0
        is_alone = False
        for path, mount in (await mount_table(txn, ROOT)).mounts.items():
            if mount.unused:  # re-applied secrets bypass the write path, which would clear the flag
                await mark_used(txn, ROOT, path)
                if not await self._commit(txn.batch()):
                    return 0
                txn = self._begin()
        async for change in paced(changes):
            plan = await (change.plan(txn) if judge is None else judge.plan(change, txn))
            if plan is not None and not plan.pages and (plan.blocked or (plan.conflict and judge is not None)):
                skipped.append(describe(change, plan))
            elif plan is not None:
                pages = plan.pages or await _paginate(plan, txn)
                is_alone = len(pages) > 1 or not plan.shares_batch
                if txn.writes and (is_alone or txn.written_bytes + pages[0].size > BATCH_BYTES):
                    break
                for number, page in enumerate(pages):
                    if number:
                        if txn.writes and not await self._commit(txn.batch()):
                            return 0
                        txn = self._begin()
                    if not await page.write(txn):
                        return 0
                if plan.edit is not None:
                    await plan.edit(txn)
                applied.append(describe(change, replace(plan, conflict="", blocked="")))
                if plan.pages and (plan.blocked or plan.conflict):
                    skipped.append(describe(change, plan))
            handled += 1
            if is_alone:
                break
        if txn.writes and not await self._commit(txn.batch()):
            return 0
        result.applied += applied
        result.skipped += skipped[: LISTED_MAX - len(result.skipped)]
        result.skipped_count += len(skipped)
        return handled

    @asynccontextmanager
    async def _open_changes(self, forced: Collection[Step] = (), new_name: str = "") -> AsyncIterator[list[Change]]:
        async with self._catalogs(forced, new_name) as catalogs:
            yield [change for catalog in catalogs for change in await catalog.changes(self._begin())]

    @asynccontextmanager
    async def _catalogs(self, forced: Collection[Step] = (), new_name: str = "") -> AsyncIterator[list[Catalog]]:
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
                    permitted={*forced, *([Step.RECOVER] if new_name else [])},
                    new_name=new_name,
                )
                catalogs.append(await Catalog.load(retained, self._begin(), self._plugins, context))
            yield catalogs


def _select(changes: Sequence[Change], path: str, ids: Collection[str]) -> list[Change]:
    if not ids:
        prefix = f"{path.strip('/')}/".lstrip("/")
        return [change for change in changes if change.is_selected(prefix)]
    wanted = set(ids)
    if unknown := wanted - {change.id for change in changes}:
        raise NotFound(f"no unsent change has the ID {min(unknown)}: {_SEE_LIST}")
    return [change for change in changes if change.id in wanted]


async def _paginate(plan: Plan, txn: Transaction) -> list[planning.Page]:
    """Return a plan's `writes` in pages that each fit in a batch; at least one page."""
    pages = [planning.Page({})]
    for path, value in plan.writes.items():
        size = _RECORD_OVERHEAD_BYTES + len(value or b"")
        if pages[-1].size and pages[-1].size + size > BATCH_BYTES:
            pages.append(planning.Page({}))
        pages[-1].expected[path] = await txn.get(path)
        pages[-1].writes[path] = value
        pages[-1].size += size
    return pages
