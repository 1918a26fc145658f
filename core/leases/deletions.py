"""Attempts the obligations of mounts within the request that removes them, and settles the remaining ones."""

import asyncio
from collections.abc import Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass
from functools import partial

from holdfast.core.fairness.queue import Tenant
from holdfast.core.follow_up import Commit, FollowUpFailed
from holdfast.core.leases.obligations import hand_over, keep_all
from holdfast.core.mounts.scope import Scope
from holdfast.core.mounts.table import Kind, Mount, MountTable
from holdfast.core.outbound.caller import calling_for
from holdfast.core.plugin import HandlerContext, StorageView
from holdfast.core.plugin.helpers import left_in_place
from holdfast.core.plugin.internal.hooks import NO_HOOKS, Hooks
from holdfast.core.plugin.names import paced
from holdfast.core.plugin.obligations import Obligation
from holdfast.core.plugin.periodic import PERIODIC_CALL_S
from holdfast.core.plugin.removals import KeyPropagating, Removal, Removals
from holdfast.proto.errors import Fatal, HoldfastError, Sealed
from holdfast.storage.bad_records import BadRecord
from holdfast.storage.transaction import Transaction

_NAMED_MAX = 5
"""How many deletions an error names."""

_PAGE = 500
"""How many deletions one write gives up."""

_UNREADABLE = "the object of an unreadable record"

_PAUSE_S = 1.0
"""The delay between attempts with a key that is propagating."""


@dataclass(frozen=True, kw_only=True)
class DeletionQueue:
    """A mount whose plugin may have obligations."""

    scope: Scope
    path: str
    mount: Mount
    hook: Removals

    @property
    def full_path(self) -> str:
        """The mount's path from the root namespace."""
        return self.scope.path + self.path

    def view(self, txn: Transaction) -> StorageView:
        """Return the mount's storage."""
        return txn.view(self.mount.records(self.scope))


@dataclass(frozen=True)
class Deletion:
    """One entry of a queue."""

    queue: DeletionQueue
    name: str
    obligation: Obligation | None
    """None if its record is unreadable."""

    @property
    def description(self) -> str:
        """Names the object."""
        return _UNREADABLE if self.obligation is None else self.obligation.description

    def __str__(self) -> str:
        return f"{self.description} in {self.queue.path}"


@dataclass(frozen=True, kw_only=True)
class Attempts:
    """The results of one request's attempts."""

    problems: dict[str, str]
    """The last failure of each deletion, by `str(deletion)`."""
    warnings: set[str]


def find_queues(plugins: Mapping[Kind, Mapping[str, Hooks]], scope: Scope, table: MountTable) -> list[DeletionQueue]:
    """Return the mounts of a table that may have obligations."""
    return [
        DeletionQueue(scope=scope, path=path, mount=mount, hook=hook)
        for path, mount in table.mounts.items()
        if (hook := plugins[mount.kind].get(mount.type, NO_HOOKS).removals) is not None
    ]


async def describe_in_use(queue: DeletionQueue, txn: Transaction) -> list[str]:
    """Describe the external objects of a mount's records."""
    descriptions = []
    try:
        async for description in queue.hook.describe_in_use(queue.view(txn)):
            descriptions.append(description)  # noqa: PERF401  (an error must not discard the earlier ones)
    except BadRecord:
        descriptions.append(f"{_UNREADABLE}, and possibly others")
    return descriptions


async def note_in_use(queues: Sequence[DeletionQueue], txn: Transaction) -> None:
    """List the objects that the removal of these mounts deliberately leaves in place."""
    async for queue in paced(queues):
        left_in_place.note(txn, queue.full_path, await txn.unchecked(describe_in_use(queue, txn)))


async def find_deletions(queues: Sequence[DeletionQueue], txn: Transaction) -> list[Deletion]:
    """Return the queued deletions. The transaction conflicts with a request that queues another."""
    deletions: list[Deletion] = []
    async for queue in paced(queues):
        with txn.listings(checked=True):
            names = await queue.hook.store.names(queue.view(txn))
        async for name in paced(names):
            try:
                if (obligation := await queue.hook.store.load(queue.view(txn), name)) is not None:
                    deletions.append(Deletion(queue, name, obligation))
            except BadRecord:
                deletions.append(Deletion(queue, name, None))
    return deletions


async def finish_deletions(
    queues: Sequence[DeletionQueue], ctx: HandlerContext, deadline: float, commit: Commit
) -> Attempts:
    """Attempt each deletion until the deadline, on the event loop's clock."""
    attempts = Attempts(problems={}, warnings=set())
    deletions = await commit(partial(find_deletions, queues))
    while deletions := await _attempt_each(deletions, ctx, deadline, commit, attempts):
        if asyncio.get_running_loop().time() + 2 * _PAUSE_S >= deadline:
            break
        await asyncio.sleep(_PAUSE_S)
    return attempts


async def _attempt_each(
    deletions: Sequence[Deletion], ctx: HandlerContext, deadline: float, commit: Commit, attempts: Attempts
) -> list[Deletion]:
    """Add the results to `attempts`, and return the deletions that wait for a new key."""
    waiting = []
    for deletion in deletions:
        try:
            error = await commit(partial(_finish, deletion, ctx, deadline, attempts))
        except _Unfinished as failure:
            attempts.problems[str(deletion)] = str(failure)
            continue
        if error is not None:
            attempts.problems[str(deletion)] = error.message
        if isinstance(error, KeyPropagating):
            waiting.append(deletion)
    return waiting


async def keep_deletions(deletions: Sequence[Deletion], problems: dict[str, str], txn: Transaction) -> list[str]:
    """Leave deletions to the revocation queue, and return warnings. Raises FollowUpFailed if that is impossible."""
    warnings = []
    async for deletion in paced(deletions):
        queue = deletion.queue
        if deletion.obligation is None:
            raise _unfinished_error([deletion], problems)
        if not deletion.obligation.plugin:  # not migrated yet
            await queue.hook.store.save(queue.view(txn), deletion.name, deletion.obligation)
        await hand_over(txn, queue.mount.records(queue.scope), queue.full_path, deletion.name)
        warnings.append(
            f"not deleted yet: {deletion} ({problems.get(str(deletion), 'queued during this request')}). The mount's"
            " credentials are kept until it is: see sys/leases/obligations"
        )
    return warnings


async def abandon(deletions: Sequence[Deletion], txn: Transaction) -> list[str]:
    """List the objects of deletions as left in place, and return warnings."""
    async for deletion in paced(deletions):
        with suppress(BadRecord):
            await deletion.queue.hook.store.cancel(deletion.queue.view(txn), deletion.name)
        left_in_place.note(txn, deletion.queue.full_path, [deletion.description])
    return warn_of_remaining(deletions)


async def abandon_excess(queues: Sequence[DeletionQueue], txn: Transaction) -> list[str]:
    """Give up a page of the deletions that would not fit into the write that removes their mounts. Return warnings."""
    deletions = await txn.unchecked(find_deletions(queues, txn))
    readable = [deletion for deletion in deletions if deletion.obligation is not None]
    return await abandon(readable[_PAGE : 2 * _PAGE], txn)


async def keep_excess(queues: Sequence[DeletionQueue], txn: Transaction) -> bool:
    """Queue a page of the deletions that did not fit into that write. Return whether there were any."""
    written_bytes = txn.written_bytes
    async for queue in paced(queues):
        await keep_all(txn, queue.mount.records(queue.scope), queue.full_path)
    return txn.written_bytes > written_bytes


def warn_of_remaining(deletions: Sequence[Deletion]) -> list[str]:
    """Return a warning for each deletion that is not performed."""
    return [f"not deleted in the external system: {deletion}" for deletion in deletions]


def _unfinished_error(deletions: Sequence[Deletion], problems: dict[str, str]) -> FollowUpFailed:
    names = [str(deletion) for deletion in deletions[:_NAMED_MAX]]
    causes = "; ".join(f"{name} ({problems.get(name, 'queued during this request')})" for name in names)
    return FollowUpFailed(
        f"nothing was removed, because deletions in an external system are unfinished ({len(deletions)} in all):"
        f" {causes}. They continue in the background: repeat the request, or disable the mount with"
        " abandon_deletions=true and delete the objects yourself"
    )


class _Unfinished(Exception):
    """A deletion has failed. The message says why."""


async def _finish(
    deletion: Deletion, ctx: HandlerContext, deadline: float, attempts: Attempts, txn: Transaction
) -> HoldfastError | None:
    queue = deletion.queue
    timeout_s = min(PERIODIC_CALL_S, deadline - asyncio.get_running_loop().time())
    if timeout_s <= 0:
        raise _Unfinished("this request had no time left for it")
    try:
        obligation = await queue.hook.store.load(queue.view(txn), deletion.name)
        if obligation is None:
            return None
        removal = Removal(
            name=deletion.name,
            obligation=obligation,
            now=ctx.now,
            removed_mount=queue.full_path,
        )
        async with asyncio.timeout(timeout_s):
            with calling_for(queue.mount.uuid, Tenant(queue.scope.path, queue.path), timeout_s, is_revocation=True):
                problem = await queue.hook.attempt(removal, queue.view(txn))
    except BadRecord:
        raise _Unfinished("a stored record is unreadable") from None
    except Sealed, Fatal:
        raise
    except Exception as error:  # noqa: BLE001  (a plugin may raise anything, with a secret in the message)
        raise _Unfinished(type(error).__name__) from None
    if problem is None and removal.left_in_place:
        attempts.warnings.add(f"left in place: {removal.left_in_place}")
    return problem
