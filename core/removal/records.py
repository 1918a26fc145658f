"""The stored records of removals. <key> is "<namespace ID>.<entity ID>".

A request writes, and every cluster reads:
shared/core/person-removal/<key>                   `Removal`

Only each cluster's leader writes:
local/removal-state/progress/<key>                 `Progress`
local/removal-state/leases/<key>/<ref>             the ID of a lease whose revocation is awaited
shared/core/removal-state/<key>/<cluster ID>       the `run` that this cluster has completed

All namespaces share these folders, so that a leader need not visit each.
"""

import enum
from datetime import datetime

import msgspec

from holdfast.core.mounts.scope import ROOT, Scope
from holdfast.storage.decoding import FORMAT, decode_record
from holdfast.storage.redacted import Redacted
from holdfast.storage.transaction import Transaction

REMOVALS_NAME = "person-removal"
STATE_NAME = "removal-state"

REMOVALS = ROOT.shared(REMOVALS_NAME)


class Removal(Redacted, frozen=True, kw_only=True):
    """The last request to remove a person."""

    run: str
    """Random. A repeated request has another one, so every cluster starts again."""
    namespace_id: str
    entity_id: str
    merged_ids: tuple[str, ...] = ()
    time: datetime
    revokes_created: bool = False
    format: int = FORMAT

    @property
    def key(self) -> str:
        """The name of its records."""
        return f"{self.namespace_id}.{self.entity_id}"


class Phase(enum.StrEnum):
    """How far a cluster has come."""

    SCANNING = enum.auto()
    REVOKING = enum.auto()
    WAITING_FOR_LEASES = enum.auto()
    FINISHED = enum.auto()


class Progress(Redacted, frozen=True, kw_only=True):
    """What this cluster has done for one run. The counts change in the write that revokes."""

    run: str
    phase: Phase = Phase.SCANNING
    scanned: int = 0
    tokens: int = 0
    leases: int = 0
    creations: int = 0
    subscriptions: tuple[str, ...] = ()
    """The API paths of the deleted subscriptions, from the root namespace."""
    unreadable: int = 0
    """The number of records whose owner the scan could not read."""
    format: int = FORMAT

    @property
    def is_complete(self) -> bool:
        """Whether nothing of the person remains in this cluster."""
        return self.phase is Phase.FINISHED and not self.unreadable


def key_of(scope: Scope, entity_id: str) -> str:
    """Return the name of the records of an entity's removal."""
    return f"{scope.id}.{entity_id}"


def leases_path(removal: Removal) -> str:
    """Return the folder of the leases whose revocation is awaited."""
    return f"{ROOT.local(STATE_NAME)}/leases/{removal.key}"


async def load_removal(txn: Transaction, key: str) -> Removal | None:
    """Return a removal, or None. Raises BadRecord."""
    return decode_record(await txn.get(f"{REMOVALS}/{key}"), Removal, "the record of a person's removal")


def save_removal(txn: Transaction, removal: Removal) -> None:
    """Store a removal, which every cluster's leader then carries out."""
    txn.put(f"{REMOVALS}/{removal.key}", msgspec.msgpack.encode(removal))


async def load_progress(txn: Transaction, removal: Removal) -> Progress:
    """Return this cluster's progress with the removal's current run. Raises BadRecord."""
    stored = decode_record(await txn.get(_progress_path(removal)), Progress, "the progress of a person's removal")
    return stored if stored is not None and stored.run == removal.run else Progress(run=removal.run)


def save_progress(txn: Transaction, removal: Removal, progress: Progress) -> None:
    """Store this cluster's progress."""
    txn.put(_progress_path(removal), msgspec.msgpack.encode(progress))


async def is_confirmed(txn: Transaction, removal: Removal, cluster_id: str) -> bool:
    """Return whether a cluster has completed the removal's current run."""
    return await txn.get(_confirmation_path(removal, cluster_id)) == removal.run.encode()


def confirm(txn: Transaction, removal: Removal, cluster_id: str) -> None:
    """Tell the other clusters that this one has completed the removal's current run."""
    txn.put(_confirmation_path(removal, cluster_id), removal.run.encode())


def _progress_path(removal: Removal) -> str:
    return f"{ROOT.local(STATE_NAME)}/progress/{removal.key}"


def _confirmation_path(removal: Removal, cluster_id: str) -> str:
    return f"{ROOT.shared(STATE_NAME)}/{removal.key}/{cluster_id}"
