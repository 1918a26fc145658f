"""Splits and joins encoded ASN.1 values without interpreting them. Each value includes its tag, which has one byte."""

from cryptography import x509
from cryptography.hazmat import asn1

BOOLEAN = 0x01
INTEGER = 0x02
BIT_STRING = 0x03
OCTET_STRING = 0x04
UTF8_STRING = 0x0C
SEQUENCE = 0x30
SET = 0x31

_COMPONENTS_MAX = 1024
"""Bounds the work on a value that anyone may send."""


@asn1.sequence
class _Outer:
    """The library decodes a list only as a field."""

    components: list[asn1.TLV]


def split(value: bytes, tag: int = SEQUENCE) -> list[bytes]:
    """Return the components of a constructed value, byte for byte. Raise ValueError if it is not one with this tag."""
    outer = asn1.decode_der(_Outer, join(SEQUENCE, _retag(value, tag, SEQUENCE)))
    if len(outer.components) > _COMPONENTS_MAX:
        raise ValueError("an ASN.1 value has too many components")
    return [each.tag_bytes + asn1.encode_der(bytes(each.data))[1:] for each in outer.components]


def content(value: bytes, tag: int) -> bytes:
    """Return a value without its tag and length. Raise ValueError if it is not one with this tag."""
    return bytes(asn1.decode_der(bytes, _retag(value, tag, OCTET_STRING)))


def join(tag: int, *contents: bytes) -> bytes:
    """Encode a value from its content or its components."""
    return _retag(asn1.encode_der(b"".join(contents)), OCTET_STRING, tag)


def object_identifier(dotted: str) -> bytes:
    """Encode an OID."""
    return asn1.encode_der(x509.ObjectIdentifier(dotted))


def _retag(value: bytes, tag: int, new_tag: int) -> bytes:
    if value[:1] != bytes((tag,)):
        raise ValueError("an ASN.1 value has an unexpected type")
    return bytes((new_tag,)) + value[1:]
