"""The plugin mounts of a Vault snapshot: their records at `sys/import/plugin-storage`, and their first start."""

import hashlib
from collections.abc import Sequence
from contextlib import aclosing
from typing import Any

from holdfast.core.binary.starting import start_each
from holdfast.core.binary.storage import key_of, record_path
from holdfast.core.mounts.router import Paths, SystemMount
from holdfast.core.mounts.scope import Scope
from holdfast.core.mounts.table import mount_table
from holdfast.core.plugin import HandlerContext, Operation, OperationSpec, PathSpec, Response, StorageView, Text
from holdfast.core.plugin.fields import Base64
from holdfast.core.plugin.forms import Objects
from holdfast.core.plugin.walking import scan_tree
from holdfast.proto.errors import NotFound
from holdfast.storage.keys import KEY_BYTES_MAX
from holdfast.storage.transaction import Transaction

_PAGE_RECORDS_MAX = 200
_BYTES_MAX = 4 * 1024 * 1024

_RECORD = {
    "key": Text("The plug-in's storage key.", required=True, bytes_max=KEY_BYTES_MAX),
    "value": Base64("The stored bytes.", secret=True, bytes_max=_BYTES_MAX),
}


def storage_import_mount() -> SystemMount:
    """Return the system mount, which every namespace has."""
    records = {"records": Objects("The records to store.", members=_RECORD, secret=True)}
    after = {"after": Text("The cursor from the previous page.", bytes_max=KEY_BYTES_MAX)}
    operations = {
        Operation.UPDATE: OperationSpec(_store, "Import a plug-in's records.", records, imports=True),
        Operation.READ: OperationSpec(_read_digests, "Read the digests of a plug-in's records.", after, imports=True),
    }
    spec = PathSpec("{mount...}", operations, tree=True)
    paths = Paths("import-plugin-storage", "Imports the storage of binary plug-ins.", (spec,))
    return SystemMount("sys/import/plugin-storage/", paths, Scope.shared)


async def start_plugins(engine: Any, _commit: object) -> Sequence[str]:
    """Start the plugins of a `BinaryEngine` at the activation, and return a warning for each that is not running.

    Only a running plugin tells which of its paths need no token, so logins would fail until its periodic work begins.
    """
    locations = await engine.backends.locations()
    return await start_each(engine, locations.values(), "repeat the command to wait for it")


async def _store(ctx: HandlerContext, tree: StorageView) -> Response:
    view = await _mount_view(ctx, tree)
    for record in ctx.data["records"]:
        view.put(record_path(record["key"]), record["value"] or b"")
    return Response()


async def _read_digests(ctx: HandlerContext, tree: StorageView) -> Response:
    view, records, size = await _mount_view(ctx, tree), [], 0
    async with aclosing(scan_tree(view, "data", ctx.data["after"])) as paths:
        async for path in paths:
            value = await view.get(f"data/{path}") or b""
            records.append({"key": "/".join(map(key_of, path.split("/"))), "sha256": hashlib.sha256(value).hexdigest()})
            size += len(value)
            if len(records) == _PAGE_RECORDS_MAX or size > _BYTES_MAX:
                return Response(data={"records": records, "after": path})
    return Response(data={"records": records, "after": ""})


async def _mount_view(ctx: HandlerContext, tree: StorageView) -> StorageView:
    assert isinstance(tree, Transaction)
    mount = (await mount_table(tree, ctx.scope)).mounts.get(f"{ctx.fields['mount']}/")
    if mount is None or mount.plugin is None:
        raise NotFound("no binary plug-in is mounted at this path: see sys/mounts and sys/auth")
    return tree.view(mount.records(ctx.scope))
