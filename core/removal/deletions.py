"""Revokes the tokens and leases of deleted entities, on the leader of each cluster that issues tokens.

local/removal-state/swept/<namespace ID>/<entity ID>   empty; this cluster has revoked what the entity held

One scan serves all the deletions of a namespace that are waiting. `identity/deleted_entities.py` has their records.
"""

from collections.abc import Awaitable, Callable, Iterable, Sequence
from functools import partial
from itertools import repeat

from holdfast.cluster.changes import IdlePause
from holdfast.cluster.raft.consensus import Conflicted, Consensus
from holdfast.cluster.runtime import Runtime
from holdfast.core.background.mount_index import MountIndex
from holdfast.core.identity import deleted_entities, identity_prefix
from holdfast.core.identity.deleted_entities import NAMESPACES, RETENTION
from holdfast.core.identity.directory import Directory
from holdfast.core.leases import expiration
from holdfast.core.mounts.scope import Scope
from holdfast.core.plugin.names import all_names, paced
from holdfast.core.removal import revoking
from holdfast.core.removal.holdings import HoldingsScan, Person
from holdfast.core.removal.revoking import IDLE_S, TIMEOUT_S, pages
from holdfast.core.removal.scanning import Scanner
from holdfast.core.removal_state import LOCAL_STATE
from holdfast.proto.errors import Conflict
from holdfast.storage.barrier import Barrier
from holdfast.storage.inconsistency import checked_job
from holdfast.storage.transaction import Transaction

_PURGE_INTERVAL_S = 24 * 3600.0

_REST_FACTOR = 4
"""After a pass, the job rests this many times as long, so that many deletions do not keep a leader scanning."""


class DeletionJob:
    """Sweeps after each deletion, in a new term, and once a day. The parameters are those of `RemovalJob`."""

    def __init__(
        self,
        consensus: Consensus,
        *,
        barrier: Callable[[], Barrier],
        runtime: Runtime,
        is_secondary: Callable[[], bool] = lambda: False,
        can_write_shared: Callable[[], bool] = lambda: True,
        index: MountIndex | None = None,
    ) -> None:
        self._consensus = consensus
        self._barrier = barrier
        self._runtime = runtime
        self._is_secondary = is_secondary
        self._can_write_shared = can_write_shared
        self._purge_at_s = 0.0
        self._watched = b""
        """The storage key of the signals, while no deletion is waiting."""
        self._index = index or MountIndex(consensus, barrier, runtime.on_inconsistent)
        self._index.on_clear(self._clear)
        consensus.subscribe(self._applied)

    async def turn(self) -> float:
        """Revoke what the deleted entities held. Return the pause before the next turn."""
        if not self._consensus.leader_term():
            return IdlePause(IDLE_S)
        await self._index.tables()  # calls `_clear` in a new term, and after a restore
        started_s = self._runtime.monotonic()
        if self._watched and started_s < self._purge_at_s:
            return IdlePause(IDLE_S)
        txn = self._transaction()
        self._watched = txn.physical(NAMESPACES)  # watch before reading
        self._purge_at_s = started_s + _PURGE_INTERVAL_S
        try:
            async for namespace_id in paced(await all_names(txn, NAMESPACES)):
                if (scope := await revoking.find_scope(txn, namespace_id)) is not None:
                    await self._sweep(scope)
        except Conflict:
            self._clear()
        except BaseException:
            self._clear()
            raise
        return max(IDLE_S, _REST_FACTOR * (self._runtime.monotonic() - started_s))

    def _clear(self) -> None:
        self._watched = b""

    def _applied(self, _revision: int, changed: Sequence[bytes]) -> None:
        # This runs for every commit, so it makes no Python call for each key.
        if self._watched and any(map(bytes.startswith, changed, repeat(self._watched))):
            self._watched = b""

    async def _sweep(self, scope: Scope) -> None:
        txn = self._transaction()
        records = f"{identity_prefix(scope)}/{deleted_entities.FOLDER}"
        marks = f"{LOCAL_STATE}/swept/{scope.id}"
        swept = set(await all_names(txn, marks))
        deleted = {id_: one async for id_, one in Scanner(txn).scan(records, deleted_entities.decode)}
        if waiting := sorted(deleted.keys() - swept):
            entities = (deleted[id_].entity for id_ in waiting)
            await self._revoke(scope, [id_ for entity in entities for id_ in (entity.id, *entity.merged)])
            await self._write_all([f"{marks}/{id_}" for id_ in waiting], b"")
        await self._write_all([f"{marks}/{id_}" for id_ in sorted(swept - deleted.keys())], None)
        if not self._is_secondary() and self._can_write_shared():
            oldest = self._runtime.now() - RETENTION
            await self._write_all([f"{records}/{id_}" for id_, one in deleted.items() if one.time < oldest], None)

    async def _revoke(self, scope: Scope, entity_ids: Iterable[str]) -> None:
        txn = self._transaction()
        directory = Directory(txn.view(identity_prefix(scope)))
        # After a failover, an operator may have applied the entity again.
        gone = frozenset([id_ async for id_ in paced(list(entity_ids)) if await directory.moved(id_) is None])
        scan = HoldingsScan(txn, Person(scope=scope, entity_ids=gone), {}, self._runtime.now())
        await checked_job(txn, scan.run(with_creations=False), self._runtime.on_inconsistent)
        # Leases come first, because only its token links an older lease to the entity.
        for leases in pages([lease.id for lease in scan.found.leases]):
            await self._commit(partial(expiration.mark, ids=leases, now=self._runtime.now(), again=True))
        for tokens in pages(revoking.select_revocable(scan.found.tokens, is_secondary=self._is_secondary())):
            await self._commit(partial(revoking.revoke_tokens, tokens=tokens))

    async def _write_all(self, paths: Sequence[str], value: bytes | None) -> None:
        for page in pages(paths):
            await self._commit(partial(_write, paths=page, value=value))

    async def _commit(self, step: Callable[[Transaction], Awaitable[object]]) -> None:
        """Raises Conflict, after which the sweep is repeated."""
        txn = self._transaction()
        await checked_job(txn, step(txn), self._runtime.on_inconsistent)
        if txn.writes and isinstance(await self._consensus.propose(txn.batch(), timeout_s=TIMEOUT_S), Conflicted):
            raise Conflict("a token or a lease changed during its revocation")

    def _transaction(self) -> Transaction:
        return Transaction(self._consensus, self._barrier())


async def _write(txn: Transaction, paths: Sequence[str], value: bytes | None) -> None:
    for path in paths:
        if value is None:
            txn.delete(path)
        else:
            txn.put(path, value)
