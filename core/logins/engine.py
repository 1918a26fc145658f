"""`sys/locked-users`: list and unlock users who are locked out after failed logins, as in Vault."""

from collections.abc import AsyncIterator, Sequence
from datetime import datetime
from typing import Any

from holdfast.core.logins.lockout import load, lock_path, lockout_prefix, record
from holdfast.core.mounts.router import SystemMount
from holdfast.core.mounts.table import LockoutConfig
from holdfast.core.plugin import (
    Duration,
    HandlerContext,
    Operation,
    OperationSpec,
    PathSpec,
    Response,
    StorageView,
    Text,
)
from holdfast.core.plugin.forms import Objects
from holdfast.core.plugin.helpers.imported import UnixTime
from holdfast.core.plugin.names import scan
from holdfast.core.plugin.presentation import AUTH_ACCESSOR

_IMPORT = {
    "users": Objects(
        "Users to lock out.",
        members={
            "mount_accessor": Text(
                "Accessor of the auth method.",
                required=True,
                pattern=r"[\w.-]+",
                rule="an accessor",
                refers_to=AUTH_ACCESSOR,
            ),
            "name": Text("Name under which the auth method counts failures.", required=True),
            "locked": UnixTime("When the lockout began.", required=True),
            "duration": Duration("Duration of the lockout.", required=True),
        },
    )
}


def lockout_mounts() -> Sequence[SystemMount]:
    """Return the system mounts for listing and unlocking locked-out users."""
    return [SystemMount("sys/locked-users/", LockedUsersEngine(), lockout_prefix)]


class LockedUsersEngine:
    """Serves `sys/locked-users`. Its view is the lockout store."""

    type = "locked-users"
    help = "Users who are locked out after too many failed logins."
    sole_routes = ("", "{mount_accessor}/unlock/{alias_identifier...}")

    def paths(self) -> Sequence[PathSpec]:
        of_mount = {
            "mount_accessor": Text(
                "List only the users of the auth method with this mount accessor.", refers_to=AUTH_ACCESSOR
            )
        }
        return (
            PathSpec(
                "", {Operation.READ: OperationSpec(_list, "List the locked users.", of_mount)}, "The locked users."
            ),
            PathSpec(
                "import",
                {Operation.UPDATE: OperationSpec(_import, "Import user lockouts.", _IMPORT, imports=True)},
                "Imports the user lockouts of a Vault snapshot.",
            ),
            PathSpec(
                "{mount_accessor}/unlock/{alias_identifier...}",
                {Operation.UPDATE: OperationSpec(_unlock, "Unlock a user.")},
                "Unlocks a locked user.",
                captures={
                    "mount_accessor": "Mount accessor of the auth method.",
                    "alias_identifier": "Name of the locked user, or the role ID for AppRole.",
                },
            ),
        )


async def _list(ctx: HandlerContext, view: StorageView) -> Response:
    accessor_filter = ctx.data["mount_accessor"]
    mounts: list[dict[str, Any]] = []
    total = 0
    async for folder in scan(view, "locks"):
        accessor = folder.removesuffix("/")
        if accessor_filter and accessor != accessor_filter:
            continue
        names = sorted([alias async for alias in _locked(view, accessor, ctx.now)])
        if names:
            mounts.append({"mount_accessor": accessor, "counts": len(names), "alias_identifiers": names})
            total += len(names)
    summary = {
        "namespace_id": ctx.scope.id,
        "namespace_path": ctx.scope.path,
        "counts": total,
        "mount_accessors": mounts,
    }
    return Response(data={"by_namespace": [summary] if mounts else [], "total": total})


async def _locked(view: StorageView, accessor: str, now: datetime) -> AsyncIterator[str]:
    async for name in scan(view, f"locks/{accessor}"):
        lock = await load(view, f"locks/{accessor}/{name}")
        if lock is not None and not lock.ended(now):
            yield lock.alias


async def _import(ctx: HandlerContext, view: StorageView) -> Response:
    for user in ctx.data["users"]:
        config = LockoutConfig(duration_s=user["duration"])
        record(view, user["mount_accessor"], user["name"], user["locked"], config)
    return Response()


async def _unlock(ctx: HandlerContext, view: StorageView) -> Response:
    """Unlock the name as given or else in lowercase, which case-insensitive methods such as userpass use."""
    name = ctx.fields["alias_identifier"]
    for alias in dict.fromkeys((name, name.lower())):
        path = lock_path(ctx.fields["mount_accessor"], alias)
        if await view.get(path) is not None:
            view.delete(path)
            return Response()
    return Response(warnings=("no such user is locked on this mount: see sys/locked-users",))
