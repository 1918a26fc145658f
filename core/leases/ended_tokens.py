"""Cleans up after revoked tokens: their child tokens, leases and cubbyholes.

These are unusable from the moment of revocation, which also queues the token. The queue is processed in bounded steps.
"""

import functools
from collections.abc import Callable
from datetime import datetime

from holdfast.core.background.garbage_collection import remove_below
from holdfast.core.leases import expiration
from holdfast.core.leases.empty_folders import EmptyFolders
from holdfast.core.mounts.scope import Scope
from holdfast.core.namespaces.table import stored_namespaces
from holdfast.core.plugin.internal.endings import Ending
from holdfast.core.scheduling.throttle import throttle
from holdfast.core.tokens import store
from holdfast.core.tokens.cubbyhole import cubbyhole_of
from holdfast.core.tokens.store import AuthenticatedToken, Cleanup, tokens_prefix
from holdfast.core.wrapping import wrapping_prefix
from holdfast.storage.batch import MAX_BATCH_BYTES
from holdfast.storage.inconsistency import (
    isolated,
)
from holdfast.storage.transaction import Transaction

CHILDREN, RECORDS, TOKENS = 40, 100, 20
"""The limits of one cleanup step: child tokens, cubbyhole records, and revoked tokens taken from the queue."""

ROOM_BYTES = MAX_BATCH_BYTES // 4
"""The bytes after which a cleanup transaction takes on no further revoked token.

This leaves room for the largest possible token's cleanup.
"""

SCOPES = 100
"""The maximum number of namespaces that one step examines."""

CURSORS_MAX = 1000
"""The maximum number of cursors for tokens and for namespaces. A dropped cursor restarts from the beginning."""


class EndedTokens:
    """The leader's cursors in one queue: the namespace, the token in each, and the position in a token's leases.

    Work is scheduled round-robin, so that a tenant with many revoked tokens or leases cannot delay others.
    """

    def __init__(self, queue: Cleanup, folders: EmptyFolders) -> None:
        self.queue = queue
        self._folders = folders
        self._backlogs: set[str] = set()
        """The queue's paths in the namespaces where it had tokens at the last visit."""
        self._turn = self._empty = 0
        self.all_clear = False
        """Whether every namespace has been examined in this round and had no revoked tokens to clean up after."""
        self._token: dict[str, str] = {}
        self._after: dict[str, str] = {}
        self._next: Callable[[], object] = _no_op

    async def run_step(self, txn: Transaction, now: datetime) -> bool:
        """Run one cleanup step in one namespace. Return whether more work may be ready."""
        self._next = _no_op
        table = await stored_namespaces(txn)
        paths = sorted(["", *table.by_path])
        for _ in range(min(SCOPES, len(paths))):
            scope = table.scope(paths[self._turn % len(paths)])
            self._turn = (self._turn + 1) % len(paths)
            assert scope is not None, "the path came from the table"
            if await self._step_in_scope(txn, scope, now):
                self.begin_round()
                return True
            self._empty += 1
        self.all_clear = self._empty >= len(paths)
        return False

    def begin_round(self) -> None:
        """Examine all namespaces again, because tokens may have been revoked since."""
        self._empty, self.all_clear = 0, False

    def done(self) -> None:
        """Advance the cursor after a step has committed. Otherwise the step is repeated."""
        self._next()

    async def count(self, txn: Transaction) -> int:
        """Return the number of waiting tokens."""
        counts = {path: await txn.count(path) for path in self._backlogs}
        self._backlogs = {path for path, count in counts.items() if count}
        return sum(counts.values())

    async def _step_in_scope(self, txn: Transaction, scope: Scope, now: datetime) -> bool:
        path = f"{tokens_prefix(scope)}/{self.queue}"
        names = await self._folders.list(txn, path, after=self._token.get(scope.uuid, ""), limit=TOKENS)
        if not names and self._token.pop(scope.uuid, ""):
            names = await self._folders.list(txn, path, limit=TOKENS)
        if names:
            self._backlogs.add(path)
        for index, token_hash in enumerate(names, 1):
            await throttle(index)
            self._remember(self._token, scope.uuid, token_hash)
            async with isolated(txn):
                if not await self._clear(txn, scope, token_hash, now) or txn.written_bytes >= ROOM_BYTES:
                    return True
        return txn.writes

    def _remember(self, cursors: dict[str, str], key: str, cursor: str) -> None:
        if len(cursors) >= CURSORS_MAX:
            cursors.clear()
        cursors[key] = cursor

    async def _clear(self, txn: Transaction, scope: Scope, token_hash: str, now: datetime) -> bool:
        """Clean up after one token. Return whether the step can continue with another."""
        view = txn.view(tokens_prefix(scope))
        children = await view.list(f"child/{token_hash}", limit=CHILDREN)
        skipped = 0
        for index, child in enumerate(children, 1):
            await throttle(index)
            async with isolated(txn) as item:
                entry = await store.entry_at(view, child)
                if entry is not None:
                    await store.revoke(view, AuthenticatedToken(child, entry, scope), self.queue.ending)
                elif namespace_id := await view.get(f"child/{token_hash}/{child}"):
                    await _revoke_in_namespace(txn, namespace_id.decode(), child, self.queue.ending)
                view.delete(f"child/{token_hash}/{child}")
            skipped += item.is_skipped
        records = await remove_below(txn, cubbyhole_of(scope, token_hash), RECORDS)
        after = await expiration.mark_page(
            txn,
            f"token/{token_hash}",
            now,
            after=self._after.get(token_hash, ""),
            is_explicit=self.queue is Cleanup.REVOKED,
        )
        if after:
            self._next = functools.partial(self._remember, self._after, token_hash, after)
        else:
            self._next = functools.partial(self._after.pop, token_hash, "")
        if len(children) > skipped or records or after:
            return False
        if skipped:
            return True  # the token stays in the queue until those children are repaired
        wrapped = f"{wrapping_prefix(scope)}/{token_hash}"
        if await txn.get(wrapped) is not None:  # a wrapping token that was never unwrapped
            txn.delete(wrapped)
        marker = f"child-created/{token_hash}"  # data from below feature level 3 has one for each parent
        if await view.get(marker) is not None:
            view.delete(marker)
        view.delete(f"{self.queue}/{token_hash}")
        return True


async def _revoke_in_namespace(txn: Transaction, namespace_id: str, token_hash: str, ending: Ending) -> None:
    """Revoke an imported token whose parent was in another namespace, unless the token or its namespace is gone."""
    table = await stored_namespaces(txn)
    path = table.paths_by_id.get(namespace_id)
    if path is not None and (scope := table.scope(path)) is not None:
        view = txn.view(tokens_prefix(scope))
        if (entry := await store.entry_at(view, token_hash)) is not None:
            await store.revoke(view, AuthenticatedToken(token_hash, entry, scope), ending)


def _no_op() -> None:
    pass
