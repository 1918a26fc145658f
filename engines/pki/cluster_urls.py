"""The mount's own URLs, `config/cluster`. A performance secondary can override the shared ones."""

from collections.abc import Mapping

import msgspec

from holdfast.core.plugin import Field, HandlerContext, Response, StorageView, Text
from holdfast.core.plugin.internal.replicas import is_secondary
from holdfast.core.plugin.local_storage import local_storage
from holdfast.engines.pki import records
from holdfast.engines.pki.records import Record

FIELDS: Mapping[str, Field] = {
    "path": Text("The mount's URL, such as https://vault.example.com/v1/pki.", default=None),
    "aia_path": Text("The mount's URL without TLS, for clients that fetch issuers and CRLs.", default=None),
}
_OVERRIDE = "cluster-urls"


class ClusterUrls(Record, frozen=True, kw_only=True):
    """The mount's URLs in one cluster. In the stored override, "" stands for the shared value."""

    path: str = ""
    aia_path: str = ""


async def load(view: StorageView) -> ClusterUrls:
    """Return the URLs that apply in this cluster. An override outlasts a promotion."""
    shared = await records.load_settings(view)
    own = await _load_override(view)
    return ClusterUrls(path=own.path or shared.path, aia_path=own.aia_path or shared.aia_path)


async def read(ctx: HandlerContext, view: StorageView) -> Response:  # noqa: ARG001
    """Return the mount's URLs."""
    urls = await load(view)
    return Response(data={"path": urls.path, "aia_path": urls.aia_path})


async def write(ctx: HandlerContext, view: StorageView) -> Response:
    """Update a secondary's own URLs. Any other cluster updates the shared ones, and then uses those."""
    changes = {name: ctx.data[name] for name in FIELDS if ctx.data[name] is not None}
    if await is_secondary(view):
        await _update_override(view, changes)
    else:
        shared = await records.load_settings(view)
        records.save(view, "settings", msgspec.structs.replace(shared, **changes))
        await _update_override(view, dict.fromkeys(changes, ""))
    return await read(ctx, view)


async def _load_override(view: StorageView) -> ClusterUrls:
    return await records.find(local_storage(view), _OVERRIDE, ClusterUrls) or ClusterUrls()


async def _update_override(view: StorageView, changes: Mapping[str, str]) -> None:
    before = await _load_override(view)
    if (after := msgspec.structs.replace(before, **changes)) != before:
        records.save(local_storage(view), _OVERRIDE, after)
