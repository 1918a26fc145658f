"""`sys/mounts` and `sys/auth`: enable, tune, move and disable secrets engines and auth methods, as in Vault.

Disabling removes the mount from the table (`leases/unmounting.py`); garbage collection deletes its data later.
Moving changes the path, and copies its restrictions (`moved_rules.py`). Disabling an auth method invalidates its
tokens, because every use of a token checks that its mount is still in the table.
"""

import re
from collections.abc import Mapping, Sequence
from functools import partial
from typing import Any

import msgspec

import holdfast
from holdfast.common.descriptions import DESCRIPTION_BYTES_MAX
from holdfast.core.follow_up import FollowUpFailed
from holdfast.core.leases.unmounting import Unmounter
from holdfast.core.managed_keys.grants import Grants
from holdfast.core.mounts import tuning as mount_tuning
from holdfast.core.mounts.built_in import BUILT_IN, TOKEN_PATH, TOKEN_TUNING_NAME, TokenTuning, built_in_mounts
from holdfast.core.mounts.moved_keys import former_paths_after_move
from holdfast.core.mounts.moved_secrets import release_vacated, vacate
from holdfast.core.mounts.paths import split
from holdfast.core.mounts.purge_protection import PROTECTED, is_mount_protected
from holdfast.core.mounts.scope import Scope
from holdfast.core.mounts.table import (
    AUTH_PREFIX,
    BINARY_TYPE,
    MOUNTS_NAME,
    BinaryPlugin,
    Kind,
    Mount,
    MountConfig,
    MountTable,
    SpecialPaths,
    check_table_size,
    encode_next_table,
    find_mount_table,
    mount_table_in,
    new_mount,
)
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
from holdfast.core.plugin.effects import Effect, Via, with_effects
from holdfast.core.plugin.fields import NullMap
from holdfast.core.plugin.forms import Options
from holdfast.core.plugin.helpers.times import rfc3339
from holdfast.core.plugin.internal.hooks import NO_HOOKS, hooks_by_type
from holdfast.core.plugin.internal.substitution import Substitution
from holdfast.core.plugin.names import paced
from holdfast.core.plugin_host.catalog import canonical_version, is_version
from holdfast.core.sys.aliases import ALIASES, translate_kv_alias, vault_options
from holdfast.core.sys.moved_policies import check_restrictions
from holdfast.core.sys.moved_rules import copy_rules, copy_rules_for_versioning
from holdfast.proto.errors import (
    AlreadyExists,
    Conflict,
    FailedPrecondition,
    Fatal,
    HoldfastError,
    InvalidArgument,
    NotFound,
    PermissionDenied,
)
from holdfast.storage.feature_level import FeatureLevel
from holdfast.storage.transaction import Transaction
from holdfast.storage.view import View, transaction_of

MOUNTS_MAX = 10_000
"""The maximum number of secrets engines and auth methods in a namespace."""

RESERVED = ("sys", "auth", "audit", "cubbyhole", "identity")
"""First path segments that a secrets engine cannot use."""

_TYPE = re.compile(r"[a-z0-9][a-z0-9_-]{0,63}")
_TUNE = "tune"
_BASE = {Kind.SECRET: "", Kind.AUTH: AUTH_PREFIX}
_FLAGS = ("seal_wrap", "external_entropy_access")


class _MountOptions(Options):
    """The options of a mount. Null is read as a `NullMap`, because Vault tells it from an empty map."""

    null_is_empty = True

    def read(self, value: Any, name: str) -> Any:
        return NullMap() if value == "" else super().read(value, name)


_PLUGIN_VERSION = {"plugin_version": Text("Version of the binary plugin in the catalog. Built-in types ignore it.")}
_WRITE: Mapping[str, Field] = {
    "type": Text("Type of the secrets engine or auth method to enable. Defaults to the mount path."),
    "description": Text("Human-readable description of the mount.", bytes_max=DESCRIPTION_BYTES_MAX, default=None),
    "options": _MountOptions("Engine-specific options. When tuning, only the given options change."),
    "local": Boolean("Make the mount local: its data is not replicated, and each cluster has its own."),
    "local_aliases": Boolean(
        "Give each cluster its own entity aliases. Only for local auth methods, and their default. Cannot be changed.",
    ),
    **{name: Boolean(mount_tuning.NO_EFFECT) for name in _FLAGS},
    "config": Object("Initial tuning settings of the mount.", members={**mount_tuning.CONFIG, **_PLUGIN_VERSION}),
    **_PLUGIN_VERSION,
    **mount_tuning.CONFIG,
}
_IMPORT: Mapping[str, Field] = {
    **_WRITE,
    "uuid": Text(
        "UUID of the mount.", required=True, pattern="[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}", rule="a UUID"
    ),
    "backend_uuid": Text("UUID that Vault gave to the mount's binary plug-in."),
    "accessor": Text(
        "Accessor of the mount.", required=True, pattern="[A-Za-z0-9_-]{1,128}", rule="letters, digits, '_' and '-'"
    ),
}
_REMOVAL = {
    "abandon_deletions": Boolean(
        "Give up the queued deletions of accounts and keys that fail, instead of keeping them. Warnings name them."
    )
}
_MOUNT = {"path": "Path of the mount. Append /tune for its settings."}
_PLUGIN_FIELDS = {
    "deprecation_status": "supported",
    "plugin_version": "",
    "running_plugin_version": f"v{holdfast.__version__}+builtin",
    "running_sha256": "",
}
_BUILT_IN_HEADERS = {"system": "Accept", "identity": "Authorization"}
"""The request header that a built-in mount reads: for the format of metrics, and for OIDC clients."""

_MOVE = (Via("update remount", in_handler=True, adds=("type",)),)
_DISABLE = {
    Kind.SECRET: Effect("mount.disable", "delete mounts/{path...}", _MOVE),
    Kind.AUTH: Effect("auth_method.disable", "delete auth/{path...}", _MOVE),
}
_ENABLE = {
    Kind.SECRET: Effect("mount.enable", "update mounts/{path...}", _MOVE),
    Kind.AUTH: Effect("auth_method.enable", "update auth/{path...}", _MOVE),
}
_EFFECTS = (
    *_DISABLE.values(),
    *_ENABLE.values(),
    *(
        Effect(
            f"auth_method.{verb}",
            f"{operation} auth/{{path...}}",
            (Via(f"{operation} mounts/{{path...}}", prefixes={"path": AUTH_PREFIX}),),
        )
        for operation, verb in (("read", "read"), ("update", "tune"))
    ),
)


class MountsEngine:
    """Serves the mount paths of `sys/`. engines, methods: the available plug-ins, by type.

    unmounter: None outside a node, where there are no leases.
    grants: None outside a node, where no managed key is granted.
    """

    type = "system"
    help = "Enable, tune, move and disable secrets engines and auth methods."
    sole_routes = ("auth", "mounts", "remount/status/{migration_id}")

    def __init__(
        self,
        engines: Mapping[str, Engine],
        methods: Mapping[str, Engine] | None = None,
        unmounter: Unmounter | None = None,
        grants: Grants | None = None,
    ) -> None:
        self._grants = grants
        self._disable = partial(_disable, unmounter)
        self._plugins: Mapping[Kind, Mapping[str, Engine]] = {Kind.SECRET: engines, Kind.AUTH: methods or {}}
        self._hooks = {kind: hooks_by_type(plugins) for kind, plugins in self._plugins.items()}

    def paths(self) -> Sequence[PathSpec]:
        moving = {
            "from": Text("Current path of the mount.", required=True),
            "to": Text("New path of the mount.", required=True),
        }
        paths = (
            PathSpec(
                "mounts",
                {Operation.READ: OperationSpec(_list, "List the enabled secrets engines.")},
                "The enabled secrets engines.",
            ),
            PathSpec(
                "mounts/{path...}",
                {
                    Operation.READ: OperationSpec(_read, "Read a mount or its tuning settings."),
                    Operation.UPDATE: OperationSpec(self._write, "Enable or tune a secrets engine.", _WRITE),
                    Operation.DELETE: OperationSpec(
                        self._disable, "Disable a secrets engine and permanently delete its data.", _REMOVAL
                    ),
                },
                "A secrets engine mount, or its settings with /tune.",
                captures=_MOUNT,
                exists=_exists,
                null_clears=True,
            ),
            PathSpec(
                "auth", {Operation.READ: OperationSpec(_list, "List the auth methods.")}, "The enabled auth methods."
            ),
            PathSpec(
                "auth/{path...}",
                {
                    Operation.READ: OperationSpec(_read, "Read an auth method or its tuning settings."),
                    Operation.UPDATE: OperationSpec(self._write, "Enable or tune an auth method.", _WRITE),
                    Operation.DELETE: OperationSpec(
                        self._disable, "Disable an auth method and revoke its tokens.", _REMOVAL
                    ),
                },
                "An auth method mount, or its settings with /tune.",
                captures=_MOUNT,
                sudo=True,
                exists=_exists,
                null_clears=True,
            ),
            PathSpec(
                "remount",
                {Operation.UPDATE: OperationSpec(_move, "Move a mount.", moving)},
                "Moves a mount to another path.",
                sudo=True,
            ),
            PathSpec(
                "remount/status/{migration_id}",
                {Operation.READ: OperationSpec(_move_status, "Read the status of a mount migration.")},
                "The status of a mount migration. A migration is complete when sys/remount returns.",
                captures={"migration_id": "Migration ID returned by sys/remount."},
            ),
        )
        return with_effects(paths, _EFFECTS)

    def import_paths(self) -> Sequence[PathSpec]:
        """Return the paths below `sys/import/mount/`, which enable a mount with its UUID and accessor from Vault."""
        spec = OperationSpec(self._import, "Import a mount.", _IMPORT, imports=True)
        return [PathSpec(f"{kind}/{{path...}}", {Operation.UPDATE: spec}) for kind in ("mounts", "auth")]

    async def _import(self, ctx: HandlerContext, view: StorageView) -> Response:
        _check_local_aliases(ctx)
        path, settings = _parse_target(ctx)
        if settings:
            raise InvalidArgument('a mount path must not end in "tune"', field="path")
        if path == TOKEN_PATH:
            return await self._tune_token_method(ctx, view)
        await check_no_namespace(view, path)
        table, uuid, accessor = await mount_table_in(view), ctx.data["uuid"], ctx.data["accessor"]
        others = MountTable({other: mount for other, mount in table.mounts.items() if mount.uuid != uuid})
        plugin = await self._find_binary(ctx, _kind(path), ctx.data["type"])
        if plugin is not None:
            # A guess, so that a login is not told that it lacks a token. No request runs before the plugin corrects it.
            paths = SpecialPaths(unauthenticated=("login", "login/*")) if _kind(path) is Kind.AUTH else None
            plugin = msgspec.structs.replace(plugin, backend_uuid=ctx.data["backend_uuid"], paths=paths)
        mount = msgspec.structs.replace(self._enable(ctx, others, path, plugin), uuid=uuid, imported_accessor=accessor)
        if any(other.accessor == accessor for other in others.mounts.values()):
            raise AlreadyExists("another mount has this accessor")
        if mount.records(ctx.scope) in table.dropping:  # garbage collection would delete the imported data
            raise FailedPrecondition("the mount was disabled during this import: import into a new cluster")
        self._check_lockout(mount)
        record = await _encode_table(ctx.scope, view, {**others.mounts, path: mount})
        check_table_size(record, "the mount table", "disable unused mounts in Vault")
        view.put(MOUNTS_NAME, record)
        return Response()

    async def _write(self, ctx: HandlerContext, view: StorageView) -> Response:
        _check_local_aliases(ctx)
        path, settings = _parse_target(ctx)
        if settings:
            path = await _resolve_mount_path(ctx, view)
        await check_no_namespace(view, path)
        table = await mount_table_in(view)
        if path == TOKEN_PATH and settings:
            return await self._tune_token_method(ctx, view)
        if path == TOKEN_PATH:
            raise InvalidArgument("the token auth method is built in and cannot be changed", field="path")
        if path in BUILT_IN and settings:
            raise InvalidArgument(f"the built-in mount {path} has no settings to tune", field="path")
        if not settings and _is_replaceable(table.mounts.get(path)):
            table = MountTable({other: mount for other, mount in table.mounts.items() if other != path}, table.dropping)
        if settings:
            mount = await self._with_plugin_version(ctx, self._tune(ctx, _get_mount(table, path)))
        else:
            mount = self._enable(ctx, table, path, await self._find_binary(ctx, _kind(path), ctx.data["type"]))
        self._check_lockout(mount)
        managed_keys = (ctx.data if settings else ctx.data["config"] or {}).get("allowed_managed_keys")
        not_granted: tuple[str, ...] = ()
        if managed_keys is not None and self._grants is not None:
            previous = table.mounts[path].config.allowed_managed_keys if settings else ()
            mount, not_granted = await self._grants.apply(ctx, view, mount, previous)
        is_upgrade = settings and _enables_versioning(table.mounts[path], mount)
        if is_upgrade and await view.feature_level() >= FeatureLevel.V0_10:
            mount = msgspec.structs.replace(mount, was_unversioned=True)
        others = table.mounts if settings else release_vacated(table.mounts, path)
        record = await _encode_table(ctx.scope, view, {**others, path: mount})
        check_table_size(record, "the mount table", "disable a mount, shorten descriptions, or use another namespace")
        view.put(MOUNTS_NAME, record)
        follow_up = None if mount.plugin is None else partial(self._start_binary, mount)
        warnings = () if settings else _ignored_at_creation(ctx)
        if is_upgrade and isinstance(view, View):
            warnings = tuple(await copy_rules_for_versioning(ctx, transaction_of(view), path, mount))
        version = ctx.data["plugin_version"] if settings else _plugin_version(ctx)
        return Response(follow_up=follow_up, warnings=(*warnings, *not_granted, *_warn_of_pin(version, mount)))

    async def _find_binary(self, ctx: HandlerContext, kind: Kind, name: str) -> BinaryPlugin | None:
        """Return the catalog's plugin for a mount, or None. A built-in type has priority unless a version is given."""
        binary: Any = self._plugins[kind].get(BINARY_TYPE)
        version = _plugin_version(ctx)
        is_built_in = name in self._plugins[kind] or (kind, name) in ALIASES
        # Vault rejects an invalid version in `config`, and ignores one beside it.
        selects_version = is_version(version) or (ctx.vault_api and (ctx.data["config"] or {}).get("plugin_version"))
        if binary is None or not _TYPE.fullmatch(name) or (is_built_in and not selects_version):
            return None
        plugin: BinaryPlugin | None = await binary.find(kind, name, version)
        return plugin

    async def _with_plugin_version(self, ctx: HandlerContext, mount: Mount) -> Mount:
        """Return a mount with the plugin version that a request tunes it to."""
        if mount.plugin is None or not ctx.data["plugin_version"]:
            return mount
        if (plugin := await self._find_binary(ctx, mount.kind, mount.plugin.name)) is None:
            raise InvalidArgument(
                "plugin not found in the catalog: register this version first", field="plugin_version"
            )
        return msgspec.structs.replace(mount, plugin=msgspec.structs.replace(mount.plugin, version=plugin.version))

    async def _start_binary(self, mount: Mount, _commit: object) -> Sequence[str]:
        """Start the plugin of a new or tuned mount, and return a warning if that fails."""
        binary: Any = self._plugins[mount.kind][BINARY_TYPE]
        try:
            await binary.start(mount.uuid)
        except Fatal:
            raise
        except HoldfastError as error:
            return (f"the mount is enabled, but its plugin is not running: {error.message}",)
        return ()

    async def _tune_token_method(self, ctx: HandlerContext, view: StorageView) -> Response:
        mount = self._tune(ctx, (await built_in_mounts(view, ctx.scope))[TOKEN_PATH])
        for name in mount_tuning.CONFIG.keys() - {"default_lease_ttl", "max_lease_ttl"}:
            value = mount.config.user_lockout if name == "user_lockout_config" else ctx.data[name]
            if value and value not in ("default-service", "hidden"):  # clients send these defaults back
                raise InvalidArgument(
                    f"{name} does not apply to the token auth method: only its TTLs and description can be tuned",
                    field=name,
                )
        tuning = TokenTuning(
            description=mount.description,
            default_ttl_s=mount.config.default_lease_ttl_s,
            max_ttl_s=mount.config.max_lease_ttl_s,
            imported_accessor=ctx.data.get("accessor") or mount.imported_accessor,
        )
        view.put(TOKEN_TUNING_NAME, msgspec.msgpack.encode(tuning))
        return Response()

    def _check_lockout(self, mount: Mount) -> None:
        """Raise InvalidArgument if the mount has user lockout settings that its auth method cannot enforce."""
        lockout = mount.config.user_lockout
        if lockout is None or lockout.disabled:
            return
        method = self._plugins[mount.kind].get(mount.type)
        operations = [] if method is None else [spec for path in method.paths() for spec in path.operations.values()]
        if not any(
            (spec.alias is not None and spec.lockout) or spec.optional_lockout is not None for spec in operations
        ):
            raise InvalidArgument(
                "user_lockout_config is for approle and for auth methods with usernames and passwords, such as ldap:"
                " limit other logins with a rate limit quota",
                field="user_lockout_config",
            )

    def _enable(self, ctx: HandlerContext, table: MountTable, path: str, plugin: BinaryPlugin | None) -> Mount:
        kind = _checked_kind(ctx, path)
        _check_path_available(table, path)
        for name in mount_tuning.CONFIG:
            if ctx.data[name] and name not in mount_tuning.WITHOUT_EFFECT:
                raise InvalidArgument(
                    f"{name} is a tuning setting: put it in config, or tune the mount after enabling it", field=name
                )
        if len(table.mounts) >= MOUNTS_MAX:
            raise FailedPrecondition(f"the limit of {MOUNTS_MAX} mounts is reached: disable one first")
        uses_vault_names = kind is Kind.SECRET and (_is_from_vault(ctx) or ctx.data["type"] == "generic")
        data = translate_kv_alias(ctx.data) if uses_vault_names else ctx.data
        written_type = data["type"] or path.removesuffix("/").removeprefix(_BASE[kind])
        available = self._plugins[kind]
        type_ = written_type if written_type in available else ALIASES.get((kind, data["type"]), written_type)
        if plugin is not None:
            written_type = type_ = BINARY_TYPE
        elif not _TYPE.fullmatch(type_) or type_ not in available:
            kind_name = "engine" if kind is Kind.SECRET else "auth method"
            raise InvalidArgument(
                f"no such {kind_name}; the available types are: {', '.join(sorted(available.keys() - {BINARY_TYPE}))}",
                field="type",
            )
        mount = new_mount(
            engine=type_,
            created=rfc3339(ctx.now),
            options=self._options(ctx, kind, type_, data["options"] or {}),
            description=ctx.data["description"] or "",
            random_bytes=ctx.random_bytes,
            kind=kind,
            local=bool(ctx.data["local"]),
        )
        mount = msgspec.structs.replace(
            mount,
            config=mount_tuning.apply_tuning(MountConfig(), ctx.data["config"] or {}, kind, ctx.longest_ttl_s),
            implied_version=ctx.data["type"] == "kv" and data["options"] != ctx.data["options"],
            null_options=ctx.vault_api and isinstance(ctx.data["options"], NullMap),
            plugin=plugin,
            local_aliases=kind is Kind.AUTH and bool(ctx.data["local"]) and ctx.data["local_aliases"] is not False,
            alias="" if written_type == type_ else written_type,
            **{name: bool(ctx.data[name]) for name in _FLAGS},
        )
        suffix = mount.accessor.rpartition("_")[2]
        if any(other.uuid.startswith(suffix) and other.accessor == mount.accessor for other in table.mounts.values()):
            raise Conflict("the generated mount accessor is already in use: retry the request")
        return mount

    def _tune(self, ctx: HandlerContext, mount: Mount) -> Mount:
        if ctx.data["local"] is not None:
            raise InvalidArgument("local cannot be changed after a mount is enabled: enable a new mount", field="local")
        if ctx.data["local_aliases"] not in (None, mount.local_aliases):
            raise InvalidArgument(
                "local_aliases cannot be changed after a mount is enabled: enable a new mount", field="local_aliases"
            )
        type_ = "" if mount.plugin is not None and ctx.data["type"] == mount.plugin.name else ctx.data["type"]
        if type_ and mount.type not in (type_, ALIASES.get((mount.kind, type_))):
            raise InvalidArgument("the type of a mount cannot be changed: enable a new mount", field="type")
        if ctx.data["config"] is not None:
            raise InvalidArgument(
                "config is accepted only when enabling a mount: send tuning settings as top-level parameters",
                field="config",
            )
        settings = ctx.data
        has_others = any(value not in (None, "") for name, value in settings.items() if name != "force_no_cache")
        if ctx.vault_api and has_others and not settings["force_no_cache"]:  # Vault's clients always send false
            settings = {**settings, "force_no_cache": None}
        changes: dict[str, Any] = {
            "config": mount_tuning.apply_tuning(mount.config, settings, mount.kind, ctx.longest_ttl_s)
        }
        if ctx.data["description"] is not None:
            changes["description"] = ctx.data["description"]
        if type_:
            changes["alias"] = "" if type_ == mount.type else type_
        if not ctx.vault_api:  # Vault ignores them here. They can be set for a mount that an earlier release enabled
            changes |= {name: ctx.data[name] for name in _FLAGS if ctx.data[name] is not None}
        if ctx.data["options"] is not None and not isinstance(ctx.data["options"], NullMap):
            changes["options"] = {**mount.options, **self._options(ctx, mount.kind, mount.type, ctx.data["options"])}
            changes["implied_version"] = mount.implied_version and "version" not in ctx.data["options"]
            if ctx.vault_api:  # an empty value removes an option
                changes["options"] = {name: value for name, value in changes["options"].items() if value}
            check_change = self._hooks[mount.kind].get(mount.type, NO_HOOKS).check_change
            if check_change is not None:
                check_change(mount.options, changes["options"])
        return msgspec.structs.replace(mount, **changes, unused=False)

    def _options(self, ctx: HandlerContext, kind: Kind, type_: str, options: dict[str, str]) -> dict[str, str]:
        """Validate options. Vault stores any option, and of its built-in plug-ins only `kv` reads one: `version`."""
        check = self._hooks[kind].get(type_, NO_HOOKS).check_options
        effective = options
        if _is_from_vault(ctx) and (check is None or type_ == "kv"):
            effective = {name: value for name, value in options.items() if name == "version"}
        if check is not None:
            check(effective)
        elif effective.get("version"):
            raise InvalidArgument(f"{type_} does not allow setting a version: remove the option", field="options")
        elif effective.keys() - {"version"}:
            raise InvalidArgument("the engine takes no options", field="options")
        return options


def _check_local_aliases(ctx: HandlerContext) -> None:
    if not ctx.data["local_aliases"]:
        return
    path, settings = _parse_target(ctx)
    if not settings and not (_kind(path) is Kind.AUTH and ctx.data["local"]):
        raise InvalidArgument(
            "local_aliases is for local auth methods only: remove it, or enable an auth method with local=true",
            field="local_aliases",
        )


def _enables_versioning(before: Mount, after: Mount) -> bool:
    return before.type == "kv" and before.options.get("version") == "1" and after.options.get("version") != "1"


async def _list(ctx: HandlerContext, view: StorageView) -> Response:
    kind = Kind.AUTH if ctx.path == "auth" else Kind.SECRET
    built_in = await built_in_mounts(view, ctx.scope)
    if not ctx.vault_api:  # gRPC clients take every entry except sys/ for a mount that they can manage
        del built_in["cubbyhole/"], built_in["identity/"]
    mounts = {
        path.removeprefix(_BASE[kind]): describe_mount(mount, vault_api=ctx.vault_api)
        async for path, mount in paced({**(await mount_table_in(view)).mounts, **built_in}.items())
        if mount.kind is kind
    }
    return Response(data=dict(sorted(mounts.items())))


async def _read(ctx: HandlerContext, view: StorageView) -> Response:
    path, settings = _parse_target(ctx)
    if settings or not ctx.path.startswith(AUTH_PREFIX):  # Vault's `sys/auth/PATH` needs the exact path
        path = await _resolve_mount_path(ctx, view)
    table = MountTable(await built_in_mounts(view, ctx.scope)) if path in BUILT_IN else await mount_table_in(view)
    mount = _get_mount(table, path)
    if settings:
        config = mount_tuning.effective_settings(mount.config, ctx)
        config = _vault_config(config, mount) if ctx.vault_api else config
        options = vault_options(mount) if ctx.vault_api else mount.options
        if options or not ctx.vault_api:
            config["options"] = options or None
        if mount.plugin is not None and mount.plugin.version:
            config["plugin_version"] = mount.plugin.version
        data = {"description": mount.description, **config}
    else:
        data = describe_mount(mount, vault_api=ctx.vault_api)
    return Response(data=data)


def _is_replaceable(mount: Mount | None) -> bool:
    """Return whether a mount is the default `secret/` that was never used. Vault's scripts expect that path to be free.

    The first write to the mount rewrites the mount table (`mark_used`), so it conflicts with the replacement.
    """
    return mount is not None and mount.unused


async def _exists(ctx: HandlerContext, view: StorageView) -> bool:
    path, settings = _parse_target(ctx)
    return settings or path in (await mount_table_in(view)).mounts


async def _disable(unmounter: Unmounter | None, ctx: HandlerContext, view: StorageView) -> Response:
    path, settings = _parse_target(ctx)
    if settings:
        raise InvalidArgument("to disable a mount, use its path without /tune", field="path")
    if path == TOKEN_PATH:
        raise InvalidArgument("the token auth method is built in and cannot be disabled", field="path")
    if path in BUILT_IN:
        raise InvalidArgument(f"cannot unmount {path}: the mount is built in", field="path")
    _checked_kind(ctx, path)
    table = await mount_table_in(view)
    mount = table.mounts.get(path)
    if mount is None and path in table.vacated_paths:
        view.put(MOUNTS_NAME, await _encode_table(ctx.scope, view, release_vacated(table.mounts, path)))
    if unmounter is None:
        if mount is not None:
            await _drop(view, table, ctx.scope, mount)
        return Response()
    assert isinstance(view, View)
    if mount is None:  # as in Vault, disabling a missing mount succeeds
        return await unmounter.repeat(ctx, transaction_of(view), ctx.scope.path + path, table.dropping)
    if await is_mount_protected(transaction_of(view), ctx.scope, mount):  # before any lease is revoked
        raise FailedPrecondition(PROTECTED)

    async def remove(txn: Transaction) -> str | None:
        current = await find_mount_table(txn, ctx.scope)
        if current is None or mount.uuid not in current.by_uuid:
            return None
        if await is_mount_protected(txn, ctx.scope, mount):
            raise FollowUpFailed(PROTECTED)
        await _drop(txn.view(ctx.scope.shared()), current, ctx.scope, mount)
        return mount.records(ctx.scope)

    return await unmounter.remove(
        ctx,
        transaction_of(view),
        ctx.scope,
        ctx.scope.path + path,
        MountTable({path: mount}),
        remove,
        abandon_deletions=bool(ctx.data["abandon_deletions"]),
    )


async def _drop(view: StorageView, table: MountTable, scope: Scope, mount: Mount) -> None:
    others = {path: other for path, other in table.mounts.items() if other.uuid != mount.uuid}
    dropping = (*table.dropping, mount.records(scope))
    view.put(MOUNTS_NAME, await _encode_table(scope, view, others, dropping))


async def _move(ctx: HandlerContext, view: StorageView) -> Response:
    source, target = (_path(ctx.data[name], name) for name in ("from", "to"))
    await check_no_namespace(view, target)
    table = await mount_table_in(view)
    mounts = dict(table.mounts)
    mount = mounts.pop(source, None)
    if mount is None:
        raise NotFound("no mount exists at the path in `from`: see sys/mounts and sys/auth")
    if _kind(target) is not mount.kind:
        raise InvalidArgument(
            'an auth method can be moved only within "auth/", and a secrets engine only outside it', field="to"
        )
    old_name, new_name = (path.removeprefix(_BASE[mount.kind]).removesuffix("/") for path in (source, target))
    await ctx.authorize(_DISABLE[mount.kind], {"path": old_name})
    await ctx.authorize(_ENABLE[mount.kind], {"path": new_name}, parameters={"type": mount.type_name})
    _check_path_available(MountTable(mounts), target)
    former_paths = former_paths_after_move(mount, source, target)
    moved = msgspec.structs.replace(mount, unused=False, was_moved=True, former_paths=former_paths)
    if await view.feature_level() >= FeatureLevel.V0_10:
        moved = vacate(moved, source)
    view.put(MOUNTS_NAME, await _encode_table(ctx.scope, view, release_vacated({**mounts, target: moved}, target)))
    warnings = []
    if isinstance(view, View):  # there are no rules or policies outside a node
        warnings += await copy_rules(ctx, transaction_of(view), source, target)
        warnings += await check_restrictions(ctx, transaction_of(view), mount, source, target)
    return Response(data={"migration_id": mount.uuid}, warnings=tuple(warnings))


async def _move_status(ctx: HandlerContext, view: StorageView) -> Response:
    """Report the status of a move. A move is a single write, so it is always complete; its ID is the mount's UUID."""
    migration_id = ctx.fields["migration_id"]
    for path, mount in (await mount_table_in(view)).mounts.items():
        if mount.uuid == migration_id:
            moved = {"source_mount": "", "target_mount": path, "status": "success"}
            return Response(data={"migration_id": migration_id, "migration_info": moved})
    raise NotFound("no such migration ID, or the mount has since been disabled")


def _is_from_vault(ctx: HandlerContext) -> bool:
    """Return whether the parameters have Vault's meanings: on its API, and in an import, which alone has a UUID."""
    return ctx.vault_api or "uuid" in ctx.data


def _warn_of_pin(requested: str, mount: Mount) -> tuple[str, ...]:
    """Return a warning if a pin has replaced the version that the request names."""
    if mount.plugin is None or not requested or canonical_version(requested) == mount.plugin.version:
        return ()
    warning = (
        f"plugin_version was ignored, because the plugin is pinned to {mount.plugin.version}: change the pin and"
        " reload the plugin, or delete the pin and tune the mount"
    )
    return (warning,)


def _plugin_version(ctx: HandlerContext) -> str:
    return ctx.data["plugin_version"] or (ctx.data["config"] or {}).get("plugin_version") or ""


def _ignored_at_creation(ctx: HandlerContext) -> tuple[str, ...]:
    """Return a warning for each parameter that enabling a mount has ignored."""
    warnings = [f"{name} was ignored: put it in config" for name in mount_tuning.WITHOUT_EFFECT if ctx.data[name]]
    if (version := _plugin_version(ctx)) and not is_version(version):
        warnings.append(
            "plugin_version was ignored, because it is not a semantic version: the type is the built-in one"
        )
    return tuple(warnings)


def _parse_target(ctx: HandlerContext) -> tuple[str, bool]:
    """Return the mount path of a request, and whether the request is for its tuning settings."""
    base = _BASE[Kind.AUTH if ctx.path.startswith("auth/") else Kind.SECRET]
    path_field = ctx.fields["path"]
    head, _, last = path_field.rpartition("/")
    return (f"{base}{head}/", True) if last == _TUNE and head else (f"{base}{path_field}/", False)


async def _resolve_mount_path(ctx: HandlerContext, view: StorageView) -> str:
    """Return the path of the mount that a request reads or tunes.

    On Vault's API, a read may name a path below the mount. A write must not change an object that it does not name,
    so it may only add `config` to an auth method's path, as Terraform's `vault_gcp_auth_backend` does.

    Raises PermissionDenied unless the caller may send the same request for the mount's own path.
    """
    path, settings = _parse_target(ctx)
    segments = path.removesuffix("/").split("/")
    if not ctx.vault_api or any(segment.isspace() for segment in segments):
        return path
    mounts = (await mount_table_in(view)).mounts
    parents = ("/".join(segments[:count]) + "/" for count in range(1, len(segments)))
    found = next((parent for parent in parents if parent in mounts or parent in BUILT_IN), None)
    if found is None or path in mounts:
        return path
    if ctx.operation.writes and not (found.startswith(AUTH_PREFIX) and path == f"{found}config/"):
        return path
    own_path = found if ctx.path.startswith(AUTH_PREFIX) else f"mounts/{found}"
    own_path = own_path + _TUNE if settings else own_path.removesuffix("/")
    if denial := await ctx.check_substitution(Substitution(path=own_path)):
        raise PermissionDenied(
            f"permission denied: a path below a mount is checked as the mount's own path too, and there {denial}"
        )
    return found


def _checked_kind(ctx: HandlerContext, path: str) -> Kind:
    """Return the kind of mount to enable or disable.

    Vault's CLI tunes auth methods at `sys/mounts/auth/<path>/tune`, but enabling or disabling one requires sudo on
    `sys/auth`.
    """
    kind = _kind(path)
    if kind is Kind.AUTH and not ctx.path.startswith(AUTH_PREFIX):
        raise InvalidArgument("auth methods are enabled and disabled at sys/auth", field="path")
    return kind


def _kind(path: str) -> Kind:
    return Kind.AUTH if path.startswith(AUTH_PREFIX) else Kind.SECRET


def _path(path_field: str, field: str) -> str:
    path = path_field.strip("/")
    try:
        split(path, Operation.READ)
    except InvalidArgument:
        raise InvalidArgument(f"{field} must be the path of a mount", field=field) from None
    return path + "/"


def _get_mount(table: MountTable, path: str) -> Mount:
    mount = table.mounts.get(path)
    if mount is None:
        raise NotFound("no mount exists at this path: see sys/mounts and sys/auth")
    return mount


def _check_path_available(table: MountTable, path: str) -> None:
    """Raise unless the path is available for a mount. Mounts cannot be nested."""
    if path == AUTH_PREFIX:
        raise InvalidArgument("the path of an auth method needs a name after auth/", field="path")
    if path.startswith(TOKEN_PATH):
        raise AlreadyExists("the path auth/token is reserved for the token auth method: choose another path")
    if path.split("/")[0] in RESERVED and _kind(path) is Kind.SECRET:
        raise InvalidArgument(f"a mount path must not begin with a reserved name ({', '.join(RESERVED)})", field="path")
    if path.removesuffix("/").endswith("/tune") or path in ("tune/", "auth/tune/"):
        raise InvalidArgument('a mount path must not end in "tune"', field="path")
    for other in table.mounts:
        if path == other:
            raise AlreadyExists(
                "the path is already in use: disable or move the existing mount, or choose another path"
            )
        if path.startswith(other) or other.startswith(path):
            raise AlreadyExists(
                "another mount exists above or below this path, and mounts cannot be nested: choose another path"
            )


async def _encode_table(
    scope: Scope, view: StorageView, mounts: Mapping[str, Mount], dropping: Sequence[str] | None = None
) -> bytes:
    if not isinstance(view, View):  # there are no revisions outside a node
        return MountTable(mounts, (await mount_table_in(view)).dropping if dropping is None else dropping).encode()
    return await encode_next_table(transaction_of(view), scope, mounts, dropping)


def describe_mount(mount: Mount, *, vault_api: bool) -> dict[str, Any]:
    """Return a mount's entry in `sys/mounts` or `sys/auth`. vault_api: add the fields for Vault's clients."""
    entry: dict[str, Any] = {
        "type": mount.type_name,
        "uuid": mount.uuid,
        "accessor": mount.accessor,
        "description": mount.description,
        "options": mount.options or None,
        "config": mount_tuning.to_response(mount.config, vault_api=vault_api),
        "created_time": mount.created,
        "local": mount.local,
    }
    if mount.local_aliases:
        entry["local_aliases"] = True
    flags = {name: getattr(mount, name) for name in _FLAGS}
    if not vault_api:
        return entry | {name: value for name, value in {**flags, "type_alias": mount.alias}.items() if value}
    if mount.alias:
        entry |= {"type": mount.alias, "engine": mount.type}
    flags["seal_wrap"] |= mount.type == "system"
    config = _vault_config(entry["config"], mount)
    options = vault_options(mount) or (None if mount.null_options else {})
    plugin = _PLUGIN_FIELDS
    if mount.plugin is not None:
        plugin = {
            "plugin_version": mount.plugin.version,
            "running_plugin_version": mount.plugin.running_version,
            "running_sha256": mount.plugin.running_sha256,
        }
    return {**entry, **flags, **plugin, "options": options, "config": config}


def _vault_config(config: dict[str, Any], mount: Mount) -> dict[str, Any]:
    """Add the settings that Vault reports without their having been written."""
    if header := _BUILT_IN_HEADERS.get(mount.type):
        return {**config, "passthrough_request_headers": [header]}
    return {"token_type": "default-service", **config} if mount.kind is Kind.AUTH else config
