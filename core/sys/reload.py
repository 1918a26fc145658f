"""`sys/plugins/reload`: restarts the processes of binary plug-ins.

A reload is a stored record, which the leader checks before it uses a process. Other plug-ins run in the node and read
their settings for every request, so a reload of those only warns that new code needs a restart.
"""

from collections.abc import Iterable, Mapping, Sequence
from functools import partial
from http import HTTPStatus
from uuid import UUID

from holdfast.core.binary.starting import start_reloaded
from holdfast.core.mounts.built_in import BUILT_IN
from holdfast.core.mounts.router import Paths, SystemMount
from holdfast.core.mounts.scope import Scope
from holdfast.core.mounts.table import Kind, Mount, mount_table
from holdfast.core.plugin import (
    HandlerContext,
    IfEmpty,
    Operation,
    OperationSpec,
    PathSpec,
    Response,
    StorageView,
    Text,
    Texts,
)
from holdfast.core.plugin.internal.error_kinds import MISSING_PREREQUISITE
from holdfast.core.plugin_host import catalog
from holdfast.proto.errors import InvalidArgument
from holdfast.storage.transaction import Transaction

_HELP = "Restarts binary plugins from the catalog. To load new Python plugin code, restart the nodes."
_SCOPE = {"scope": Text('"global" also reloads on performance secondaries.', choices=("global",))}
_BACKEND = {
    "plugin": Text("Type of the mounts to reload."),
    "mounts": Texts("Paths of the mounts to reload.", if_empty=IfEmpty.NOTHING),
    **_SCOPE,
}
_CAPTURES = {"kind": "Plugin type: secret, auth, database or unknown.", "name": "Name of the plugin."}
_RESTART = "settings apply without a reload, and plug-in code is loaded only at startup: restart the nodes to update it"


def reload_mount(binary: object = None) -> SystemMount:
    """Return the system mount, which every namespace has. binary: the `BinaryEngine`, if there is one."""
    by_mounts = OperationSpec(partial(_reload_mounts, binary), "Reload mounts by path or type.", _BACKEND)
    by_name = OperationSpec(partial(_reload_plugin, binary), "Reload the mounts of a plugin.", _SCOPE)
    specs = (
        PathSpec("backend", {Operation.UPDATE: by_mounts}, _HELP, tree=True),
        PathSpec("{kind}/{name}", {Operation.UPDATE: by_name}, _HELP, captures=_CAPTURES, tree=True),
    )
    paths = Paths("plugin-reload", _HELP, specs, sole_routes=[spec.pattern for spec in specs])
    return SystemMount("sys/plugins/reload/", paths, Scope.shared)


async def _reload_mounts(binary: object, ctx: HandlerContext, view: StorageView) -> Response:
    plugin, paths = ctx.data["plugin"], ctx.data["mounts"]
    if plugin and paths:
        raise InvalidArgument("plugin and mounts cannot be set at the same time", field="mounts")
    if not (plugin or paths):
        raise InvalidArgument("plugin or mounts must be provided", field="plugin")
    mounts = await _mounts(ctx, view)
    paths = [f"{path.strip('/')}/" for path in paths or ()]
    if any(path not in mounts.keys() | BUILT_IN for path in paths):
        raise InvalidArgument(
            "cannot fetch mount entry: see sys/mounts and sys/auth for the paths",
            field="mounts",
            details=MISSING_PREREQUISITE,
        )
    if plugin:
        return await _reload_by_name(binary, ctx, view, "unknown", plugin)
    targets = await _binary_uuids(view, (mounts[path] for path in paths if path in mounts))
    return await _respond(binary, ctx, view, targets)


async def _reload_plugin(binary: object, ctx: HandlerContext, view: StorageView) -> Response:
    if ctx.fields["kind"] not in (*Kind, "database", "unknown"):
        raise InvalidArgument("the plug-in type must be secret, auth, database or unknown", field="kind")
    return await _reload_by_name(binary, ctx, view, ctx.fields["kind"], ctx.fields["name"])


async def _reload_by_name(binary: object, ctx: HandlerContext, view: StorageView, kind: str, name: str) -> Response:
    """Reload a plug-in: from the root namespace in all namespaces, and otherwise in the request's own."""
    mounts = (await _mounts(ctx, view)).values()
    selected = [mount for mount in mounts if _is_of(mount, kind, name)]
    kinds = [one for one in catalog.KINDS if kind in (one, "unknown")]
    registered = [one for one in kinds if (await catalog.registration(view, one, name)).versions]
    if ctx.scope.is_root:
        targets = [f"{one}/{name}" for one in registered]
    else:
        targets = await _binary_uuids(view, selected) if registered else []
    return await _respond(binary, ctx, view, targets, is_mounted=bool(selected))


async def _mounts(ctx: HandlerContext, view: StorageView) -> Mapping[str, Mount]:
    assert isinstance(view, Transaction)
    return (await mount_table(view, ctx.scope)).mounts


def _is_of(mount: Mount, kind: str, name: str) -> bool:
    if kind == "database":  # its plug-ins belong to the database engine
        return mount.type == kind
    return kind in (mount.kind, "unknown") and name in (mount.type, mount.alias, mount.type_name)


async def _binary_uuids(view: StorageView, mounts: Iterable[Mount]) -> list[str]:
    """Return the UUIDs of the mounts that can have plug-in processes."""
    has_drivers = bool(await view.list(f"{catalog.PREFIX}/database", limit=1))
    return [mount.uuid for mount in mounts if mount.plugin or (has_drivers and mount.type == "database")]


async def _respond(
    binary: object, ctx: HandlerContext, view: StorageView, targets: Sequence[str], *, is_mounted: bool = True
) -> Response:
    reload_id = str(UUID(bytes=ctx.random_bytes(16), version=4))
    if targets:
        await catalog.request_reload(view, targets, reload_id, everywhere=bool(ctx.data["scope"]))
    return Response(
        data={"reload_id": reload_id},
        warnings=() if targets else (_RESTART if is_mounted else "no plugins were reloaded",),
        follow_up=partial(start_reloaded, binary, targets) if binary and targets else None,
        status=HTTPStatus.ACCEPTED.value if ctx.data["scope"] else 0,
    )
