"""The leader's maintenance: garbage collection and the sweep of expired tokens.

Each step is one bounded transaction, so the next leader can continue the work.

The leader sweeps expired tokens hourly, on becoming leader, and after a disabled mount or a user is deleted. It scans a
page in one transaction and deletes in another, so that tokens in use cause no conflicts.
"""

from bisect import bisect_right
from collections.abc import Callable
from datetime import datetime
from typing import NamedTuple

from holdfast.cluster.changes import IdlePause
from holdfast.cluster.raft.consensus import Conflicted, Consensus
from holdfast.cluster.runtime import Runtime
from holdfast.core import tokens
from holdfast.core.background.deleted_users import UserChanges, revoke_batch_leases
from holdfast.core.background.garbage_collection import PIECE, GarbageCollector, RemovedMounts
from holdfast.core.background.mount_index import MountIndex
from holdfast.core.identity.mfa import logins as mfa_logins
from holdfast.core.identity.mfa.logins import PENDING_PREFIX
from holdfast.core.identity.oidc.upkeep import tidy
from holdfast.core.imports.state import Phase, import_state
from holdfast.core.logins import lockout
from holdfast.core.mounts.scope import Scope
from holdfast.core.mounts.table import MOUNTS_NAME, MountTable
from holdfast.core.tokens.tidy import page, sweep
from holdfast.core.tokens.users import has_users
from holdfast.storage.barrier import Barrier
from holdfast.storage.inconsistency import (
    checked_job,
    isolated,
)
from holdfast.storage.transaction import Transaction

IDLE_S = 2.0
BUSY_S = 0.05
"""The pause after a step, in seconds, when idle and when more work is ready."""

SWEEP_S = 3600.0
"""The interval between token sweeps, in seconds."""

_TIMEOUT_S = 10.0


class _Cursor(NamedTuple):
    """A sweep's position: all namespaces up to `scope` are done, and in the next one all tokens up to `after`."""

    scope: str | None
    after: str
    mounts: tuple[str, ...] = ()
    """Once its tokens are done, the auth methods whose batch tokens' leases remain. `after` is then in the first."""


_BEGINNING = _Cursor(None, "")


class Housekeeper:
    """Runs garbage collection and sweeps on the leader.

    barrier: returns the open barrier; raises Sealed.
    secondary: returns whether this cluster is a replication secondary, which maintains only its local records.
    index: the index that the node's jobs share.
    """

    def __init__(
        self,
        consensus: Consensus,
        *,
        barrier: Callable[[], Barrier],
        runtime: Runtime,
        secondary: Callable[[], bool] = lambda: False,
        removed_mounts: RemovedMounts | None = None,
        index: MountIndex | None = None,
    ) -> None:
        self._consensus = consensus
        self._barrier = barrier
        self._secondary = secondary
        self._runtime = runtime
        self._index = index or MountIndex(consensus, barrier, runtime.on_inconsistent)
        self._collector = GarbageCollector(self._index, removed_mounts)
        self._users = UserChanges(consensus)
        self._index.on_clear(self._users.clear)
        self._term = -1
        self._cursor = _BEGINNING
        self._swept_for = 0
        self._sweep_due_s = runtime.monotonic()

    async def turn(self) -> float:
        """Run one step of the leader's maintenance loop, and return the pause before the next."""
        if await self.step():
            return BUSY_S
        if not self._consensus.leader_term():
            return IdlePause(IDLE_S)
        if self._secondary() or self._collector.is_waiting:
            return IDLE_S
        return IdlePause(IDLE_S, self._sweep_due_s - self._runtime.monotonic())

    async def step(self) -> bool:
        """Do one step of due work on the leader. Return whether more may be ready. After an error, no work is lost."""
        term = self._consensus.leader_term()
        if not term:
            self._index.clear()
            return False
        if term != self._term:  # the previous leader may have deleted a mount without sweeping
            self._term, self._cursor, self._sweep_due_s = term, _BEGINNING, self._runtime.monotonic()
        txn = self._transaction()
        collecting = self._collector.step_own(txn) if self._secondary() else self._collector.step(txn)
        more = await checked_job(txn, collecting, self._runtime.on_inconsistent)
        if not await self._commit(txn) or more:
            return True
        txn = self._transaction()
        if (await checked_job(txn, import_state(txn), self._runtime.on_inconsistent)).phase is Phase.IMPORTING:
            return False  # a token's parent may not have been imported yet
        if self._cursor == _BEGINNING:
            dropped = self._collector.dropped  # disabling an auth method invalidates its tokens and their leases
            tables = await self._index.tables()
            if await self._users.may_include_deletion(txn, tables, is_secondary=self._secondary()):
                self._sweep_due_s = self._runtime.monotonic()
            if self._runtime.monotonic() < self._sweep_due_s and dropped == self._swept_for:
                return False
            self._swept_for = dropped
        return await self._sweep()

    async def _sweep(self) -> bool:
        """Delete a page of one namespace's expired tokens, user lockouts, pending MFA logins and OIDC data."""
        txn = self._transaction()
        tables = await self._index.tables()
        scopes, done = tables.scopes, self._cursor.scope
        position = 0 if done is None else bisect_right(scopes, done, key=lambda scope: scope.path)
        if position == len(scopes):
            self._cursor, self._sweep_due_s = _BEGINNING, self._runtime.monotonic() + SWEEP_S
            return False
        scope, now = scopes[position], self._runtime.now()
        if self._cursor.mounts:
            await self._sweep_batch_leases(txn, scope, now)
            return True
        report = self._runtime.on_inconsistent
        after = await checked_job(txn, self._sweep_tokens(txn, scope, now), report)
        swept = await checked_job(txn, self._sweep_logins(txn, scope, now), report)
        if not await self._commit(txn):
            return True
        if after or swept >= PIECE:
            self._cursor = _Cursor(done, after)
            return True
        mounts = tables.mounts[scope].mounts.values() if scope in tables.mounts else ()
        self._continue_with(scope, tuple(mount.uuid for mount in mounts if has_users(mount)))
        return True

    async def _sweep_batch_leases(self, txn: Transaction, scope: Scope, now: datetime) -> None:
        cursor, scan, report = self._cursor, self._transaction(), self._runtime.on_inconsistent
        revoking = revoke_batch_leases(scan, txn, cursor.mounts[0], cursor.after, now)
        after = await checked_job(txn, checked_job(scan, revoking, report), report)
        if not await self._commit(txn):
            return
        if after:
            self._cursor = cursor._replace(after=after)
        else:
            self._continue_with(scope, cursor.mounts[1:])

    def _continue_with(self, scope: Scope, mounts: tuple[str, ...]) -> None:
        """Go on to the batch tokens' leases of a namespace's auth methods or, without any, to the next namespace."""
        self._cursor = _Cursor(self._cursor.scope if mounts else scope.path, "", mounts)

    async def _sweep_tokens(self, txn: Transaction, scope: Scope, now: datetime) -> str:
        """Delete the expired tokens in the next page, and return the next cursor."""
        after = ""
        async with isolated(txn):
            record = await txn.get(scope.shared(MOUNTS_NAME))
            mounted = frozenset() if record is None else MountTable.decode(record).auth_uuids
            prefix = tokens.tokens_prefix(scope)
            # Scan in a discarded transaction, so that valid tokens in use do not cause conflicts.
            scan = self._transaction()
            hashes, after = await page(scan.view(prefix), self._cursor.after)
            scanning = sweep(scan.view(prefix), hashes, now, mounted=mounted)
            expired = await checked_job(scan, scanning, self._runtime.on_inconsistent)
            await sweep(txn.view(prefix), expired, now, mounted=mounted)
        return after

    async def _sweep_logins(self, txn: Transaction, scope: Scope, now: datetime) -> int:
        """Delete expired user lockouts, OIDC data and pending MFA logins. Return the largest number of one kind."""
        locks = codes = logins = 0
        async with isolated(txn):
            locks = await lockout.sweep(txn.view(lockout.lockout_prefix(scope)), now, limit=PIECE)
        async with isolated(txn):
            codes = await tidy(txn, scope, now, self._runtime.random_bytes, limit=PIECE, shared=not self._secondary())
        async with isolated(txn):
            logins = await mfa_logins.sweep(txn.view(PENDING_PREFIX), now, limit=PIECE) if scope.is_root else 0
        return max(locks, codes, logins)

    def _transaction(self) -> Transaction:
        return Transaction(self._consensus, self._barrier())

    async def _commit(self, txn: Transaction) -> bool:
        if not txn.writes:
            return True
        return not isinstance(await self._consensus.propose(txn.batch(), timeout_s=_TIMEOUT_S), Conflicted)
