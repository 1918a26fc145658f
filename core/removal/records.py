"""The stored records of removals. <key> is "<namespace ID>.<entity ID>".

A request writes, and every cluster reads:
shared/core/person-removal/<key>                   `Removal`

Only each cluster's leader writes:
local/removal-state/progress/<key>                 `Progress`
local/removal-state/created/<key>                  `Created`
local/removal-state/leases/<key>/<ref>             the ID of a lease whose revocation is awaited
shared/core/removal-state/<key>/<cluster ID>       the `run` that this cluster has completed
shared/core/removal-state/<key>/created.<cluster>  a copy of its `Created`, unless that is empty

All namespaces share these folders, so that a leader need not visit each.
"""

import enum
from collections.abc import Sequence
from datetime import datetime

import msgspec

from holdfast.core.mounts.scope import ROOT, Scope
from holdfast.core.removal_state import LOCAL_STATE, SHARED_STATE
from holdfast.storage.decoding import FORMAT, decode_record
from holdfast.storage.redacted import Redacted
from holdfast.storage.transaction import Transaction

REMOVALS_NAME = "person-removal"

REMOVALS = ROOT.shared(REMOVALS_NAME)

BATCH_TOKENS = "batch-tokens"
"""The placeholder in `Removal.kept` for the orphan batch tokens that the person created, which have no accessors."""


class Removal(Redacted, frozen=True, kw_only=True):
    """The last request to remove a person."""

    run: str
    """Random. A repeated request has another one, so every cluster starts again."""
    namespace_id: str
    entity_id: str
    merged_ids: tuple[str, ...] = ()
    time: datetime
    revokes_created: bool = False
    kept: tuple[str, ...] = ()
    """The IDs and paths of what the operator has decided to leave."""
    is_recorded: bool = False
    """False if it is from below feature level 9, and has only disabled the entity (`exclusion.py`)."""
    format: int = FORMAT

    @property
    def revokes_batch_tokens(self) -> bool:
        """Whether it ends the orphan batch tokens that the person created."""
        return self.revokes_created and BATCH_TOKENS not in self.kept

    @property
    def key(self) -> str:
        """The name of its records."""
        return f"{self.namespace_id}.{self.entity_id}"

    def with_further_run(self, random: str) -> Removal:
        """Return the same request with a run that continues the counts of this one."""
        return msgspec.structs.replace(self, run=f"{_first_run(self.run)}.{random}")


class Phase(enum.StrEnum):
    """How far a cluster has come."""

    SCANNING = enum.auto()
    REVOKING = enum.auto()
    WAITING_FOR_LEASES = enum.auto()
    FINISHED = enum.auto()


class Progress(Redacted, frozen=True, kw_only=True):
    """What this cluster has done for one request. The counts change in the write that revokes."""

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


class Remainder(Redacted, frozen=True, kw_only=True):
    """Something that may still give the person access."""

    kind: str
    id: str
    """What selects it in `Removal.kept`. So does its path."""
    path: str = ""
    """From the root namespace."""
    name: str = ""
    expires: datetime | None = None


class Created(Redacted, frozen=True, kw_only=True):
    """The person's creations that a run has left in one cluster, and that the operator has not kept."""

    run: str
    remainders: tuple[Remainder, ...]
    format: int = FORMAT


def key_of(scope: Scope, entity_id: str) -> str:
    """Return the name of the records of an entity's removal."""
    return f"{scope.id}.{entity_id}"


def leases_path(removal: Removal) -> str:
    """Return the folder of the leases whose revocation is awaited."""
    return f"{LOCAL_STATE}/leases/{removal.key}"


async def load_removal(txn: Transaction, key: str) -> Removal | None:
    """Return a removal, or None. Raises BadRecord."""
    return decode_record(await txn.get(f"{REMOVALS}/{key}"), Removal, "the record of a person's removal")


def save_removal(txn: Transaction, removal: Removal) -> None:
    """Store a removal, which every cluster's leader then carries out."""
    txn.put(f"{REMOVALS}/{removal.key}", msgspec.msgpack.encode(removal))


async def load_progress(txn: Transaction, removal: Removal) -> Progress:
    """Return this cluster's progress with the removal's current run. Raises BadRecord."""
    stored = decode_record(await txn.get(_progress_path(removal)), Progress, "the progress of a person's removal")
    if stored is None or _first_run(stored.run) != _first_run(removal.run):
        return Progress(run=removal.run)
    if stored.run == removal.run:
        return stored
    return msgspec.structs.replace(stored, run=removal.run, phase=Phase.SCANNING, scanned=0, unreadable=0)


def save_progress(txn: Transaction, removal: Removal, progress: Progress) -> None:
    """Store this cluster's progress."""
    txn.put(_progress_path(removal), msgspec.msgpack.encode(progress))


async def load_created(txn: Transaction, removal: Removal, cluster_id: str = "") -> tuple[Remainder, ...]:
    """Return what the removal's current run has left in this cluster, or in one that confirmed. Raises BadRecord."""
    stored = decode_record(await txn.get(_created_path(removal, cluster_id)), Created, "what a removal has left")
    return stored.remainders if stored is not None and stored.run == removal.run else ()


def save_created(txn: Transaction, removal: Removal, remainders: Sequence[Remainder], cluster_id: str = "") -> None:
    """Store what the removal's current run has left: for this cluster or, with its ID, for the others."""
    if remainders:
        created = Created(run=removal.run, remainders=tuple(remainders))
        txn.put(_created_path(removal, cluster_id), msgspec.msgpack.encode(created))


async def is_confirmed(txn: Transaction, removal: Removal, cluster_id: str) -> bool:
    """Return whether a cluster has completed the removal's current run."""
    return await txn.get(_confirmation_path(removal, cluster_id)) == removal.run.encode()


def confirm(txn: Transaction, removal: Removal, cluster_id: str) -> None:
    """Tell the other clusters that this one has completed the removal's current run."""
    txn.put(_confirmation_path(removal, cluster_id), removal.run.encode())


def _first_run(run: str) -> str:
    return run.partition(".")[0]


def _created_path(removal: Removal, cluster_id: str) -> str:
    if cluster_id:
        return f"{SHARED_STATE}/{removal.key}/created.{cluster_id}"
    return f"{LOCAL_STATE}/created/{removal.key}"


def _progress_path(removal: Removal) -> str:
    return f"{LOCAL_STATE}/progress/{removal.key}"


def _confirmation_path(removal: Removal, cluster_id: str) -> str:
    return f"{SHARED_STATE}/{removal.key}/{cluster_id}"
