"""Digests of the state, with which replicas can be compared at every index.

The *content* hash is the sum, modulo 2^256, of a hash of each record. It is updated incrementally (subtract the old
record, add the new one) and can be recomputed from the records in any order. A mismatch between the stored and the
recomputed sum reveals a record that was altered on disk. If the stored sums of two replicas differ, so do their
records.

The *outcomes* hash is a rolling hash over the outcome of every batch: applied, conflicted or duplicate.

Both detect accidents (disks, memory, bugs), not an attacker, who could write a matching digest.

The digests of the last 4096 entries are retained. Each write costs two hashes and a read of the replaced record, which
a precondition often reads anyway.
"""

import hashlib
import struct
from collections.abc import Iterable, Sequence

from holdfast.cluster.raft.consensus import Applied, Conflicted, Outcome
from holdfast.cluster.raft.entries import DIGEST_BYTES

CONTENT_BYTES = 32
_MODULUS = 1 << (8 * CONTENT_BYTES)
_KEY = struct.Struct(">I")
_INDEX = struct.Struct(">Q")


def record_hash(key: bytes, stored: bytes) -> int:
    """Return a stored record's contribution to the checksum of all records, which is a sum of such hashes."""
    state = hashlib.blake2b(_KEY.pack(len(key)) + key, digest_size=CONTENT_BYTES)
    state.update(stored)
    return int.from_bytes(state.digest(), "big")


class ContentHash:
    """An order-independent checksum of a set of records: the sum of their hashes, updated incrementally."""

    __slots__ = ("_sum",)

    def __init__(self, encoded: bytes = bytes(CONTENT_BYTES)) -> None:
        self._sum = int.from_bytes(encoded, "big")

    def replace(self, key: bytes, before: bytes | None, after: bytes | None) -> None:
        """Account for a record that was changed, created (`before` is None) or deleted (`after` is None)."""
        if before is not None:
            self._sum -= record_hash(key, before)
        if after is not None:
            self._sum += record_hash(key, after)
        self._sum %= _MODULUS

    def add_all(self, records: Iterable[tuple[bytes, bytes]]) -> None:
        """Add new records."""
        self._sum = (self._sum + sum(record_hash(key, stored) for key, stored in records)) % _MODULUS

    def encoded(self) -> bytes:
        """Return the sum as CONTENT_BYTES bytes."""
        return self._sum.to_bytes(CONTENT_BYTES, "big")


def roll(outcomes: bytes, index: int, results: Sequence[Outcome]) -> bytes:
    """Return the rolling hash of all batch outcomes (applied, conflicted, duplicate) after the entry at `index`."""
    state = hashlib.blake2b(outcomes, digest_size=DIGEST_BYTES)
    state.update(_INDEX.pack(index))
    for outcome in results:
        if isinstance(outcome, Applied):
            state.update(b"a")
        elif isinstance(outcome, Conflicted):
            state.update(b"c" + outcome.key)
        else:
            state.update(b"d" + outcome.response)
    return state.digest()


def roll_restore(outcomes: bytes, index: int, sha256: bytes) -> bytes:
    """Return the rolling hash of all batch outcomes after a RESTORE entry at `index`."""
    return hashlib.blake2b(outcomes + _INDEX.pack(index) + b"r" + sha256, digest_size=DIGEST_BYTES).digest()


def combine_digests(outcomes: bytes, content: bytes) -> bytes:
    """Combine the checksum of all records and the hash of all batch outcomes into the digest that replicas compare."""
    return hashlib.blake2b(outcomes + content, digest_size=DIGEST_BYTES).digest()
