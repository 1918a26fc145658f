"""Encoding and parsing of PEM, certificates, CSRs and serial numbers."""

import base64
import re
from typing import NamedTuple

from cryptography import x509
from cryptography.exceptions import UnsupportedAlgorithm

from holdfast.common.certificates import x509_reader
from holdfast.common.certificates.x509_loading import decode_block
from holdfast.proto.errors import InvalidArgument

PEM_BYTES_MAX = 256 * 1024

PARSE_ERRORS = (ValueError, UnsupportedAlgorithm, x509.DuplicateExtension, x509.UnsupportedGeneralNameType)
"""The exceptions that `cryptography` raises for a certificate or CSR that it cannot parse."""

_SERIAL = re.compile(r"[0-9a-f]{1,2}([:-]?[0-9a-f]{2}){0,19}", re.IGNORECASE | re.ASCII)
_BLOCK = re.compile(r"-----BEGIN ([A-Z0-9 ]+)-----(?:(?!-----BEGIN ).)+?-----END \1-----", re.DOTALL)
"""Matches a PEM block. It stops at the next BEGIN line, or each unterminated block would be scanned to the end."""


def format_serial(serial: int) -> str:
    """Format a serial number for display, such as "7f:f7:89"."""
    return serial.to_bytes(max(1, (serial.bit_length() + 7) // 8)).hex(":")


def serial_key(serial: int) -> str:
    """Format a serial number as a storage key, such as "7f-f7-89"."""
    return format_serial(serial).replace(":", "-")


def read_serial(text: str) -> int | None:
    """Parse a hex serial number with optional colons or dashes. Return None if it is invalid."""
    text = text.strip()
    return int(text.replace(":", "").replace("-", ""), 16) if _SERIAL.fullmatch(text) else None


def pem(der: bytes, what: str = "CERTIFICATE") -> str:
    """Encode DER as PEM, without a trailing newline."""
    text = base64.b64encode(der).decode()
    lines = "\n".join(text[at : at + 64] for at in range(0, len(text), 64))
    return f"-----BEGIN {what}-----\n{lines}\n-----END {what}-----"


def blocks(text: str, field: str) -> list[tuple[str, str]]:
    """Return the label and full text of each PEM block. Raise InvalidArgument if there are no blocks."""
    pem_blocks = [(match.group(1), match.group(0)) for match in _BLOCK.finditer(text.replace("\\n", "\n"))]
    if not pem_blocks:
        raise InvalidArgument(
            f"{field} contains no PEM block (-----BEGIN ...): send the file's contents, not its name", field=field
        )
    return pem_blocks


def read_certificates_der(text: str, field: str) -> list[bytes]:
    """Return the DER of all certificates in a PEM bundle. Raise InvalidArgument if any is malformed."""
    return [read_certificate_der(block, field) for label, block in blocks(text, field) if label == "CERTIFICATE"]


def read_first_certificate_der(text: str, field: str) -> bytes:
    """Return the DER of the first certificate in any text. Raise InvalidArgument if it is missing or malformed."""
    for label, block in blocks(text, field):
        if label in ("CERTIFICATE", "X509 CERTIFICATE"):
            return read_certificate_der(block, field)
    raise InvalidArgument(f"{field} contains no certificate: send one in PEM", field=field)


def read_certificate_der(block: str, field: str) -> bytes:
    """Return the DER of a PEM certificate. Raise InvalidArgument unless `x509_reader` can read it."""
    try:
        der = decode_block(block)
        x509_reader.parse_certificate(der)
    except ValueError as error:
        raise InvalidArgument(f"{field} contains a certificate that cannot be parsed: {error}", field=field) from None
    return der


class Csr(NamedTuple):
    """A verified CSR: its original bytes, and its fields."""

    der: bytes
    fields: x509.CertificateSigningRequest


def read_csr(text: str) -> Csr:
    """Parse a PEM CSR and verify its signature. Raise InvalidArgument if either step fails."""
    if not text:
        raise InvalidArgument("csr is missing: the certificate signing request, in PEM.", field="csr")
    labels = ("CERTIFICATE REQUEST", "NEW CERTIFICATE REQUEST")
    csr_blocks = [block for label, block in blocks(text, "csr") if label in labels]
    try:
        if len(csr_blocks) != 1:
            raise ValueError("send exactly one block that begins with -----BEGIN CERTIFICATE REQUEST-----")
        der = decode_block(csr_blocks[0])
        fields = x509_reader.parse_csr(der)
    except ValueError as error:
        raise InvalidArgument(f"csr is not a valid certificate signing request: {error}", field="csr") from None
    if fields.signature_algorithm_oid == x509.SignatureAlgorithmOID.RSA_WITH_MD5:
        raise InvalidArgument("csr is signed with MD5, which is insecure: create the CSR with SHA-256", field="csr")
    if not x509_reader.is_csr_signature_valid(fields, der):
        raise InvalidArgument("the signature of csr does not match its public key", field="csr")
    return Csr(der, fields)


def to_base64(data: bytes) -> str:
    """Encode bytes as a single line of base64."""
    return base64.b64encode(data).decode()
