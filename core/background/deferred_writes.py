"""New shared records that a performance secondary stores locally while its primary is unreachable.

An engine may declare one `deferrable_folder` of uniquely named records that no later decision depends on, such as
issued certificates. A request that only adds records there does not need the primary. The leader sends them later.
"""

from collections.abc import Awaitable, Callable, Mapping

import msgspec
import structlog

from holdfast.cluster.changes import IdlePause
from holdfast.cluster.raft.consensus import Consensus
from holdfast.core.background.mount_index import MountIndex, Tables
from holdfast.core.identity import provisional
from holdfast.core.mounts.scope import Scope
from holdfast.core.mounts.table import MOUNTS_NAME, MountTable
from holdfast.core.plugin.names import all_names, paced
from holdfast.core.scheduling.work_set import WorkSet
from holdfast.proto.errors import FailedPrecondition
from holdfast.storage.barrier import Barrier
from holdfast.storage.batch import MAX_BATCH_BYTES
from holdfast.storage.decoding import FORMAT, decode_record
from holdfast.storage.inconsistency import (
    Report,
    checked_job,
    isolated,
)
from holdfast.storage.transaction import Transaction

PREFIX = "local/deferred"
"""The storage prefix of writes that await the primary cluster, each at `<mount UUID>/<name>`.

A request that has a lease uses the lease's name.
"""

PAGE = 50

IDLE_S, BUSY_S = 2.0, 0.05

_TIMEOUT_S = 10.0

log = structlog.stdlib.get_logger(__name__)


class _Deferred(msgspec.Struct, frozen=True, kw_only=True):
    """The records that one request wrote on a secondary while the primary was unreachable.

    mount_table: the path of the table that lists the mount. records: by absolute path.
    """

    mount_table: str
    records: dict[str, bytes]
    format: int = FORMAT


def store(txn: Transaction, mount: str, name: str, *, mount_table: str, records: Mapping[str, bytes]) -> None:
    """Store one request's records on this secondary until the primary is reachable. mount: the mount's UUID."""
    txn.put(f"{PREFIX}/{mount}/{name}", msgspec.msgpack.encode(_Deferred(mount_table=mount_table, records={**records})))


async def apply(txn: Transaction, mount: str, name: str) -> None:
    """Move the records that one request stored locally during a primary outage, if any, to their mount.

    Discard them if the mount is gone.
    """
    path = f"{PREFIX}/{mount}/{name}"
    stored = await txn.get(path)
    if stored is None:
        return
    deferred = decode_record(stored, _Deferred, "a deferred write")
    txn.delete(path)
    table = await txn.get(deferred.mount_table)
    if table is None or all(one.uuid != mount for one in MountTable.decode(table).mounts.values()):
        return
    for target, value in deferred.records.items():
        if await txn.get(target) is None:  # an earlier attempt may have reached the primary
            txn.put(target, value)


async def _alone(txn: Transaction, work: Awaitable[object]) -> None:
    async with isolated(txn):
        await work


class DeferredWrites:
    """Sends the primary the records and entities that this secondary created while the primary was unreachable.

    It also runs after a promotion.
    barrier: returns the open barrier; raises Sealed.
    can_write: whether replicated records can be committed now.
    index: the in-memory namespace and mount tables that the node's background jobs share.
    report: receives a record that cannot be read.
    """

    def __init__(
        self,
        consensus: Consensus,
        *,
        barrier: Callable[[], Barrier],
        can_write: Callable[[], bool],
        index: MountIndex | None = None,
        report: Report = lambda _: None,
    ) -> None:
        self._report = report
        self._consensus = consensus
        self._barrier = barrier
        self._can_write = can_write
        self._tables: Tables | None = None
        self._work = WorkSet[Scope](consensus)
        self._index = index or MountIndex(consensus, barrier)
        self._index.on_clear(self._clear)

    async def turn(self) -> float:
        """Send the primary one page of locally stored writes per mount and namespace. Runs on the leader."""
        if not self._consensus.leader_term():
            return IdlePause(IDLE_S)
        if not self._can_write():
            return IDLE_S
        listing, sent = self._transaction(), False
        mounts = await all_names(listing, PREFIX)
        for mount in mounts:
            txn = self._transaction()
            for name in await txn.list(f"{PREFIX}/{mount}", limit=PAGE):
                if txn.written_bytes < MAX_BATCH_BYTES // 2:
                    await checked_job(txn, _alone(txn, apply(txn, mount.removesuffix("/"), name)), self._report)
            sent |= await self._commit(txn)
        if (tables := await self._index.tables()) is not self._tables:
            self._tables = tables
            self._work.replace(tables.scopes)
        async for scope in paced(self._work.active):
            txn = self._transaction()
            if await self._work.is_idle(txn, scope, [f"{provisional.provisional_prefix(scope)}/entity"]):
                continue
            await checked_job(txn, _alone(txn, provisional.publish(txn, scope, limit=PAGE)), self._report)
            if txn.writes and await txn.get(scope.shared(MOUNTS_NAME)) is not None:  # the namespace is replicated here
                sent |= await self._commit(txn)
        if sent:
            return BUSY_S
        return IDLE_S if mounts or self._work.active else IdlePause(IDLE_S)

    def _clear(self) -> None:
        self._tables = None
        self._work.replace(())

    async def _commit(self, txn: Transaction) -> bool:
        if not txn.writes:
            return False
        try:
            await self._consensus.propose(txn.batch(), timeout_s=_TIMEOUT_S)
        except FailedPrecondition as error:  # a filter excludes this mount by now; the others must not wait for it
            log.warning("deferred_write_rejected", message=error.message)
            return False
        return True

    def _transaction(self) -> Transaction:
        return Transaction(self._consensus, self._barrier())
