"""`sys/namespaces`: create, read, patch and delete child namespaces, as in Vault and OpenBao.

Deleting removes the namespace from the table, which immediately stops its requests and writes in flight.
`background/garbage_collection.py` deletes the data under its two prefixes later.
"""

import re
from collections.abc import Callable, Container, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass
from functools import partial
from typing import Any
from uuid import UUID

import msgspec

from holdfast.core.follow_up import FollowUpFailed
from holdfast.core.leases.unmounting import Unmounter
from holdfast.core.mounts.purge_protection import PROTECTED, is_namespace_protected
from holdfast.core.mounts.router import Paths, SystemMount
from holdfast.core.mounts.scope import ROOT, Scope
from holdfast.core.mounts.table import MountTable, check_table_size, find_mount_table
from holdfast.core.namespaces import api_lock
from holdfast.core.namespaces.defaults import initialize_namespace
from holdfast.core.namespaces.records import NamespaceMetadata, metadata_path
from holdfast.core.namespaces.table import (
    DEPTH_MAX,
    NAME_BYTES_MAX,
    NAMESPACES_MAX,
    TABLE_PATH,
    Namespace,
    Namespaces,
    build_next_namespaces,
    stored_namespaces,
)
from holdfast.core.plugin import HandlerContext, Operation, OperationSpec, PathSpec, Response, StorageView
from holdfast.core.plugin.fields import Boolean, Field, Json, Text
from holdfast.core.plugin.helpers.merge_patch import MergedMap, merge_map
from holdfast.core.plugin.helpers.times import rfc3339
from holdfast.core.plugin.names import paced
from holdfast.core.plugin.presentation import CREATES_ONLY
from holdfast.proto.errors import AlreadyExists, FailedPrecondition, InvalidArgument, NotFound, Unimplemented
from holdfast.storage.bad_records import BadRecord
from holdfast.storage.transaction import Transaction

RESERVED = ("root", "sys", "auth", "audit", "cubbyhole", "identity", "api-lock")
"""Names that a namespace cannot have."""

METADATA_KEYS_MAX = 64

METADATA_BYTES_MAX = 2048
"""The maximum size of a namespace's custom metadata, keys and values together."""

_NAME = re.compile(r"[A-Za-z0-9_][A-Za-z0-9_.-]*")

_ID_ALPHABET = "0123456789ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz"

_ID_CHARS = 6


@dataclass(frozen=True, kw_only=True)
class _MetadataPatch(MergedMap):
    """A map of strings, in which null removes a key."""

    def read(self, value: Any, name: str) -> Any:
        """Return a dict whose values are strings or None."""
        metadata = super().read(value, name)
        if not all(item is None or isinstance(item, str) for item in metadata.values()):
            raise InvalidArgument(f"{name} must be a map of strings", field=name)
        return metadata

    def schema(self) -> dict[str, Any]:
        return {"type": "object", "additionalProperties": {"type": ["string", "null"]}}


_METADATA: Mapping[str, Field] = {
    "custom_metadata": _MetadataPatch("Custom metadata of the namespace, as string key-value pairs.")
}
_CREATE: Mapping[str, Field] = {
    **_METADATA,
    "seal": Json("OpenBao's seal configuration. It is rejected, because a namespace has no seal of its own."),
    "pgp_keys": Json("OpenBao's PGP keys for encrypting key shares. Rejected, because a namespace has no seal."),
}

_IMPORT: Mapping[str, Field] = {
    **_METADATA,
    "id": Text(
        "ID of the namespace, in which its tokens end.", required=True, pattern="[0-9A-Za-z]{5,32}", rule="an ID"
    ),
    "unlock_key": Text("Lock the namespace with this key. Without a key, the namespace is unlocked.", secret=True),
}

_SEAL_ACTIONS = ("seal", "unseal", "seal-status", "delete-sealed")
"""The last path segments of OpenBao's operations on sealable namespaces."""

_NO_SEAL = "a namespace has no seal of its own in Holdfast: to block its requests, use sys/namespaces/api-lock/lock"


def namespace_mounts(unmounter: Unmounter) -> Sequence[SystemMount]:
    """Return the system mounts for managing namespaces."""
    spec = OperationSpec(_import, "Import a namespace.", _IMPORT, imports=True)
    importing = Paths("import-namespace", spec.help, (PathSpec("{path...}", {Operation.UPDATE: spec}, tree=True),))
    return [
        SystemMount("sys/namespaces/", NamespacesEngine(unmounter), lambda scope: scope.shared("namespace")),
        SystemMount("sys/import/namespace/", importing, ROOT.shared("namespace")),
    ]


class NamespacesEngine:
    """Serves `sys/namespaces`. Its handlers receive the whole storage tree."""

    help = "The child namespaces of the current namespace."

    type = "namespaces"
    sole_routes = (
        "",
        "api-lock/lock",
        "api-lock/lock/{path...}",
        "api-lock/unlock",
        "api-lock/unlock/{path...}",
        "{path...}",
    )

    def __init__(self, unmounter: Unmounter) -> None:
        self._delete = partial(_delete, unmounter)

    def paths(self) -> Sequence[PathSpec]:
        listing = OperationSpec(
            _list,
            "List the child namespaces.",
            {"recursive": Boolean("Include all descendant namespaces.", default=False)},
        )
        return (
            PathSpec(
                "",
                {Operation.LIST: listing, Operation.READ: listing},
                "The child namespaces of the current namespace.",
                tree=True,
            ),
            *api_lock.paths(),
            PathSpec(
                "{path...}",
                {
                    Operation.READ: OperationSpec(_read, "Read a namespace."),
                    Operation.UPDATE: OperationSpec(_create, "Create a namespace.", _CREATE, presentation=CREATES_ONLY),
                    Operation.PATCH: OperationSpec(
                        _patch,
                        "Patch a namespace's custom metadata. null removes a key, or in place of the map all keys.",
                        _METADATA,
                    ),
                    Operation.DELETE: OperationSpec(
                        self._delete, "Delete a namespace and permanently delete all its data."
                    ),
                },
                "A child namespace.",
                captures={"path": "Path of the namespace, relative to the current one."},
                exists=_exists,
                tree=True,
            ),
        )


async def _list(ctx: HandlerContext, tree: StorageView) -> Response:
    txn = _transaction(tree)
    table = await stored_namespaces(txn)
    paths = sorted(
        path
        for path in table.by_path
        if path.startswith(ctx.scope.path)
        and path != ctx.scope.path
        and (ctx.data["recursive"] or path.count("/") == ctx.scope.path.count("/") + 1)
    )
    paths = [path async for path in paced(paths) if await _may_learn(ctx, path.removeprefix(ctx.scope.path))]
    if not paths:
        raise NotFound("this namespace has no child namespaces")
    keys = {path.removeprefix(ctx.scope.path): await _to_response(txn, table, path) async for path in paced(paths)}
    return Response(data={"keys": list(keys), "key_info": keys})


async def _may_learn(ctx: HandlerContext, path: str) -> bool:
    """Return whether the caller may read a descendant namespace, or could find it by listing each of its ancestors."""
    ancestors = [path[:end] for end, character in enumerate(path[:-1], 1) if character == "/"]
    for ancestor in ancestors:
        listing = f"/{ancestor}sys/namespaces/"
        shows = await ctx.find_list_filter(listing)
        child = path.removeprefix(ancestor).partition("/")[0] + "/"
        if not await ctx.allows(Operation.LIST, listing) or not (shows is None or await shows(child)):
            return await ctx.allows(Operation.READ, path.removesuffix("/"))
    return True


async def _read(ctx: HandlerContext, tree: StorageView) -> Response:
    txn = _transaction(tree)
    table = await stored_namespaces(txn)
    return Response(data=await _to_response(txn, table, _existing(ctx, table)))


async def _exists(ctx: HandlerContext, tree: StorageView) -> bool:
    table = await stored_namespaces(_transaction(tree))
    return f"{ctx.scope.path}{ctx.fields['path']}/" in table.by_path


async def _create(ctx: HandlerContext, tree: StorageView) -> Response:
    txn = _transaction(tree)
    table = await stored_namespaces(txn)
    path = f"{ctx.scope.path}{ctx.fields['path']}/"
    if path in table.by_path:
        raise AlreadyExists(
            "a namespace with this name already exists: choose another name, or use PATCH to change its metadata"
        )
    _reject_seal_action(ctx)
    for name in ("seal", "pgp_keys"):
        if ctx.data[name]:
            raise InvalidArgument(_NO_SEAL, field=name)
    table = await _add(ctx, txn, table, path, _new_id(table.paths_by_id, ctx.random_bytes))
    return Response(data=await _to_response(txn, table, path))


async def _import(ctx: HandlerContext, tree: StorageView) -> Response:
    """Create a namespace with the ID that it had in Vault, unless it exists, and then lock or unlock it."""
    txn = _transaction(tree)
    table, path, namespace_id = await stored_namespaces(txn), f"{ctx.fields['path']}/", ctx.data["id"]
    if path not in table.by_path and namespace_id not in table.paths_by_id:
        table = await _add(ctx, txn, table, path, namespace_id)
    if table.paths_by_id.get(namespace_id) != path:
        raise AlreadyExists("another namespace has this path or this ID")
    key = ctx.data["unlock_key"]
    await api_lock.store_lock(txn, table, path, api_lock.hash_key(key) if key else None)
    return Response()


async def _add(ctx: HandlerContext, txn: Transaction, table: Namespaces, path: str, namespace_id: str) -> Namespaces:
    """Store a new namespace, and return the table that includes it."""
    parent = await _parent_for(txn, table, path)
    if len(table.by_path) >= NAMESPACES_MAX:
        raise FailedPrecondition(f"the limit of {NAMESPACES_MAX} namespaces is reached: delete one first")
    created = Namespace(id=namespace_id, uuid=str(UUID(bytes=ctx.random_bytes(16), version=4)))
    about = NamespaceMetadata(
        created=rfc3339(ctx.now), custom_metadata=_merge_metadata({}, ctx.data["custom_metadata"] or {})
    )
    table = await build_next_namespaces(txn, {**table.by_path, path: created})
    record = table.encode()
    check_table_size(record, "the namespace table", "delete a namespace, or use shorter names")
    txn.put(TABLE_PATH, record)
    txn.put(metadata_path(path, parent), about.encode())
    initialize_namespace(txn, Scope(created.id, created.uuid, path), {}, ctx.random_bytes)
    return table


def _reject_seal_action(ctx: HandlerContext) -> None:
    """Raise Unimplemented for one of OpenBao's seal operations, whose path also looks like a missing child namespace.

    A namespace with such a name can still be created by a request that is sent to its parent.
    """
    parent, _, name = ctx.fields["path"].rpartition("/")
    if ctx.vault_api and parent and name in _SEAL_ACTIONS:
        raise Unimplemented(_NO_SEAL)


async def _parent_for(txn: Transaction, table: Namespaces, path: str) -> Scope:
    """Return the parent for a new namespace. Raises if the namespace cannot be created there."""
    *above, name = path.removesuffix("/").split("/")
    if name in RESERVED:
        raise InvalidArgument(
            f"the namespace name is reserved ({', '.join(RESERVED)}): choose another name", field="path"
        )
    if not _NAME.fullmatch(name) or len(name) > NAME_BYTES_MAX:
        raise InvalidArgument(
            f"a namespace name must be 1 to {NAME_BYTES_MAX} letters, digits, '_', '.' or '-', and must not"
            " begin with '.' or '-'",
            field="path",
        )
    if len(above) >= DEPTH_MAX:
        raise InvalidArgument(f"namespaces can be nested at most {DEPTH_MAX} deep", field="path")
    parent = table.scope("".join(f"{part}/" for part in above))
    if parent is None:
        raise NotFound("the parent namespace does not exist: create it first")
    table.check_open(parent)
    mounts = await find_mount_table(txn, parent)
    if mounts is not None and any(taken.startswith(f"{name}/") for taken in mounts.mounts):
        raise AlreadyExists("a mount's path begins with this name: choose another name, or move the mount")
    return parent


async def _patch(ctx: HandlerContext, tree: StorageView) -> Response:
    txn = _transaction(tree)
    table = await stored_namespaces(txn)
    path = _existing(ctx, table)
    record_path = metadata_path(path, _parent(table, path))
    about = NamespaceMetadata.decode(await txn.get(record_path))
    patch = ctx.data["custom_metadata"]
    changed = _merge_metadata(about.custom_metadata, {} if patch is None else patch)
    txn.put(record_path, msgspec.structs.replace(about, custom_metadata=changed).encode())
    return Response(data=await _to_response(txn, table, path))


async def _delete(unmounter: Unmounter, ctx: HandlerContext, tree: StorageView) -> Response:
    txn = _transaction(tree)
    table = await stored_namespaces(txn)
    path = f"{ctx.scope.path}{ctx.fields['path']}/"
    scope = table.scope(path)
    if scope is None:  # as in Vault, deleting a missing namespace succeeds
        _reject_seal_action(ctx)
        return await unmounter.repeat(ctx, txn, path, table.dropping)
    table.check_open(scope)
    if _has_children(table, scope):
        raise FailedPrecondition("the namespace has child namespaces: delete them first")
    if await is_namespace_protected(txn, scope):  # before any lease is revoked
        raise FailedPrecondition(PROTECTED)
    mount_table = None
    with suppress(BadRecord):  # an unreadable table must not prevent the deletion
        mount_table = await find_mount_table(txn, scope)
    return await unmounter.remove(ctx, txn, scope, path, mount_table or MountTable({}), partial(_drop, scope))


async def _drop(scope: Scope, txn: Transaction) -> str | None:
    """Remove a namespace from the table, which may have changed while its leases were revoked."""
    table = await stored_namespaces(txn)
    if table.scope(scope.path) != scope:
        return None
    if _has_children(table, scope) or table.locked(scope.path):
        raise FollowUpFailed("the namespace was locked or got a child during its deletion: only its leases are revoked")
    if await is_namespace_protected(txn, scope):
        raise FollowUpFailed(PROTECTED)
    remaining = {path: namespace for path, namespace in table.by_path.items() if path != scope.path}
    txn.put(TABLE_PATH, (await build_next_namespaces(txn, remaining, (*table.dropping, *scope.everything))).encode())
    txn.delete(metadata_path(scope.path, _parent(table, scope.path)))
    return scope.everything[0]


def _has_children(table: Namespaces, scope: Scope) -> bool:
    return any(path.startswith(scope.path) and path != scope.path for path in table.by_path)


def _existing(ctx: HandlerContext, table: Namespaces) -> str:
    """Return the full path of the namespace that a request targets. Raises NotFound."""
    path = f"{ctx.scope.path}{ctx.fields['path']}/"
    if path not in table.by_path:
        _reject_seal_action(ctx)
        raise NotFound("no such namespace: see `holdfast namespace list`")
    return path


async def _to_response(txn: Transaction, table: Namespaces, path: str) -> dict[str, Any]:
    namespace = table.by_path[path]
    about = NamespaceMetadata.decode(await txn.get(metadata_path(path, _parent(table, path))))
    return {
        "id": namespace.id,
        "uuid": namespace.uuid,
        "path": path,
        "custom_metadata": about.custom_metadata,
        "created_time": about.created,
        "locked": table.locked(path),
    }


def _parent(table: Namespaces, path: str) -> Scope:
    parent = table.scope("".join(f"{name}/" for name in path.split("/")[:-2]))
    assert parent is not None, "a namespace is deleted only after its children"
    return parent


def _merge_metadata(metadata: Mapping[str, str], changes: Mapping[str, Any]) -> dict[str, str]:
    """Apply a JSON merge patch (RFC 7396) to custom metadata."""
    changed = merge_map(metadata, changes)
    if len(changed) > METADATA_KEYS_MAX or sum(len(k.encode()) + len(v.encode()) for k, v in changed.items()) > (
        METADATA_BYTES_MAX
    ):
        raise InvalidArgument(
            f"custom_metadata must have at most {METADATA_KEYS_MAX} keys and {METADATA_BYTES_MAX} bytes in total",
            field="custom_metadata",
        )
    return changed


def _new_id(taken: Container[str], random_bytes: Callable[[int], bytes]) -> str:
    while True:
        created = "".join(_ID_ALPHABET[byte % len(_ID_ALPHABET)] for byte in random_bytes(_ID_CHARS))
        if created not in taken:
            return created


def _transaction(tree: StorageView) -> Transaction:
    assert isinstance(tree, Transaction)
    return tree
