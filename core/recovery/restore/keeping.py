"""Writes the removals and revocations of the replaced state into the snapshot, so that they never lapse."""

from collections.abc import Callable

from holdfast.cluster.snapshot.amendments import Kept
from holdfast.storage.overlay import Overlay
from holdfast.storage.transaction import Transaction

KEPT_KINDS = ("token", "lease", "secret_id", "certificate", "otp", "subscription")
"""The merge rules whose retirement revokes a credential. A retired key may still be needed by the restored data."""


class AmendedSnapshot:
    """The snapshot with what has been kept so far. It is compared in that state, so nothing kept is listed."""

    def __init__(self, snapshot: Callable[[], Transaction]) -> None:
        self.records: dict[bytes, bytes | None] = {}
        """Plaintexts by physical key; None deletes."""
        self.kept: list[Kept] = []
        self.undecided_count = 0
        self._snapshot = snapshot
        self._overlay = Overlay()

    def begin(self) -> Transaction:
        """Begin a transaction that sees every earlier `commit`."""
        return self._overlay.on_top_of(self._snapshot())

    def commit(self, txn: Transaction) -> None:
        """Add the writes of a transaction from `begin`."""
        self._overlay.apply(txn.batch())
        self.records |= txn.savepoint().written
