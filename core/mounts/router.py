"""Routes a request path to its mount, engine, declared path and operation.

System mounts such as `sys/` and `auth/token/` are not in the mount table. They implement the same engine contract, but
their storage location is fixed.
"""

from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field
from functools import cached_property
from typing import Any

import msgspec

from holdfast.core.mounts import read_forms
from holdfast.core.mounts.misspelled_parameters import check_names
from holdfast.core.mounts.paths import Pattern, split
from holdfast.core.mounts.read_only_routes import ReadOnlyRoutes
from holdfast.core.mounts.scope import ROOT, Scope
from holdfast.core.mounts.split_values import check_not_split
from holdfast.core.mounts.table import AUTH_PREFIX, NOT_IN_MOUNT, Kind, Mount, MountTable
from holdfast.core.mounts.undeclared_parameters import Endpoint, declared_only
from holdfast.core.mounts.vault_rights import vault_rights, with_rights
from holdfast.core.plugin import Engine, Operation, OperationSpec, PathSpec
from holdfast.core.plugin.fields import Field, nulls_as_empty, parse
from holdfast.core.plugin.helpers.merge_patch import nulls_as_resets
from holdfast.core.plugin.helpers.pagination import with_paging
from holdfast.core.plugin.internal.contract import Action
from holdfast.core.plugin.internal.hooks import Hooks, resolve_hooks
from holdfast.core.request import Request
from holdfast.proto.errors import NO_ROUTE, FailedPrecondition, InvalidArgument, NotFound, Unimplemented

_NO_MOUNTS = MountTable({})
_FALLBACK = {Operation.CREATE: Operation.UPDATE, Operation.UPDATE: Operation.CREATE}


VARIANTS_MAX = 64
"""The maximum number of engine variants whose compiled patterns are cached."""


@dataclass(frozen=True)
class SystemMount:
    """A built-in mount.

    path: ends in "/".
    view_prefix: the engine's storage prefix, as a function of the namespace. A plain string restricts the mount to the
        root namespace.
    """

    path: str
    engine: Engine
    view_prefix: str | Callable[[Scope], str]


@dataclass(frozen=True)
class Paths:
    """A minimal engine that consists only of path declarations. sole_routes: see `plugin/effects.py`."""

    type: str
    help: str
    specs: Sequence[PathSpec]
    sole_routes: Sequence[str] = ()

    def paths(self) -> Sequence[PathSpec]:
        return self.specs


@dataclass(frozen=True)
class MountedEngine:
    """A mount and its engine.

    path: ends in "/".
    options, description: from the mount table.
    listed: whether the mount is visible to every token.
    view_prefix: the engine's storage prefix.
    """

    path: str = field(repr=False)
    engine: Engine
    hooks: Hooks = field(repr=False)
    kind: str
    specs: Sequence[PathSpec] = field(repr=False)
    description: str = field(default="", repr=False)
    options: Mapping[str, str] = field(default_factory=dict, repr=False)
    listed: bool = False
    view_prefix: str = field(default="", repr=False)


class Route(msgspec.Struct, frozen=True):
    """The result of routing a request.

    view_prefix: the engine's storage prefix.
    path: the path relative to the mount.
    fields: the captures of the path pattern.
    data: the parsed parameters.
    ignored: the names of undeclared parameters that were ignored.
    object_key: identifies the target by mount and captures, so that `data/x` and `metadata/x` are the same object.
    mount_path: the path of the mount.
    mount: the mount table entry; None for a system mount.
    """

    spec: OperationSpec
    path_spec: PathSpec
    view_prefix: str
    options: Mapping[str, str]
    path: str
    fields: Mapping[str, str]
    data: Mapping[str, Any]
    object_key: str
    mount_path: str = ""
    mount: Mount | None = None
    ignored: tuple[str, ...] = ()

    @property
    def mount_type(self) -> str:
        """The mount's type, as Vault names it."""
        if self.mount is not None:
            return self.mount.type_name
        name = self.mount_path.removeprefix(AUTH_PREFIX).partition("/")[0]
        return "system" if name == "sys" else name

    @property
    def is_binary(self) -> bool:
        """Whether a binary plugin serves the request."""
        return self.mount is not None and self.mount.plugin is not None

    @property
    def endpoint(self) -> Endpoint:
        """The key that identifies this API path in the table of Vault parameters that Holdfast ignores or rejects."""
        return _endpoint(self.mount, self.mount_path, self.path_spec)

    def __repr__(self) -> str:
        return f"<Route {self.spec.help!r}>"


@dataclass(frozen=True)
class DeclaredAction:
    """A request that was routed to a node operation, such as sealing, which runs outside a transaction.

    parameters: its declared parameters.
    fields: the captures of its path.
    sudo: whether it requires the sudo capability.
    endpoint: see Route.
    read_settings: for a write of stored settings, the action that reads them.
    """

    action: Action
    parameters: Mapping[str, Field]
    fields: Mapping[str, str] = field(repr=False)
    sudo: bool
    endpoint: Endpoint
    read_settings: Action | None = None


class _SystemRoutes:
    """The paths of a system mount. There are dozens of these mounts, so each is compiled when it is first used."""

    def __init__(self, mount: SystemMount) -> None:
        self.mount = mount

    @cached_property
    def patterns(self) -> _Patterns:
        return _compile(self.mount.engine, system=True)

    @cached_property
    def hooks(self) -> Hooks:
        return resolve_hooks(self.mount.engine)

    def list_specs(self) -> list[PathSpec]:
        return [spec for _, spec in self.patterns]


class Router:
    """Matches requests against the engines' compiled paths. Raises ValueError for an engine's malformed declaration.

    system: the system mounts, or a function that builds them and may retain the router for later use.
    """

    def __init__(
        self,
        engines: Mapping[str, Engine],
        system: Sequence[SystemMount] | Callable[[Router], Sequence[SystemMount]],
        methods: Mapping[str, Engine] | None = None,
    ) -> None:
        self._engines = {
            (kind, name): engine
            for kind, known in ((Kind.SECRET, engines), (Kind.AUTH, methods or {}))
            for name, engine in known.items()
        }
        self._variants: list[Engine] = []
        self._compiled = {id(engine): _compile(engine) for engine in self._engines.values()}
        self._system = {
            tuple(mount.path.removesuffix("/").split("/")): _SystemRoutes(mount)
            for mount in (system(self) if callable(system) else system)
        }
        self._hooks = {id(engine): resolve_hooks(engine) for engine in self._engines.values()}
        self._system_depths = sorted({len(segments) for segments in self._system}, reverse=True)
        self._read_only = ReadOnlyRoutes(
            (spec for patterns in self._compiled.values() for _, spec in patterns),
            {routes.mount.path: routes.list_specs for routes in self._system.values()},
        )

    def route(self, table: MountTable, request: Request, scope: Scope = ROOT) -> Route:
        """Route a request and parse its parameters. scope, table: the request's namespace and its mount table.

        Raises NotFound (no such mount or path), Unimplemented (an unsupported operation, an engine missing from this
        node, or a path that exists only in the root namespace), FailedPrecondition (the path does not serve
        `request.needs`) and InvalidArgument (an invalid parameter).
        """
        return self.resolve(self.find(table, request.path, request.operation, scope), request)

    def resolve(self, found: MatchedPath, request: Request) -> Route:
        """Select the operation of a matched path and parse its parameters. Raises the same errors as `route`."""
        if request.needs in read_forms.FORMS:
            read_forms.check(request.needs, request.operation, found)
        elif request.needs and request.needs != found.spec.serves:
            raise FailedPrecondition(
                f"this call is for {request.needs}, which the mount does not provide: use the generic API"
                " instead (LogicalService, `client.logical`, `holdfast read`, `holdfast write`). To upgrade a"
                " KV version 1 mount, run `holdfast kv enable-versioning`"
            )
        operation = _operation(found.spec, request)
        declared = operation.fields
        if request.operation is Operation.PATCH:
            request = msgspec.structs.replace(request, data=nulls_as_resets(request.data, declared))
        if request.vault_api:
            declared = operation.vault_fields or declared
            request = with_nulls_replaced(request, declared, found.fields, clears=found.spec.null_clears)
        data, ignored = parse_parameters(request, declared, found.endpoint, free_form=operation.free_form)
        return found.route(operation, data, ignored)

    def may_read(self, request: Request) -> bool:
        """Return whether a request might be served as a read, without consulting the mount table.

        False means that the request is a write whichever engine serves its path. True must be confirmed by routing it.
        """
        if request.precondition is not None:  # only the write path checks it
            return False
        return not request.operation.writes or self._read_only.may_match(request.path)

    def action(self, request: Request) -> DeclaredAction | None:
        """Return the node operation (such as sealing) that is requested; None for any other or malformed request."""
        if not request.path.startswith("sys/"):
            return None
        try:
            found = self.find(_NO_MOUNTS, request.path, request.operation, ROOT)
            operation = _operation(found.spec, request)
        except InvalidArgument, NotFound, Unimplemented:
            return None
        if operation.action is None:
            return None
        is_setting = found.spec.null_clears and request.operation in _FALLBACK
        read_settings = found.spec.operations[Operation.READ].action if is_setting else None
        return DeclaredAction(
            operation.action, operation.fields, found.fields, found.spec.sudo, found.endpoint, read_settings
        )

    def find(
        self, table: MountTable, path: str, operation: Operation, scope: Scope, *, vault_mode: bool = False
    ) -> MatchedPath:
        """Match a path, without validating the rest of the request. Raises the same errors as `route`.

        vault_mode: the result requires the capabilities that Vault requires.
        """
        segments = split(path, operation)
        for depth in self._system_depths:
            if known := self._system.get(segments[:depth]):
                mount, patterns = known.mount, known.patterns
                spec, fields = _match(patterns, segments[depth:], operation)
                found = MatchedPath(spec, fields, segments[depth:], _prefix(mount, scope), mount.path, None)
                return _as_in_vault(found, patterns) if vault_mode else found
        mount_path, stored, below = table.lookup(segments)
        engine = self._engines.get((stored.kind, stored.type))
        if engine is None:
            raise Unimplemented(
                "this node does not have the plug-in for this mount's type: use a build that includes it"
            )
        if stored.plugin is not None:
            binary: Any = engine
            relative = "/".join(below) + ("/" if below and operation is Operation.LIST else "")
            return MatchedPath(
                binary.path_spec(stored.plugin, relative), {}, below, stored.records(scope), mount_path, stored
            )
        patterns = self._patterns(engine, stored.options)
        spec, fields = _match(patterns, below, operation)
        found = MatchedPath(spec, fields, below, stored.records(scope), mount_path, stored)
        return _as_in_vault(found, patterns) if vault_mode else found

    def mount_path(self, table: MountTable, path: str) -> str:
        """Return the path of the mount that serves a path. Raises InvalidArgument and NotFound."""
        segments = split(path, Operation.LIST)
        for depth in self._system_depths:
            if known := self._system.get(segments[:depth]):
                return known.mount.path
        return table.lookup(segments)[0]

    def _patterns(self, engine: Engine, options: Mapping[str, str]) -> _Patterns:
        variant = self._hooks[id(engine)].variant
        chosen: Engine = engine if variant is None else variant(options)
        if id(chosen) not in self._compiled:
            if len(self._variants) >= VARIANTS_MAX:
                return _compile(chosen)  # the engine creates unbounded variants
            self._variants.append(chosen)  # keep a reference, so that its id() is not reused
            self._compiled[id(chosen)] = _compile(chosen)
        return self._compiled[id(chosen)]

    def patterns(self, mount: Mount) -> Sequence[Pattern]:
        """Return the path patterns of a mount; none if this node lacks its engine."""
        engine = self._engines.get((mount.kind, mount.type))
        return () if engine is None else [pattern for pattern, _ in self._patterns(engine, mount.options)]

    def same_for_siblings(self, route: Route) -> bool:
        """Return whether all paths that differ from this one only in the last segment route to the same handler.

        The result is True only for a pattern that ends in a `{name...}` capture. Do not call this for a list request.
        """
        if route.mount is None:
            return False
        path = route.path.split("/")
        for pattern, spec in self._patterns(self._engines[route.mount.kind, route.mount.type], route.mount.options):
            if spec is route.path_spec:
                return bool(pattern.rest) and not pattern.suffix and pattern.matches_beside(path)
            if pattern.matches_beside(path):
                return False
        return False

    def mounted(self, table: MountTable, scope: Scope) -> Sequence[MountedEngine]:
        """Return the mounts of a namespace whose engines this node has, with their public paths."""
        found = [
            MountedEngine(
                routes.mount.path,
                routes.mount.engine,
                routes.hooks,
                "system",
                _public(routes.patterns),
                view_prefix=_prefix(routes.mount, scope),
            )
            for routes in self._system.values()
            if (callable(routes.mount.view_prefix) or scope.is_root) and _public(routes.patterns)
        ]
        for path, stored in table.mounts.items():
            if (engine := self._engines.get((stored.kind, stored.type))) is not None:
                specs = _public(self._patterns(engine, stored.options))
                details = stored.description, stored.options, stored.config.listing_visibility == "unauth"
                hooks = self._hooks[id(engine)]
                found.append(
                    MountedEngine(path, engine, hooks, stored.kind.value, specs, *details, stored.records(scope))
                )
        return found


def parse_parameters(
    request: Request, declared: Mapping[str, Field], endpoint: Endpoint, *, free_form: bool = False
) -> tuple[dict[str, Any], tuple[str, ...]]:
    """Return a request's parsed parameters and the names of the ignored ones. Raises InvalidArgument."""
    data, ignored = request.data, tuple[str, ...]()
    if not (free_form or data.keys() <= declared.keys()):
        check_not_split(data, declared)
    if (request.vault_api or request.ignore_unknown) and not free_form:
        data, ignored = declared_only(data, declared, endpoint, path=request.path)
    elif not (free_form or data.keys() <= declared.keys()):
        check_names(data, declared, *endpoint)
    return parse(data, declared, free_form=free_form, path=request.path), ignored


def with_nulls_replaced(
    request: Request, declared: Mapping[str, Field], captures: Mapping[str, str], *, clears: bool
) -> Request:
    """Return a write of Vault's API with its nulls replaced. See `nulls_as_empty`, also for the errors."""
    if not (request.operation in _FALLBACK and None in request.data.values()):
        return request
    data = nulls_as_empty(request.data, declared, clears=clears, captures=captures)
    return msgspec.structs.replace(request, data=data)


class MatchedPath(msgspec.Struct, frozen=True):
    """A path matched to its declaration. The fields mean the same as in Route."""

    spec: PathSpec
    fields: Mapping[str, str]
    path: Sequence[str]
    view_prefix: str
    mount_path: str
    mount: Mount | None

    @property
    def endpoint(self) -> Endpoint:
        return _endpoint(self.mount, self.mount_path, self.spec)

    def route(self, operation: OperationSpec, data: Mapping[str, Any], ignored: tuple[str, ...] = ()) -> Route:
        """Return the route for one of the path's operations and its parsed parameters."""
        return Route(
            spec=operation,
            path_spec=self.spec,
            view_prefix=self.view_prefix,
            options={} if self.mount is None else self.mount.options,
            path="/".join(self.path),
            fields=self.fields,
            data=data,
            ignored=ignored,
            object_key="/".join([self.view_prefix, *(self.fields.values() or self.path)]),
            mount_path=self.mount_path,
            mount=self.mount,
        )

    def __repr__(self) -> str:
        return f"<MatchedPath {self.spec.help!r}>"


def _as_in_vault(found: MatchedPath, patterns: _Patterns) -> MatchedPath:
    if (rights := vault_rights(found.endpoint)) is None:
        return found
    return msgspec.structs.replace(found, spec=with_rights(found.spec, rights, (spec for _, spec in patterns)))


def specs_in_vault_mode(mounted: MountedEngine, entry: Mount | None) -> Sequence[PathSpec]:
    """Return a mount's declarations with the capabilities that Vault mode requires. entry: None if it is built in."""
    rights = ((spec, vault_rights(_endpoint(entry, mounted.path, spec))) for spec in mounted.specs)
    return [spec if own is None else with_rights(spec, own, mounted.specs) for spec, own in rights]


def _endpoint(mount: Mount | None, mount_path: str, spec: PathSpec) -> Endpoint:
    if mount is not None:
        return Endpoint(AUTH_PREFIX + mount.type if mount.kind is Kind.AUTH else mount.type, spec.pattern)
    if mount_path.startswith(AUTH_PREFIX):
        return Endpoint(mount_path.removesuffix("/"), spec.pattern)
    name, _, below = mount_path.partition("/")  # sys/ consists of many system mounts
    return Endpoint(name, (below + spec.pattern).removesuffix("/"))


def _prefix(mount: SystemMount, scope: Scope) -> str:
    if callable(mount.view_prefix):
        return mount.view_prefix(scope)
    if not scope.is_root:
        raise Unimplemented("this path exists in the root namespace only: send the request without a namespace")
    return mount.view_prefix


_Patterns = Sequence[tuple[Pattern, PathSpec]]


def _compile(engine: Engine, *, system: bool = False) -> _Patterns:
    patterns = [(Pattern.compile(spec.pattern), with_paging(spec)) for spec in engine.paths()]
    if not system and any(
        spec.tree
        or spec.own
        or spec.every_token
        or any(operation.action or operation.delegates for operation in spec.operations.values())
        for _, spec in patterns
    ):
        raise ValueError(
            f"engine {engine.type!r} uses a feature that is reserved for the core's own engines: tree, own,"
            " every_token, delegates or an action"
        )
    return patterns


def _public(patterns: _Patterns) -> list[PathSpec]:
    """Return the declared paths, except those that only an import uses."""
    return [spec for _, spec in patterns if not _is_import_only(spec)]


def _is_import_only(spec: PathSpec) -> bool:
    return all(operation.imports for operation in spec.operations.values())


def _match(patterns: _Patterns, path: Sequence[str], operation: Operation) -> tuple[PathSpec, Mapping[str, str]]:
    possible = ("", path[0] if path else "")
    for pattern, spec in patterns:
        if pattern.first not in possible:  # saves a call for most of a large engine's patterns
            continue
        fields = pattern.match(path, operation)
        # A path that only an import uses must not change the response to any other operation.
        if fields is not None and (operation in spec.operations or not _is_import_only(spec)):
            return spec, fields
    raise NotFound(NOT_IN_MOUNT, details=NO_ROUTE)


def _operation(spec: PathSpec, request: Request) -> OperationSpec:
    asked = request.operation
    operation = spec.operations.get(asked) or spec.operations.get(_FALLBACK.get(asked, asked))
    if operation is None:
        known = ", ".join(sorted(known.value for known in spec.operations))
        raise Unimplemented(f"this path has no operation {asked.value!r}: it supports {known}")
    return operation
