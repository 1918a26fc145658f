"""What the revocation of a lease could not end, by the lease's entity, for the status of a person's removal.

local/removal-state/remnants/<entity>/<hash of the path>   the `Remnant` that lasts longest

There is one record for each entity and path, and none if a revocation ends everything.
"""

import hashlib
from datetime import datetime, timedelta

from holdfast.core.leases.entries import LeaseEntry
from holdfast.core.plugin import records
from holdfast.core.plugin.names import all_names
from holdfast.core.removal_state import LOCAL_STATE
from holdfast.storage.decoding import FORMAT
from holdfast.storage.redacted import Redacted
from holdfast.storage.transaction import Transaction

_FOLDER = f"{LOCAL_STATE}/remnants"


class Remnant(Redacted, frozen=True, kw_only=True):
    """Access that may outlast its revoked lease."""

    path: str
    """Where the lease was issued, from the root namespace."""
    what: str
    remedy: str
    expires: datetime | None
    """None if it does not end by itself."""
    format: int = FORMAT


class RemnantReports:
    """Collects what an engine reports during one revocation call, from any thread."""

    def __init__(self) -> None:
        self._reports: list[tuple[str, Remnant]] = []

    def add(self, lease: LeaseEntry, what: str, remedy: str, lifetime_s: int | None) -> None:
        """Implement `ReportRemnant` for a lease. One without an entity is nobody's."""
        if lease.entity_id:
            expires = None if lifetime_s is None else lease.issued + timedelta(seconds=lifetime_s)
            remnant = Remnant(path=lease.id.rpartition("/")[0], what=what, remedy=remedy, expires=expires)
            self._reports.append((lease.entity_id, remnant))

    async def store(self, txn: Transaction, now: datetime) -> None:
        """Write those that have not expired, and that outlast the stored ones."""
        for entity_id, remnant in self._reports:
            if not _outlasts(remnant, now):
                continue
            path = f"{_FOLDER}/{entity_id}/{hashlib.sha256(remnant.path.encode()).hexdigest()}"
            known = await txn.unchecked(records.find(txn, path, Remnant))  # a conflict would repeat the revocation
            if known is None or (known.expires is not None and _outlasts(remnant, known.expires)):
                records.save(txn, path, remnant)


def _outlasts(remnant: Remnant, moment: datetime) -> bool:
    return remnant.expires is None or remnant.expires > moment


async def find(txn: Transaction, entity_id: str, now: datetime) -> list[Remnant]:
    """Return an entity's remnants that have not expired. Raises BadRecord."""
    folder = f"{_FOLDER}/{entity_id}"
    stored = [await records.find(txn, f"{folder}/{name}", Remnant) for name in await all_names(txn, folder)]
    return [one for one in stored if one is not None and _outlasts(one, now)]
