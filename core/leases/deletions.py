"""Finishes the deletions that plugins have queued in mounts that are being removed."""

from __future__ import annotations

import asyncio
from collections.abc import Sequence
from dataclasses import dataclass
from functools import partial

from holdfast.core.mounts.scope import Scope
from holdfast.core.mounts.table import Mount
from holdfast.core.outbound.caller import calling_for
from holdfast.core.pipeline.follow_up import Commit, FollowUpFailed
from holdfast.core.plugin.names import paced
from holdfast.core.plugin.pending_deletions import DeletionContext, KeyPropagating, PendingDeletions
from holdfast.core.plugin.periodic import PERIODIC_CALL_S
from holdfast.core.plugin.side_effects import NothingDone
from holdfast.core.shares.queue import Tenant
from holdfast.proto.errors import Fatal, HoldfastError, Sealed
from holdfast.storage.bad_records import BadRecord
from holdfast.storage.transaction import Transaction

_NAMED_MAX = 5
"""How many deletions an error names."""

_PAUSE_S = 1.0
"""The delay between attempts with a key that is propagating."""


@dataclass(frozen=True, kw_only=True)
class DeletionQueue:
    """A mount whose plugin queues deletions."""

    scope: Scope
    path: str
    mount: Mount
    hook: PendingDeletions


@dataclass(frozen=True)
class Deletion:
    """One entry of a queue."""

    queue: DeletionQueue
    name: str
    description: str

    def __str__(self) -> str:
        return f"{self.description} in {self.queue.path}"


@dataclass(frozen=True, kw_only=True)
class Attempts:
    """The results of one request's attempts."""

    problems: dict[str, str]
    """The last failure of each deletion, by `str(deletion)`."""
    warnings: list[str]


async def find_deletions(queues: Sequence[DeletionQueue], txn: Transaction) -> list[Deletion]:
    """Return the queued deletions. The transaction conflicts with a request that queues another."""
    deletions: list[Deletion] = []
    async for queue in paced(queues):
        with txn.listings(checked=True):
            found = await queue.hook.find(txn.view(queue.mount.records(queue.scope)))
        deletions += (Deletion(queue, name, description) for name, description in found.items())
    return deletions


async def finish_deletions(
    queues: Sequence[DeletionQueue], context: DeletionContext, deadline: float, commit: Commit
) -> Attempts:
    """Attempt each deletion until the deadline, on the event loop's clock."""
    attempts = Attempts(problems={}, warnings=[])
    deletions = await commit(partial(find_deletions, queues))
    while deletions := await _attempt_each(deletions, context, deadline, commit, attempts):
        if asyncio.get_running_loop().time() + 2 * _PAUSE_S >= deadline:
            break
        await asyncio.sleep(_PAUSE_S)
    return attempts


async def _attempt_each(
    deletions: Sequence[Deletion], context: DeletionContext, deadline: float, commit: Commit, attempts: Attempts
) -> list[Deletion]:
    """Add the results to `attempts`, and return the deletions that wait for a new key."""
    waiting = []
    for deletion in deletions:
        try:
            if warning := await commit(partial(_finish, deletion, context, deadline)):
                attempts.warnings.append(warning)
        except (_Unfinished, KeyPropagating) as error:
            attempts.problems[str(deletion)] = str(error)
            if isinstance(error, KeyPropagating):
                waiting.append(deletion)
    return waiting


def unfinished_error(deletions: Sequence[Deletion], problems: dict[str, str]) -> FollowUpFailed:
    """Return the error of a removal that these deletions prevent."""
    names = [str(deletion) for deletion in deletions[:_NAMED_MAX]]
    causes = "; ".join(f"{name} ({problems.get(name, 'queued during this request')})" for name in names)
    return FollowUpFailed(
        f"nothing was removed, because deletions in an external system are unfinished ({len(deletions)} in all):"
        f" {causes}. They continue in the background: repeat the request, or disable the mount with"
        " abandon_deletions=true and delete the objects yourself"
    )


class _Unfinished(Exception):
    """A deletion has failed. The message says why."""


async def _finish(deletion: Deletion, context: DeletionContext, deadline: float, txn: Transaction) -> str | None:
    queue = deletion.queue
    timeout_s = min(PERIODIC_CALL_S, deadline - asyncio.get_running_loop().time())
    if timeout_s <= 0:
        raise _Unfinished("this request had no time left for it")
    try:
        async with asyncio.timeout(timeout_s):
            with calling_for(queue.mount.uuid, Tenant(queue.scope.path, queue.path), timeout_s, is_revocation=True):
                return await queue.hook.finish(context, txn.view(queue.mount.records(queue.scope)), deletion.name)
    except BadRecord:
        raise _Unfinished("a stored record is unreadable") from None
    except (Sealed, Fatal, KeyPropagating):
        raise
    except NothingDone as failure:
        raise _Unfinished(failure.error.message) from None
    except HoldfastError as error:
        raise _Unfinished(error.message) from None
    except Exception as error:  # noqa: BLE001  (a plugin may raise anything, with a secret in the message)
        raise _Unfinished(type(error).__name__) from None
