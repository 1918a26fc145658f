"""`sys/import/manifest`: what an import carried, and from which Vault cluster.

A rollback to Vault deletes there what the manifest lists and this cluster no longer has, and nothing else.
"""

import msgspec

from holdfast.common.migration.versions import MANIFEST_KEY
from holdfast.core.mounts.scope import ROOT
from holdfast.core.plugin import (
    Boolean,
    HandlerContext,
    Integer,
    Object,
    Operation,
    OperationSpec,
    PathSpec,
    Response,
    StorageView,
    Text,
)
from holdfast.proto.errors import InvalidArgument
from holdfast.storage.decoding import FORMAT, decode_record

_PAGES = ROOT.shared("import-manifest")


class Manifest(msgspec.Struct, frozen=True):
    """A manifest, or one of its pages."""

    source_cluster_id: str = ""
    objects: dict[str, str] = {}
    """Each object's path in Vault's API, with its namespace.

    The value is a mount's UUID, the digest of a policy or a secret, the digests of an object's fields, or "".
    A versioned secret has its newest version, a space, and the digests of its metadata.
    """
    more: bool = False
    """Whether another page follows. A repeated import can leave further, outdated pages."""
    format: int = FORMAT
    source_index: int = 0
    """The Raft index of Vault's snapshot."""
    source_time: int = 0
    """When Vault took the snapshot, in Unix seconds, or 0."""


async def stored_manifest(tree: StorageView) -> Manifest:
    """Return the whole manifest, which is empty if the cluster has none. Raises BadRecord."""
    pages = [await _load(tree, 0)]
    while pages[-1].more:
        pages.append(await _load(tree, len(pages)))
    objects = {path: detail for page in pages for path, detail in page.objects.items()}
    return msgspec.structs.replace(pages[0], objects=objects, more=False)


async def source_version(tree: StorageView) -> str:
    """Return the product and version that the import read, or "" if it recorded none. Raises BadRecord."""
    return (await _load(tree, 0)).objects.get(MANIFEST_KEY, "")


async def _load(tree: StorageView, number: int) -> Manifest:
    return decode_record(await tree.get(f"{_PAGES}/{number}"), Manifest, "the import's manifest") or Manifest()


async def _write(ctx: HandlerContext, tree: StorageView) -> Response:
    if not all(isinstance(detail, str) for detail in ctx.data["objects"].values()):
        raise InvalidArgument("the values of objects must be strings", field="objects")
    source = {name: ctx.data[name] for name in ("source_cluster_id", "source_index", "source_time")}
    page = Manifest(objects=dict(ctx.data["objects"]), more=ctx.data["more"], **source)
    tree.put(f"{_PAGES}/{ctx.data['page']}", msgspec.msgpack.encode(page))
    return Response()


_FIELDS = {
    "page": Integer("Number of the page.", default=0),
    "source_cluster_id": Text("Cluster ID of the Vault that took the snapshot."),
    "source_index": Integer("Raft index of the snapshot.", default=0, maximum=2**63 - 1),
    "source_time": Integer("When the snapshot was taken, in Unix seconds.", default=0, maximum=2**63 - 1),
    "objects": Object("Paths of the imported objects, each with a UUID, a digest, a version or nothing.", default={}),
    "more": Boolean("Whether another page follows.", default=False),
}

MANIFEST_PATH = PathSpec(
    "manifest",
    {Operation.UPDATE: OperationSpec(_write, "Store a page of the import's manifest.", _FIELDS, imports=True)},
    "The objects that the import carried.",
    tree=True,
)
