"""`sys/namespaces/api-lock`: a locked namespace and its descendants reject every request except unlocking.

Locking returns an unlock key once and stores only its hash. A root token can unlock without the key.
"""

import hashlib
import hmac
from collections.abc import Sequence

import msgspec

from holdfast.common.random_text import random_text
from holdfast.core.namespaces.table import TABLE_PATH, Namespaces, build_next_namespaces, stored_namespaces
from holdfast.core.plugin import HandlerContext, Operation, OperationSpec, PathSpec, Response, StorageView
from holdfast.core.plugin.fields import Text
from holdfast.core.tokens import ROOT_POLICY
from holdfast.proto.errors import FailedPrecondition, InvalidArgument, NotFound, PermissionDenied
from holdfast.storage.transaction import Transaction

KEY_CHARS = 32


def paths() -> Sequence[PathSpec]:
    """Return the lock paths, which must precede `{path...}` of `sys/namespaces`."""
    key = {"unlock_key": Text("Unlock key returned when the namespace was locked.", secret=True)}
    locking = OperationSpec(_lock, "Lock a namespace and return its unlock key.")
    unlocking = OperationSpec(_unlock, "Unlock a namespace.", key)
    captures = {"path": "Path of the namespace, relative to the current one. Defaults to the current namespace."}
    return tuple(
        PathSpec(f"api-lock/{name}{rest}", {Operation.UPDATE: operation}, operation.help, captures=captured, tree=True)
        for name, operation in (("lock", locking), ("unlock", unlocking))
        for rest, captured in (("", {}), ("/{path...}", captures))
    )


def unlocks(path: str) -> bool:
    """Return whether a namespace-relative path is an unlock path, which a locked namespace still serves."""
    return path == _UNLOCK or path.startswith(_UNLOCK + "/")


_UNLOCK = "sys/namespaces/api-lock/unlock"


async def _lock(ctx: HandlerContext, tree: StorageView) -> Response:
    txn, table, path = await _target(ctx, tree)
    if table.by_path[path].lock is not None:
        raise FailedPrecondition("the namespace is already locked: unlock it with its unlock key or with a root token")
    key = random_text(KEY_CHARS, ctx.random_bytes)
    await store_lock(txn, table, path, hash_key(key))
    return Response(data={"unlock_key": key})


async def _unlock(ctx: HandlerContext, tree: StorageView) -> Response:
    txn, table, path = await _target(ctx, tree)
    lock = table.by_path[path].lock
    if lock is None:
        raise FailedPrecondition("the namespace is not locked")
    key = ctx.data["unlock_key"]
    root = ctx.caller.scope.is_root and ROOT_POLICY in ctx.caller.policies
    if not key and not root:
        raise InvalidArgument(
            "provide the unlock_key that was returned when the namespace was locked, or use a root token",
            field="unlock_key",
        )
    if key and not hmac.compare_digest(hash_key(key), lock):
        raise PermissionDenied("unlock_key is not the key that unlocks this namespace")
    await store_lock(txn, table, path, None)
    return Response()


async def _target(ctx: HandlerContext, tree: StorageView) -> tuple[Transaction, Namespaces, str]:
    assert isinstance(tree, Transaction)
    table = await stored_namespaces(tree)
    below = ctx.fields.get("path", "")
    path = f"{ctx.scope.path}{below}/" if below else ctx.scope.path
    if not path:
        raise InvalidArgument("the root namespace cannot be locked: specify another namespace", field="path")
    if path not in table.by_path:
        raise NotFound("no such namespace: see `holdfast namespace list`")
    return tree, table, path


def hash_key(key: str) -> bytes:
    """Return the stored form of an unlock key."""
    return hashlib.sha256(key.encode(errors="surrogatepass")).digest()


async def store_lock(txn: Transaction, table: Namespaces, path: str, lock: bytes | None) -> None:
    """Lock a namespace with the hash of a key, or unlock it with None."""
    changed = msgspec.structs.replace(table.by_path[path], lock=lock)
    txn.put(TABLE_PATH, (await build_next_namespaces(txn, {**table.by_path, path: changed})).encode())
