"""The ID of the last restore, which tells restored password rotations from later ones.

It is the restore's revision, followed by a digest, because two new clusters often restore at the same revision.
Only the revision reaches a secondary, so that alone is the ID of a promoted cluster.
See `core/recovery/restore/DESIGN.md`.
"""

import hashlib

from holdfast.storage.batch import Put, Record
from holdfast.storage.keys import cluster_key

KEY = cluster_key("restore-id")
"""Releases up to 0.6.0 did not write it."""

_REVISION_BYTES = 8


def restore_put(log_digest: bytes, file_sha256: bytes) -> Put:
    """Return the record of a restore. It holds only the digest, because it gets the restore's revision as its own."""
    return Put(KEY, hashlib.sha256(log_digest + file_sha256).digest())


def promotion_puts(stored: Record | None, restored_at: int) -> tuple[Put, ...]:
    """Return the record of a promotion, if it needs one. restored_at: the revision of the primary's restore, or 0."""
    if restored_at:
        return (Put(KEY, restored_at.to_bytes(_REVISION_BYTES, "big")),)
    return () if stored is None else (Put(KEY, b""),)


def is_digest(value: bytes) -> bool:
    """Return whether a restore wrote this value, and not a promotion."""
    return len(value) > _REVISION_BYTES


def decode(stored: Record | None) -> bytes:
    """Return the ID, which is empty if the data was never restored."""
    if stored is None:
        return b""
    if not is_digest(stored.value):
        return stored.value
    return stored.revision.to_bytes(_REVISION_BYTES, "big") + stored.value
