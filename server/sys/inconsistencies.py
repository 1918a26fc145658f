"""`sys/inconsistencies`: lists the reported records, and deletes or restores them.

These are node operations that also accept an operation token, because the record may be one that authorization needs.
Only a reported record can be changed, and no response contains a record's content.
"""

from collections.abc import Awaitable, Callable, Mapping, Sequence
from contextlib import closing
from dataclasses import dataclass
from functools import partial
from typing import Any

from holdfast.cluster.raft.consensus import Applied, Consensus
from holdfast.cluster.runtime import Runtime
from holdfast.core.inconsistencies import repairs, reports
from holdfast.core.inconsistencies.descriptions import locate, related_records, remedy
from holdfast.core.mounts.router import SystemMount
from holdfast.core.plugin import Field, Operation, PathSpec, Response, Text
from holdfast.core.plugin.helpers.times import rfc3339
from holdfast.core.plugin.internal.node_actions import ActionContext, Guard, Run
from holdfast.engines.kv.attention import index_repaired
from holdfast.engines.kv.restore.snapshots import Snapshots, reading_snapshot
from holdfast.proto.errors import Conflict, FailedPrecondition
from holdfast.server.replication.node_replication import NodeReplication
from holdfast.server.replication.operation_token import OperationTokens
from holdfast.server.sys import sys_mount
from holdfast.storage.barrier import Barrier
from holdfast.storage.inconsistency import Inconsistency
from holdfast.storage.transaction import Transaction

_TIMEOUT_S = 10.0

_SNAPSHOT = {"snapshot": Text("The name of a scheduled snapshot, or the ID of an uploaded one.", required=True)}


@dataclass(kw_only=True, eq=False, repr=False)
class InconsistencyPaths:
    """Serves `sys/inconsistencies` on the leader."""

    tokens: OperationTokens
    consensus: Consensus
    barrier: Callable[[], Barrier]
    replication: NodeReplication
    snapshots: Snapshots
    event: Callable[..., None]
    """Records an audit event."""
    runtime: Runtime

    def mounts(self) -> Sequence[SystemMount]:
        """Return the `sys/inconsistencies` mount."""
        operation = partial(self.tokens.node_operation, guard=Guard.TOKEN)

        def change(pattern: str, run: Run, summary: str, fields: Mapping[str, Field] | None = None) -> PathSpec:
            operations = {Operation.UPDATE: operation(run, summary, fields)}
            return PathSpec(pattern, operations, summary, captures={"id": "An ID from the list."}, sudo=True)

        listing = operation(self._list, "List the inconsistent records, and the copies that repairs have saved.")
        return [
            sys_mount(
                "inconsistencies",
                "Stored records that are missing or cannot be decoded.",
                PathSpec("", {Operation.READ: listing}, "The reports and the copies.", sudo=True),
                change("delete/{id}", self._delete, "Save a copy of a reported record, and delete the record."),
                change("restore/{id}", self._restore, "Replace a reported record with that of a snapshot.", _SNAPSHOT),
                change("undo/{id}", self._undo, "Put back the copy that a repair has saved."),
                change("discard/{id}", self._discard, "Permanently delete the copy that a repair has saved."),
            )
        ]

    async def _list(self, _ctx: ActionContext) -> Response:
        txn = self._transaction()
        records = [
            {
                **await _row(txn, id_, found.path),
                "problem": found.problem,
                "related": await related_records(txn, found),
                "remedy": remedy(id_, found),
            }
            for id_, found in (await reports.current(txn)).items()
        ]
        copies = [
            {**await _row(txn, id_, copy.path), "created": copy.created}
            for id_, copy in (await repairs.copies(txn)).items()
        ]
        return Response(data={"records": records, "copies": copies})

    async def _delete(self, ctx: ActionContext) -> Response:
        found = await reports.require(self._transaction(), _id(ctx))
        if obstacle := repairs.obstacle_to_deletion(found):
            raise FailedPrecondition(obstacle)
        return await self._repair(ctx, found, found.unusable, None)

    async def _restore(self, ctx: ActionContext) -> Response:
        found = await reports.require(self._transaction(), _id(ctx))
        if obstacle := repairs.obstacle_to_restore(found):
            raise FailedPrecondition(obstacle)
        path = found.missing or found.unusable
        self._check_owned(path)
        if (snapshot := await self.snapshots.open(ctx.data["snapshot"])) is None:
            return Response(data={"loading": True}, warnings=("the snapshot is being loaded: repeat the request",))
        key_class, _, name = path.partition("/")
        with closing(snapshot), reading_snapshot():
            if snapshot.is_foreign and key_class != "shared":
                raise FailedPrecondition("this record belongs to one cluster: use a snapshot that this cluster saved")
            content = await snapshot.view(key_class).get(name)
        if content is None:
            raise FailedPrecondition("the snapshot does not contain the record: use another snapshot")
        if content == await self._transaction().get(path):
            raise FailedPrecondition("the snapshot contains the same unusable record: use an earlier snapshot")
        return await self._repair(ctx, found, path, content)

    async def _repair(self, ctx: ActionContext, found: Inconsistency, path: str, content: bytes | None) -> Response:
        """Commit a copy of a record, and then replace it. Both together may not fit in one batch."""
        self._check_owned(path)

        async def save(txn: Transaction) -> str:
            await _check_unchanged(txn, found)
            return await repairs.save_copy(txn, path, content, rfc3339(self.runtime.now()))

        async def replace(txn: Transaction) -> None:
            await _check_unchanged(txn, found)
            repairs.replace(txn, path, content)
            await index_repaired(txn.view, path)

        copy_id = await self._commit(save)
        await self._commit(replace)
        self.event("record_deleted" if content is None else "record_restored", id=_id(ctx), path=path, copy=copy_id)
        return Response(data={"copy": copy_id})

    async def _undo(self, ctx: ActionContext) -> Response:
        async def undo(txn: Transaction) -> str:
            path = await repairs.undo(txn, _id(ctx))
            self._check_owned(path)
            await index_repaired(txn.view, path)
            return path

        self.event("record_repair_undone", path=await self._commit(undo), copy=_id(ctx))
        return Response()

    async def _discard(self, ctx: ActionContext) -> Response:
        self._check_owned("local/")
        await self._commit(lambda txn: repairs.discard(txn, _id(ctx)))
        return Response()

    def _check_owned(self, path: str) -> None:
        """Raise FailedPrecondition if this cluster receives a record from its primary."""
        tracker = self.replication.state_tracker
        if tracker.closed or (tracker.secondary and path.startswith("shared/")):
            raise FailedPrecondition(
                "this secondary receives the record from its primary: repeat the failing request there, so that the"
                " primary reports the record, and repair it there"
            )

    async def _commit[T](self, change: Callable[[Transaction], Awaitable[T]]) -> T:
        txn = self._transaction()
        result = await change(txn)
        if not isinstance(await self.consensus.propose(txn.batch(), timeout_s=_TIMEOUT_S), Applied):
            raise _changed()
        return result

    def _transaction(self) -> Transaction:
        return Transaction(self.consensus, self.barrier())


def _id(ctx: ActionContext) -> str:
    return ctx.fields["id"].lower()


async def _row(txn: Transaction, id_: str, path: str) -> dict[str, Any]:
    location = await locate(txn, path)
    return {"id": id_, "namespace": location.scope.path, "mount": location.mount, "record": location.record}


async def _check_unchanged(txn: Transaction, found: Inconsistency) -> None:
    if not await found.persists(txn):
        raise _changed()


def _changed() -> Conflict:
    return Conflict("another write interfered, and the record was left as it is: list the reports again, and retry")
