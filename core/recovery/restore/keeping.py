"""Writes the removals, revocations and renewals of the replaced state into the snapshot, so that they never lapse."""

from collections.abc import Callable
from contextlib import AbstractContextManager
from datetime import datetime

from holdfast.cluster.snapshot.amendments import Kept
from holdfast.core.leases import merging as leases
from holdfast.core.namespaces.table import stored_namespaces
from holdfast.core.plugin.names import paced
from holdfast.core.recovery.restore.differences import LEASE_STORE, TOKEN_STORE, core_stores
from holdfast.core.tokens import merging as tokens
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

    async def keep_renewals(
        self, replaced: Callable[[], Transaction], now: datetime, guard: Callable[[], AbstractContextManager[None]]
    ) -> None:
        """Keep the later terms, or whatever was renewed since the snapshot would expire. guard: surrounds a record."""
        scopes = (await stored_namespaces(self._snapshot())).scopes()
        stores = [(one.prefix, "id") for scope in scopes for one in core_stores(scope) if one.type == TOKEN_STORE]
        async for prefix, folder in paced([*stores, (LEASE_STORE.prefix, "entry")]):
            async for path in self._snapshot().scan_differing(f"{prefix}/{folder}", replaced()):
                with guard():
                    txn, name = self.begin(), path.removeprefix(f"{prefix}/{folder}/")
                    if prefix == LEASE_STORE.prefix:
                        await leases.keep_renewal(replaced(), txn, name)
                    else:
                        await tokens.keep_renewal(replaced().view(prefix), txn.view(prefix), name, now)
                    self.commit(txn)
