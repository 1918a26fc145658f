"""Splits and joins encoded ASN.1 values without interpreting them. Each value includes its tag, which has one byte."""

from __future__ import annotations

from typing import Any

from pyasn1.codec.der import decoder, encoder
from pyasn1.error import PyAsn1Error
from pyasn1.type import univ

BOOLEAN = 0x01
INTEGER = 0x02
BIT_STRING = 0x03
OCTET_STRING = 0x04
UTF8_STRING = 0x0C
SEQUENCE = 0x30
SET = 0x31

_VALUES = univ.SequenceOf(componentType=univ.Any())
_OCTETS = univ.OctetString()


def split(value: bytes, tag: int = SEQUENCE) -> list[bytes]:
    """Return the components of a constructed value, byte for byte. Raise ValueError if it is not one with this tag."""
    return [bytes(component) for component in _decode(_retag(value, tag, SEQUENCE), _VALUES)]


def content(value: bytes, tag: int) -> bytes:
    """Return a value without its tag and length. Raise ValueError if it is not one with this tag."""
    return bytes(_decode(_retag(value, tag, OCTET_STRING), _OCTETS))


def join(tag: int, *contents: bytes) -> bytes:
    """Encode a value from its content or its components."""
    return _retag(encoder.encode(univ.OctetString(b"".join(contents))), OCTET_STRING, tag)


def object_identifier(dotted: str) -> bytes:
    """Encode an OID."""
    return bytes(encoder.encode(univ.ObjectIdentifier(dotted)))


def _retag(value: bytes, tag: int, new_tag: int) -> bytes:
    if value[:1] != bytes((tag,)):
        raise ValueError("an ASN.1 value has an unexpected type")
    return bytes((new_tag,)) + value[1:]


def _decode(value: bytes, schema: Any) -> Any:
    try:
        decoded, rest = decoder.decode(value, asn1Spec=schema)
    except (PyAsn1Error, OverflowError):
        raise ValueError("an ASN.1 value is malformed") from None
    if rest:
        raise ValueError("an ASN.1 value is followed by other data")
    return decoded
