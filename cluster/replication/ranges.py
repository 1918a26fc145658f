"""Digests of key ranges, with which two states are compared so that only differing ranges are sent."""

import hashlib
import struct
from collections.abc import Iterable, Iterator

import msgspec

from holdfast.cluster.raft.entries import DIGEST_BYTES

RANGE_RECORDS, RANGE_BYTES = 512, 256 * 1024
"""The limits of one range. The last record may exceed the size limit."""

_KEY = struct.Struct(">I")

Stored = tuple[bytes, bytes]
"""A key and its stored record."""


class Range(msgspec.Struct, frozen=True, array_like=True):
    """The digest of the records after the previous range, up to and including `last`."""

    last: bytes
    digest: bytes


def ranges(records: Iterable[Stored]) -> Iterator[tuple[Range, int]]:
    """Split records into ranges, and yield each range with its size in bytes."""
    state, count, size, last = hashlib.blake2b(digest_size=DIGEST_BYTES), 0, 0, b""
    for key, stored in records:
        state.update(_KEY.pack(len(key)) + key + _KEY.pack(len(stored)) + stored)
        count, size, last = count + 1, size + len(key) + len(stored), key
        if count >= RANGE_RECORDS or size >= RANGE_BYTES:
            yield Range(last, state.digest()), size
            state, count, size = hashlib.blake2b(digest_size=DIGEST_BYTES), 0, 0
    if count:
        yield Range(last, state.digest()), size


def digest_of(records: Iterable[Stored]) -> bytes:
    """Return the digest of these records as a single range."""
    state = hashlib.blake2b(digest_size=DIGEST_BYTES)
    for key, stored in records:
        state.update(_KEY.pack(len(key)) + key + _KEY.pack(len(stored)) + stored)
    return state.digest()
