"""Writes PKCS #12 files (RFC 7292) whose password is empty, which `cryptography` cannot do.

Java ignores a key that is not encrypted. The empty password protects nothing, so the algorithms are those that the most
readers accept, and the salt comes from the certificate: a version has the same bytes on every read.
"""

import hashlib
import hmac
from collections.abc import Sequence

from cryptography.hazmat.decrepit.ciphers.algorithms import TripleDES
from cryptography.hazmat.primitives.ciphers import Cipher, modes

_INTEGER = 0x02
_OCTETS = 0x04
_NULL = 0x05
_BMP_STRING = 0x1E
_SEQUENCE = 0x30
_SET = 0x31
_EXPLICIT = 0xA0

_DATA = bytes.fromhex("06092a864886f70d010701")
_FRIENDLY_NAME = bytes.fromhex("06092a864886f70d010914")
_LOCAL_KEY_ID = bytes.fromhex("06092a864886f70d010915")
_X509_CERTIFICATE = bytes.fromhex("060a2a864886f70d01091601")
_SHROUDED_KEY_BAG = bytes.fromhex("060b2a864886f70d010c0a0102")
_CERTIFICATE_BAG = bytes.fromhex("060b2a864886f70d010c0a0103")
_SHA1_WITH_3DES = bytes.fromhex("060a2a864886f70d010c0103")
_SHA1 = bytes.fromhex("06052b0e03021a")
"""Object identifiers in DER."""

_FOR_KEY = 1
_FOR_IV = 2
_FOR_MAC = 3
_ITERATIONS = 2
_SHA1_BLOCK_BYTES = 64
_DES_BLOCK_BYTES = 8


def encode_pkcs12(name: str, key: bytes, certificates: Sequence[bytes]) -> bytes:
    """Return a file with DER certificates, leaf first, and with the leaf's PKCS #8 key unless that is empty."""
    leaf, *chain = certificates
    key_id = hashlib.sha256(leaf).digest()[:20]
    salt = key_id[:16]
    attributes = [_der(_SEQUENCE, _FRIENDLY_NAME, _der(_SET, _der(_BMP_STRING, name.encode("utf-16-be"))))]
    if key:
        attributes.append(_der(_SEQUENCE, _LOCAL_KEY_ID, _der(_SET, _der(_OCTETS, key_id))))
    labels = _der(_SET, *sorted(attributes))
    safes = [_der(_SEQUENCE, _certificate_bag(leaf, labels), *map(_certificate_bag, chain))]
    if key:
        safes.append(_der(_SEQUENCE, _der(_SEQUENCE, _SHROUDED_KEY_BAG, _der(_EXPLICIT, _shroud(key, salt)), labels)))
    content = _der(_SEQUENCE, *(_typed(_DATA, safe) for safe in safes))
    mac = hmac.digest(_derive(_FOR_MAC, salt, 20), content, "sha1")
    digest = _der(_SEQUENCE, _der(_SEQUENCE, _SHA1, _der(_NULL)), _der(_OCTETS, mac))
    return _der(_SEQUENCE, _der(_INTEGER, b"\x03"), _typed(_DATA, content), _der(_SEQUENCE, digest, _parameters(salt)))


def _certificate_bag(certificate: bytes, labels: bytes = b"") -> bytes:
    return _der(_SEQUENCE, _CERTIFICATE_BAG, _der(_EXPLICIT, _typed(_X509_CERTIFICATE, certificate)), labels)


def _shroud(key: bytes, salt: bytes) -> bytes:
    cipher = Cipher(TripleDES(_derive(_FOR_KEY, salt, 24)), modes.CBC(_derive(_FOR_IV, salt, _DES_BLOCK_BYTES)))
    encryptor = cipher.encryptor()
    padding = _DES_BLOCK_BYTES - len(key) % _DES_BLOCK_BYTES
    ciphertext = encryptor.update(key + bytes([padding]) * padding) + encryptor.finalize()
    algorithm = _der(_SEQUENCE, _SHA1_WITH_3DES, _der(_SEQUENCE, _parameters(salt)))
    return _der(_SEQUENCE, algorithm, _der(_OCTETS, ciphertext))


def _derive(purpose: int, salt: bytes, size: int) -> bytes:
    """Derive bytes from the empty password, which is encoded as its NUL terminator (RFC 7292, appendix B.2)."""
    blocks = [_fill_block(salt), _fill_block(b"\0")]
    derived = b""
    while len(derived) < size:
        digest = _fill_block(bytes([purpose])) + b"".join(blocks)
        for _ in range(_ITERATIONS):
            digest = hashlib.sha1(digest, usedforsecurity=False).digest()
        derived += digest
        increment = int.from_bytes(_fill_block(digest)) + 1
        blocks = [(int.from_bytes(block) + increment).to_bytes(_SHA1_BLOCK_BYTES + 1)[1:] for block in blocks]
    return derived[:size]


def _fill_block(pattern: bytes) -> bytes:
    return (pattern * _SHA1_BLOCK_BYTES)[:_SHA1_BLOCK_BYTES]


def _parameters(salt: bytes) -> bytes:
    return _der(_OCTETS, salt) + _der(_INTEGER, bytes([_ITERATIONS]))


def _typed(oid: bytes, content: bytes) -> bytes:
    return _der(_SEQUENCE, oid, _der(_EXPLICIT, _der(_OCTETS, content)))


def _der(tag: int, *parts: bytes) -> bytes:
    content = b"".join(parts)
    if len(content) < 0x80:
        return bytes([tag, len(content)]) + content
    length = len(content).to_bytes((len(content).bit_length() + 7) // 8)
    return bytes([tag, 0x80 | len(length)]) + length + content
