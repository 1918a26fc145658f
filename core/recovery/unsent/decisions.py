"""Remembers the rows that an operator has skipped or forced, so that they are no longer undecided.

local/applied/<digest of the retained data>/<ID of the row>   a `Decision`
local/applied/<digest of the retained data>/lease-<ref>       empty; the primary has received this lease

It is a local record, because only the cluster that retains the changes reads it.
"""

import enum
import hashlib

from holdfast.core.mounts.scope import ROOT
from holdfast.core.recovery.unsent.change import Change
from holdfast.core.recovery.unsent.retained import Retained
from holdfast.storage.transaction import Transaction

AREA_NAME = "applied"
PER_BATCH = 500


class Decision(enum.StrEnum):
    """What an operator has decided. Only its ID selects such a row again."""

    SKIPPED = enum.auto()
    FORCED = enum.auto()


async def load_decision(txn: Transaction, change: Change) -> Decision | None:
    """Return the decision about a row, if there is one."""
    stored = await txn.get(f"{_folder(change.retained)}/{change.id}")
    return None if stored is None else Decision(stored.decode())


def save_decision(txn: Transaction, change: Change, decision: Decision) -> None:
    """Store the decision about a row."""
    txn.put(f"{_folder(change.retained)}/{change.id}", decision.encode())


def lease_marker(retained: Retained, ref: str) -> str:
    """Return the path of the record that keeps an applied lease from being listed again after it has ended."""
    return f"{_folder(retained)}/lease-{ref}"


async def prune_some(txn: Transaction, retained: Retained) -> bool:
    """Delete some decisions about retained data, and return whether there were any."""
    for name in await txn.list(_folder(retained), limit=PER_BATCH):
        txn.delete(f"{_folder(retained)}/{name}")
    return bool(txn.writes)


def _folder(retained: Retained) -> str:
    identity = repr((retained.epoch, retained.fork.after, retained.digest))
    return f"{ROOT.local(AREA_NAME)}/{hashlib.sha256(identity.encode()).hexdigest()[:32]}"
