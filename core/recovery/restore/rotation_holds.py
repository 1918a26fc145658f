"""Postpones the automatic rotation of keys with versions to adopt, because a rotation would reuse their numbers.

A hold counts only while its difference exists:

local/restore/held/<object>/<digest>  the time until which the difference with this digest holds the object
"""

import hashlib
from datetime import datetime, timedelta

from holdfast.common.clock import is_ahead
from holdfast.core.plugin.walking import scan_tree
from holdfast.core.recovery.restore.records import DIFFERENCES, PREFIX
from holdfast.storage.transaction import Transaction

HELD = "held"

HOLD = timedelta(hours=24)
"""How long after a restore a rotation waits at most."""


def hold_path(mount_prefix: str, path: str, digest: str) -> str:
    """Return the storage path of a hold. path: the object's API path in its mount."""
    return f"{_folder(mount_prefix, path)}/{digest}"


def encode_hold(now: datetime) -> bytes:
    """Return the record of a hold that begins now."""
    return (now + HOLD).isoformat(timespec="seconds").encode()


async def find_hold(txn: Transaction, mount_prefix: str, now: datetime, path: str) -> datetime | None:
    """Implement `PeriodicContext.rotation_hold`."""
    return await _find_below(txn, _folder(mount_prefix, path), now)


async def find_any_hold(txn: Transaction, now: datetime) -> datetime | None:
    """Return when the holds end, or None if no key is held. Each restore gives all of them the same time."""
    return await _find_below(txn, f"{PREFIX}/{HELD}", now)


async def _find_below(txn: Transaction, folder: str, now: datetime) -> datetime | None:
    async for name in scan_tree(txn, folder):
        record = await txn.get(f"{folder}/{name}")
        if record is None or not await txn.probe(f"{PREFIX}/{DIFFERENCES}/{name.rpartition('/')[2]}"):
            continue
        until = datetime.fromisoformat(record.decode())
        is_from_fast_clock = is_ahead(until.timestamp(), (now + HOLD).timestamp())
        return None if until <= now or is_from_fast_clock else until
    return None


def _folder(mount_prefix: str, path: str) -> str:
    return f"{PREFIX}/{HELD}/{hashlib.sha256(f'{mount_prefix}/{path}'.encode()).hexdigest()[:32]}"
