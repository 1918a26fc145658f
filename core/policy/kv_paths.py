"""Resolves a path that a user typed against a mount table. `common/kv_paths.py` defines KV's two spellings."""

from collections.abc import Iterable, Iterator

from holdfast.common.kv_paths import SECRET_ROUTES, VAULT_ROUTES, KvPath
from holdfast.core.mounts.scope import Scope
from holdfast.core.mounts.table import Mount, MountTable, find_mount_table
from holdfast.core.namespaces.table import stored_namespaces
from holdfast.proto.errors import NotFound
from holdfast.storage.transaction import Transaction

_SYSTEM_PREFIXES = ("auth/", "cubbyhole/", "identity/", "sys/")

_GUESSED_DEPTH_MAX = 4
"""The maximum number of segments in the path of a disabled mount."""

SECRETS_FOLDER = "meta"
"""The storage folder of a KV mount, of either version, that has a record at the name of each secret."""

NOT_KV_PREFIXES = ("auth/", "cubbyhole/", "identity/", "sys/")
"""No KV mount or namespace can be at these paths."""


def find_kv_path(table: MountTable, path: str) -> KvPath | None:
    """Split a path at its mount. Return None unless that is a KV version 2 mount."""
    try:
        mount_path, mount, below = table.lookup(path.split("/"))
    except NotFound:
        return None
    return KvPath(mount_path, "/".join(below)) if is_versioned_kv(mount) else None


def is_versioned_kv(mount: Mount | None) -> bool:
    """Return whether a mount is KV version 2. None stands for a system mount."""
    return mount is not None and mount.type == "kv" and mount.options.get("version") != "1"


async def locate_kv_path(txn: Transaction, scope: Scope, path: str) -> KvPath | None:
    """Like `find_kv_path`, for a path that may begin with child namespaces. They become part of the mount."""
    target = (await stored_namespaces(txn)).locate(scope.path, path)
    table = await find_mount_table(txn, target.scope)
    found = None if table is None else find_kv_path(table, target.path)
    return found and KvPath(path.removesuffix(target.path) + found.mount, found.relative)


async def resolve_api_path(txn: Transaction, scope: Scope, path: str, operation: str) -> tuple[str, list[str]]:
    """Return the API path that a typed path stands for, and notes that explain a translation or an ambiguity."""
    found = await locate_kv_path(txn, scope, path)
    if found is None or not (found.relative or operation == "list"):
        return path, []
    if not found.is_api_path:
        api_path = found.api_path(operation)
        reason = f"the mount {found.mount} is KV version 2"
        return api_path, [f"{reason}, so the API path that a request and a policy must name is {api_path}"]
    if found.relative.partition("/")[0] in VAULT_ROUTES:
        return path, []
    return path, [f"this is an API path of the KV engine: for a secret of that name, enter {found.with_route('data')}"]


def audited_paths(tables: Iterable[MountTable], path: str) -> tuple[str, ...]:
    """Return the API paths of every secret whose short path may be this one. The path may end in "*".

    tables: those of the searched namespaces. If none serves the path, its mount may have been disabled since.
    """
    if path.startswith(_SYSTEM_PREFIXES):
        return ()
    serving = [table for table in tables if path.startswith(tuple(table.mounts))]
    found = {kv_path for table in serving if (kv_path := find_kv_path(table, path))}
    candidates = sorted(found if serving else _guess_mounts(path))
    named = (candidate for candidate in candidates if candidate.relative not in ("", "*"))
    return tuple(candidate.with_route(route) for candidate in named for route in SECRET_ROUTES)


def _guess_mounts(path: str) -> Iterator[KvPath]:
    segments = path.split("/")
    for depth in range(1, min(len(segments), _GUESSED_DEPTH_MAX + 1)):
        yield KvPath("/".join(segments[:depth]) + "/", "/".join(segments[depth:]))
        if segments[depth] in VAULT_ROUTES:
            return
