"""What logins learn from an identity provider and store for later requests, such as its signing keys.

These records are replicated. A performance secondary that cannot reach its primary writes a local copy instead, so that
the login succeeds. The copy applies until the replicated record changes.

observed/<path>   in local storage: the revisions that the copy replaces, a line feed, and the record
"""

from holdfast.core.plugin import StorageView
from holdfast.core.plugin.internal.replicas import lacks_primary, version_of
from holdfast.core.plugin.local_storage import local_storage

_COPIES = "observed"


async def get(view: StorageView, path: str, *, source: str = "") -> bytes | None:
    """Return the latest record. source: the path of a configuration whose change invalidates the local copy."""
    if copy := await local_storage(view).get(f"{_COPIES}/{path}"):
        revisions, _, record = copy.partition(b"\n")
        if revisions == await _revisions(view, path, source):
            return record
    return await view.get(path)


async def put(view: StorageView, path: str, record: bytes, *, source: str = "") -> None:
    """Store a record, unless it is unchanged. source: as for `get`."""
    local = local_storage(view)
    copy_path = f"{_COPIES}/{path}"
    if lacks_primary(view):
        if await get(view, path, source=source) != record:
            local.put(copy_path, await _revisions(view, path, source) + b"\n" + record)
        return
    if await view.get(path) != record:
        view.put(path, record)
    if await local.get(copy_path) is not None:
        local.delete(copy_path)


async def _revisions(view: StorageView, *paths: str) -> bytes:
    return b" ".join([b"%d" % (await version_of(view, path)).revision for path in paths if path])
