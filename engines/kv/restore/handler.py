"""`sys/kv/restore`: point-in-time restore of a secret, a folder or a mount. `restore/secret.py` handles each secret."""

from collections.abc import AsyncGenerator, Mapping
from contextlib import closing
from datetime import timedelta
from typing import Any

from msgspec.structs import replace

from holdfast.common.times import InvalidTime, parse_time
from holdfast.core.mounts import tuning
from holdfast.core.plugin import Boolean, Field, HandlerContext, Integer, Object, Operation, Response, StorageView, Text
from holdfast.core.plugin.helpers.moments import Moment, read_moment
from holdfast.core.plugin.helpers.times import rfc3339
from holdfast.core.plugin.internal.delegation import Delegate
from holdfast.engines.kv.bulk import (
    PAGE,
    SECRETS_MAX,
    KvMount,
    NotReady,
    Page,
    Result,
    authorize,
    find_mount,
    lookup_kv_mount,
    parse_path,
    unlistable_folder,
    walk_as_caller,
)
from holdfast.engines.kv.confinement import CheckReplication
from holdfast.engines.kv.listing.folder_walk import Cursor
from holdfast.engines.kv.records import read_settings
from holdfast.engines.kv.restore.secret import SecretRestore, failed_result
from holdfast.engines.kv.restore.snapshots import Snapshots, reading_snapshot
from holdfast.engines.kv.restore.sources import AUTO, NONE, SOURCES, Source, Sources
from holdfast.proto.errors import InvalidArgument, NotFound, PermissionDenied

_CLOCK_SKEW = timedelta(minutes=1)

RESTORE: Mapping[str, Field] = {
    "path": Text(
        'The path of a secret, including its mount, or of a folder or mount if it ends in "/".', required=True
    ),
    "at": Moment("The time to restore: a time with a zone, or a duration before now.", required=True),
    "cas": Object(
        "Check-and-set: restore only these secrets, each only if it is at this version. The keys and values are `path`"
        " and `current_version` from a preview.",
        values=Integer("The current version of the secret, or 0 if the secret does not exist."),
        count_max=SECRETS_MAX,
    ),
    "prune": Boolean("Confirm that a new version may push an old one beyond max_versions.", default=False),
    "keep_newer": Boolean("Do not soft-delete the secrets that had no value at that time.", default=False),
    "snapshot": Text(
        'The snapshot to use where history is gone: "auto" for the scheduled snapshots around that time, "none", the'
        " name of a scheduled snapshot, or the id of an uploaded one. Snapshots need sudo on this path.",
        default=AUTO,
    ),
    "recover_destroyed": Boolean(
        "Also recover destroyed and purged values from a snapshot. Requires a root token.", default=False
    ),
    **PAGE,
}

_WITHOUT_SUDO = (
    "only version history is used, so secrets whose metadata was deleted are not found: snapshots need sudo on"
    " sys/kv/restore"
)
_WITHOUT_SNAPSHOT = "no snapshot in use has this mount, so secrets whose metadata was deleted are not found"


class RestoreHandler:
    """The handler of `sys/kv/restore`."""

    def __init__(self, snapshots: Snapshots, check_replication: CheckReplication) -> None:
        self._snapshots = snapshots
        self._check_replication = check_replication

    async def __call__(self, ctx: HandlerContext, view: StorageView) -> Response:  # noqa: ARG002  (a handler)
        """Restore one page of secrets."""
        delegate = ctx.delegate
        assert delegate is not None, "the operation declares `delegates`"
        path, choice = parse_path(ctx, "path"), _choose_snapshot(ctx)
        ctx = _with_fixed_time(ctx)
        if ctx.data["at"] > ctx.now + _CLOCK_SKEW:
            raise InvalidArgument("at is in the future: check the time zone", field="at")
        today = await delegate.mounts()
        sources = Sources(
            self._snapshots, choice, self._check_replication, at=ctx.data["at"], scope=ctx.scope, path=path, today=today
        )
        with closing(sources), delegate.attempt() as discard:
            response = await _Restore(ctx, delegate, sources, path).page()
            if ctx.data["preview"]:
                discard()
        return response


def _with_fixed_time(ctx: HandlerContext) -> HandlerContext:
    """Return the context with `at` parsed, and with the time of the first page removed from `after`.

    `next` carries that time, because a relative `at` would name a later one on each page.
    """
    at, after = read_moment(ctx.data, "at", ctx.now), ctx.data["after"]
    if after:
        first, _, after = after.partition(" ")
        try:
            at = parse_time(first, ctx.now)
        except InvalidTime:
            raise InvalidArgument("after must be the value of next in the previous response", field="after") from None
    return replace(ctx, data={**ctx.data, "at": at, "after": after})


def _choose_snapshot(ctx: HandlerContext) -> str:
    """Return the request's choice of snapshot, or NONE if it left the choice open and lacks sudo."""
    choice = ctx.data["snapshot"] or AUTO
    if ctx.data["recover_destroyed"] and "root" not in ctx.caller.policies:
        raise PermissionDenied("permission denied: recover_destroyed requires a root token")
    if choice not in (AUTO, NONE) and not ctx.caller.sudo:
        raise PermissionDenied(
            "permission denied: restoring from a snapshot requires update and sudo on sys/kv/restore"
        )
    return choice if ctx.caller.sudo else NONE


class _Restore:
    """One restore request.

    A folder is walked once in the mount and once in each snapshot, for the secrets that no earlier walk has found.
    """

    def __init__(self, ctx: HandlerContext, delegate: Delegate, sources: Sources, path: str) -> None:
        self._ctx = ctx
        self._delegate = delegate
        self._sources = sources
        self._path = path
        self._warnings: list[str] = []

    async def page(self) -> Response:
        """Process one page, and return the response."""
        ctx = self._ctx
        start = Cursor.parse(ctx.data["after"], 1 + SOURCES)
        page, enables_mount = Page(self._delegate, start, ctx.data["limit"]), False
        try:
            if (mount := await find_mount(ctx, self._delegate, self._path)) is None:
                mount, enables_mount = await self._enable_mount(), True
        except NotReady:
            page.waiting = True
        else:
            await self._fill(page, mount, start)
        data = {
            "at": rfc3339(ctx.data["at"]),
            "preview": ctx.data["preview"],
            "results": page.results,
            "enables_mount": enables_mount,
            "loading": page.waiting,
            "next": page.next and f"{rfc3339(ctx.data['at'])} {page.next}",
        }
        return Response(data=data, warnings=tuple(self._warnings))

    async def _fill(self, page: Page, mount: KvMount, start: Cursor) -> None:
        name = self._path[len(mount.path) :]
        is_folder = not name or name.endswith("/")
        if self._ctx.data["cas"] is None and is_folder:
            await authorize(self._delegate, Operation.LIST, mount, "metadata", name)
            folder, positions = name, self._walk(mount, name, start)
        else:
            folder, positions = "", _following(self._selected_names(mount, name, is_folder=is_folder), start)

        async def process(position: Cursor) -> Result | None:
            if position.stage and await self._was_found(mount, folder + position.name, position.stage):
                return None
            if position.name.endswith("/"):
                raise unlistable_folder()
            return await SecretRestore(self._ctx, self._delegate, mount, self._sources, folder + position.name).run()

        await page.fill(
            positions, process, lambda position, error: failed_result(mount.path + folder + position.name, error)
        )

    def _selected_names(self, mount: KvMount, name: str, *, is_folder: bool) -> list[str]:
        """Return the secrets in `cas` or, without that parameter, the one in `path`."""
        if self._ctx.data["cas"] is None:
            return [name]
        paths = self._ctx.data["cas"]
        if not all(
            (path.startswith(mount.path + name) and not path.endswith("/") if is_folder else path == mount.path + name)
            for path in paths
        ):
            raise InvalidArgument("cas must name only secrets that are within path", field="cas")
        return sorted(path.removeprefix(mount.path) for path in paths)

    async def _walk(self, mount: KvMount, folder: str, start: Cursor) -> AsyncGenerator[Cursor]:
        for stage in range(start.stage, 1 + SOURCES):
            after = start.name if stage == start.stage else ""
            if not stage:
                async for name in walk_as_caller(self._ctx, self._delegate, mount, mount.view, folder, after):
                    yield Cursor(stage, name)
            elif (source := await self._sources.get(stage - 1)) is not None:
                with reading_snapshot():
                    async for name in walk_as_caller(
                        self._ctx, self._delegate, mount, source.mount.view, folder, after
                    ):
                        yield Cursor(stage, name)
        newest = max((source.snapshot.created for source in await self._sources.all()), default=None)
        if newest is None and self._ctx.data["snapshot"] != NONE:
            self._warnings.append(_WITHOUT_SNAPSHOT if self._ctx.caller.sudo else _WITHOUT_SUDO)
        elif newest is not None and newest < self._ctx.data["at"]:
            self._warnings.append(
                f"the snapshot is from {rfc3339(newest)}, so secrets that were created later and have since lost their"
                " metadata or their mount are not found"
            )

    async def _was_found(self, mount: KvMount, name: str, stage: int) -> bool:
        """Return whether a walk before this stage has found a secret or a subfolder."""
        if await _contains(mount.view, name):
            return True
        earlier = await self._sources.get(0) if stage > 1 else None
        with reading_snapshot():
            return earlier is not None and await _contains(earlier.mount.view, name)

    async def _enable_mount(self) -> KvMount:
        """Enable a disabled mount again, with its settings from a snapshot. Raise NotFound if no snapshot has it."""
        is_hidden = lookup_kv_mount(await self._delegate.mounts(), self._path) is not None
        sources = [] if is_hidden else await self._sources.all()
        if not sources:
            raise NotFound(
                "the path is not in a KV mount of this namespace that the token can use. To restore a disabled mount,"
                " use a snapshot that has it, which needs sudo on sys/kv/restore"
            )
        source, delegate = sources[0], self._delegate
        path = source.mount.path
        await (await delegate.authorize(Operation.UPDATE, f"sys/mounts/{path[:-1]}", _mount_parameters(source))).run()
        entry = (await delegate.mounts()).mounts[path]
        mount = KvMount(path, entry, delegate.view(entry.records(self._ctx.scope)))
        self._sources.check_destination(source, mount)
        with reading_snapshot():
            config = await _config_parameters(source.mount)
            if await source.mount.view.list("rotators", limit=1):
                self._warnings.append("the mount's rotators are not restored: configure them again")
        if config:
            await (await delegate.authorize(Operation.UPDATE, f"{path}config", config)).run()
        return mount


async def _following(names: list[str], start: Cursor) -> AsyncGenerator[Cursor]:
    for name in names:
        if name > start.name:
            yield Cursor(0, name)


async def _contains(view: StorageView, name: str) -> bool:
    if name.endswith("/"):
        return bool(await view.list(f"meta/{name[:-1]}", limit=1))
    return await view.get(f"meta/{name}") is not None


def _mount_parameters(source: Source) -> dict[str, Any]:
    """Return the parameters of sys/mounts/<path> that enable the mount as it was in the snapshot."""
    entry = source.mount.entry
    parameters = {
        "type": entry.type,
        "options": entry.options,
        "description": entry.description,
        "local": entry.local,
        "config": {
            name: value for name, value in tuning.to_response(entry.config).items() if value and name in tuning.CONFIG
        },
    }
    return {name: value for name, value in parameters.items() if value}


async def _config_parameters(mount: KvMount) -> dict[str, Any]:
    """Return the parameters of a KV mount's `config` that differ from the defaults."""
    settings = await read_settings(mount.view)
    parameters = {
        "max_versions": settings.max_versions,
        "cas_required": settings.cas_required,
        "delete_version_after": settings.delete_version_after_s,
        "recovery_window": settings.recovery_window_s,
        "purge_protection": settings.purge_protection,
        "azure_vault": settings.azure_vault,
    }
    return {name: value for name, value in parameters.items() if value}
