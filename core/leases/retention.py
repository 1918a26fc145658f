"""Finds out which deleted connections this cluster's leases still need (`plugin/helpers/deleted_connections.py`)."""

from holdfast.common import json_codec
from holdfast.core.leases import store
from holdfast.core.leases.store import LEASES_PREFIX
from holdfast.core.plugin import records
from holdfast.core.plugin.helpers.deleted_connections import Retention
from holdfast.core.plugin.names import all_names, paced
from holdfast.core.scheduling.throttle import throttle
from holdfast.storage.inconsistency import isolated
from holdfast.storage.transaction import Transaction

PAGE = 500
"""The number of leases that one step examines for a connection."""


class RetentionScan:
    """Scans a mount's leases for one that needs a deleted connection, and waits at that lease until it is gone.

    No new lease can need the connection, so one pass is enough.
    """

    def __init__(self) -> None:
        self._cursors: dict[str, str] = {}

    def clear(self) -> None:
        """Start over, because the stored state may have been replaced."""
        self._cursors = {}

    async def step(self, txn: Transaction, index: str) -> tuple[list[str], dict[str, Retention]]:
        """Return the names in an index that may still be needed, and the other entries by name."""
        names = await all_names(txn, index)
        unneeded = {}
        async for name in paced(names):
            async with isolated(txn):
                retention = await records.find(txn, f"{index}/{name}", Retention)
                if retention is not None and not await self._may_be_needed(txn, name, retention):
                    unneeded[name] = retention
        return [name for name in names if name not in unneeded], unneeded

    def release(self, txn: Transaction, index: str, name: str, retention: Retention) -> None:
        """Delete a retained connection."""
        txn.delete(retention.path)
        txn.delete(f"{index}/{name}")
        self._cursors.pop(name, None)

    async def _may_be_needed(self, txn: Transaction, name: str, retention: Retention) -> bool:
        view = txn.view(LEASES_PREFIX)
        folder = f"mount/{retention.mount}"
        for position in range(1, PAGE + 1):
            await throttle(position)
            refs = await view.list(folder, after=self._cursors.get(name, ""), limit=1)
            if not refs:
                return False
            lease_id = await store.read_index(view, f"{folder}/{refs[0]}")
            entry = None if lease_id is None else await store.load(view, lease_id)
            if entry is not None and retention.is_needed_by(json_codec.loads(entry.private)):
                break
            self._cursors[name] = refs[0]
        return True
