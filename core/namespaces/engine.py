"""`sys/namespaces`: making, reading, changing and removing the namespaces in the one that is asked. The meanings are
Vault's and OpenBao's.

Removing takes the namespace out of the table, so that nothing of it is served and no write under way reaches it from
that moment on, and notes its two prefixes; `background/garbage_collection.py` removes what is below them a page at a
time.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from typing import Any
from uuid import UUID

import msgspec

from holdfast.core.mounts.router import SystemMount
from holdfast.core.mounts.scope import Scope
from holdfast.core.mounts.table import MOUNTS_NAME, MountTable
from holdfast.core.namespaces import api_lock
from holdfast.core.namespaces.defaults import begin
from holdfast.core.namespaces.records import About, about_path
from holdfast.core.namespaces.table import (
    DEPTH_MAX,
    NAME_BYTES_MAX,
    NAMESPACES_MAX,
    TABLE_PATH,
    Namespace,
    Namespaces,
    stored_namespaces,
)
from holdfast.core.plugin import HandlerContext, Operation, OperationSpec, PathSpec, Response, StorageView
from holdfast.core.plugin.fields import Boolean, Field, Object
from holdfast.core.plugin.times import rfc3339
from holdfast.proto.errors import AlreadyExists, FailedPrecondition, InvalidArgument, NotFound
from holdfast.storage.transaction import Transaction

RESERVED = ("root", "sys", "auth", "audit", "cubbyhole", "identity", "api-lock")
"""What no namespace is called."""

METADATA_KEYS_MAX = 64

METADATA_BYTES_MAX = 2048
"""How much may be noted about one namespace, names and values together."""

_NAME = re.compile(r"[A-Za-z0-9_][A-Za-z0-9_.-]*")

_ID_ALPHABET = "0123456789ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz"

_ID_CHARS = 6


@dataclass(frozen=True, kw_only=True)
class _Notes(Object):
    """Strings by name; null takes one away."""

    def read(self, value: Any, name: str) -> Any:
        """See Field: a dict of str or None."""
        notes = super().read(value, name)
        if not all(note is None or isinstance(note, str) for note in notes.values()):
            raise InvalidArgument(f"{name} must be strings by name", field=name)
        return notes

    def schema(self) -> dict[str, Any]:
        return {"type": "object", "additionalProperties": {"type": ["string", "null"]}}


_METADATA: Mapping[str, Field] = {"custom_metadata": _Notes("Strings by name, for people.")}


def namespace_mounts() -> Sequence[SystemMount]:
    """What the core mounts beside `sys/`."""
    return [SystemMount("sys/namespaces/", NamespacesEngine(), lambda scope: scope.shared("namespace"))]


class NamespacesEngine:
    """See the module. Its view is the whole tree."""

    help = "The namespaces in this one."

    type = "namespaces"

    def paths(self) -> Sequence[PathSpec]:
        """See Engine."""
        listing = OperationSpec(
            _list, "List the namespaces in this one.", {"recursive": Boolean("With those below them.", default=False)}
        )
        return (
            PathSpec("", {Operation.LIST: listing, Operation.READ: listing}, "The namespaces in this one.", tree=True),
            *api_lock.paths(),
            PathSpec(
                "{path...}",
                {
                    Operation.READ: OperationSpec(_read, "Read what is known of a namespace."),
                    Operation.UPDATE: OperationSpec(_create, "Make a namespace.", _METADATA),
                    Operation.PATCH: OperationSpec(
                        _patch, "Change what is noted about it; null takes a note away.", _METADATA
                    ),
                    Operation.DELETE: OperationSpec(_delete, "Remove a namespace and destroy all that is in it."),
                },
                "A namespace in this one.",
                captures={"path": "Its path, relative to this namespace."},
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
    if not paths:
        raise NotFound("there are no namespaces in this one")
    keys = {path.removeprefix(ctx.scope.path): await _shown(txn, table, path) for path in paths}
    return Response(data={"keys": list(keys), "key_info": keys})


async def _read(ctx: HandlerContext, tree: StorageView) -> Response:
    txn = _transaction(tree)
    table = await stored_namespaces(txn)
    return Response(data=await _shown(txn, table, _existing(ctx, table)))


async def _exists(ctx: HandlerContext, tree: StorageView) -> bool:
    table = await stored_namespaces(_transaction(tree))
    return f"{ctx.scope.path}{ctx.fields['path']}/" in table.by_path


async def _create(ctx: HandlerContext, tree: StorageView) -> Response:
    txn = _transaction(tree)
    table = await stored_namespaces(txn)
    path = f"{ctx.scope.path}{ctx.fields['path']}/"
    if path in table.by_path:
        raise AlreadyExists("there is a namespace of this name: choose another, or patch what is noted about it")
    parent = await _parent_for(txn, table, path)
    if len(table.by_path) >= NAMESPACES_MAX:
        raise FailedPrecondition(f"there are {NAMESPACES_MAX} namespaces, the most allowed: delete one first")
    made = Namespace(
        id=_new_id({namespace.id for namespace in table.by_path.values()}, ctx.random_bytes),
        uuid=str(UUID(bytes=ctx.random_bytes(16), version=4)),
    )
    about = About(created=rfc3339(ctx.now), custom_metadata=_changed({}, ctx.data["custom_metadata"] or {}))
    table = Namespaces({**table.by_path, path: made}, table.dropping)
    txn.put(TABLE_PATH, table.encode())
    txn.put(about_path(path, parent), about.encode())
    begin(txn, Scope(made.id, made.uuid, path), {}, ctx.random_bytes)
    return Response(data=await _shown(txn, table, path))


async def _parent_for(txn: Transaction, table: Namespaces, path: str) -> Scope:
    """The namespace that a new one goes into. Raises unless it can."""
    *above, name = path.removesuffix("/").split("/")
    if name in RESERVED:
        raise InvalidArgument(f"a namespace is not called {', '.join(RESERVED)}", field="path")
    if not _NAME.fullmatch(name) or len(name) > NAME_BYTES_MAX:
        raise InvalidArgument(
            f"a namespace's name is 1 to {NAME_BYTES_MAX} letters, digits and _ . - and begins with none of . -",
            field="path",
        )
    if len(above) >= DEPTH_MAX:
        raise InvalidArgument(f"namespaces stand at most {DEPTH_MAX} deep in one another", field="path")
    parent = table.scope("".join(f"{part}/" for part in above))
    if parent is None:
        raise NotFound("there is no namespace to make it in: make that first")
    table.check_open(parent)
    mounts = await txn.get(parent.shared(MOUNTS_NAME))
    if mounts is not None and any(taken.split("/")[0] == name for taken in MountTable.decode(mounts).mounts):
        raise AlreadyExists("a mount's path begins with this name: choose another, or move the mount")
    return parent


async def _patch(ctx: HandlerContext, tree: StorageView) -> Response:
    txn = _transaction(tree)
    table = await stored_namespaces(txn)
    path = _existing(ctx, table)
    place = about_path(path, _parent(table, path))
    about = About.decode(await txn.get(place))
    changed = _changed(about.custom_metadata, ctx.data["custom_metadata"] or {})
    txn.put(place, msgspec.structs.replace(about, custom_metadata=changed).encode())
    return Response(data=await _shown(txn, table, path))


async def _delete(ctx: HandlerContext, tree: StorageView) -> Response:
    txn = _transaction(tree)
    table = await stored_namespaces(txn)
    scope = table.scope(f"{ctx.scope.path}{ctx.fields['path']}/")
    if scope is None:  # what is not there is removed already, as Vault has it
        return Response()
    table.check_open(scope)
    if any(path.startswith(scope.path) and path != scope.path for path in table.by_path):
        raise FailedPrecondition("there are namespaces in this one: delete them first")
    left = {path: namespace for path, namespace in table.by_path.items() if path != scope.path}
    txn.put(TABLE_PATH, Namespaces(left, (*table.dropping, *scope.everything)).encode())
    txn.delete(about_path(scope.path, _parent(table, scope.path)))
    return Response()


def _existing(ctx: HandlerContext, table: Namespaces) -> str:
    """The path, from the root, of the namespace that a request names. Raises NotFound."""
    path = f"{ctx.scope.path}{ctx.fields['path']}/"
    if path not in table.by_path:
        raise NotFound("there is no such namespace: see `holdfast namespace list`")
    return path


async def _shown(txn: Transaction, table: Namespaces, path: str) -> dict[str, Any]:
    namespace = table.by_path[path]
    about = About.decode(await txn.get(about_path(path, _parent(table, path))))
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
    assert parent is not None, "a namespace is removed after those in it"
    return parent


def _changed(notes: Mapping[str, str], changes: Mapping[str, Any]) -> dict[str, str]:
    """Notes after a merge patch (RFC 7386)."""
    changed = {name: value for name, value in {**notes, **changes}.items() if value is not None}
    if len(changed) > METADATA_KEYS_MAX or sum(len(k.encode()) + len(v.encode()) for k, v in changed.items()) > (
        METADATA_BYTES_MAX
    ):
        raise InvalidArgument(
            f"custom_metadata must be at most {METADATA_KEYS_MAX} strings of {METADATA_BYTES_MAX} bytes together",
            field="custom_metadata",
        )
    return changed


def _new_id(taken: set[str], random_bytes: Callable[[int], bytes]) -> str:
    while True:
        made = "".join(_ID_ALPHABET[byte % len(_ID_ALPHABET)] for byte in random_bytes(_ID_CHARS))
        if made not in taken:
            return made


def _transaction(tree: StorageView) -> Transaction:
    assert isinstance(tree, Transaction)
    return tree
