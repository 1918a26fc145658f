"""Which repairs a report allows, and the copies that make each of them reversible."""

import hashlib
import re

import msgspec

from holdfast.core.inconsistencies.reports import ID_CHARS
from holdfast.core.plugin.names import all_names, paced
from holdfast.proto.errors import FailedPrecondition, NotFound
from holdfast.storage.decoding import FORMAT, decode_record
from holdfast.storage.inconsistency import Inconsistency, digest_of
from holdfast.storage.transaction import Transaction

_COPIES = "local/inconsistency/copy"

_INDISPENSABLE = re.compile(r"(shared|local)(/ns/[^/]+)?/(core/(mounts|namespaces)|token/salt|audit/key)")
"""The records without which all mounts, namespaces, tokens or audit hashes would be lost."""

_NEWER = "the record has the format of a later version, and may be intact: upgrade the nodes or the plugin"


class Copy(msgspec.Struct, frozen=True, kw_only=True):
    """A record as it was before a repair."""

    path: str
    content: bytes | None
    """None if the record was missing."""
    replacement: bytes
    """The digest of what the repair stores."""
    created: str
    format: int = FORMAT

    def __repr__(self) -> str:
        return "<Copy>"


def obstacle_to_deletion(found: Inconsistency) -> str:
    """Return why a report's record must not be deleted, or "" if it may."""
    if found.is_newer:
        return _NEWER
    if _INDISPENSABLE.fullmatch(found.path):
        return "the cluster cannot work without this record: restore it from a snapshot"
    if not found.unusable:
        return "the record is missing: restore it from a snapshot, or delete its object with the ordinary command"
    return ""


def obstacle_to_restore(found: Inconsistency) -> str:
    """Return why a report's record must not be restored, or "" if it may."""
    return _NEWER if found.is_newer else ""


async def save_copy(txn: Transaction, path: str, replacement: bytes | None, created: str) -> str:
    """Copy a record that is about to be replaced. Return the copy's ID, which is the same if the repair is repeated."""
    copy = Copy(path=path, content=await txn.get(path), replacement=digest_of(replacement), created=created)
    id_ = hashlib.sha256(b"copy" + txn.physical(path) + b"%d" % txn.revisions[txn.physical(path)]).hexdigest()
    txn.put(f"{_COPIES}/{id_[:ID_CHARS]}", msgspec.msgpack.encode(copy))
    return id_[:ID_CHARS]


async def copies(txn: Transaction) -> dict[str, Copy]:
    """Return the copies by ID."""
    loaded = {id_: await _load(txn, id_) async for id_ in paced(await all_names(txn, _COPIES))}
    return {id_: copy for id_, copy in loaded.items() if copy is not None}


async def undo(txn: Transaction, id_: str) -> str:
    """Put a copy back, and return its path. Raises NotFound, and FailedPrecondition if that would lose a write."""
    if (copy := await _load(txn, id_)) is None:
        raise _no_copy()
    if digest_of(await txn.get(copy.path)) not in (copy.replacement, digest_of(copy.content)):
        raise FailedPrecondition("the record was written again after the repair, and that write would be lost")
    replace(txn, copy.path, copy.content)
    txn.delete(f"{_COPIES}/{id_}")
    return copy.path


async def discard(txn: Transaction, id_: str) -> None:
    """Delete a copy. Raises NotFound."""
    if await txn.get(f"{_COPIES}/{id_}") is None:
        raise _no_copy()
    txn.delete(f"{_COPIES}/{id_}")


def replace(txn: Transaction, path: str, content: bytes | None) -> None:
    """Store a record, or delete it for None."""
    if content is None:
        txn.delete(path)
    else:
        txn.put(path, content)


async def _load(txn: Transaction, id_: str) -> Copy | None:
    return decode_record(await txn.get(f"{_COPIES}/{id_}"), Copy, "the copy of a repaired record")


def _no_copy() -> NotFound:
    return NotFound("no copy has this ID: see `holdfast operator inconsistency list`")
