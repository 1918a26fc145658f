"""`sys/locked-users`: names that are locked after failed logins. The meanings are Vault's."""

from __future__ import annotations

from collections.abc import AsyncIterator, Sequence
from datetime import datetime
from typing import Any

from holdfast.core.logins.lockout import load, lock_path, lockout_prefix
from holdfast.core.mounts.router import SystemMount
from holdfast.core.plugin import HandlerContext, Operation, OperationSpec, PathSpec, Response, StorageView, Text
from holdfast.core.plugin.names import scan


def lockout_mounts() -> Sequence[SystemMount]:
    """What the core mounts beside `sys/`."""
    return [SystemMount("sys/locked-users/", LockedUsersEngine(), lockout_prefix)]


class LockedUsersEngine:
    """Its view is where locks are recorded."""

    type = "locked-users"
    help = "Names that are locked after failed logins."

    def paths(self) -> Sequence[PathSpec]:
        """See Engine."""
        of_mount = {"mount_accessor": Text("Show this auth method only.")}
        return (
            PathSpec("", {Operation.READ: OperationSpec(_list, "List the locked names.", of_mount)}, "Locked names."),
            PathSpec(
                "{mount_accessor}/unlock/{alias_identifier}",
                {Operation.UPDATE: OperationSpec(_unlock, "Unlock a name.")},
                "Unlocks a name.",
                captures={"mount_accessor": "Names the auth method.", "alias_identifier": "The name."},
            ),
        )


async def _list(ctx: HandlerContext, view: StorageView) -> Response:
    wanted = ctx.data["mount_accessor"]
    mounts: list[dict[str, Any]] = []
    total = 0
    async for folder in scan(view, "locks"):
        accessor = folder.removesuffix("/")
        if wanted and accessor != wanted:
            continue
        names = sorted([alias async for alias in _locked(view, accessor, ctx.now)])
        if names:
            mounts.append({"mount_accessor": accessor, "counts": len(names), "alias_identifiers": names})
            total += len(names)
    here = {"namespace_id": ctx.scope.id, "namespace_path": ctx.scope.path, "counts": total, "mount_accessors": mounts}
    return Response(data={"by_namespace": [here] if mounts else [], "total": total})


async def _locked(view: StorageView, accessor: str, now: datetime) -> AsyncIterator[str]:
    async for name in scan(view, f"locks/{accessor}"):
        lock = await load(view, f"locks/{accessor}/{name}")
        if lock is not None and not lock.ended(now):
            yield lock.alias


async def _unlock(ctx: HandlerContext, view: StorageView) -> Response:
    """In lower case too: methods that ignore letter case, such as userpass, lock a name in that."""
    given = ctx.fields["alias_identifier"]
    for alias in dict.fromkeys((given, given.lower())):
        path = lock_path(ctx.fields["mount_accessor"], alias)
        if await view.get(path) is not None:
            view.delete(path)
            return Response()
    return Response(warnings=("no such name of this mount is locked: see sys/locked-users for those that are",))
