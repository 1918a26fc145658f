"""`sys/plugins/catalog`: the plug-ins of the node that serves the request.

Plug-ins are named in the node's configuration, so the catalog is read-only and may differ between nodes.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any

from holdfast.core.mounts.router import SystemMount
from holdfast.core.plugin import HandlerContext, Operation, OperationSpec, PathSpec, Response, StorageView
from holdfast.core.plugin.catalog import Plugin
from holdfast.proto.errors import NotFound

_KIND = {"kind": "Plug-in type: secret, auth or audit."}


def catalog_mounts(plugins: Sequence[Plugin], devices: Sequence[str] = ()) -> Sequence[SystemMount]:
    """Return the catalog's system mount. devices: the audit device types."""
    entries = [_entry(p.kind, p.type, p.origin, p.version) for p in plugins]
    entries += [_entry("audit", type_, "", "") for type_ in devices]
    return [SystemMount("sys/plugins/catalog/", CatalogEngine(entries), "shared/core")]


class CatalogEngine:
    """Serves `sys/plugins/catalog`. It stores nothing."""

    type = "catalog"
    help = "The plug-in catalog of the node that serves the request."
    sole_routes = ("", "{kind}", "{kind}/{name}")

    def __init__(self, entries: Sequence[dict[str, Any]]) -> None:
        self._entries = sorted(entries, key=lambda entry: (entry["type"], entry["name"]))

    def paths(self) -> Sequence[PathSpec]:
        names = OperationSpec(self._names, "List the names of the plug-ins of one type.")
        return (
            PathSpec(
                "",
                {Operation.READ: OperationSpec(self._list_all, "List all plug-ins.")},
                "The plug-in catalog of this node.",
            ),
            PathSpec(
                "{kind}",
                {Operation.READ: names, Operation.LIST: names},
                "The plug-ins of one type.",
                captures=_KIND,
            ),
            PathSpec(
                "{kind}/{name}",
                {Operation.READ: OperationSpec(self._read, "Read a plug-in's origin and version.")},
                "A plug-in in the catalog.",
                captures={**_KIND, "name": "Name of the plug-in, as used to enable it."},
            ),
        )

    async def _list_all(self, ctx: HandlerContext, view: StorageView) -> Response:  # noqa: ARG002  (the contract's form)
        kinds: dict[str, Any] = {kind: self._names_of(kind) for kind in ("auth", "secret", "audit")}
        return Response(data={**kinds, "detailed": self._entries})

    async def _names(self, ctx: HandlerContext, view: StorageView) -> Response:  # noqa: ARG002
        names = self._names_of(ctx.fields["kind"])
        if not names:
            raise NotFound("there are no plug-ins of this type")
        return Response(data={"keys": names})

    async def _read(self, ctx: HandlerContext, view: StorageView) -> Response:  # noqa: ARG002
        for entry in self._entries:
            if (entry["type"], entry["name"]) == (ctx.fields["kind"], ctx.fields["name"]):
                return Response(data=entry)
        raise NotFound("no such plug-in: see sys/plugins/catalog")

    def _names_of(self, kind: str) -> list[str]:
        return [entry["name"] for entry in self._entries if entry["type"] == kind]


def _entry(kind: str, name: str, origin: str, version: str) -> dict[str, Any]:
    return {"type": kind, "name": name, "builtin": not origin, "origin": origin or None, "version": version or None}
