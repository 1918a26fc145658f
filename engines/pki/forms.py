"""Certificates, requests and serial numbers as text, and back."""

from __future__ import annotations

import base64
import re

from cryptography import x509
from cryptography.exceptions import UnsupportedAlgorithm
from cryptography.hazmat.primitives.serialization import Encoding

from holdfast.proto.errors import InvalidArgument

PEM_BYTES_MAX = 256 * 1024

UNREADABLE = (ValueError, UnsupportedAlgorithm, x509.DuplicateExtension, x509.UnsupportedGeneralNameType)
"""What the library raises for certificates and requests that it cannot read."""

_SERIAL = re.compile(r"[0-9a-f]{1,2}([:-]?[0-9a-f]{2}){0,19}", re.IGNORECASE | re.ASCII)
_BLOCK = re.compile(r"-----BEGIN ([A-Z0-9 ]+)-----(?:(?!-----BEGIN ).)+?-----END \1-----", re.DOTALL)
"""A block ends before the next one begins; otherwise each unterminated one is scanned to the end of the text."""


def colons(serial: int) -> str:
    """A serial number as people see it: "7f:f7:89"."""
    return serial.to_bytes(max(1, (serial.bit_length() + 7) // 8)).hex(":")


def dashes(serial: int) -> str:
    """The same as the name of a record."""
    return colons(serial).replace(":", "-")


def read_serial(text: str) -> int | None:
    """A serial number with colons, dashes or neither, in any case; None for anything else."""
    text = text.strip()
    return int(text.replace(":", "").replace("-", ""), 16) if _SERIAL.fullmatch(text) else None


def pem(der: bytes, what: str = "CERTIFICATE") -> str:
    """PEM without a line break at its end."""
    text = base64.b64encode(der).decode()
    lines = "\n".join(text[at : at + 64] for at in range(0, len(text), 64))
    return f"-----BEGIN {what}-----\n{lines}\n-----END {what}-----"


def blocks(text: str, field: str) -> list[tuple[str, str]]:
    """The blocks of a PEM text: what each is, and itself. Raises InvalidArgument."""
    found = [(match.group(1), match.group(0)) for match in _BLOCK.finditer(text.replace("\\n", "\n"))]
    if not found:
        raise InvalidArgument(
            f"{field} contains no PEM block (-----BEGIN ...): send the file's contents, not its name", field=field
        )
    return found


def read_certificates(text: str, field: str) -> list[x509.Certificate]:
    """The certificates of a PEM text. Raises InvalidArgument."""
    return [read_certificate(block, field) for what, block in blocks(text, field) if what == "CERTIFICATE"]


def read_certificate(block: str, field: str) -> x509.Certificate:
    """One certificate. Raises InvalidArgument."""
    try:
        certificate = x509.load_pem_x509_certificate(block.encode())
        _ = certificate.extensions, certificate.public_key()
        return certificate
    except UNREADABLE:
        raise InvalidArgument(f"{field} contains a certificate that cannot be parsed", field=field) from None


def read_request(text: str) -> x509.CertificateSigningRequest:
    """A certificate signing request that its own key has signed. Raises InvalidArgument."""
    wanted = ("CERTIFICATE REQUEST", "NEW CERTIFICATE REQUEST")
    found = [block for what, block in blocks(text, "csr") if what in wanted]
    try:
        (block,) = found
        request = x509.load_pem_x509_csr(block.encode())
        valid, _ = request.is_signature_valid, request.extensions  # read now, so that they are refused here
    except UNREADABLE:
        raise InvalidArgument("csr is not a valid certificate signing request", field="csr") from None
    if not valid:
        raise InvalidArgument("the signature of csr does not match its public key", field="csr")
    return request


def request_der(request: x509.CertificateSigningRequest) -> bytes:
    """A request as bytes."""
    return request.public_bytes(Encoding.DER)


def text64(data: bytes) -> str:
    """Base64 in one line."""
    return base64.b64encode(data).decode()
