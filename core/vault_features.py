"""The paths at which Vault lists its optional features, so that its clients can ask for them before they use them.

Holdfast has no experiments, licence, custom messages or `.well-known` redirects, so these lists are empty.
"""

from collections.abc import Mapping, Sequence
from typing import Any

from holdfast.core.mounts.router import Paths, SystemMount
from holdfast.core.mounts.scope import ROOT
from holdfast.core.plugin import HandlerContext, Operation, OperationSpec, PathSpec, Response, StorageView
from holdfast.proto.errors import NotFound

_DEDUPLICATION = "force-identity-deduplication"
"""Vault's only activation flag without a licence. Holdfast has no duplicate identities, so it is only recorded."""


def feature_mounts() -> Sequence[SystemMount]:
    """Return the system mounts, which exist only in the root namespace."""
    read, update = Operation.READ, Operation.UPDATE
    redirects = "The redirects below /.well-known/. No plug-in registers one."
    list_redirects = OperationSpec(_no_redirect, "List the redirects.")
    return [
        _mount("experiments", _constant("The experiments. There are none.", {"available": [], "enabled": []})),
        _mount(
            "well-known",
            PathSpec("", {**_constant(redirects, {}).operations, Operation.LIST: list_redirects}, redirects),
            PathSpec(
                "{label...}",
                {read: OperationSpec(_no_redirect, "Read a redirect.")},
                redirects,
                captures={"label": "Path below /.well-known/."},
            ),
        ),
        _mount(
            "activation-flags",
            PathSpec("", {read: OperationSpec(_read_flags, "List the activated flags.")}, "Vault's activation flags."),
            PathSpec(
                f"{_DEDUPLICATION}/activate",
                {update: OperationSpec(_activate, "Activate the flag.")},
                "Stored and returned, but has no effect: duplicate identities are always prevented.",
            ),
        ),
        _mount(
            "config/reload/license",
            PathSpec("", {update: OperationSpec(_no_licence, "Do nothing.")}, "There is no licence to reload."),
        ),
        _mount(
            "internal/ui/feature-flags",
            _constant("The feature flags of Vault's web UI. There are none.", {"feature_flags": None}, public=True),
        ),
        *(
            _mount(f"internal/ui/{kind}-messages", _constant("The custom messages. There are none.", {}, public=True))
            for kind in ("authenticated", "unauthenticated")
        ),
    ]


def _mount(name: str, *specs: PathSpec) -> SystemMount:
    paths = Paths(name.rpartition("/")[2], specs[0].help, specs, sole_routes=[spec.pattern for spec in specs])
    return SystemMount(f"sys/{name}/", paths, ROOT.shared("activation-flags"))


def _constant(description: str, data: Mapping[str, Any], *, public: bool = False) -> PathSpec:
    async def read(ctx: HandlerContext, view: StorageView) -> Response:  # noqa: ARG001
        return Response(data=dict(data))

    return PathSpec("", {Operation.READ: OperationSpec(read, "Read the list.")}, description, unauthenticated=public)


async def _no_redirect(ctx: HandlerContext, view: StorageView) -> Response:  # noqa: ARG001
    raise NotFound("no plug-in has registered a redirect below /.well-known/")


async def _no_licence(ctx: HandlerContext, view: StorageView) -> Response:  # noqa: ARG001
    return Response()


async def _read_flags(ctx: HandlerContext, view: StorageView) -> Response:  # noqa: ARG001
    return Response(data={"activated": [] if await view.get(_DEDUPLICATION) is None else [_DEDUPLICATION]})


async def _activate(ctx: HandlerContext, view: StorageView) -> Response:
    view.put(_DEDUPLICATION, b"1")
    return await _read_flags(ctx, view)
