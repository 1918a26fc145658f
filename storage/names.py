"""Deterministic encryption of names, one path segment at a time, so that paths can be looked up and listed.

It uses AES-SIV (RFC 5297) under the 64-byte name key (AES-256), with the parent's physical key as associated data.
Equal names under different parents therefore look different, and a moved segment fails authentication. Under one
parent, equal names have equal ciphertext, which makes lookup possible; the threat model describes what that reveals.
"""

from cryptography.exceptions import InvalidTag
from cryptography.hazmat.primitives.ciphers.aead import AESSIV

from holdfast.proto.errors import Corruption
from holdfast.storage import keys

NAME_KEY_BYTES = 64
"""The length of the name key."""

SIV_BYTES = 16
"""How many bytes a segment's ciphertext adds to its name."""

_ADVICE = "restore this node's data from its peers or from a snapshot"


def encrypt_segment(cipher: AESSIV, parent_key: bytes, name: str) -> bytes:
    """Encrypt the path component `name` (1 to 512 bytes of UTF-8) below `parent_key`, and prefix it with its length."""
    ciphertext = cipher.encrypt(name.encode(), [parent_key])
    return len(ciphertext).to_bytes(2, "big") + ciphertext  # `keys.frame`, for a length that is known to be valid


def decrypt_segment(cipher: AESSIV, parent_key: bytes, segment: bytes) -> str:
    """Decrypt a length-prefixed path component. Raise Corruption if it is malformed or belongs to another parent."""
    try:
        whole = keys.segment_at(segment, 0) == segment
    except ValueError:
        whole = False
    if not whole or len(segment) <= 2 + SIV_BYTES:
        raise Corruption(f"an encrypted name has the wrong length ({len(segment)} bytes): {_ADVICE}")
    try:
        return cipher.decrypt(segment[2:], [parent_key]).decode()
    except InvalidTag, UnicodeDecodeError:
        # Not chained: a decoding error carries the bytes it failed on.
        raise Corruption(
            f"an encrypted name fails authentication (changed, moved, or from another cluster): {_ADVICE}"
        ) from None
