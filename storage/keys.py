"""The format of physical (storage) keys: a class byte, then segments. This module does no cryptography.

    key     = class segment*
    class   = "c" (cluster: never leaves the cluster) | "s" (shared) | "l" (local)
    segment = length (2 bytes, big-endian) ciphertext (`length` bytes)

A path's key is a prefix of the keys below it, so listing is a seek-and-skip scan.
"""

import enum
from collections.abc import Iterator

SEGMENT_BYTES_MAX = 1024
"""The longest encrypted segment, in bytes."""

KEY_BYTES_MAX = 4000
"""The longest physical key, in bytes."""


CLEAR_SEGMENT_BYTES_MAX = 16
"""The longest plaintext segment, in bytes. An encrypted segment is always longer, because it starts with a 16-byte
synthetic IV (RFC 5297). The two therefore cannot be confused, and plaintext segments sort first.
"""


CLEAR_NAMES_START, CLEAR_NAMES_END = b"c\x00\x01", b"c" + (CLEAR_SEGMENT_BYTES_MAX + 1).to_bytes(2, "big")
"""The key range of the cluster records with plaintext names, which a sealed node needs: the seal and the keyring."""


class KeyClass(bytes, enum.Enum):
    """The replication scope of a record."""

    CLUSTER = b"c"
    SHARED = b"s"
    LOCAL = b"l"


def frame(ciphertext: bytes) -> bytes:
    """Return a segment with its length prefix."""
    if not 0 < len(ciphertext) <= SEGMENT_BYTES_MAX:
        raise ValueError(f"a storage key segment has {len(ciphertext)} bytes; 1 to {SEGMENT_BYTES_MAX} allowed")
    return len(ciphertext).to_bytes(2, "big") + ciphertext


def cluster_key(name: str) -> bytes:
    """Return the key of a cluster record with a plaintext name ("keyring", "seal/shamir"), for use while sealed.

    Raise ValueError if the name is longer than CLEAR_SEGMENT_BYTES_MAX.
    """
    clear = name.encode()
    if len(clear) > CLEAR_SEGMENT_BYTES_MAX:
        raise ValueError(f"a cluster record's name has {len(clear)} bytes; at most {CLEAR_SEGMENT_BYTES_MAX} allowed")
    return KeyClass.CLUSTER.value + frame(clear)


def segment_at(key: bytes, offset: int) -> bytes:
    """Return the framed segment (length and ciphertext) at `offset` in a key. Raise ValueError if it is truncated."""
    end = offset + 2 + int.from_bytes(key[offset : offset + 2], "big")
    if len(key) < offset + 3 or len(key) < end:
        raise ValueError("truncated segment in a physical key")
    return key[offset:end]


def ancestors_of(key: bytes) -> Iterator[bytes]:
    """Yield the physical keys of the folders that contain a key, from the root of its class down."""
    end, size = 1, len(key)
    while end + 2 < size:
        yield key[:end]
        end += 2 + (key[end] << 8 | key[end + 1])


def successor(prefix: bytes) -> bytes | None:
    """Return the smallest byte string above all strings that start with `prefix`, or None if there is none."""
    stripped = prefix.rstrip(b"\xff")
    return stripped[:-1] + bytes([stripped[-1] + 1]) if stripped else None
