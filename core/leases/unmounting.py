"""Revokes the leases of mounts within the request that removes them.

Credentials in external systems are revoked first. If one fails, the mounts stay, so that an operator can still correct
their connections. The mounts' obligations are attempted next, and outlive them if they fail (`deletions.py`).
A second pass, after the removal, revokes the other leases and those that were issued meanwhile.
Performance secondaries revoke their own leases when they see the removal, and a primary waits for their reports.
A secondary waits until the primary has deleted the mounts' records.
"""

import asyncio
import sys
from collections.abc import Awaitable, Callable, Collection, Mapping, Sequence
from dataclasses import dataclass
from functools import partial

from holdfast.core.follow_up import Commit, FollowUpFailed
from holdfast.core.imports.state import is_activated
from holdfast.core.leases import expiration, revocation_jobs, store, tombstones
from holdfast.core.leases.deletions import (
    Attempts,
    abandon,
    abandon_excess,
    find_deletions,
    find_queues,
    finish_deletions,
    keep_deletions,
    keep_excess,
    note_in_use,
    warn_of_remaining,
)
from holdfast.core.leases.engine_calls import LeaseHooks
from holdfast.core.leases.obligations import find_kept
from holdfast.core.leases.prefixes import ids_of_mount
from holdfast.core.leases.revocation_queue import TOGETHER_MAX
from holdfast.core.leases.store import LEASES_PREFIX
from holdfast.core.leases.synchronous import claim, revoke_now
from holdfast.core.leases.tombstones import Tombstone
from holdfast.core.mounts.abandoned_hsm_keys import warn_of_hsm_keys
from holdfast.core.mounts.scope import Scope
from holdfast.core.mounts.table import MOUNTS_NAME, Kind, Mount, MountTable, find_mount_table
from holdfast.core.namespaces.table import TABLE_PATH, stored_namespaces
from holdfast.core.pipeline.role import ClusterRole
from holdfast.core.plugin import Engine, HandlerContext, Response
from holdfast.core.plugin.helpers import left_in_place
from holdfast.core.plugin.internal.hooks import NO_HOOKS, hooks_by_type
from holdfast.core.plugin.names import paced
from holdfast.proto.errors import Inconsistent
from holdfast.storage.transaction import Transaction

TIMEOUT_S = 20.0
"""How long a request revokes leases before it leaves the rest to the leader."""

_HELD = "the leases are not revoked, because this cluster changes no external system: their credentials still work"
_UNFINISHED = "the remaining leases are being deleted in the background"

_POLL_S = 0.25

_QUEUEING_S = 5.0
"""How long after TIMEOUT_S a request queues obligations. Garbage collection queues the rest."""

SecondariesNeed = Callable[[Collection[str], int], bool]
"""See `RemovedMounts.still_needed`."""

Remove = Callable[[Transaction], Awaitable[str | None]]
"""Writes a removal. Returns the removed storage prefix, or None if another request has removed it."""


class Unmounter:
    """Removes mounts together with their leases. engines, check_side_effects: as for `LeasesEngine`."""

    def __init__(
        self,
        engines: Mapping[str, Engine],
        methods: Mapping[str, Engine],
        check_side_effects: Callable[[], None],
        secondaries_need: SecondariesNeed,
        role: Callable[[], ClusterRole],
    ) -> None:
        self._secondaries_need = secondaries_need
        self._engines = hooks_by_type(engines)
        self._plugins = {Kind.SECRET: self._engines, Kind.AUTH: hooks_by_type(methods)}
        self._check_side_effects = check_side_effects
        self._role = role

    async def repeat(self, ctx: HandlerContext, txn: Transaction, path: str, dropping: Sequence[str]) -> Response:
        """Return the response for a path where nothing is left to remove. A retry waits like the first attempt."""
        pending = [tombstone for tombstone in await tombstones.load_all(txn, dropping) if tombstone.path == path]
        if not pending:
            return Response()
        return Response(follow_up=partial(self._confirm, ctx, _build_tombstone(path, (), pending), _deadline()))

    async def remove(
        self,
        ctx: HandlerContext,
        txn: Transaction,
        scope: Scope,
        path: str,
        contents: MountTable,
        remove: Remove,
        *,
        abandon_deletions: bool = False,
    ) -> Response:
        """Return the response to a request that removes a mount or a namespace.

        path: as in `Tombstone`. contents: its mounts, in `scope`. remove: called in this transaction or a later one.
        abandon_deletions: an obligation that fails is given up instead of kept.
        """
        hooks = LeaseHooks(self._engines, ctx.random_bytes, self._check_side_effects)
        mounts = contents.mounts.values()
        leased = [mount async for mount in paced(mounts) if await _has_leases(txn, mount)]
        external = [mount for mount in leased if not hooks.revokes_in_view(mount.type)]
        internal = [mount for mount in leased if hooks.revokes_in_view(mount.type)]
        awaited = [mount for mount in mounts if mount.kind is Kind.SECRET and not hooks.revokes_in_view(mount.type)]
        disabled = await tombstones.load_all(txn, contents.dropping)
        tombstone = _build_tombstone(path, awaited, disabled)
        removal = _Removal(ctx, hooks, _deadline())
        queues = find_queues(self._plugins, scope, contents)
        deletions = await find_deletions(queues, txn)
        hsm_warnings = await txn.unchecked(self._warn_of_hsm_keys(txn, scope, contents))

        async def write_removal(txn: Transaction) -> None:
            prefix = await remove(txn)
            if prefix:
                await note_in_use(queues, txn)
                left_in_place.note(txn, path, hsm_warnings)
            if prefix and tombstone.mounts:
                tombstones.save(txn, prefix, tombstone)

        async def after_removal(commit: Commit) -> Sequence[str]:
            warnings = await removal.revoke_rest([*awaited, *internal], commit)
            return *warnings, *await self._confirm(ctx, tombstone, removal.deadline, commit)

        if not (external or deletions or disabled or self._awaits_secondaries(tombstone, sys.maxsize)):
            await write_removal(txn)
            # The primary commits a secondary's removal, and cannot check that the secondary still has no leases.
            may_have_leases = leased or (awaited and self._role().primary is not None)
            return Response(follow_up=after_removal if may_have_leases else None, warnings=hsm_warnings)
        if not await is_activated(txn):
            await remove(txn)
            return Response(warnings=(_HELD, *warn_of_remaining(deletions), *hsm_warnings))
        if external or deletions:
            self._check_side_effects()

        async def settle_and_remove(problems: dict[str, str], txn: Transaction) -> Sequence[str]:
            remaining = await find_deletions(queues, txn)
            await write_removal(txn)
            if abandon_deletions:
                return await abandon(remaining, txn)
            return await keep_deletions(remaining, problems, txn)

        async def finish(commit: Commit) -> Sequence[str]:
            await removal.revoke_first(external, commit)
            attempts = Attempts(problems={}, warnings=set())
            if external or deletions:  # a revocation can queue a deletion
                attempts = await finish_deletions(queues, ctx, removal.deadline, commit)
            warnings: list[str] = []
            while abandon_deletions and (page := await commit(partial(abandon_excess, queues))):
                warnings += page
            warnings += await commit(partial(settle_and_remove, attempts.problems))
            has_more = bool(warnings) and not abandon_deletions
            while has_more and asyncio.get_running_loop().time() < removal.deadline + _QUEUEING_S:
                has_more = await commit(partial(keep_excess, queues))
            return *sorted(attempts.warnings), *warnings, *await after_removal(commit)

        return Response(follow_up=finish, warnings=hsm_warnings)

    async def _warn_of_hsm_keys(self, txn: Transaction, scope: Scope, contents: MountTable) -> tuple[str, ...]:
        warnings = []
        async for path, mount in paced(contents.mounts.items()):
            inventory = self._plugins[mount.kind].get(mount.type, NO_HOOKS).inventory
            if inventory.applies(mount.options):
                warnings += await warn_of_hsm_keys(scope.path + path, txn.view(mount.records(scope)), inventory)
        return tuple(warnings)

    async def _confirm(
        self, ctx: HandlerContext, tombstone: Tombstone, deadline: float, commit: Commit
    ) -> Sequence[str]:
        """Wait until removed mounts have no credentials in any cluster. Raises FollowUpFailed."""
        removed_at = await commit(partial(_tables_revision, ctx))
        while pending := await commit(partial(self._find_pending, ctx, tombstone, removed_at)):
            if asyncio.get_running_loop().time() >= deadline:
                raise FollowUpFailed(
                    f"the removal took effect, but {pending} has not confirmed that its leases are revoked. It keeps"
                    " trying: see its sys/leases/count"
                )
            await asyncio.sleep(_POLL_S)
        return ()

    async def _find_pending(self, ctx: HandlerContext, tombstone: Tombstone, removed_at: int, txn: Transaction) -> str:
        """Return which cluster may still have credentials, or ""."""
        if await txn.unchecked(_has_unrevoked_leases(txn, tombstone.mounts)):
            return "this cluster"
        if self._awaits_secondaries(tombstone, removed_at):
            return "a performance secondary"
        if tombstone.is_replicated and self._role().primary is not None and await _is_retained(ctx, txn, tombstone):
            return "the primary or another secondary"
        return ""

    def _awaits_secondaries(self, tombstone: Tombstone, removed_at: int) -> bool:
        return tombstone.is_replicated and self._secondaries_need(tombstone.mounts, removed_at)


async def _is_retained(ctx: HandlerContext, txn: Transaction, tombstone: Tombstone) -> bool:
    """The primary deletes the records of removed mounts only after the last lease in any cluster."""
    table = await find_mount_table(txn, ctx.scope)
    # A paths filter may hide a mount's tombstone, but not its place in the table.
    retained = set() if table is None else {prefix.rpartition("/")[2] for prefix in table.dropping}
    for namespace in await tombstones.load_all(txn, (await stored_namespaces(txn)).dropping):
        retained.update(namespace.mounts)
    return not retained.isdisjoint(tombstone.mounts)


def _build_tombstone(path: str, mounts: Sequence[Mount], earlier: Sequence[Tombstone]) -> Tombstone:
    return Tombstone(
        path=path,
        mounts=(*(mount.uuid for mount in mounts), *(uuid for other in earlier for uuid in other.mounts)),
        is_replicated=any(not mount.local for mount in mounts) or any(other.is_replicated for other in earlier),
    )


async def _has_unrevoked_leases(txn: Transaction, uuids: Sequence[str]) -> bool:
    view = txn.view(LEASES_PREFIX)
    async for uuid in paced(uuids):
        async for lease_id in ids_of_mount(view, uuid):
            entry = await store.load(view, lease_id)
            if entry is not None and entry.is_outstanding():
                return True
    return False


def _deadline() -> float:
    return asyncio.get_running_loop().time() + TIMEOUT_S


async def _tables_revision(ctx: HandlerContext, txn: Transaction) -> int:
    tables = TABLE_PATH, ctx.scope.shared(MOUNTS_NAME)
    for path in tables:
        await txn.get(path)
    return max(txn.revisions[txn.physical(path)] for path in tables)


async def _has_leases(txn: Transaction, mount: Mount) -> bool:
    """Only the absence of leases becomes a precondition, so that a busy mount causes no conflicts."""
    index = f"mount/{mount.uuid}"
    return await txn.unchecked(expiration.any_left(txn, index)) or await expiration.any_left(txn, index)


@dataclass(frozen=True, repr=False)
class _Removal:
    ctx: HandlerContext
    hooks: LeaseHooks
    deadline: float
    """On the event loop's clock."""

    async def revoke_first(self, external: Sequence[Mount], commit: Commit) -> None:
        """Before the removal, revoke the external credentials. Raises FollowUpFailed."""
        if problem := await self._revoke(external, commit):
            for mount in external:
                await commit(partial(self._queue_revocation, mount))
            raise FollowUpFailed(
                f"nothing was removed, because the engine failed to revoke some leases ({problem}). Revocation"
                " continues in the background: check the external system and repeat the request, or first discard the"
                " leases with `holdfast lease revoke -prefix -force`"
            )

    async def revoke_rest(self, mounts: Sequence[Mount], commit: Commit) -> Sequence[str]:
        """After the removal, revoke the remaining leases. Return a warning if some are left."""
        return (_UNFINISHED,) if await self._revoke(mounts, commit) else ()

    async def _revoke(self, mounts: Sequence[Mount], commit: Commit) -> str:
        """Revoke the mounts' leases until a page has failures. Return their causes, or ""."""
        for mount in mounts:
            after = ""
            try:
                while page := await commit(partial(self._claim_page, f"mount/{mount.uuid}", after)):
                    after, ids = page
                    if problem := await commit(partial(self._revoke_page, ids)):
                        return problem
            except Inconsistent as error:
                return error.message
        return ""

    async def _claim_page(self, index: str, after: str, txn: Transaction) -> tuple[str, list[str]] | None:
        """Return the next cursor and the IDs to revoke, or None at the end."""
        refs = await txn.unchecked(txn.list(f"{LEASES_PREFIX}/{index}", after=after, limit=TOGETHER_MAX))
        if not refs:
            return None
        ids = await expiration.ids_to_mark(txn, [f"{index}/{ref}" for ref in refs])
        if self._remaining_s() > 0:
            await claim(self.hooks, txn, ids, self.ctx.now)
        return refs[-1], ids

    async def _revoke_page(self, ids: Sequence[str], txn: Transaction) -> str:
        if (timeout_s := self._remaining_s()) <= 0:
            return "too many for one request"
        entries = [await store.load(txn.view(LEASES_PREFIX), lease_id) for lease_id in ids]
        unforced = [entry.id for entry in entries if entry is not None and not entry.force and not find_kept(entry)]
        problems = await revoke_now(self.hooks, txn, unforced, self.ctx.now, timeout_s=timeout_s)
        await expiration.mark(txn, list(problems), self.ctx.now)
        return ", ".join(sorted(set(problems.values())))

    def _remaining_s(self) -> float:
        return self.deadline - asyncio.get_running_loop().time()

    async def _queue_revocation(self, mount: Mount, txn: Transaction) -> None:
        job = revocation_jobs.Job(mount=mount.uuid)
        await revocation_jobs.add(txn.view(LEASES_PREFIX), job, self.ctx.random_bytes)
