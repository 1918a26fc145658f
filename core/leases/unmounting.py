"""Revokes the leases of mounts within the request that removes them.

Credentials in external systems are revoked first. If one fails, the mounts stay, so that an operator can still correct
their connections. A second pass, after the removal, revokes the other leases and those that were issued meanwhile.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Mapping, Sequence
from dataclasses import dataclass
from functools import partial

from holdfast.core.imports.state import is_activated
from holdfast.core.leases import expiration, revocation_jobs
from holdfast.core.leases.engine_calls import LeaseHooks
from holdfast.core.leases.revocation_queue import TOGETHER_MAX
from holdfast.core.leases.store import LEASES_PREFIX
from holdfast.core.leases.synchronous import revoke_now
from holdfast.core.mounts.table import Mount
from holdfast.core.pipeline.follow_up import Commit, FollowUpFailed
from holdfast.core.plugin import Engine, HandlerContext, Response
from holdfast.core.plugin.hooks import hooks_by_type
from holdfast.core.plugin.names import paced
from holdfast.proto.errors import Inconsistent
from holdfast.storage.transaction import Transaction

TIMEOUT_S = 20.0
"""How long a request revokes leases before it leaves the rest to the leader."""

_HELD = "the leases are not revoked, because this cluster changes no external system: their credentials still work"
_UNFINISHED = "the remaining leases are being deleted in the background"

Remove = Callable[[Transaction], Awaitable[None]]


class Unmounter:
    """Removes mounts together with their leases. The arguments are those of `LeasesEngine`."""

    def __init__(self, engines: Mapping[str, Engine], check_side_effects: Callable[[], None]) -> None:
        self._engines = hooks_by_type(engines)
        self._check_side_effects = check_side_effects

    async def remove(self, ctx: HandlerContext, txn: Transaction, mounts: Sequence[Mount], remove: Remove) -> Response:
        """Return the response to a request that removes a mount or a namespace.

        remove: writes the removal, in this transaction or a later one.
        """
        hooks = LeaseHooks(self._engines, ctx.random_bytes, self._check_side_effects)
        leased = [mount async for mount in paced(mounts) if await _has_leases(txn, mount)]
        external = [mount for mount in leased if not hooks.revokes_in_view(mount.type)]
        deadline = asyncio.get_running_loop().time() + TIMEOUT_S
        removal = _Removal(ctx, hooks, deadline)
        if not external:
            await remove(txn)
            return Response(follow_up=partial(removal.delete_leases, leased) if leased else None)
        if not await is_activated(txn):
            await remove(txn)
            return Response(warnings=(_HELD,))
        self._check_side_effects()
        return Response(follow_up=partial(removal.revoke_and_remove, external, leased, remove))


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

    async def revoke_and_remove(
        self, external: Sequence[Mount], leased: Sequence[Mount], remove: Remove, commit: Commit
    ) -> Sequence[str]:
        if problem := await self._revoke(external, commit):
            for mount in external:
                await commit(partial(self._queue_revocation, mount))
            raise FollowUpFailed(
                f"nothing was removed, because the engine failed to revoke some leases ({problem}). Revocation"
                " continues in the background: check the external system and repeat the request, or first discard the"
                " leases with `holdfast lease revoke -prefix -force`"
            )
        await commit(remove)
        if problem := await self._revoke(external, commit):
            raise FollowUpFailed(
                f"the removal took effect, but the engine failed to revoke the newest leases ({problem}). Revocation"
                " continues in the background: see sys/leases/count"
            )
        return await self.delete_leases([mount for mount in leased if mount not in external], commit)

    async def delete_leases(self, mounts: Sequence[Mount], commit: Commit) -> Sequence[str]:
        """Revoke the leases of removed mounts that have nothing in an external system."""
        return (_UNFINISHED,) if await self._revoke(mounts, commit) else ()

    async def _revoke(self, mounts: Sequence[Mount], commit: Commit) -> str:
        """Revoke the mounts' leases until a page has failures. Return their causes, or ""."""
        for mount in mounts:
            after: str | None = ""
            while after is not None:
                try:
                    after, problem = await commit(partial(self._revoke_page, f"mount/{mount.uuid}", after))
                except Inconsistent as error:
                    return error.message
                if problem:
                    return problem
        return ""

    async def _revoke_page(self, index: str, after: str, txn: Transaction) -> tuple[str | None, str]:
        refs = await txn.unchecked(txn.list(f"{LEASES_PREFIX}/{index}", after=after, limit=TOGETHER_MAX))
        if not refs:
            return None, ""
        timeout_s = self.deadline - asyncio.get_running_loop().time()
        if timeout_s <= 0:
            return None, "too many for one request"
        ids = await expiration.ids_to_mark(txn, [f"{index}/{ref}" for ref in refs])
        problems = await revoke_now(self.hooks, txn, ids, self.ctx.now, timeout_s=timeout_s)
        await expiration.mark(txn, list(problems), self.ctx.now)
        return refs[-1], ", ".join(sorted(set(problems.values())))

    async def _queue_revocation(self, mount: Mount, txn: Transaction) -> None:
        job = revocation_jobs.Job(mount=mount.uuid)
        await revocation_jobs.add(txn.view(LEASES_PREFIX), job, self.ctx.random_bytes)
