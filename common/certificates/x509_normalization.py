"""Rewrites a certificate, CSR or CRL as strict DER with the same meaning, so that `cryptography` can read it.

The result keeps the original signature, which no longer matches. Every function raises ValueError for malformed input.
"""

import re
from collections.abc import Callable
from datetime import UTC, datetime

from cryptography import x509
from cryptography.exceptions import UnsupportedAlgorithm

from holdfast.common.certificates.asn1 import (
    BIT_STRING,
    BOOLEAN,
    INTEGER,
    OCTET_STRING,
    SEQUENCE,
    SET,
    UTF8_STRING,
    content,
    join,
    object_identifier,
    split,
)

LIBRARY_ERRORS = (
    ValueError,
    TypeError,
    KeyError,
    UnsupportedAlgorithm,
    x509.DuplicateExtension,
    x509.InvalidVersion,
    x509.UnsupportedGeneralNameType,
)
"""What `cryptography` raises for a certificate or CSR that it cannot read."""

VERSION = 0xA0
"""The tag of a certificate's first field, which version 1 omits."""

_NAME_BYTES_MAX = 4096

_EXTENSIONS = 0xA3
_ATTRIBUTES = 0xA0
_RESPONDER_NAME = 0xA1
_KEY_IDENTIFIER = 0x80
_DIRECTORY_NAME = 0xA4
_X400_AND_EDI_NAMES = (0xA3, 0xA5)
_NUMERIC_STRING = 0x12
_PRINTABLE_STRING = 0x13
_T61_STRING = 0x14
_IA5_STRING = 0x16
_UTC_TIME = 0x17
_GENERALIZED_TIME = 0x18

_ALPHABETS = {
    _NUMERIC_STRING: re.compile(rb"[0-9 ]*"),
    _PRINTABLE_STRING: re.compile(rb"[A-Za-z0-9 '()+,./:=?-]*"),
    _IA5_STRING: re.compile(rb"[\x00-\x7f]*"),
}
_FALSE = join(BOOLEAN, b"\x00")
_TRUE = join(BOOLEAN, b"\xff")
_ZERO = join(INTEGER, b"\x00")
_NULL = b"\x05\x00"
_ZERO_MINIMUM = b"\x80\x01\x00"

_EXTENSION_REQUEST = object_identifier("1.2.840.113549.1.9.14")
_UNSTRUCTURED_NAME = object_identifier("1.2.840.113549.1.9.2")
_LISTS = {object_identifier(kind.oid.dotted_string) for kind in (x509.SubjectAlternativeName, x509.ExtendedKeyUsage)}
"""The extensions that mean nothing when they are empty."""

_FILLED_LISTS = {
    object_identifier(x509.CertificatePolicies.oid.dotted_string): join(SEQUENCE, object_identifier("2.999")),
    object_identifier(x509.IssuerAlternativeName.oid.dotted_string): join(_DIRECTORY_NAME, join(SEQUENCE)),
}
"""A meaningless entry for each of these lists, if it is empty and critical: a verifier must still see the extension."""

_ECDSA = {object_identifier(f"1.2.840.10045.4.{suffix}") for suffix in ("1", "3.1", "3.2", "3.3", "3.4")}
_ED25519 = join(SEQUENCE, object_identifier("1.3.101.112"))
_EMPTY_BITS = join(BIT_STRING, b"\x00")


def normalize_certificate(der: bytes) -> bytes:
    """Return a certificate in strict DER."""
    body, algorithm, signature = split(der)
    fields = split(body)
    version = fields.pop(0) if fields and fields[0][0] == VERSION else b""
    serial, inner_algorithm, issuer, validity, subject, key, *optional = fields
    if inner_algorithm != algorithm:
        raise ValueError("a certificate names two signature algorithms")
    lists = [each for field in optional if field[0] == _EXTENSIONS for each in split(field, _EXTENSIONS)]
    extensions = _extensions(lists)
    body = join(
        SEQUENCE,
        b"" if version == join(VERSION, _ZERO) else version,
        serial,
        _algorithm(algorithm),
        _name(issuer),
        join(SEQUENCE, *map(_time, split(validity))),
        _name(subject),
        key,
        extensions and join(_EXTENSIONS, extensions),
    )
    return join(SEQUENCE, body, _algorithm(algorithm), signature)


def normalize_names(der: bytes) -> bytes:
    """Return a certificate whose issuer and subject are in strict DER. Its other fields may remain unreadable."""
    body, algorithm, signature = split(der)
    fields = split(body)
    version = fields.pop(0) if fields and fields[0][0] == VERSION else b""
    serial, inner_algorithm, issuer, validity, subject, *rest = fields
    body = join(SEQUENCE, version, serial, inner_algorithm, _name(issuer), validity, _name(subject), *rest)
    return join(SEQUENCE, body, algorithm, signature)


def normalize_response_data(der: bytes) -> bytes:
    """Return the signed part of an OCSP response, with the responder's name in strict DER."""
    fields = split(der)
    responder = 1 if fields and fields[0][0] == VERSION else 0
    if len(fields) > responder and fields[responder][0] == _RESPONDER_NAME:
        fields[responder] = join(_RESPONDER_NAME, _name(content(fields[responder], _RESPONDER_NAME)))
    return join(SEQUENCE, *fields)


def normalize_csr(der: bytes) -> bytes:
    """Return a CSR in strict DER, with only the attributes that a CA uses."""
    body, algorithm, signature = split(der)
    _version, subject, key, attributes, *_ = split(body)
    lists = []
    kept = []
    for attribute in split(attributes, _ATTRIBUTES):
        oid, values = split(attribute)
        if oid == _EXTENSION_REQUEST:
            lists += split(values, SET)[:1]
        elif oid == _UNSTRUCTURED_NAME and [value[0] for value in split(values, SET)] == [UTF8_STRING]:
            kept.append(attribute)
    if extensions := _extensions(lists):
        kept.append(_extension_request(extensions))
    body = join(SEQUENCE, _ZERO, _name(subject), key, join(_ATTRIBUTES, *sorted(kept)))
    return join(SEQUENCE, body, _algorithm(algorithm), signature)


def normalize_crl(der: bytes) -> bytes:
    """Return a CRL whose issuer and signature algorithm are in strict DER."""
    body, algorithm, signature = split(der)
    fields = split(body)
    version = fields.pop(0) if fields and fields[0][0] == INTEGER else b""
    inner_algorithm, issuer, *rest = fields
    body = join(SEQUENCE, version, _algorithm(inner_algorithm), _name(issuer), *rest)
    return join(SEQUENCE, body, _algorithm(algorithm), signature)


def _extension_request(extensions: bytes) -> bytes:
    return join(SEQUENCE, _EXTENSION_REQUEST, join(SET, extensions))


def _algorithm(value: bytes) -> bytes:
    """Remove the NULL that old versions of Java write as ECDSA's parameters."""
    oid, *parameters = split(value)
    return join(SEQUENCE, oid) if oid in _ECDSA and parameters == [_NULL] else value


def _time(value: bytes) -> bytes:
    """Add missing seconds, and convert to UTC."""
    if value[0] == _UTC_TIME:
        text = content(value, _UTC_TIME).decode()
        text = ("19" if text >= "50" else "20") + text
    else:
        text = content(value, _GENERALIZED_TIME).decode()
    try:
        moment = datetime.fromisoformat(f"{text[:8]}T{text[8:]}")
        moment = moment.replace(tzinfo=moment.tzinfo or UTC).astimezone(UTC)
    except OverflowError:
        raise ValueError("a time is out of range") from None
    return join(_GENERALIZED_TIME, f"{moment.year:04}{moment:%m%d%H%M%S}Z".encode())


def _name(value: bytes) -> bytes:
    """Sort each component, and remove repeated attributes and empty components."""
    if len(value) > _NAME_BYTES_MAX:
        raise ValueError("a name is too long")
    components = [sorted(set(map(_name_attribute, split(component, SET)))) for component in split(value)]
    return join(SEQUENCE, *(join(SET, *attributes) for attributes in components if attributes))


def _name_attribute(attribute: bytes) -> bytes:
    """Convert text that its string type does not allow to UTF-8.

    A T61String is Latin-1, unless the library reads it as UTF-8: a name must not depend on whether it was normalized.
    """
    oid, value = split(attribute)
    tag = value[0]
    text = content(value, tag)
    if tag == _T61_STRING and text.decode(errors="ignore").encode() != text:
        text = text.decode("latin-1").encode()
        tag = UTF8_STRING
    elif tag in _ALPHABETS and not _ALPHABETS[tag].fullmatch(text):
        tag = UTF8_STRING
    return join(SEQUENCE, oid, join(tag, text))


def _extensions(lists: list[bytes]) -> bytes:
    """Join lists of extensions, or return b"" for none. Omit one that cannot be read only if it restricts nothing."""
    kept = []
    for extension in (each for encoded in lists for each in split(encoded)):
        oid, *flags, wrapped = split(extension)
        is_critical = flags not in ([], [_FALSE])
        try:
            value = _REWRITERS.get(oid, bytes)(content(wrapped, OCTET_STRING))
            if oid in _LISTS and not split(value):
                continue
            if is_critical and oid in _FILLED_LISTS and not split(value):
                value = join(SEQUENCE, _FILLED_LISTS[oid])
            rewritten = join(SEQUENCE, oid, _TRUE if is_critical else b"", join(OCTET_STRING, value))
            _check_readable(rewritten)
        except LIBRARY_ERRORS:
            if is_critical or oid in _ESSENTIAL:
                raise ValueError("an extension is malformed") from None
        else:
            kept.append(rewritten)
    return join(SEQUENCE, *kept) if kept else b""


def _check_readable(extension: bytes) -> None:
    """Read one extension. The library has no function for that, so put it in an otherwise empty CSR."""
    attributes = join(_ATTRIBUTES, _extension_request(join(SEQUENCE, extension)))
    body = join(SEQUENCE, _ZERO, join(SEQUENCE), join(SEQUENCE, _ED25519, _EMPTY_BITS), attributes)
    _ = x509.load_der_x509_csr(join(SEQUENCE, body, _ED25519, _EMPTY_BITS)).extensions


def _basic_constraints(value: bytes) -> bytes:
    """Remove an explicit CA:FALSE, and a path length beside it."""
    fields = split(value)
    return join(SEQUENCE, *fields) if fields[:1] == [_TRUE] else join(SEQUENCE)


def _key_usage(value: bytes) -> bytes:
    """Remove trailing zeros, and the two usages that have no meaning without key agreement."""
    unused, *octets = content(value, BIT_STRING)
    bits = "".join(f"{octet:08b}" for octet in octets)[: max(0, 8 * len(octets) - unused)]
    has_key_agreement = bits[4:5] == "1"
    bits = bits[: 9 if has_key_agreement else 7].rstrip("0")
    unused = -len(bits) % 8
    return join(BIT_STRING, bytes((unused,)), (int(bits or "0", 2) << unused).to_bytes((len(bits) + unused) // 8))


def _alternative_names(value: bytes) -> bytes:
    return join(SEQUENCE, *(_general_name(name) for name in split(value) if name[0] not in _X400_AND_EDI_NAMES))


def _general_name(value: bytes) -> bytes:
    return join(_DIRECTORY_NAME, _name(content(value, _DIRECTORY_NAME))) if value[0] == _DIRECTORY_NAME else value


def _authority_key_identifier(value: bytes) -> bytes:
    return join(SEQUENCE, *(field for field in split(value) if field[0] == _KEY_IDENTIFIER))


def _name_constraints(value: bytes) -> bytes:
    lists = [(field[0], split(field, field[0])) for field in split(value)]
    return join(SEQUENCE, *(join(tag, *map(_subtree, subtrees)) for tag, subtrees in lists if subtrees))


def _subtree(value: bytes) -> bytes:
    name, *distances = split(value)
    return join(SEQUENCE, _general_name(name), *(each for each in distances if each != _ZERO_MINIMUM))


_ESSENTIAL: dict[bytes, Callable[[bytes], bytes]] = {
    object_identifier(x509.BasicConstraints.oid.dotted_string): _basic_constraints,
    object_identifier(x509.KeyUsage.oid.dotted_string): _key_usage,
    object_identifier(x509.ExtendedKeyUsage.oid.dotted_string): bytes,
    object_identifier(x509.SubjectAlternativeName.oid.dotted_string): _alternative_names,
    object_identifier(x509.NameConstraints.oid.dotted_string): _name_constraints,
}
"""The extensions that say what a certificate may be used for, each with the function that rewrites its value."""

_REWRITERS = {**_ESSENTIAL, object_identifier(x509.AuthorityKeyIdentifier.oid.dotted_string): _authority_key_identifier}
