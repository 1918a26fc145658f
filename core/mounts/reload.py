"""`sys/plugins/reload`: applies the stored settings of mounts, as Vault does by restarting their plug-ins.

Plug-ins run in the node and read their settings for every request, so the settings already apply. These paths check
their arguments, and warn that new code needs a restart.
"""

from __future__ import annotations

from collections.abc import Iterable
from http import HTTPStatus
from uuid import UUID

from holdfast.core.mounts.built_in import BUILT_IN
from holdfast.core.mounts.router import Paths, SystemMount
from holdfast.core.mounts.scope import Scope
from holdfast.core.mounts.table import Kind, Mount, mount_table_in
from holdfast.core.plugin import HandlerContext, Operation, OperationSpec, PathSpec, Response, StorageView, Text, Texts
from holdfast.proto.errors import InvalidArgument

_HELP = "Confirms that the stored settings of mounts apply. To load new plug-in code, restart the nodes."
_SCOPE = {"scope": Text('"global" for all nodes. The result is the same.', choices=("global",))}
_BACKEND = {
    "plugin": Text("Type of the mounts to reload."),
    "mounts": Texts("Paths of the mounts to reload."),
    **_SCOPE,
}
_CAPTURES = {"kind": "Plug-in type: secret, auth, database or unknown.", "name": "Name of the plug-in."}
_RESTART = "settings apply without a reload, and plug-in code is loaded only at startup: restart the nodes to update it"


def reload_mount() -> SystemMount:
    """Return the system mount, which every namespace has."""
    by_mounts = OperationSpec(_reload_mounts, "Reload mounts by path or type.", _BACKEND)
    by_name = OperationSpec(_reload_plugin, "Reload the mounts of a plug-in.", _SCOPE)
    specs = (
        PathSpec("backend", {Operation.UPDATE: by_mounts}, _HELP),
        PathSpec("{kind}/{name}", {Operation.UPDATE: by_name}, _HELP, captures=_CAPTURES),
    )
    paths = Paths("plugin-reload", _HELP, specs, sole_routes=[spec.pattern for spec in specs])
    return SystemMount("sys/plugins/reload/", paths, Scope.shared)


async def _reload_mounts(ctx: HandlerContext, view: StorageView) -> Response:
    plugin, paths = ctx.data["plugin"], ctx.data["mounts"]
    if plugin and paths:
        raise InvalidArgument("plugin and mounts cannot be set at the same time", field="mounts")
    if not (plugin or paths):
        raise InvalidArgument("plugin or mounts must be provided", field="plugin")
    mounts = (await mount_table_in(view)).mounts
    if any(f"{path.strip('/')}/" not in mounts.keys() | BUILT_IN for path in paths):
        raise InvalidArgument("cannot fetch mount entry: see sys/mounts and sys/auth for the paths", field="mounts")
    return _respond(ctx, is_mounted=bool(paths) or _has_type(mounts.values(), plugin))


async def _reload_plugin(ctx: HandlerContext, view: StorageView) -> Response:
    kind, name = ctx.fields["kind"], ctx.fields["name"]
    if kind not in (*Kind, "database", "unknown"):
        raise InvalidArgument("the plug-in type must be secret, auth, database or unknown", field="type")
    mounts = (await mount_table_in(view)).mounts.values()
    if kind == "database":  # its plug-ins belong to the database engine
        return _respond(ctx, is_mounted=_has_type(mounts, kind))
    return _respond(ctx, is_mounted=_has_type((mount for mount in mounts if kind in (mount.kind, "unknown")), name))


def _has_type(mounts: Iterable[Mount], name: str) -> bool:
    return any(name in (mount.type, mount.alias) for mount in mounts)


def _respond(ctx: HandlerContext, *, is_mounted: bool) -> Response:
    return Response(
        data={"reload_id": str(UUID(bytes=ctx.random_bytes(16), version=4))},
        warnings=(_RESTART if is_mounted else "no plugins were reloaded",),
        status=HTTPStatus.ACCEPTED.value if ctx.data["scope"] else 0,
    )
