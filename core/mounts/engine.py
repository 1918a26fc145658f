"""`sys/mounts` and `sys/auth`: enabling, changing, moving and disabling secret engines and auth methods. The meanings
are Vault's.

Disabling takes the mount out of the table, so that nothing of it is served from that moment on, and notes where its
records are; `background/housekeeping.py` removes them a page at a time. Moving changes the path and no record. The
tokens that came of an auth method end with it: they name it, and every use of one looks for it in the table.
"""

from __future__ import annotations

import re
from collections.abc import Mapping, Sequence
from typing import Any

import msgspec

from holdfast.core.mounts import tuning as mount_tuning
from holdfast.core.mounts.paths import split
from holdfast.core.mounts.table import AUTH_PREFIX, MOUNTS_NAME, Kind, Mount, MountConfig, MountTable, new_mount
from holdfast.core.namespaces.records import check_no_namespace
from holdfast.core.plugin import (
    Boolean,
    Engine,
    Field,
    HandlerContext,
    Object,
    Operation,
    OperationSpec,
    PathSpec,
    Response,
    StorageView,
    Text,
)
from holdfast.core.plugin.forms import Options
from holdfast.core.plugin.times import rfc3339
from holdfast.proto.errors import AlreadyExists, Conflict, FailedPrecondition, InvalidArgument, NotFound

MOUNTS_MAX = 1000
"""How many engines and auth methods may be enabled."""

RESERVED = ("sys", "auth", "audit", "cubbyhole", "identity")
"""First segments of paths that are no engine's."""

TOKEN_PATH = "auth/token/"  # noqa: S105  (a path)
"""The auth method that is always there."""

_TYPE = re.compile(r"[a-z0-9][a-z0-9_-]{0,63}")
_TUNE = "tune"
_BASE = {Kind.SECRET: "", Kind.AUTH: AUTH_PREFIX}
_TOKEN = Mount(type="token", uuid="", created="", description="token based credentials", kind=Kind.AUTH)
_WRITE: Mapping[str, Field] = {
    "type": Text("The engine or method, when one is enabled; the path when not given."),
    "description": Text("For people.", default=None),
    "options": Options("The engine's options; when tuning, those that are changed."),
    "local": Boolean("Whether each cluster that replicates has records of its own there.", default=None),
    "config": Object("Settings to enable it with.", members=mount_tuning.CONFIG),
    **mount_tuning.CONFIG,
}
_MOUNT = {"path": "The path of the mount; with /tune after it, its settings."}


class MountsEngine:
    """`sys/`. Its view is the core's own part of the tree. engines, methods: what can be enabled, by type."""

    type = "system"
    help = "The secret engines and auth methods: enabling, tuning, moving and disabling them."

    def __init__(self, engines: Mapping[str, Engine], methods: Mapping[str, Engine] | None = None) -> None:
        self._known: Mapping[Kind, Mapping[str, Engine]] = {Kind.SECRET: engines, Kind.AUTH: methods or {}}

    def paths(self) -> Sequence[PathSpec]:
        """See Engine."""
        moving = {"from": Text("Where it is.", required=True), "to": Text("Where it goes.", required=True)}
        return (
            PathSpec("mounts", {Operation.READ: OperationSpec(_list, "List the mounts.")}, "The secret engines."),
            PathSpec(
                "mounts/{path...}",
                {
                    Operation.READ: OperationSpec(_read, "Read a mount, or how it is tuned."),
                    Operation.UPDATE: OperationSpec(self._write, "Enable or tune an engine.", _WRITE),
                    Operation.DELETE: OperationSpec(_disable, "Disable an engine and destroy what it keeps."),
                },
                "A secret engine; with /tune, its settings.",
                captures=_MOUNT,
                exists=_exists,
            ),
            PathSpec("auth", {Operation.READ: OperationSpec(_list, "List the auth methods.")}, "The auth methods."),
            PathSpec(
                "auth/{path...}",
                {
                    Operation.READ: OperationSpec(_read, "Read an auth method, or how it is tuned."),
                    Operation.UPDATE: OperationSpec(self._write, "Enable or tune an auth method.", _WRITE),
                    Operation.DELETE: OperationSpec(_disable, "Disable an auth method; its tokens end."),
                },
                "An auth method; with /tune, its settings.",
                captures=_MOUNT,
                sudo=True,
                exists=_exists,
            ),
            PathSpec(
                "remount",
                {Operation.UPDATE: OperationSpec(_move, "Move a mount.", moving)},
                "Moves a mount to another path.",
                sudo=True,
            ),
            PathSpec(
                "remount/status/{migration_id}",
                {Operation.READ: OperationSpec(_moved, "Read where the mount is.")},
                "A move of a mount, which is over when it is answered.",
                captures={"migration_id": "What the move was answered with."},
            ),
        )

    async def _write(self, ctx: HandlerContext, view: StorageView) -> Response:
        path, settings = _named(ctx)
        await check_no_namespace(view, path)
        table = await _table(view)
        if path == TOKEN_PATH:
            raise InvalidArgument("the auth method token is part of the core and is not changed", field="path")
        return self._tune(ctx, view, table, path) if settings else self._enable(ctx, view, table, path)

    def _enable(self, ctx: HandlerContext, view: StorageView, table: MountTable, path: str) -> Response:
        kind = _kind_asked(ctx, path)
        _free(table, path)
        for name in mount_tuning.CONFIG:
            if ctx.data[name] is not None:
                raise InvalidArgument(f"{name} is a setting: put it into config, or tune the mount", field=name)
        if len(table.mounts) >= MOUNTS_MAX:
            raise FailedPrecondition(f"{MOUNTS_MAX} engines are enabled, the most allowed: disable one first")
        type_ = ctx.data["type"] or path.removesuffix("/").removeprefix(_BASE[kind])
        known = self._known[kind]
        if not _TYPE.fullmatch(type_) or type_ not in known:
            what = "engine" if kind is Kind.SECRET else "auth method"
            raise InvalidArgument(f"there is no such {what}; there are: {', '.join(sorted(known))}", field="type")
        mount = new_mount(
            engine=type_,
            created=rfc3339(ctx.now),
            options=self._options(kind, type_, ctx.data),
            description=ctx.data["description"] or "",
            random_bytes=ctx.random_bytes,
            kind=kind,
            local=bool(ctx.data["local"]),
        )
        mount = msgspec.structs.replace(
            mount, config=mount_tuning.tuned(MountConfig(), ctx.data["config"] or {}, kind, ctx.longest_ttl_s)
        )
        if any(mount.accessor == other.accessor for other in table.mounts.values()):
            raise Conflict("the accessor that was drawn is taken: try again")
        _store(view, table, {**table.mounts, path: mount})
        return Response()

    def _tune(self, ctx: HandlerContext, view: StorageView, table: MountTable, path: str) -> Response:
        mount = _mounted(table, path)
        if ctx.data["local"] is not None:
            raise InvalidArgument("a mount is local from its beginning or never: enable another one", field="local")
        if ctx.data["type"]:
            raise InvalidArgument("the engine of a mount cannot be changed: enable another one", field="type")
        if ctx.data["config"] is not None:
            raise InvalidArgument("config is for enabling: give the settings themselves", field="config")
        changes: dict[str, Any] = {"config": mount_tuning.tuned(mount.config, ctx.data, mount.kind, ctx.longest_ttl_s)}
        if ctx.data["description"] is not None:
            changes["description"] = ctx.data["description"]
        if ctx.data["options"] is not None:
            changes["options"] = {**mount.options, **self._options(mount.kind, mount.type, ctx.data)}
            check_change = getattr(self._known[mount.kind].get(mount.type), "check_change", None)
            if check_change is not None:
                check_change(mount.options, changes["options"])
        _store(view, table, {**table.mounts, path: msgspec.structs.replace(mount, **changes)})
        return Response()

    def _options(self, kind: Kind, type_: str, data: Mapping[str, Any]) -> dict[str, str]:
        options: dict[str, str] = data["options"] or {}
        check = getattr(self._known[kind].get(type_), "check_options", None)
        if check is not None:
            check(options)
        elif options:
            raise InvalidArgument("the engine takes no options", field="options")
        return options


async def _list(ctx: HandlerContext, view: StorageView) -> Response:
    kind = Kind.AUTH if ctx.path == "auth" else Kind.SECRET
    mounts = {
        path.removeprefix(_BASE[kind]): _shown(mount)
        for path, mount in (await _table(view)).mounts.items()
        if mount.kind is kind
    }
    if kind is Kind.SECRET:
        mounts["sys/"] = _shown(Mount(type="system", uuid="", created="", description="system endpoints"))
    else:
        mounts["token/"] = _shown(_TOKEN)
    return Response(data=dict(sorted(mounts.items())))


async def _read(ctx: HandlerContext, view: StorageView) -> Response:
    path, settings = _named(ctx)
    mount = _TOKEN if path == TOKEN_PATH else _mounted(await _table(view), path)
    if settings:
        shown = mount_tuning.in_force(mount.config, ctx.longest_ttl_s)
        return Response(data={"description": mount.description, "options": mount.options or None, **shown})
    return Response(data=_shown(mount))


async def _exists(ctx: HandlerContext, view: StorageView) -> bool:
    path, settings = _named(ctx)
    return settings or path in (await _table(view)).mounts


async def _disable(ctx: HandlerContext, view: StorageView) -> Response:
    path, settings = _named(ctx)
    if settings:
        raise InvalidArgument("what is disabled is a mount, not its settings: leave out /tune", field="path")
    if path == TOKEN_PATH:
        raise InvalidArgument("the auth method token is part of the core and cannot be disabled", field="path")
    _kind_asked(ctx, path)
    table = await _table(view)
    mounts = dict(table.mounts)
    mount = mounts.pop(path, None)
    if mount is not None:  # what is not there is disabled already, as Vault has it
        _store(view, table, mounts, (*table.dropping, mount.records(ctx.scope)))
    return Response()


async def _move(ctx: HandlerContext, view: StorageView) -> Response:
    source, target = (_path(ctx.data[name], name) for name in ("from", "to"))
    await check_no_namespace(view, target)
    table = await _table(view)
    mounts = dict(table.mounts)
    mount = mounts.pop(source, None)
    if mount is None:
        raise NotFound("nothing is enabled at the path to move from: see sys/mounts and sys/auth")
    if _kind(target) is not mount.kind:
        raise InvalidArgument(
            'a secret engine stays one, and so does an auth method, whose path begins with "auth/"', field="to"
        )
    _free(MountTable(mounts), target)
    _store(view, table, {**mounts, target: mount})
    return Response(data={"migration_id": mount.uuid})


async def _moved(ctx: HandlerContext, view: StorageView) -> Response:
    """A move is one write: whoever has its id, which is the mount's, finds it done."""
    asked = ctx.fields["migration_id"]
    for path, mount in (await _table(view)).mounts.items():
        if mount.uuid == asked:
            moved = {"source_mount": "", "target_mount": path, "status": "success"}
            return Response(data={"migration_id": asked, "migration_info": moved})
    raise NotFound("no mount was moved under this id, or it was disabled since")


def _named(ctx: HandlerContext) -> tuple[str, bool]:
    """The mount that a path names, and whether it means its settings."""
    base = _BASE[Kind.AUTH if ctx.path.startswith("auth/") else Kind.SECRET]
    given = ctx.fields["path"]
    head, _, last = given.rpartition("/")
    return (f"{base}{head}/", True) if last == _TUNE and head else (f"{base}{given}/", False)


def _kind_asked(ctx: HandlerContext, path: str) -> Kind:
    """What is to be enabled or disabled. `sys/mounts/auth/<path>/tune` tunes an auth method, as Vault's commands do it,
    and that is all: enabling and disabling one takes sudo on `sys/auth`."""
    kind = _kind(path)
    if kind is Kind.AUTH and not ctx.path.startswith(AUTH_PREFIX):
        raise InvalidArgument("auth methods are enabled and disabled at sys/auth", field="path")
    return kind


def _kind(path: str) -> Kind:
    return Kind.AUTH if path.startswith(AUTH_PREFIX) else Kind.SECRET


def _path(given: str, field: str) -> str:
    path = given.strip("/")
    try:
        split(path, Operation.READ)
    except InvalidArgument:
        raise InvalidArgument(f"{field} must be the path of a mount", field=field) from None
    return path + "/"


def _mounted(table: MountTable, path: str) -> Mount:
    mount = table.mounts.get(path)
    if mount is None:
        raise NotFound("nothing is enabled at this path: see sys/mounts and sys/auth")
    return mount


def _free(table: MountTable, path: str) -> None:
    """Raise unless an engine can be enabled at a path: mounts do not stand in one another."""
    if path == AUTH_PREFIX:
        raise InvalidArgument("the path of an auth method has a name after auth/", field="path")
    if path.startswith(TOKEN_PATH):
        raise AlreadyExists("the auth method token is always there: choose another path")
    if path.split("/")[0] in RESERVED and _kind(path) is Kind.SECRET:
        raise InvalidArgument(f"a mount's path does not begin with {', '.join(RESERVED)}", field="path")
    if path.removesuffix("/").endswith("/tune") or path in ("tune/", "auth/tune/"):
        raise InvalidArgument('a mount\'s path does not end in "tune"', field="path")
    for other in table.mounts:
        if path == other:
            raise AlreadyExists("this path is taken: disable or move what is there first, or choose another path")
        if path.startswith(other) or other.startswith(path):
            raise AlreadyExists("something is enabled above or below this path: choose a path of its own")


def _store(
    view: StorageView, table: MountTable, mounts: Mapping[str, Mount], dropping: Sequence[str] | None = None
) -> None:
    view.put(MOUNTS_NAME, MountTable(mounts, table.dropping if dropping is None else dropping).encode())


async def _table(view: StorageView) -> MountTable:
    return MountTable.decode(await view.get(MOUNTS_NAME))


def _shown(mount: Mount) -> dict[str, Any]:
    return {
        "type": mount.type,
        "uuid": mount.uuid,
        "accessor": mount.accessor if mount.uuid else "",
        "description": mount.description,
        "options": mount.options or None,
        "config": mount_tuning.shown(mount.config),
        "created_time": mount.created,
        "local": mount.local,
    }
