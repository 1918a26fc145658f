"""`sys/internal/`: what engines declare of the mounts that a token may see: help, an OpenAPI document, the mounts.

A token may see a mount when a rule of its policies gives anything at or below the mount's path. Help is a path and no
operation of its own, so that it needs nothing from front ends and takes a policy's "read" like any other path. Which
mount serves a path is shown to every token that may see the mount, and takes no use of the token: the command asks it
before every `kv`, to know whether there are versions.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import Any

import holdfast
from holdfast.core.identity import identity_prefix, policies_of
from holdfast.core.mounts.openapi import Mounted, document
from holdfast.core.mounts.path_help import described, engine_help, mount_text, path_text
from holdfast.core.mounts.paths import Pattern
from holdfast.core.mounts.router import MountedEngine, SystemMount
from holdfast.core.mounts.scope import Scope
from holdfast.core.mounts.table import MountTable, mount_table
from holdfast.core.namespaces.table import stored_namespaces
from holdfast.core.plugin import HandlerContext, Operation, OperationSpec, PathSpec, Response, StorageView, Text
from holdfast.core.policy.store import StoredPolicies
from holdfast.core.tokens import ROOT_POLICY
from holdfast.proto.errors import NotFound, PermissionDenied
from holdfast.storage.transaction import Transaction

DESCRIBED_MAX = 100
"""How many mounts one OpenAPI document describes."""


class Introspection:
    """See the module. mounted: the mounts of a namespace, given its table."""

    def __init__(
        self, policies: StoredPolicies, mounted: Callable[[MountTable, Scope], Sequence[MountedEngine]]
    ) -> None:
        self._policies = policies
        self._mounted = mounted

    def mounts(self) -> Sequence[SystemMount]:
        """What the core mounts beside `sys/`."""
        return [SystemMount("sys/internal/", self, Scope.shared)]

    type = "internal"
    help = "What the engines declare of themselves."

    def paths(self) -> Sequence[PathSpec]:
        """See Engine. Policies and the mount table are needed: the view is the whole tree."""
        only = {"mount": Text("The path of the only mount to describe.")}
        path = {"path": "A path as a request would name it, or that of a mount."}
        return (
            PathSpec(
                "help/{path...}",
                {Operation.READ: OperationSpec(self._help, "Read what a path is and takes.")},
                "Help for a path.",
                captures=path,
                tree=True,
            ),
            PathSpec(
                "specs/openapi",
                {Operation.READ: OperationSpec(self._openapi, "Read the OpenAPI document.", only)},
                "The OpenAPI 3.1 document of the mounts that the token may see.",
                tree=True,
            ),
            PathSpec(
                "ui/mounts",
                {Operation.READ: OperationSpec(self._mounts_seen, "List the mounts.")},
                "The mounts that the token may see.",
                tree=True,
            ),
            PathSpec(
                "ui/mounts/{path...}",
                {Operation.READ: OperationSpec(self._mount_of, "Read which mount serves a path.")},
                "The mount that serves a path, if the token may see it.",
                captures=path,
                tree=True,
                every_token=True,
            ),
        )

    async def _help(self, ctx: HandlerContext, view: StorageView) -> Response:
        _, mount, below = await self._serving(ctx, view)
        specs = [spec for spec in mount.specs if _matches(spec, below)]
        if not below and not specs:
            text = mount_text(mount.path, mount.engine, mount.specs)
        elif specs:
            text = path_text(ctx.fields["path"], specs)
        else:
            raise NotFound("the mount has no such path: ask for the help of the mount")
        shown = specs if specs else mount.specs
        return Response(
            data={
                "help": text,
                "mount": mount.path,
                "type": mount.engine.type,
                "engine_help": engine_help(mount.engine),
                "paths": [described(spec) for spec in shown],
            }
        )

    async def _openapi(self, ctx: HandlerContext, view: StorageView) -> Response:
        seen = await self._seen(ctx, view)
        wanted = ctx.data["mount"].strip("/")
        if wanted:
            seen = [mount for mount in seen if mount.path == f"{wanted}/"]
            if not seen:
                raise NotFound("there is no such mount, or the token may not see it")
        shown = [Mounted(mount.path, mount.engine.type, mount.specs) for mount in seen[:DESCRIBED_MAX]]
        warnings: tuple[str, ...] = ()
        if len(seen) > DESCRIBED_MAX:
            warnings = (f'{len(seen)} mounts are there, {DESCRIBED_MAX} are described: name one with "mount"',)
        return Response(data=document(shown, version=holdfast.__version__), warnings=warnings)

    async def _mounts_seen(self, ctx: HandlerContext, view: StorageView) -> Response:
        found: dict[str, dict[str, Any]] = {"secret": {}, "auth": {}}
        for mount in await self._seen(ctx, view, listed=True):
            if mount.kind in found:
                found[mount.kind][mount.path.removeprefix("auth/")] = _shown(mount)
        return Response(data=found)

    async def _mount_of(self, ctx: HandlerContext, view: StorageView) -> Response:
        scope, mount, _ = await self._serving(ctx, view)
        path = scope.path.removeprefix(ctx.scope.path) + mount.path
        limited = bool(ctx.caller.token.num_uses)  # who only looks around can leave such a token alone
        return Response(data={"path": path, **_shown(mount), "token_uses_limited": limited})

    async def _serving(self, ctx: HandlerContext, view: StorageView) -> tuple[Scope, MountedEngine, str]:
        """The namespace and the mount that serve a path as a request would name it, and what follows the mount."""
        assert isinstance(view, Transaction)
        namespaces = await stored_namespaces(view)
        place = namespaces.locate(ctx.scope.path, ctx.fields["path"])
        namespaces.check_open(place.scope)
        return place.scope, *_serving(await self._seen(ctx, view, scope=place.scope), place.path)

    async def _seen(
        self, ctx: HandlerContext, view: StorageView, *, scope: Scope | None = None, listed: bool = False
    ) -> Sequence[MountedEngine]:
        """The mounts of a namespace, by default the request's, that the caller may see, by path; with `listed` also
        those that everybody may see."""
        assert isinstance(view, Transaction)
        scope = scope or ctx.scope
        table = await mount_table(view, scope)
        mounts = sorted(self._mounted(table, scope), key=lambda mount: mount.path)
        caller = ctx.caller
        if ROOT_POLICY in caller.policies:
            return mounts
        subject = None
        if caller.entity_id:
            subject = (await policies_of(view.view(identity_prefix(caller.scope)), caller.entity_id)).subject
        acl = await self._policies.acl(view, caller.scope, caller.policies, subject)
        base = scope.path.removeprefix(caller.scope.path)
        return [mount for mount in mounts if acl.reaches(base + mount.path) or (listed and mount.listed)]


def _serving(seen: Sequence[MountedEngine], path: str) -> tuple[MountedEngine, str]:
    """The mount with the longest path that a path begins with, and what follows. What may not be seen is not there."""
    fitting = [mount for mount in seen if f"{path}/".startswith(mount.path)]
    if not fitting:
        raise PermissionDenied("permission denied: no mount that the token may see serves this path")
    mount = max(fitting, key=lambda mount: len(mount.path))
    return mount, f"{path}/"[len(mount.path) :].removesuffix("/")


def _matches(spec: PathSpec, below: str) -> bool:
    segments = below.split("/") if below else []
    pattern = Pattern.compile(spec.pattern)
    if not segments and pattern.rest:
        return False
    return any(pattern.match(segments, operation) is not None for operation in spec.operations)


def _shown(mount: MountedEngine) -> dict[str, Any]:
    return {"type": mount.engine.type, "description": mount.description, "options": mount.options or None}
