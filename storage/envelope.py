"""The format of every encrypted value: AES-256-GCM, bound to its storage key. This module holds no keys.

    envelope        = format (1 byte, 1) key term (4 bytes, big-endian) nonce (12 bytes) ciphertext tag (16 bytes)
    associated data = format, key term, nonce, physical key

A ciphertext that is moved to another storage key, or relabelled with another key term, fails authentication.

Nonces are random, so one key may encrypt at most 2**32 values before the probability of a repeat exceeds 2**-32 (NIST
SP 800-38D, section 8.3). A repeat would reveal the authentication key. A key term must therefore be rotated long
before, at ENCRYPTIONS_PER_TERM_MAX at the latest.
"""

from collections.abc import Callable, Sequence

from cryptography.exceptions import InvalidTag
from cryptography.hazmat.primitives.ciphers.aead import AESGCM

from holdfast.proto.errors import Corruption

FORMAT = 1
"""The first byte of an envelope."""

NONCE_BYTES = 12
"""The length of a nonce: 96 bits."""

OVERHEAD_BYTES = 1 + 4 + NONCE_BYTES + 16
"""How many bytes an envelope adds to its plaintext."""

ENCRYPTIONS_PER_TERM_MAX = 2**31
"""The maximum number of encryptions under one key term, cluster-wide. It is half the bound of SP 800-38D, so that a
lagging count (each node knows only its own) still triggers rotation in time.
"""

_TERM_END = 5
_HEADER_END = _TERM_END + NONCE_BYTES

_ADVICE = "restore this node's data from its peers or from a snapshot"


def encrypt(cipher: AESGCM, term: int, nonce: bytes, key: bytes, plaintext: bytes) -> bytes:
    """Return the envelope of `plaintext` for the physical key `key`. `nonce` must be 12 fresh random bytes."""
    assert len(nonce) == NONCE_BYTES, "the source of randomness gave too few bytes"
    header = bytes((FORMAT,)) + term.to_bytes(4, "big") + nonce
    return header + cipher.encrypt(nonce, plaintext, header + key)


def term_of(envelope: bytes) -> int:
    """Return an envelope's key term. Raise Corruption if its format is unknown."""
    if len(envelope) < OVERHEAD_BYTES:
        raise Corruption(f"an encrypted record is truncated at {len(envelope)} bytes: {_ADVICE}")
    if envelope[0] != FORMAT:
        raise Corruption(
            f"an encrypted record has the unknown format {envelope[0]}: run a version that supports it, or {_ADVICE}"
        )
    return int.from_bytes(envelope[1:_TERM_END], "big")


def decrypt(cipher: AESGCM, key: bytes, envelope: bytes) -> bytes:
    """Decrypt the envelope stored under the physical key `key` with the cipher of its term. Raises Corruption."""
    if len(envelope) < OVERHEAD_BYTES:
        term_of(envelope)  # raises the specific error
    header = envelope[:_HEADER_END]
    try:
        return cipher.decrypt(header[_TERM_END:], envelope[_HEADER_END:], header + key)
    except InvalidTag:
        # Not chained: the cause adds no information.
        raise Corruption(
            f"an encrypted record of key term {term_of(envelope)} fails authentication: it was changed, moved or"
            f" comes from another cluster; {_ADVICE}"
        ) from None


def decrypt_all(
    cipher_of: Callable[[int], AESGCM], keys: Sequence[bytes], envelopes: Sequence[bytes | None]
) -> list[bytes | None]:
    """Decrypt several envelopes, which usually share a key term. None is passed through."""
    opened: list[bytes | None] = []
    form, cipher, key, envelope = b"", None, b"", None
    try:
        for key, envelope in zip(keys, envelopes, strict=True):
            if envelope is None:
                opened.append(None)
                continue
            header = envelope[:_HEADER_END]
            if cipher is None or header[:_TERM_END] != form:
                form, cipher = header[:_TERM_END], cipher_of(term_of(envelope))
            opened.append(cipher.decrypt(header[_TERM_END:], envelope[_HEADER_END:], header + key))
    except InvalidTag, ValueError:
        assert cipher is not None
        assert envelope is not None
        decrypt(cipher, key, envelope)  # raises the specific error
        raise
    return opened
