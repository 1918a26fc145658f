"""From a path to the handler that serves it: the mount, the engine, the declared path, the operation.

Two mounts stand outside the table because the core cannot do without them: `sys/` and `auth/token/`. They are engines
under the same contract; only the place of their storage is fixed.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any

import msgspec

from holdfast.core.mounts.paths import Pattern, split
from holdfast.core.mounts.scope import ROOT, Scope
from holdfast.core.mounts.table import AUTH_PREFIX, NO_ROUTE, Kind, Mount, MountTable
from holdfast.core.mounts.undeclared_parameters import declared_only
from holdfast.core.plugin import Engine, Operation, OperationSpec, PathSpec
from holdfast.core.plugin.contract import Action
from holdfast.core.plugin.fields import Field, parse
from holdfast.core.plugin.helpers.pagination import with_paging
from holdfast.core.request import Request
from holdfast.proto.errors import FailedPrecondition, InvalidArgument, NotFound, Unimplemented

_NO_MOUNTS = MountTable({})
_FALLBACK = {Operation.CREATE: Operation.UPDATE, Operation.UPDATE: Operation.CREATE}


VARIANTS_MAX = 64
"""How many variants of engines are kept compiled."""


@dataclass(frozen=True)
class SystemMount:
    """A mount that is always there. path: ends in "/". view_prefix: where its engine's records are, by namespace; one
    that does not depend on the namespace is in the root only."""

    path: str
    engine: Engine
    view_prefix: str | Callable[[Scope], str]


@dataclass(frozen=True)
class Paths:
    """An engine that is its paths and nothing else."""

    type: str
    help: str
    specs: Sequence[PathSpec]

    def paths(self) -> Sequence[PathSpec]:
        """See Engine."""
        return self.specs


@dataclass(frozen=True)
class MountedEngine:
    """A mount and what serves it. path: ends in "/". options, description: of one in the mount table. listed: whether
    every token may see it."""

    path: str = field(repr=False)
    engine: Engine
    kind: str
    specs: Sequence[PathSpec] = field(repr=False)
    description: str = field(default="", repr=False)
    options: Mapping[str, str] = field(default_factory=dict, repr=False)
    listed: bool = False


class Route(msgspec.Struct, frozen=True):
    """What serves a request.

    view_prefix: where the engine's records are.
    path: relative to the mount.
    fields: captures of its pattern.
    data: the members as the operation declares them.
    ignored: the names of members that were left out.
    object_key: names what the request is about: the mount and the captures, so that `data/x` and `metadata/x` are one
        object.
    mount_path: where the mount is.
    mount: its entry; None for one outside the table.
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
        """The type of the mount, by Vault's name."""
        if self.mount is not None:
            return self.mount.type
        name = self.mount_path.removeprefix(AUTH_PREFIX).partition("/")[0]
        return "system" if name == "sys" else name

    def __repr__(self) -> str:
        return f"<Route {self.spec.help!r}>"


@dataclass(frozen=True)
class DeclaredAction:
    """An action that is asked for. members: as it declares them. fields: captures of its path. sudo: whether the
    policies must give that too."""

    action: Action
    members: Mapping[str, Field]
    fields: Mapping[str, str] = field(repr=False)
    sudo: bool


class Router:
    """Compiles every engine's paths once. methods: the auth methods. Raises ValueError when a path is malformed."""

    def __init__(
        self, engines: Mapping[str, Engine], system: Sequence[SystemMount], methods: Mapping[str, Engine] | None = None
    ) -> None:
        self._engines = {
            (kind, name): engine
            for kind, known in ((Kind.SECRET, engines), (Kind.AUTH, methods or {}))
            for name, engine in known.items()
        }
        self._variants: list[Engine] = []
        self._compiled = {id(engine): _compile(engine) for engine in self._engines.values()}
        self._system = {
            tuple(m.path.removesuffix("/").split("/")): (m, _compile(m.engine, system=True)) for m in system
        }
        self._system_depths = sorted({len(segments) for segments in self._system}, reverse=True)
        self._reading = frozenset(
            spec.pattern.split("/")[0]
            for patterns in (*self._compiled.values(), *(compiled for _, compiled in self._system.values()))
            for _, spec in patterns
            if any(operation.writes and declared.reads for operation, declared in spec.operations.items())
        )

    def route(self, table: MountTable, request: Request, scope: Scope = ROOT) -> Route:
        """The handler of a request, its members read as the operation declares them. scope, table: the request's
        namespace and its mounts; its path is relative to them.

        Raises NotFound (no mount, or no such path in it), Unimplemented (the path has no such operation, or this build
        no such engine, or the path is in the root namespace only), FailedPrecondition (the path does not serve what the
        request needs) and InvalidArgument (a member that is not as the operation declares)."""
        return self.resolve(self.find(table, request.path, request.operation, scope), request)

    def resolve(self, found: MatchedPath, request: Request) -> Route:
        """The handler in what serves a request's path. Raises as `route`."""
        if request.needs and request.needs != found.spec.serves:
            raise FailedPrecondition(
                f"this call is for {request.needs}, and the mount keeps none: ask by path instead (LogicalService,"
                " `client.logical`, `holdfast read`, `holdfast write`). A mount of the engine kv gets versions by"
                " `holdfast kv enable-versioning`"
            )
        operation = _operation(found.spec, request)
        data, ignored = members_of(request, operation.fields, free_form=operation.free_form)
        return Route(
            spec=operation,
            path_spec=found.spec,
            view_prefix=found.view_prefix,
            options={} if found.mount is None else found.mount.options,
            path="/".join(found.path),
            fields=found.fields,
            data=data,
            ignored=ignored,
            object_key="/".join([found.view_prefix, *(found.fields.values() or found.path)]),
            mount_path=found.mount_path,
            mount=found.mount,
        )

    def may_read(self, request: Request) -> bool:
        """Whether a request may be served as a read: surely not where this says no, whatever is mounted."""
        return not request.operation.writes or not self._reading.isdisjoint(request.path.split("/"))

    def action(self, request: Request) -> DeclaredAction | None:
        """What a request asks for, if that is an action; None for everything else, malformed requests among it."""
        if not request.path.startswith("sys/"):
            return None
        try:
            found = self.find(_NO_MOUNTS, request.path, request.operation, ROOT)
            operation = _operation(found.spec, request)
        except (InvalidArgument, NotFound, Unimplemented):
            return None
        if operation.action is None:
            return None
        return DeclaredAction(operation.action, operation.fields, found.fields, sudo=found.spec.sudo)

    def find(self, table: MountTable, path: str, operation: Operation, scope: Scope) -> MatchedPath:
        """What serves a path, whatever else is wrong with the request. Raises as `route`."""
        segments = split(path, operation)
        for depth in self._system_depths:
            if known := self._system.get(segments[:depth]):
                mount, patterns = known
                spec, fields = _match(patterns, segments[depth:], operation)
                return MatchedPath(spec, fields, segments[depth:], _prefix(mount, scope), mount.path, None)
        mount_path, stored, below = table.lookup(segments)
        engine = self._engines.get((stored.kind, stored.type))
        if engine is None:
            raise Unimplemented("this build has no engine of this mount's type: use a build that has it")
        spec, fields = _match(self._patterns(engine, stored.options), below, operation)
        return MatchedPath(spec, fields, below, stored.records(scope), mount_path, stored)

    def _patterns(self, engine: Engine, options: Mapping[str, str]) -> _Patterns:
        variant = getattr(engine, "variant", None)
        chosen: Engine = engine if variant is None else variant(options)
        if id(chosen) not in self._compiled:
            if len(self._variants) >= VARIANTS_MAX:
                return _compile(chosen)  # an engine makes them without end
            self._variants.append(chosen)  # kept, so that its id stays its own
            self._compiled[id(chosen)] = _compile(chosen)
        return self._compiled[id(chosen)]

    def same_beside(self, route: Route) -> bool:
        """Whether the same declared path serves every path that differs from this one in its last segment alone, and
        captures that segment at the end of its last capture. Not for lists."""
        if route.mount is None:
            return False
        path = route.path.split("/")
        for pattern, spec in self._patterns(self._engines[route.mount.kind, route.mount.type], route.mount.options):
            if spec is route.path_spec:
                return bool(pattern.rest) and pattern.matches_beside(path)
            if pattern.matches_beside(path):
                return False
        return False

    def mounted(self, table: MountTable, scope: Scope) -> Sequence[MountedEngine]:
        """Every mount of a namespace that this build has an engine for, with what its engine declares."""
        found = [
            MountedEngine(mount.path, mount.engine, "system", [spec for _, spec in patterns])
            for mount, patterns in self._system.values()
            if callable(mount.view_prefix) or scope.is_root
        ]
        for path, stored in table.mounts.items():
            if (engine := self._engines.get((stored.kind, stored.type))) is not None:
                specs = [spec for _, spec in self._patterns(engine, stored.options)]
                shown = stored.description, stored.options, stored.config.listing_visibility == "unauth"
                found.append(MountedEngine(path, engine, stored.kind.value, specs, *shown))
        return found


def members_of(
    request: Request, declared: Mapping[str, Field], *, free_form: bool = False
) -> tuple[dict[str, Any], tuple[str, ...]]:
    """A request's members as they are declared, and the names of those that are left out. Raises InvalidArgument."""
    data, ignored = request.data, tuple[str, ...]()
    if request.lenient and not free_form:
        data, ignored = declared_only(data, declared, path=request.path)
    return parse(data, declared, free_form=free_form, path=request.path), ignored


class MatchedPath(msgspec.Struct, frozen=True):
    """What serves a path. See Route."""

    spec: PathSpec
    fields: Mapping[str, str]
    path: Sequence[str]
    view_prefix: str
    mount_path: str
    mount: Mount | None

    def __repr__(self) -> str:
        return f"<MatchedPath {self.spec.help!r}>"


def _prefix(mount: SystemMount, scope: Scope) -> str:
    if callable(mount.view_prefix):
        return mount.view_prefix(scope)
    if not scope.is_root:
        raise Unimplemented("this path is in the root namespace only: send the request without a namespace")
    return mount.view_prefix


_Patterns = Sequence[tuple[Pattern, PathSpec]]


def _compile(engine: Engine, *, system: bool = False) -> _Patterns:
    patterns = [(Pattern.compile(spec.pattern), with_paging(spec)) for spec in engine.paths()]
    if not system and any(
        spec.tree or spec.own or spec.every_token or any(operation.action for operation in spec.operations.values())
        for _, spec in patterns
    ):
        raise ValueError(
            f"engine {engine.type!r} asks for what is for the core's own only: tree, own, every_token or an action"
        )
    return patterns


def _match(patterns: _Patterns, path: Sequence[str], operation: Operation) -> tuple[PathSpec, Mapping[str, str]]:
    for pattern, spec in patterns:
        fields = pattern.match(path, operation)
        if fields is not None:
            return spec, fields
    raise NotFound("the mount has no such path: see the paths that its engine documents", details=NO_ROUTE)


def _operation(spec: PathSpec, request: Request) -> OperationSpec:
    asked = request.operation
    operation = spec.operations.get(asked) or spec.operations.get(_FALLBACK.get(asked, asked))
    if operation is None:
        known = ", ".join(sorted(known.value for known in spec.operations))
        raise Unimplemented(f"this path has no operation {asked.value!r}: it has {known}")
    return operation
