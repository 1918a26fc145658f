"""`sys/plugins/catalog` and `sys/plugins/pins`.

The catalog shows the plug-ins in the serving node's process, which its configuration names, and the stored binary
plug-ins. Every namespace can read it, and only the root namespace can change it.
"""

from collections.abc import Sequence
from http import HTTPStatus
from typing import Any

from holdfast.core.mounts.router import Paths, SystemMount
from holdfast.core.mounts.scope import Scope
from holdfast.core.plugin import (
    Boolean,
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
from holdfast.core.plugin.internal.catalog import Plugin
from holdfast.core.plugin.presentation import Format
from holdfast.core.plugin_host import catalog
from holdfast.core.plugin_host.catalog import Entry
from holdfast.core.plugin_host.process import Settings, find_problem
from holdfast.proto.errors import FailedPrecondition, InvalidArgument, NotFound, PermissionDenied

_KIND = {"kind": "Plugin type: secret, auth, database or audit."}
_NAME = {**_KIND, "name": "Name of the plugin, as used to enable it."}
_VERSION = {"version": Text("Semantic version of the plugin, such as v1.2.3.")}
_REGISTER = {
    "command": Text("Name of the file in the plugin directory."),
    "sha256": Text("SHA-256 of the file, in hexadecimal."),
    "sha_256": Text("Another name for sha256."),
    "args": Texts(
        "Arguments of the command. Requires plugin_allow_args in the node's configuration.",
        distinct=False,
        value_format=Format.LINES,
        if_empty=IfEmpty.NOTHING,
    ),
    "env": Texts(
        "Variables as NAME=VALUE. Each name must be in plugin_allowed_env in the node's configuration.",
        value_format=Format.LINES,
        if_empty=IfEmpty.NOTHING,
    ),
    "oci_image": Text("Must be empty, because plugins do not run in containers."),
    "runtime": Text("Must be empty, because plugins do not run in containers."),
    "download": Boolean("Must be false, because nodes do not download plugins."),
    **_VERSION,
}


def catalog_mounts(
    plugins: Sequence[Plugin], devices: Sequence[str] = (), settings: Settings | None = None
) -> Sequence[SystemMount]:
    """Return the system mounts. devices: the audit device types. settings: None without a plugin directory."""
    entries = [_entry(p.kind, p.type, p.origin, p.version) for p in plugins]
    entries += [_entry("audit", type_, "", "") for type_ in devices]
    engine = CatalogEngine(entries, settings)
    return [SystemMount("sys/plugins/catalog/", engine, Scope.shared), engine.import_mount(), _pins_mount()]


class CatalogEngine:
    """Serves `sys/plugins/catalog`."""

    type = "catalog"
    help = "The plugin catalog."
    sole_routes = ("", "{kind}", "{kind}/{name}")

    def __init__(self, entries: Sequence[dict[str, Any]], settings: Settings | None = None) -> None:
        self._entries = entries
        self._settings = settings

    def paths(self) -> Sequence[PathSpec]:
        names = OperationSpec(self._names, "List the names of the plugins of one type.")
        plugin = {
            Operation.READ: OperationSpec(self._read, "Read a plugin's entry.", _VERSION),
            Operation.UPDATE: OperationSpec(self._register, "Register a binary plugin. Requires sudo.", _REGISTER),
            Operation.DELETE: OperationSpec(_deregister, "Deregister a binary plugin. Requires sudo.", _VERSION),
        }
        return (
            PathSpec("", {Operation.READ: OperationSpec(self._list_all, "List all plugins.")}, self.help, tree=True),
            PathSpec(
                "{kind}",
                {Operation.READ: names, Operation.LIST: names},
                "The plugins of one type.",
                captures=_KIND,
                tree=True,
            ),
            PathSpec("{kind}/{name}", plugin, "A plugin in the catalog.", captures=_NAME, tree=True),
        )

    def import_mount(self) -> SystemMount:
        """Return `sys/import/plugin/`, which registers an entry of Vault's catalog even if its file is missing."""
        operation = OperationSpec(self._import, "Import a catalog entry.", _REGISTER, imports=True)
        spec = PathSpec("{kind}/{name}", {Operation.UPDATE: operation}, tree=True)
        return SystemMount("sys/import/plugin/", Paths("import-plugin", "Imports the catalog.", (spec,)), "shared/core")

    async def _all(self, view: StorageView) -> list[dict[str, Any]]:
        stored = [
            _summary(registration.versions[version])
            async for _, _, registration in catalog.registrations(view)
            for version in sorted(registration.versions, key=catalog.precedence)
        ]
        return sorted([*self._entries, *stored], key=lambda entry: (entry["type"], entry["name"]))

    async def _list_all(self, ctx: HandlerContext, view: StorageView) -> Response:  # noqa: ARG002  (the contract's form)
        entries = await self._all(view)
        kinds: dict[str, Any] = {kind: _names_of(entries, kind) for kind in ("auth", "secret", "audit", "database")}
        return Response(data={**kinds, "detailed": entries})

    async def _names(self, ctx: HandlerContext, view: StorageView) -> Response:
        names = _names_of(await self._all(view), ctx.fields["kind"])
        if not names:
            raise NotFound("there are no plug-ins of this type")
        return Response(data={"keys": names})

    async def _read(self, ctx: HandlerContext, view: StorageView) -> Response:
        kind, name, version = ctx.fields["kind"], ctx.fields["name"], ctx.data["version"] or ""
        if loaded := self._loaded(kind, name):
            return Response(data=loaded)
        entry = (await catalog.registration(view, kind, name)).versions.get(catalog.canonical_version(version))
        if entry is None:
            raise NotFound("no such plug-in or version: see sys/plugins/catalog")
        if not ctx.caller.sudo:
            raise PermissionDenied("permission denied: reading a binary plug-in's entry requires the sudo capability")
        details = {"name": name, "command": entry.command, "sha256": entry.sha256, "version": entry.version}
        return Response(data={**details, "args": list(entry.args), "builtin": False})

    async def _import(self, ctx: HandlerContext, view: StorageView) -> Response:
        await self._store(ctx, view)
        return Response()

    async def _register(self, ctx: HandlerContext, view: StorageView) -> Response:
        _check_may_change(ctx)
        if problem := await ctx.compute(find_problem, self._settings, await self._store(ctx, view)):
            raise FailedPrecondition(problem)
        return Response()

    async def _store(self, ctx: HandlerContext, view: StorageView) -> Entry:
        entry = catalog.validated(_parse_entry(ctx))
        if self._loaded(entry.kind, entry.name):
            raise InvalidArgument("a plug-in in the node's process has this name: choose another one", field="name")
        await catalog.register(view, entry)
        return entry

    def _loaded(self, kind: str, name: str) -> dict[str, Any] | None:
        return next((entry for entry in self._entries if (entry["type"], entry["name"]) == (kind, name)), None)


def _parse_entry(ctx: HandlerContext) -> Entry:
    for field in ("oci_image", "runtime"):
        if ctx.data[field]:
            raise InvalidArgument("plug-ins cannot run in containers: install the binary instead", field=field)
    if ctx.data["download"]:
        raise InvalidArgument("nodes do not download plug-ins: install the binary instead", field="download")
    command, *inline = (ctx.data["command"] or "").split() or [""]
    if inline and ctx.data["args"]:
        raise InvalidArgument("must not specify args in command and args field", field="args")
    return Entry(
        kind=ctx.fields["kind"],
        name=ctx.fields["name"],
        command=command,
        sha256=ctx.data["sha256"] or ctx.data["sha_256"] or "",
        version=ctx.data["version"] or "",
        args=tuple(inline or ctx.data["args"] or ()),
        env=tuple(ctx.data["env"] or ()),
    )


def _check_may_change(ctx: HandlerContext) -> None:
    if not ctx.scope.is_root:
        raise PermissionDenied("permission denied: the catalog can be changed only in the root namespace")
    if not ctx.caller.sudo:
        raise PermissionDenied("permission denied: changing the plug-in catalog requires the sudo capability")


async def _deregister(ctx: HandlerContext, view: StorageView) -> Response:
    _check_may_change(ctx)
    await catalog.deregister(view, ctx.fields["kind"], ctx.fields["name"], ctx.data["version"] or "")
    return Response()


def _pins_mount() -> SystemMount:
    about = "The version that all mounts of a plugin run after their next reload."
    pin = {
        Operation.READ: OperationSpec(_read_pin, "Read a plugin's pinned version."),
        Operation.UPDATE: OperationSpec(_write_pin, "Pin a registered version.", _VERSION),
        Operation.DELETE: OperationSpec(_delete_pin, "Remove a pin."),
    }
    specs = (
        PathSpec("", {Operation.READ: OperationSpec(_list_pins, "List the pinned versions.")}, about, tree=True),
        PathSpec("{kind}/{name}", pin, about, captures=_NAME, tree=True),
    )
    paths = Paths("plugin-pins", about, specs, sole_routes=[spec.pattern for spec in specs])
    return SystemMount("sys/plugins/pins/", paths, "shared/core")


async def _list_pins(ctx: HandlerContext, view: StorageView) -> Response:  # noqa: ARG001
    pins = [(kind, name, stored.pinned) async for kind, name, stored in catalog.registrations(view) if stored.pinned]
    return Response(data={"pinned_versions": [_pin(*pin) for pin in sorted(pins)]})


async def _read_pin(ctx: HandlerContext, view: StorageView) -> Response:
    kind, name = ctx.fields["kind"], ctx.fields["name"]
    if not (version := (await catalog.registration(view, kind, name)).pinned):
        raise NotFound("no pinned version for this plugin")
    return Response(data=_pin(kind, name, version))


async def _write_pin(ctx: HandlerContext, view: StorageView) -> Response:
    if not ctx.data["version"]:
        raise InvalidArgument("missing plugin version: name a registered one", field="version")
    await catalog.pin(view, ctx.fields["kind"], ctx.fields["name"], ctx.data["version"])
    return Response(status=HTTPStatus.OK.value)


async def _delete_pin(ctx: HandlerContext, view: StorageView) -> Response:
    await catalog.pin(view, ctx.fields["kind"], ctx.fields["name"], "")
    return Response(status=HTTPStatus.OK.value)


def _pin(kind: str, name: str, version: str) -> dict[str, str]:
    return {"type": kind, "name": name, "version": version}


def _names_of(entries: Sequence[dict[str, Any]], kind: str) -> list[str]:
    return list(dict.fromkeys(entry["name"] for entry in entries if entry["type"] == kind))


def _summary(entry: Entry) -> dict[str, Any]:
    return {"type": entry.kind, "name": entry.name, "builtin": False, "version": entry.version, "sha256": entry.sha256}


def _entry(kind: str, name: str, origin: str, version: str) -> dict[str, Any]:
    return {"type": kind, "name": name, "builtin": not origin, "origin": origin or None, "version": version or None}
