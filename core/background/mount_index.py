"""All namespaces and mount tables in the leader's memory, so that background jobs read only what has changed."""

import asyncio
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field

from holdfast.cluster.raft.consensus import Consensus
from holdfast.core.mounts.scope import ROOT, Scope
from holdfast.core.mounts.table import MOUNTS_NAME, MountTable
from holdfast.core.namespaces.table import TABLE_PATH, Namespaces, stored_namespaces
from holdfast.core.plugin.names import paced
from holdfast.core.tokens import tokens_prefix
from holdfast.storage.barrier import Barrier
from holdfast.storage.feature_level import SEAL_KEY
from holdfast.storage.inconsistency import (
    Report,
    checked_job,
    isolated,
)
from holdfast.storage.transaction import Transaction


@dataclass(frozen=True, eq=False)
class Tables:
    """A snapshot of all namespaces and mount tables. Each change produces a new object, so `is` detects changes.

    scopes: all namespaces in path order, the root first.
    mounts: the mount table of each namespace that this cluster has data for.
    dropping: the namespaces whose mount tables list prefixes for garbage collection, in path order.
    unreadable: the namespaces whose mount tables cannot be decoded. Their mounts are unknown, not gone.
    """

    namespaces: Namespaces = field(repr=False)
    scopes: Sequence[Scope] = field(repr=False)
    mounts: Mapping[Scope, MountTable] = field(repr=False)
    dropping: Sequence[Scope] = field(repr=False)
    unreadable: frozenset[Scope] = field(default=frozenset(), repr=False)


class MountIndex:
    """An in-memory copy of the namespace and mount tables, updated as Raft entries are applied.

    It only tells a background job where to look for work: a job that writes rereads the table in its transaction.
    barrier: returns the open barrier; raises Sealed.
    report: receives a table that cannot be read.
    """

    def __init__(self, consensus: Consensus, barrier: Callable[[], Barrier], report: Report = lambda _: None) -> None:
        self._report = report
        self._consensus = consensus
        self._barrier = barrier
        self._lock = asyncio.Lock()
        self._epoch: object = None
        self._tables: Tables | None = None
        self._keys: dict[Scope, bytes] = {}
        self._watched: set[bytes] = set()
        self._changed: set[bytes] = set()
        self._dependents: list[Callable[[], None]] = []
        consensus.subscribe(self._applied)

    def on_clear(self, callback: Callable[[], None]) -> None:
        """Register a function that drops what a job has derived from the stored state."""
        self._dependents.append(callback)

    def clear(self) -> None:
        """Drop the tables and all that jobs have derived from them. Call this when the node is sealed."""
        self._epoch = self._tables = None
        self._keys, self._watched, self._changed = {}, set(), set()
        for callback in self._dependents:
            callback()

    async def tables(self) -> Tables:
        """Return the tables, with every change that was applied before the call. Raises Sealed, Inconsistent."""
        async with self._lock:
            try:
                while True:
                    epoch = await self._current_epoch()
                    if epoch != self._epoch:
                        self.clear()
                        self._epoch = epoch
                    if self._tables is not None and not self._changed:
                        return self._tables
                    txn = Transaction(self._consensus, self._barrier())
                    tables = await checked_job(txn, self._load(txn, self._tables), self._report)
                    if self._epoch is not None:  # otherwise `clear` was called meanwhile
                        self._tables = tables
                        return tables
            except BaseException:
                self.clear()
                raise

    async def _current_epoch(self) -> object:
        """Return a value that changes when storage may have been replaced wholesale, by a Raft snapshot or a restore.

        Neither reports the changed keys. Only a follower installs a snapshot, so the value includes the term in which
        this node leads. A restore raises the revision of every record, so the value also includes the revisions of the
        seal record and of the root namespace's token salt.
        """
        barrier = self._barrier()
        keys = SEAL_KEY, barrier.physical(f"{tokens_prefix(ROOT)}/salt")
        records = [await self._consensus.get(key) for key in keys]
        return barrier, self._consensus.leader_term(), [record and record.revision for record in records]

    async def _load(self, txn: Transaction, cached: Tables | None) -> Tables:
        """Read the new or changed namespace and mount tables, watching each storage key before reading it."""
        changed, self._changed = self._changed, set()
        namespaces_key = txn.physical(TABLE_PATH)
        self._watched.add(namespaces_key)
        if cached is None or namespaces_key in changed:
            namespaces = await stored_namespaces(txn)
            scopes: Sequence[Scope] = namespaces.scopes()
        else:
            namespaces, scopes = cached.namespaces, cached.scopes
        keys: dict[Scope, bytes] = {}
        mounts: dict[Scope, MountTable] = {}
        unreadable: set[Scope] = set()
        async for scope in paced(scopes):
            key = self._keys.get(scope)
            if cached is None or key is None or key in changed:
                key = txn.physical(scope.shared(MOUNTS_NAME))
                self._watched.add(key)
                if (record := await txn.get(scope.shared(MOUNTS_NAME))) is not None:
                    async with isolated(txn) as item:
                        mounts[scope] = MountTable.decode(record)
                    if item.is_skipped:
                        unreadable.add(scope)
            elif scope in cached.unreadable:
                unreadable.add(scope)
            elif (table := cached.mounts.get(scope)) is not None:
                mounts[scope] = table
            keys[scope] = key
        self._keys, self._watched = keys, {namespaces_key, *keys.values()}
        dropping = [scope for scope, table in mounts.items() if table.dropping]
        return Tables(namespaces, scopes, mounts, dropping, frozenset(unreadable))

    def _applied(self, _revision: int, changed: Sequence[bytes]) -> None:
        self._changed |= self._watched.intersection(changed)
