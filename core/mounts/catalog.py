"""`sys/plugins/catalog`: which plug-ins the node that answers has. They are named in its configuration, so there is
nothing to write here, and nodes may differ; `DESIGN.md` says what follows from that.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any

from holdfast.core.mounts.router import SystemMount
from holdfast.core.plugin import HandlerContext, Operation, OperationSpec, PathSpec, Response, StorageView
from holdfast.core.plugin.catalog import Plugin
from holdfast.proto.errors import NotFound

_KIND = {"kind": "secret, auth or audit."}


def catalog_mounts(plugins: Sequence[Plugin], devices: Sequence[str] = ()) -> Sequence[SystemMount]:
    """What the core mounts beside `sys/`. devices: the types of audit devices."""
    entries = [_entry(p.kind, p.type, p.origin, p.version) for p in plugins]
    entries += [_entry("audit", type_, "", "") for type_ in devices]
    return [SystemMount("sys/plugins/catalog/", CatalogEngine(entries), "shared/core")]


class CatalogEngine:
    """`sys/plugins/catalog`. It stores nothing."""

    type = "catalog"
    help = "The plug-ins of the node that answers."

    def __init__(self, entries: Sequence[dict[str, Any]]) -> None:
        self._entries = sorted(entries, key=lambda entry: (entry["type"], entry["name"]))

    def paths(self) -> Sequence[PathSpec]:
        """See Engine."""
        names = OperationSpec(self._names, "List the names of the plug-ins of a kind.")
        return (
            PathSpec(
                "", {Operation.READ: OperationSpec(self._all, "List the plug-ins.")}, "The plug-ins of this node."
            ),
            PathSpec(
                "{kind}",
                {Operation.READ: names, Operation.LIST: names},
                "The plug-ins of a kind.",
                captures=_KIND,
            ),
            PathSpec(
                "{kind}/{name}",
                {Operation.READ: OperationSpec(self._one, "Read what is known of it.")},
                "A plug-in.",
                captures={**_KIND, "name": "Its type, as it is enabled by."},
            ),
        )

    async def _all(self, ctx: HandlerContext, view: StorageView) -> Response:  # noqa: ARG002  (the contract's form)
        kinds: dict[str, Any] = {kind: self._of(kind) for kind in ("auth", "secret", "audit")}
        return Response(data={**kinds, "detailed": self._entries})

    async def _names(self, ctx: HandlerContext, view: StorageView) -> Response:  # noqa: ARG002
        names = self._of(ctx.fields["kind"])
        if not names:
            raise NotFound("there are no plug-ins of this kind")
        return Response(data={"keys": names})

    async def _one(self, ctx: HandlerContext, view: StorageView) -> Response:  # noqa: ARG002
        for entry in self._entries:
            if (entry["type"], entry["name"]) == (ctx.fields["kind"], ctx.fields["name"]):
                return Response(data=entry)
        raise NotFound("there is no such plug-in: see sys/plugins/catalog")

    def _of(self, kind: str) -> list[str]:
        return [entry["name"] for entry in self._entries if entry["type"] == kind]


def _entry(kind: str, name: str, origin: str, version: str) -> dict[str, Any]:
    return {"type": kind, "name": name, "builtin": not origin, "origin": origin or None, "version": version or None}
