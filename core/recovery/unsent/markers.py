"""Marks the unsent additions that were applied, so that repeating the command revives nothing that was deleted since.

Older releases ignore these records, which are in the shared and in the local area of the root namespace:

applied/<epoch>/<digest>  one addition: empty, or the last record that an interrupted one wrote
applied/<epoch>-pruned    stands for all markers of that epoch, because another cluster may retain the same changes
"""

from __future__ import annotations

import hashlib
from collections.abc import Iterable
from dataclasses import dataclass

from holdfast.core.mounts.scope import ROOT
from holdfast.core.recovery.unsent.retained import Retained
from holdfast.storage.transaction import Transaction

APPLIED = "applied"

_COMPLETE = b""
_PRUNED_AT_ONCE = 500


@dataclass(frozen=True, kw_only=True)
class Marker:
    """The marker of one addition, whose records are written in the order of `Retained.position_of`."""

    retained: Retained
    path: str
    stored: bytes | None
    is_pruned: bool

    @classmethod
    async def load(cls, retained: Retained, identity: str, txn: Transaction) -> Marker:
        """identity: a storage path that identifies the addition."""
        area = ROOT.local(APPLIED) if identity.startswith("local/") else ROOT.shared(APPLIED)
        folder = f"{area}/{_digest(retained.epoch)}"
        path = f"{folder}/{_digest(identity)}"
        is_pruned = await txn.get(f"{folder}-pruned") is not None
        return cls(retained=retained, path=path, stored=await txn.get(path), is_pruned=is_pruned)

    def find_conflict(self, missing: Iterable[str]) -> str:
        """Return why adding the records at these storage paths may undo a deletion; empty if it cannot."""
        if self.is_pruned:
            return "the former primary has applied or discarded it, and the primary may have removed it since"
        if self.stored is None:
            return ""
        position_of = self.retained.position_of
        last = position_of(self.stored.decode())
        if self.stored == _COMPLETE or any(position_of(path) <= last for path in missing):
            return "it was applied before, and the primary has removed it since"
        return ""

    def encode(self, written: Iterable[str], *, is_last: bool) -> bytes:
        """Return the record for the batch that writes these storage paths."""
        if is_last or self.stored == _COMPLETE:
            return _COMPLETE
        earlier = [] if self.stored is None else [self.stored.decode()]
        return max([*earlier, *written], key=self.retained.position_of).encode()


async def prune_some(txn: Transaction, epoch: str) -> bool:
    """Delete some markers of an epoch, and return whether there were any."""
    for area in (ROOT.shared(APPLIED), ROOT.local(APPLIED)):
        folder = f"{area}/{_digest(epoch)}"
        if names := await txn.list(folder, limit=_PRUNED_AT_ONCE):
            txn.put(f"{folder}-pruned", b"")
            for name in names:
                txn.delete(f"{folder}/{name}")
            return True
    return False


def _digest(text: str) -> str:
    return hashlib.sha256(text.encode()).hexdigest()[:32]
