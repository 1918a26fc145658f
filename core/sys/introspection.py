"""`sys/internal/`: path help, the OpenAPI document and the mount list, limited to the mounts visible to the token.

A mount is visible if the token's policies grant anything at or below its path that no denial overrules. Help is a path
and not an operation, so it needs no gateway support. As in Vault, every token may read these paths without a grant,
because the responses are filtered. They consume no token use: the CLI looks up the mount before every `kv` command to
detect the KV version.
"""

import dataclasses
from collections.abc import Mapping, Sequence
from typing import Any

import holdfast
from holdfast.core.access.evaluator import Services
from holdfast.core.access.reach import Reach
from holdfast.core.mounts import plugin_help
from holdfast.core.mounts.built_in import built_in_mounts
from holdfast.core.mounts.openapi import Mounted, document
from holdfast.core.mounts.path_help import describe_path, engine_help, mount_text, path_text
from holdfast.core.mounts.paths import Pattern
from holdfast.core.mounts.router import MountedEngine, SystemMount, specs_in_vault_mode
from holdfast.core.mounts.scope import Scope
from holdfast.core.mounts.table import BINARY_TYPE, Mount, mount_table
from holdfast.core.mounts.tuning import effective_settings
from holdfast.core.namespaces.table import NamespacePath, stored_namespaces
from holdfast.core.plugin import HandlerContext, Operation, OperationSpec, PathSpec, Response, StorageView, Text
from holdfast.core.plugin.names import paced
from holdfast.core.plugin.presentation import presentation_of
from holdfast.core.sys.mounts import describe_mount
from holdfast.core.tokens import ROOT_POLICY
from holdfast.proto.errors import NotFound, PermissionDenied
from holdfast.storage.transaction import Transaction

DESCRIBED_MAX = 100
"""The maximum number of mounts in one OpenAPI document, besides the parts of `sys/`."""


class Introspection:
    """Serves `sys/internal/`."""

    def __init__(self, services: Services) -> None:
        self._services = services
        self._policies = services.policies
        self._mounted = services.mounted

    def mounts(self) -> Sequence[SystemMount]:
        """Return the system mounts for `sys/internal/`: path help, the OpenAPI document and the mount list."""
        return [SystemMount("sys/internal/", self, Scope.shared)]

    type = "internal"
    help = "Path help, the OpenAPI document and mount information."
    sole_routes = (
        "help/{path...}",
        "specs/openapi",
        "ui/mounts",
        "ui/mounts/{path...}",
        "ui/namespaces",
        "ui/resultant-acl",
    )

    def paths(self) -> Sequence[PathSpec]:
        """Return the paths. They receive the whole storage tree, because they read policies and the mount table."""
        mount_filter = {
            "mount": Text("Describe only the mount at this path, or a part of `sys`, such as `sys/quotas`.")
        }
        openapi = OperationSpec(self._openapi, "Read the OpenAPI document.", mount_filter)
        path = {"path": "A request path or a mount path."}
        return (
            PathSpec(
                "help/{path...}",
                {Operation.READ: OperationSpec(self._help, "Read the description and parameters of a path.")},
                "Help text for an API path.",
                captures=path,
                tree=True,
                every_token=True,
            ),
            PathSpec(
                "specs/openapi",
                {Operation.READ: openapi, Operation.UPDATE: dataclasses.replace(openapi, reads=True)},
                "The OpenAPI 3.1 document of the mounts that are visible to the token.",
                tree=True,
                every_token=True,
            ),
            PathSpec(
                "ui/mounts",
                {Operation.READ: OperationSpec(self._list_mounts, "List the mounts that the token can see.")},
                "The mounts that are visible to the token. In Vault mode, a request without one gets those with"
                " listing_visibility=unauth.",
                tree=True,
                every_token=True,
                token_optional=True,
            ),
            PathSpec(
                "ui/mounts/{path...}",
                {Operation.READ: OperationSpec(self._mount_of, "Read which mount serves a path.")},
                "The mount that serves a path, if it is visible to the token.",
                captures=path,
                tree=True,
                every_token=True,
            ),
            PathSpec(
                "ui/login-methods",
                {Operation.READ: OperationSpec(_list_login_methods, "List the auth methods for the login page.")},
                "The path and type of each auth method with listing_visibility=unauth.",
                tree=True,
                unauthenticated=True,
            ),
            PathSpec(
                "ui/namespaces",
                {Operation.READ: OperationSpec(self._list_namespaces, "List the namespaces.")},
                "The current namespace, and those of its descendants in which the token's policies grant anything.",
                tree=True,
                every_token=True,
            ),
            PathSpec(
                "ui/resultant-acl",
                {Operation.READ: OperationSpec(self._resultant_acl, "Read the token's capabilities by path pattern.")},
                "The merged rules of the token's policies.",
                tree=True,
            ),
        )

    async def _help(self, ctx: HandlerContext, view: StorageView) -> Response:
        _, mount, below = await self._resolve(ctx, view)
        if mount.engine.type == BINARY_TYPE:
            text = plugin_help.help_text(await plugin_help.load(view, mount.view_prefix), below)
            return Response(
                data={"help": text, "mount": mount.path, "type": BINARY_TYPE, "engine_help": "", "paths": []}
            )
        specs = [spec for spec in mount.specs if _matches(spec, below)]
        if not below and not specs:
            text = mount_text(mount.path, mount.engine, mount.specs)
        elif specs:
            text = path_text(ctx.fields["path"], specs)
        else:
            raise NotFound("the mount has no such path: request help for the mount to list its paths")
        described_items = specs if specs else mount.specs
        return Response(
            data={
                "help": text,
                "mount": mount.path,
                "type": mount.engine.type,
                "engine_help": engine_help(mount.engine),
                "paths": [describe_path(spec) for spec in described_items],
            }
        )

    async def _openapi(self, ctx: HandlerContext, view: StorageView) -> Response:
        seen = await self._visible_mounts(ctx, view)
        mount_path = ctx.data["mount"].strip("/")
        if mount_path:
            seen = [mount for mount in seen if _is_selected(mount.path, f"{mount_path}/")]
            if not seen:
                raise NotFound("no such mount, or it is not visible to the token")
        enabled = [mount.path for mount in seen if not mount.path.startswith("sys/")]
        omitted = set(enabled[DESCRIBED_MAX:])
        assert isinstance(view, Transaction)
        entries = (await mount_table(view, ctx.scope)).mounts
        described_items = [
            Mounted(
                mount.path,
                mount.engine.type,
                specs_in_vault_mode(mount, entries.get(mount.path)) if ctx.vault_mode else mount.specs,
                presentation_of(mount.engine),
            )
            for mount in seen
            if mount.path not in omitted
        ]
        warnings: tuple[str, ...] = ()
        if omitted:
            warnings = (
                f'only {DESCRIBED_MAX} of {len(enabled)} mounts are described: select one with the "mount" parameter',
            )
        described = document(described_items, version=holdfast.__version__)
        for mount in seen:
            if mount.engine.type == BINARY_TYPE and mount.path not in omitted:
                plugin_help.add_paths(described, mount.path, await plugin_help.load(view, mount.view_prefix))
        if mount_path.startswith("sys/"):
            paths = described["paths"]
            described["paths"] = {path: paths[path] for path in paths if f"{path}/".startswith(f"/{mount_path}/")}
        return Response(data=described, warnings=warnings)

    async def _list_mounts(self, ctx: HandlerContext, view: StorageView) -> Response:
        by_kind: dict[str, dict[str, Any]] = {"secret": {}, "auth": {}}
        entries = await _table_entries(view, ctx.scope)
        if not (ctx.caller.policies or ctx.caller.entity_id):  # no token, or none that could see more
            for path, listed in entries.items():
                if listed.config.listing_visibility == "unauth":
                    by_kind[listed.kind][path.removeprefix("auth/")] = _summary(ctx, listed)
            return Response(data=by_kind)
        for mount in await self._visible_mounts(ctx, view, listed=True):
            entry = entries.get(mount.path)
            if mount.kind in by_kind or (entry is not None and ctx.vault_api):
                assert entry is not None
                by_kind[entry.kind][mount.path.removeprefix("auth/")] = _to_response(ctx, mount, entry)
        return Response(data=by_kind)

    async def _list_namespaces(self, ctx: HandlerContext, view: StorageView) -> Response:
        assert isinstance(view, Transaction)
        reach = await self._load_reach(ctx, view)
        below = [path for path in (await stored_namespaces(view)).by_path if path.startswith(ctx.scope.path)]
        keys = {
            path.removeprefix(ctx.scope.path)
            async for path in paced(below)
            if reach is None or await reach.includes(path.removeprefix(ctx.caller.scope.path))
        }
        return Response(data={"keys": sorted({"", *keys})})

    async def _resultant_acl(self, ctx: HandlerContext, view: StorageView) -> Response:
        assert isinstance(view, Transaction)
        reach = await self._load_reach(ctx, view)
        if reach is None:
            return Response(data={"root": True, "chroot_namespace": ""})
        exact, globs = dict[str, Any](), dict[str, Any]()
        async for pattern, capabilities in paced((await reach.list_capabilities()).items()):
            is_glob = pattern.endswith("*") or "+" in pattern.split("/")
            key = ctx.caller.scope.path + pattern.removesuffix("*")
            (globs if is_glob else exact)[key] = {"capabilities": sorted(capabilities)}
        return Response(data={"root": False, "chroot_namespace": "", "exact_paths": exact, "glob_paths": globs})

    async def _mount_of(self, ctx: HandlerContext, view: StorageView) -> Response:
        scope, mount, _ = await self._resolve(ctx, view)
        path = scope.path.removeprefix(ctx.scope.path) + mount.path
        path = path.removeprefix("auth/") if ctx.vault_api else path
        limited = bool(ctx.caller.token.num_uses)  # lets shell completion avoid consuming uses
        entry = (await _table_entries(view, scope)).get(mount.path)
        described = _to_response(ctx, mount, entry)
        return Response(data={"path": path, **described, "token_uses_limited": limited})

    async def _resolve(self, ctx: HandlerContext, view: StorageView) -> tuple[Scope, MountedEngine, str]:
        """Return the namespace and mount that serve a request path, and the rest of the path."""
        assert isinstance(view, Transaction)
        namespaces = await stored_namespaces(view)
        place = namespaces.locate(ctx.scope.path, ctx.fields["path"])
        namespaces.check_open(place.scope)
        return place.scope, *_resolve(await self._visible_mounts(ctx, view, place=place), place.path)

    async def _visible_mounts(
        self, ctx: HandlerContext, view: StorageView, *, place: NamespacePath | None = None, listed: bool = False
    ) -> Sequence[MountedEngine]:
        """Return a namespace's mounts that are visible to the caller, sorted by path.

        place: only those that contain this path, instead of all in the request's namespace.
        listed: also include mounts with `listing_visibility=unauth`.
        """
        assert isinstance(view, Transaction)
        scope = ctx.scope if place is None else place.scope
        table = await mount_table(view, scope)
        mounts = sorted(self._mounted(table, scope), key=lambda mount: mount.path)
        if place is not None:
            mounts = [mount for mount in mounts if f"{place.path}/".startswith(mount.path)]
        if (reach := await self._load_reach(ctx, view)) is None:
            return mounts
        base = scope.path.removeprefix(ctx.caller.scope.path)
        return [one async for one in paced(mounts) if (listed and one.listed) or await reach.includes(base + one.path)]

    async def _load_reach(self, ctx: HandlerContext, view: Transaction) -> Reach | None:
        """Return where the caller has access, or None for a root token."""
        caller = ctx.caller
        if ROOT_POLICY in caller.policies:
            return None
        holders = (caller, *(ceiling.caller for ceiling in caller.ceilings))
        acls = [await self._policies.acl(view, caller.scope, one.policies, one.facts) for one in holders]
        return Reach(self._services, view, caller.scope, acls)


def _is_selected(mount_path: str, selected: str) -> bool:
    """Return whether a mount may have paths of the selected one. Many nested mounts serve `sys/`."""
    if selected.startswith("sys/"):
        return mount_path.startswith(selected) or selected.startswith(mount_path)
    return mount_path == selected


def _resolve(matching: Sequence[MountedEngine], path: str) -> tuple[MountedEngine, str]:
    """Return the longest of the visible mounts that contain a path, and the rest of the path."""
    if not matching:
        raise PermissionDenied("permission denied: no mount that is visible to the token serves this path")
    mount = max(matching, key=lambda mount: len(mount.path))
    return mount, f"{path}/"[len(mount.path) :].removesuffix("/")


def _matches(spec: PathSpec, below: str) -> bool:
    segments = below.split("/") if below else []
    pattern = Pattern.compile(spec.pattern)
    if not segments and pattern.rest:
        return False
    return any(pattern.match(segments, operation) is not None for operation in spec.operations)


async def _table_entries(view: StorageView, scope: Scope) -> Mapping[str, Mount]:
    """Return the entries of a namespace's enabled and built-in mounts, by path."""
    assert isinstance(view, Transaction)
    return {**(await mount_table(view, scope)).mounts, **await built_in_mounts(view.view(scope.shared()), scope)}


def _to_response(ctx: HandlerContext, mount: MountedEngine, entry: Mount | None) -> dict[str, Any]:
    """Describe a mount. Its accessor and settings are included for Vault's clients."""
    if entry is not None and ctx.vault_api:
        described = describe_mount(entry, vault_api=True)
        effective = effective_settings(entry.config, ctx)
        described["config"] |= {name: effective[name] for name in ("default_lease_ttl", "max_lease_ttl")}
    else:
        described = {"type": mount.engine.type, "description": mount.description, "options": mount.options or None}
    if mount.engine.type == "kv" and mount.options.get("version") != "1":
        described["options"] = {**mount.options, "version": "2"}  # clients take a missing version for 1
    return described


async def _list_login_methods(ctx: HandlerContext, view: StorageView) -> Response:
    methods = [
        {"path": path.removeprefix("auth/"), "type": entry.type}
        for path, entry in sorted((await _table_entries(view, ctx.scope)).items())
        if path.startswith("auth/") and entry.config.listing_visibility == "unauth"
    ]
    return Response(data={"methods": methods})


def _summary(ctx: HandlerContext, entry: Mount) -> dict[str, Any]:
    """Describe a mount for a login page."""
    described = describe_mount(entry, vault_api=ctx.vault_api)
    return {name: described[name] for name in ("type", "description", "options")}
