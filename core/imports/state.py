"""The import state of a cluster: one replicated record, which exists only after an import or a deactivation.

    none -> importing -> inactive -> active

Requests and background jobs read the record in their own transactions, so a change of phase conflicts with writes in
flight and invalidates cached authorization decisions on every node.
"""

import enum
from collections.abc import Awaitable

import msgspec

from holdfast.core.drill import check_not_drill, is_drill
from holdfast.core.mounts.scope import ROOT
from holdfast.proto.errors import FailedPrecondition
from holdfast.storage.decoding import FORMAT, decode_record
from holdfast.storage.transaction import Transaction

STATE_PATH = ROOT.shared("import")

IMPORT_PATH = "sys/import"
"""The API path of the import state, and the parent of the paths that change it."""


class Phase(enum.StrEnum):
    """How far a cluster's import has progressed."""

    NONE = "none"
    """The cluster has never imported a snapshot."""
    IMPORTING = "importing"
    """The data is incomplete. Only the importing token is served, and background jobs are paused."""
    INACTIVE = "inactive"
    """The data is complete and is served, but the cluster changes no external system."""
    ACTIVE = "active"
    """The cluster operates normally, and the import paths are closed permanently."""


class ImportState(msgspec.Struct, frozen=True, kw_only=True):
    """The stored import state. Times are RFC 3339, and empty until the phase is reached.

    digest: identifies the snapshot.
    importer: the storage hash of the root token that began or last resumed the import.
    withheld: the number of objects that the importer left out or disabled because they would have lost a restriction.
    """

    phase: Phase = Phase.NONE
    digest: str = ""
    importer: str = ""
    begun: str = ""
    finished: str = ""
    activated: str = ""
    withheld: int = 0
    format: int = FORMAT
    deactivated: str = ""
    """When an operator stopped all changes to external systems, in any phase; empty after the next activation."""

    @property
    def awaits_activation(self) -> bool:
        """Whether the import paths are open, and changes to external systems are held."""
        return self.phase in (Phase.IMPORTING, Phase.INACTIVE)

    def check_activated(self) -> None:
        """Raise FailedPrecondition if the cluster is inactive or deactivated."""
        if self.deactivated:
            raise FailedPrecondition(
                "this request would contact an external system, and this cluster was deactivated for a rollback to"
                " Vault: to keep using the cluster, stop Vault and run `holdfast migrate activate`"
            )
        if self.awaits_activation:
            raise FailedPrecondition(
                "this request would contact an external system, and this cluster was imported from a Vault snapshot"
                " and is not activated: stop Vault, then run `holdfast migrate activate`"
            )


_NEVER_IMPORTED = ImportState()


def import_state(txn: Transaction) -> Awaitable[ImportState]:
    """Read the import state in a transaction. Raises BadRecord."""
    return txn.parsed(STATE_PATH, decode_state)


def decode_state(record: bytes | None) -> ImportState:
    """Decode the stored import state. Raises BadRecord."""
    return decode_record(record, ImportState, "the import state") or _NEVER_IMPORTED


def store_state(txn: Transaction, state: ImportState) -> None:
    """Write the import state in a transaction."""
    txn.put(STATE_PATH, msgspec.msgpack.encode(state))


async def is_activated(txn: Transaction) -> bool:
    """Return whether the cluster may change external systems: it is not in a drill, inactive or deactivated."""
    state = await import_state(txn)
    return not (await is_drill(txn) or state.awaits_activation or state.deactivated)


async def check_activated(txn: Transaction) -> None:
    """Raise FailedPrecondition unless `is_activated`."""
    await check_not_drill(txn, "changes no external system")
    (await import_state(txn)).check_activated()
