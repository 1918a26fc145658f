"""The stored reports of inconsistent records, so that every node shows the same ones, also after a restart.

A report ends when one of its records changes. If the problem remains, the next request that meets it reports it again.
"""

import hashlib
from contextlib import suppress

import msgspec

from holdfast.core.plugin.names import paced
from holdfast.proto.errors import NotFound
from holdfast.storage.bad_records import BadRecord
from holdfast.storage.decoding import decode_record
from holdfast.storage.inconsistency import Inconsistency
from holdfast.storage.transaction import Transaction

PREFIX = "local/inconsistency/report"

REPORTS_MAX = 200
"""The maximum number of stored reports. Further records are reported once some of these are repaired."""

ID_CHARS = 16


def id_of(txn: Transaction, found: Inconsistency) -> str:
    """Return a report's ID. It derives from the encrypted name, so it may be logged."""
    return hashlib.sha256(txn.physical(found.path)).hexdigest()[:ID_CHARS]


async def current(txn: Transaction) -> dict[str, Inconsistency]:
    """Return the reports whose problem persists, by ID."""
    reports = {}
    async for id_ in paced(await txn.list(PREFIX, limit=REPORTS_MAX)):
        if (found := await _load(txn, id_)) is not None:
            reports[id_] = found
    return reports


async def require(txn: Transaction, id_: str) -> Inconsistency:
    """Return a report, and make its records preconditions. Raises NotFound."""
    if (found := await _load(txn, id_)) is None:
        raise NotFound("no report has this ID, or its record has changed: see `holdfast operator inconsistency list`")
    return found


async def add(txn: Transaction, found: Inconsistency) -> None:
    """Store a report if it is true of this state. Its sender may have read an older one."""
    id_ = id_of(txn, found)
    if await _load(txn, id_) is None and await found.persists(txn) and not await txn.is_full(PREFIX, REPORTS_MAX):
        txn.put(f"{PREFIX}/{id_}", msgspec.msgpack.encode(found))


async def remove_ended(txn: Transaction) -> None:
    """Delete the reports whose records have changed."""
    async for id_ in paced(await txn.list(PREFIX, limit=REPORTS_MAX)):
        if await _load(txn, id_) is None:
            txn.delete(f"{PREFIX}/{id_}")


async def _load(txn: Transaction, id_: str) -> Inconsistency | None:
    with suppress(BadRecord):  # a report is only derived from other records
        found = decode_record(await txn.get(f"{PREFIX}/{id_}"), Inconsistency, "a report")
        if found is not None and await found.persists(txn):
            return found
    return None
