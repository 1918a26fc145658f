"""Parses PKCS#7 signed data (CMS, RFC 5652) with embedded content. AWS encodes it in BER with indefinite lengths."""

from collections.abc import Sequence
from typing import NamedTuple

from cryptography.hazmat.primitives import hashes

_SET, _OCTETS, _FIRST = 0x31, 0x04, 0xA0
_CONSTRUCTED, _LONG_TAG, _OPEN = 0x20, 0x1F, 0x80
_DEPTH_MAX = 16
_SIGNED_DATA = bytes.fromhex("2a864886f70d010702")
_MESSAGE_DIGEST = bytes.fromhex("2a864886f70d010904")
_DIGESTS = {bytes.fromhex("2b0e03021a"): hashes.SHA1, bytes.fromhex("608648016503040201"): hashes.SHA256}


class Signed(NamedTuple):
    """A parsed PKCS#7 message.

    covered: the bytes that the signature covers: either the content, or signed attributes that include its digest.
    """

    content: bytes
    covered: bytes
    signature: bytes
    algorithm: hashes.HashAlgorithm


class _Part(NamedTuple):
    tag: int
    encoded: bytes
    value: bytes
    parts: Sequence[_Part]


def read(message: bytes) -> Signed:
    """Parse a message with one signer. Checks the content's digest, but not the signature. Raises ValueError."""
    try:
        root, end = _part(message, 0, 0)
        if end != len(message):
            raise ValueError("the PKCS#7 message has trailing data")
        return _signed(root)
    except IndexError, KeyError:
        raise ValueError("the PKCS#7 message is truncated, or uses an unsupported algorithm") from None


def _signed(message: _Part) -> Signed:
    kind, (data,) = message.parts[0], message.parts[1].parts
    if kind.value != _SIGNED_DATA:
        raise ValueError("the PKCS#7 message is not signed data")
    (held,) = data.parts[2].parts[1].parts
    content = _octets(held)
    (signer,) = data.parts[-1].parts
    algorithm = _DIGESTS[signer.parts[2].parts[0].value]()
    if signer.parts[3].tag != _FIRST:
        return Signed(content, content, _octets(signer.parts[4]), algorithm)
    attributes = signer.parts[3]
    digest = hashes.Hash(algorithm)
    digest.update(content)
    said = {attribute.parts[0].value: attribute.parts[1].parts for attribute in attributes.parts}
    if [attribute.value for attribute in said[_MESSAGE_DIGEST]] != [digest.finalize()]:
        raise ValueError("the content does not match the signed digest")
    return Signed(content, bytes([_SET]) + attributes.encoded[1:], _octets(signer.parts[5]), algorithm)


def _octets(part: _Part) -> bytes:
    if part.tag & ~_CONSTRUCTED != _OCTETS:
        raise ValueError("the PKCS#7 message has an unsupported structure")
    return b"".join(child.value for child in part.parts) if part.parts else part.value


def _part(data: bytes, begins: int, depth: int) -> tuple[_Part, int]:
    """Parse the BER element at an offset. Returns the element and the offset of its end."""
    tag, length, at = data[begins], data[begins + 1], begins + 2
    if depth > _DEPTH_MAX or tag & _LONG_TAG == _LONG_TAG or (length == _OPEN and not tag & _CONSTRUCTED):
        raise ValueError("the PKCS#7 message has an unsupported structure")
    if length > _OPEN:
        at += length - _OPEN
        length = int.from_bytes(data[begins + 2 : at])
    is_open = data[begins + 1] == _OPEN
    ends = len(data) if is_open else at + length
    if ends > len(data):
        raise ValueError("the PKCS#7 message is truncated")
    if not tag & _CONSTRUCTED:
        return _Part(tag, data[begins:ends], data[at:ends], ()), ends
    parts = []
    while data[at : at + 2] != b"\0\0" if is_open else at < ends:
        part, at = _part(data, at, depth + 1)
        parts.append(part)
    if is_open:
        at = ends = at + 2
    if at != ends:
        raise ValueError("the PKCS#7 message has an unsupported structure")
    return _Part(tag, data[begins:ends], b"", parts), ends
