"""`sys/import/findings`: what an import left out or withheld, so that verification needs no copy of its report."""

import msgspec

from holdfast.core.mounts.scope import ROOT
from holdfast.core.plugin import (
    Boolean,
    HandlerContext,
    Integer,
    Operation,
    OperationSpec,
    PathSpec,
    Response,
    StorageView,
    Text,
)
from holdfast.core.plugin.forms import Objects
from holdfast.storage.decoding import FORMAT, decode_record

_PAGES = ROOT.shared("import-findings")
_TEXT_BYTES_MAX = 16 * 1024


class StoredFinding(msgspec.Struct, frozen=True):
    """An entry of the import's report. `name` begins with the object's namespace and mount path."""

    severity: str
    kind: str
    name: str
    reason: str


class _Page(msgspec.Struct, frozen=True):
    findings: tuple[StoredFinding, ...] = ()
    more: bool = False
    """Whether the next page belongs to the same report. A repeated import can leave further, outdated pages."""
    format: int = FORMAT


async def stored_findings(tree: StorageView) -> list[StoredFinding]:
    """Return all findings of the cluster's import. Raises BadRecord."""
    pages = [await _load(tree, 0)]
    while pages[-1].more:
        pages.append(await _load(tree, len(pages)))
    return [finding for page in pages for finding in page.findings]


async def _load(tree: StorageView, number: int) -> _Page:
    return decode_record(await tree.get(f"{_PAGES}/{number}"), _Page, "the import's findings") or _Page()


async def _write(ctx: HandlerContext, tree: StorageView) -> Response:
    page = _Page(tuple(StoredFinding(**finding) for finding in ctx.data["findings"]), ctx.data["more"])
    tree.put(f"{_PAGES}/{ctx.data['page']}", msgspec.msgpack.encode(page))
    return Response()


async def _read(ctx: HandlerContext, tree: StorageView) -> Response:
    page = await _load(tree, ctx.data["page"])
    return Response(data={"findings": list(map(msgspec.structs.asdict, page.findings)), "more": page.more})


_PAGE = {"page": Integer("Number of the page.", default=0)}
_FINDING = {name: Text(f"The finding's {name}.", bytes_max=_TEXT_BYTES_MAX) for name in StoredFinding.__struct_fields__}
_FIELDS = {
    **_PAGE,
    "findings": Objects("The findings of this page.", members=_FINDING),
    "more": Boolean("Whether another page follows.", default=False),
}

FINDINGS_PATH = PathSpec(
    "findings",
    {
        Operation.READ: OperationSpec(_read, "Read a page of the import's findings.", _PAGE, imports=True),
        Operation.UPDATE: OperationSpec(_write, "Store a page of the import's findings.", _FIELDS, imports=True),
    },
    "The objects that the import left out or withheld.",
    tree=True,
)
