"""`sys/leases/obligations`: the external objects that no secret's lease covers."""

from collections.abc import AsyncIterator, Mapping, Sequence
from datetime import UTC, datetime

from holdfast.core.leases import store
from holdfast.core.leases.deletions import DeletionQueue, describe_in_use, find_deletions, find_queues
from holdfast.core.leases.obligations import find_kept, namespace_path, obligation_id
from holdfast.core.mounts.scope import Scope
from holdfast.core.mounts.table import Kind, MountTable, find_mount_table
from holdfast.core.namespaces.table import stored_namespaces
from holdfast.core.plugin import HandlerContext, Operation, OperationSpec, PathSpec, Response, StorageView, records
from holdfast.core.plugin.helpers import left_in_place
from holdfast.core.plugin.helpers.crypto.hsm import LEFTOVER
from holdfast.core.plugin.helpers.left_in_place import LeftInPlace
from holdfast.core.plugin.helpers.times import rfc3339
from holdfast.core.plugin.internal.hooks import NO_HOOKS, Hooks
from holdfast.core.plugin.names import paced, scan
from holdfast.storage.transaction import Transaction

type _Item = dict[str, str]


class ObligationList:
    """Serves the list for a namespace and its descendants."""

    def __init__(self, plugins: Mapping[Kind, Mapping[str, Hooks]]) -> None:
        self._plugins = plugins

    def paths(self) -> Sequence[PathSpec]:
        """Return the routes."""
        read = OperationSpec(self._read, "List the external objects that are in use, to be removed, or left in place.")
        dismiss = OperationSpec(_dismiss, "Stop listing objects that were left in place.")
        captures = {"id": "The `id` of the objects."}
        return (
            PathSpec("obligations", {Operation.READ: read}, read.help, sudo=True, tree=True),
            PathSpec(
                "obligations/{id}", {Operation.DELETE: dismiss}, dismiss.help, captures=captures, sudo=True, tree=True
            ),
        )

    async def _read(self, ctx: HandlerContext, txn: StorageView) -> Response:
        assert isinstance(txn, Transaction)
        return Response(data={"items": await txn.unchecked(self._collect(ctx, txn))})

    async def _collect(self, ctx: HandlerContext, txn: Transaction) -> list[_Item]:
        namespaces = await stored_namespaces(txn)
        items = [item async for item in _list_left_in_place(txn)]
        enabled: set[str] = set()
        async for scope in paced(namespaces.scopes()):
            table = await find_mount_table(txn, scope) or MountTable({})
            enabled.update(table.by_uuid)
            if not ctx.scope.contains(scope):
                continue
            items += [item async for item in self._list_hsm_keys(txn, scope, table)]
            for queue in find_queues(self._plugins, scope, table):
                items += [item async for item in _list_enabled(txn, queue)]
        leases = txn.view(store.LEASES_PREFIX)
        async for folder in scan(leases, "mount"):
            if (uuid := folder.removesuffix("/")) not in enabled:
                items += [item async for item in _list_kept(leases, uuid)]
        return [
            item | {"mount": item["mount"].removeprefix(ctx.scope.path)}
            for item in sorted(items, key=lambda item: (item["mount"], item["state"], item["object"]))
            if namespaces.locate("", item["mount"]).scope.path.startswith(ctx.scope.path)
            and not namespaces.locked(item["mount"])
        ]

    async def _list_hsm_keys(self, txn: Transaction, scope: Scope, table: MountTable) -> AsyncIterator[_Item]:
        async for path, mount in paced(table.mounts.items()):
            inventory = self._plugins[mount.kind].get(mount.type, NO_HOOKS).inventory
            if inventory.applies(mount.options) and any(objects.needs for objects in inventory.objects):
                async for name in scan(txn.view(mount.records(scope)), LEFTOVER):
                    yield _to_item(obligation_id(mount.uuid, name), scope.path + path, f"the HSM key {name}", "pending")


async def _list_enabled(txn: Transaction, queue: DeletionQueue) -> AsyncIterator[_Item]:
    for description in await describe_in_use(queue, txn):
        yield _to_item("", queue.full_path, description, "in_use")
    for deletion in await find_deletions([queue], txn):
        item_id = obligation_id(queue.mount.uuid, deletion.name)
        item = _to_item(item_id, queue.full_path, deletion.description, "pending")
        if (obligation := deletion.obligation) is not None:
            item |= {"due": rfc3339(datetime.fromtimestamp(obligation.due, UTC)), "last_error": obligation.problem}
        yield item


async def _list_kept(leases: StorageView, uuid: str) -> AsyncIterator[_Item]:
    async for ref in scan(leases, f"mount/{uuid}"):
        lease_id = await store.read_index(leases, f"mount/{uuid}/{ref}")
        entry = None if lease_id is None else await store.load(leases, lease_id)
        if entry is not None and (kept := find_kept(entry)) is not None:
            item = _to_item(ref, kept.mount_path, kept.obligation.description, "pending")
            yield item | {"due": rfc3339(entry.due), "last_error": entry.problem}


async def _list_left_in_place(txn: Transaction) -> AsyncIterator[_Item]:
    async for name in scan(txn, left_in_place.PREFIX):
        if (left := await records.find(txn, f"{left_in_place.PREFIX}/{name}", LeftInPlace)) is not None:
            mount = await namespace_path(txn, left.namespace) + left.mount
            for description in left.objects:
                yield _to_item(name, mount, description, "left_in_place")


def _to_item(item_id: str, mount: str, description: str, state: str) -> _Item:
    return {"id": item_id, "mount": mount, "object": description, "state": state, "due": "", "last_error": ""}


async def _dismiss(ctx: HandlerContext, txn: StorageView) -> Response:
    assert isinstance(txn, Transaction)
    path = f"{left_in_place.PREFIX}/{ctx.fields['id']}"
    left = await records.find(txn, path, LeftInPlace)
    if left is not None and (await namespace_path(txn, left.namespace) + left.mount).startswith(ctx.scope.path):
        txn.delete(path)
    return Response()
