"""Log entries and the digest chain that links each entry to its predecessors.

Two logs with the same digest at an index are identical up to that index. Raft's log matching property assumes that no
node is faulty; the digest lets a replica verify it.
"""

import enum
import hashlib
import struct
from collections.abc import Sequence
from typing import Annotated

import msgspec

from holdfast.storage.batch import MAX_BATCH_BYTES, Batch

DIGEST_BYTES = 16
"""The size of a log entry's digest, which is BLAKE2b-128."""

ORIGIN_DIGEST = bytes(DIGEST_BYTES)
"""The digest before entry 1, the same in every log."""

PAYLOAD_BYTES_MAX = MAX_BATCH_BYTES + 64 * 1024
"""Maximum payload of an entry: the largest batch plus framing. Fits in a stored value (4 MiB)."""

Count = Annotated[int, msgspec.Meta(ge=0)]
Digest = Annotated[bytes, msgspec.Meta(min_length=DIGEST_BYTES, max_length=DIGEST_BYTES)]
Payload = Annotated[bytes, msgspec.Meta(max_length=PAYLOAD_BYTES_MAX)]

_HEADER = struct.Struct(">QQQB")


class Kind(enum.IntEnum):
    """The entry type. Values below 16 are pysyncobj's command types."""

    BATCHES = 0
    NOOP = 1
    MEMBERSHIP = 2
    RESTORE = 16


class Entry(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """One log entry.

    cluster_time_ms: the cluster time (total time with a leader) at which the leader appended the entry.
    payload: the encoded batches (BATCHES), the encoded configuration (MEMBERSHIP), a `Restoration` (RESTORE), or a
        history ID or nothing (NOOP).
    digest: BLAKE2b-128 of the previous entry's digest and this entry.
    """

    index: Count
    term: Count
    cluster_time_ms: Count
    kind: Kind
    payload: Payload
    digest: Digest


class Position(msgspec.Struct, frozen=True, array_like=True):
    """A log position, with the digest that identifies the log up to it."""

    index: Count = 0
    term: Count = 0
    cluster_time_ms: Count = 0
    digest: Digest = ORIGIN_DIGEST


def chain(previous: bytes, index: int, term: int, cluster_time_ms: int, kind: int, payload: bytes) -> bytes:
    """Return the digest of an entry whose predecessor has the digest `previous`."""
    state = hashlib.blake2b(previous, digest_size=DIGEST_BYTES)
    state.update(_HEADER.pack(index, term, cluster_time_ms, kind))
    state.update(payload)
    return state.digest()


def follow(previous: Entry | Position, *, term: int, cluster_time_ms: int, kind: Kind, payload: bytes = b"") -> Entry:
    """Create the entry that follows `previous`."""
    index = previous.index + 1
    digest = chain(previous.digest, index, term, cluster_time_ms, kind, payload)
    return Entry(index, term, cluster_time_ms, kind, payload, digest)


def follows(previous: Entry | Position, entry: Entry) -> bool:
    """Return whether `entry` validly follows `previous`: next index, non-decreasing term and time, correct digest."""
    return (
        entry.index == previous.index + 1
        and entry.term >= previous.term
        and entry.cluster_time_ms >= previous.cluster_time_ms
        and entry.digest
        == chain(previous.digest, entry.index, entry.term, entry.cluster_time_ms, entry.kind, entry.payload)
    )


def is_empty_noop(entry: Entry) -> bool:
    """Return whether an entry only begins a term, and so changes nothing."""
    return entry.kind is Kind.NOOP and not entry.payload


def position(entry: Entry | Position) -> Position:
    """Return the position of an entry."""
    return Position(entry.index, entry.term, entry.cluster_time_ms, entry.digest)


_ENCODER = msgspec.msgpack.Encoder()
_BATCHES = msgspec.msgpack.Decoder(tuple[Batch, ...])
_ENTRY = msgspec.msgpack.Decoder(Entry)


def encode_batch(batch: Batch) -> bytes:
    """Encode a batch for `join_batches`."""
    return _ENCODER.encode(batch)


def join_batches(encoded: Sequence[bytes]) -> bytes:
    """Join encoded batches into the payload of a BATCHES entry."""
    return _ENCODER.encode([msgspec.Raw(batch) for batch in encoded])


def split_batches(payload: bytes) -> tuple[Batch, ...]:
    """Decode the payload of a BATCHES entry. Raises msgspec.DecodeError or msgspec.ValidationError."""
    return _BATCHES.decode(payload)


def encode_entry(entry: Entry) -> bytes:
    """Encode an entry for the journal."""
    return _ENCODER.encode(entry)


def decode_entry(stored: bytes) -> Entry:
    """Decode a stored entry. Raises msgspec.DecodeError or msgspec.ValidationError."""
    return _ENTRY.decode(stored)
