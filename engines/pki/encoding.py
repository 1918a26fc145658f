"""Encoding and parsing of PEM, certificates, CSRs and serial numbers."""

from __future__ import annotations

import base64
import re

from cryptography import x509
from cryptography.exceptions import InvalidSignature, UnsupportedAlgorithm
from cryptography.hazmat.primitives import hashes
from cryptography.hazmat.primitives.asymmetric import ec, padding, rsa
from cryptography.hazmat.primitives.serialization import Encoding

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


def read_certificates(text: str, field: str) -> list[x509.Certificate]:
    """Parse all certificates in a PEM bundle. Raise InvalidArgument if any is malformed."""
    return [read_certificate(block, field) for label, block in blocks(text, field) if label == "CERTIFICATE"]


def read_certificate(block: str, field: str) -> x509.Certificate:
    """Parse a PEM certificate. Raise InvalidArgument if it is malformed."""
    try:
        certificate = x509.load_pem_x509_certificate(block.encode())
        _ = certificate.extensions, certificate.public_key()
        return certificate
    except PARSE_ERRORS:
        raise InvalidArgument(f"{field} contains a certificate that cannot be parsed", field=field) from None


def read_csr(text: str) -> x509.CertificateSigningRequest:
    """Parse a PEM CSR and verify its signature. Raise InvalidArgument if either step fails."""
    if not text:
        raise InvalidArgument("csr is missing: the certificate signing request, in PEM.", field="csr")
    labels = ("CERTIFICATE REQUEST", "NEW CERTIFICATE REQUEST")
    csr_blocks = [block for label, block in blocks(text, "csr") if label in labels]
    try:
        (block,) = csr_blocks
        request = x509.load_pem_x509_csr(block.encode())
        valid, _ = _verify_csr(request), request.extensions  # force parsing, to reject a bad CSR here
    except PARSE_ERRORS:
        raise InvalidArgument("csr is not a valid certificate signing request", field="csr") from None
    if not valid:
        raise InvalidArgument("the signature of csr does not match its public key", field="csr")
    return request


def _verify_csr(request: x509.CertificateSigningRequest) -> bool:
    """Return whether a CSR's signature is valid. Raise InvalidArgument if its hash is unsupported.

    The library reports every SHA-1 signature as invalid. Like Vault, accept SHA-1: the signature only proves possession
    of the key, and the certificate is signed with another hash.
    """
    if request.is_signature_valid:
        return True
    digest, key = request.signature_hash_algorithm, request.public_key()
    if isinstance(digest, hashes.MD5):
        raise InvalidArgument("csr is signed with MD5, which is insecure: create the CSR with SHA-256", field="csr")
    if not isinstance(digest, hashes.SHA1):
        return False
    try:
        if isinstance(key, rsa.RSAPublicKey):
            key.verify(request.signature, request.tbs_certrequest_bytes, padding.PKCS1v15(), digest)
        elif isinstance(key, ec.EllipticCurvePublicKey):
            key.verify(request.signature, request.tbs_certrequest_bytes, ec.ECDSA(digest))
        else:
            return False
    except InvalidSignature:
        return False
    return True


def csr_der(request: x509.CertificateSigningRequest) -> bytes:
    """Encode a CSR as DER."""
    return request.public_bytes(Encoding.DER)


def to_base64(data: bytes) -> str:
    """Encode bytes as a single line of base64."""
    return base64.b64encode(data).decode()
