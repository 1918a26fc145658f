"""Reads certificates and CSRs that other programs wrote, including those that are not strict DER.

A parsed object is only for reading fields, because it may be a normalized copy. Store, return, hash and verify the
original bytes, which every function here takes. Each raises ValueError for input that it cannot read.
"""

import functools
import warnings
from collections.abc import Callable
from contextlib import suppress
from typing import Any, NamedTuple

from cryptography import x509
from cryptography.exceptions import InvalidSignature
from cryptography.hazmat.primitives import hashes
from cryptography.hazmat.primitives.asymmetric import dsa, ec, rsa
from cryptography.hazmat.primitives.serialization import Encoding
from cryptography.x509 import ocsp

from holdfast.common.certificates import asn1
from holdfast.common.certificates.x509_normalization import (
    LIBRARY_ERRORS,
    VERSION,
    normalize_certificate,
    normalize_csr,
)

NORMALIZED_BYTES_MAX = 16 * 1024
"""The size limit of input that is not strict DER, which takes much longer to read."""

_CACHED_MAX = 256

# Many old roots have the serial number 0.
warnings.filterwarnings("ignore", "Parsed a serial number which wasn't positive")
# AWS signs identity documents with DSA, and old CAs have such keys.
warnings.filterwarnings("ignore", "DSA is deprecated")


class Names(NamedTuple):
    """A certificate's names, in their original encoding."""

    issuer: bytes
    subject: bytes


@functools.lru_cache(maxsize=_CACHED_MAX)
def parse_certificate(der: bytes) -> x509.Certificate:
    """Return the fields of a certificate. Its names, dates, key and extensions can all be read."""
    return _parse(der, _load_certificate, normalize_certificate)


def parse_csr(der: bytes) -> x509.CertificateSigningRequest:
    """Return the fields of a CSR, without verifying it. Its subject, key, attributes and extensions can all be read."""
    return _parse(der, _load_csr, normalize_csr)


def names_of(der: bytes) -> Names:
    """Return the names of a certificate."""
    parsed = parse_certificate(der)
    if _is_original(parsed, der):
        return Names(issuer=parsed.issuer.public_bytes(), subject=parsed.subject.public_bytes())
    _, _, issuer, _, subject, *_ = (field for field in asn1.split(_signed_part(der)) if field[0] != VERSION)
    return Names(issuer=issuer, subject=subject)


def hash_name_and_key(der: bytes, algorithm: hashes.HashAlgorithm) -> tuple[bytes, bytes]:
    """Return the hashes by which OCSP names a CA. The library computes that of the key only as part of a request."""
    name = hashes.Hash(algorithm)
    name.update(names_of(der).subject)
    parsed = parse_certificate(der)
    request = ocsp.OCSPRequestBuilder().add_certificate(parsed, parsed, algorithm).build()
    return name.finalize(), request.issuer_key_hash


def csr_subject(der: bytes) -> bytes:
    """Return the subject of a CSR, in its original encoding."""
    return asn1.split(_signed_part(der))[1]


def is_issued_by(der: bytes, ca_der: bytes) -> bool:
    """Return whether a certificate names a CA as its issuer, byte for byte, and that CA's key signed it."""
    if names_of(der).issuer != names_of(ca_der).subject:
        return False
    parsed = parse_certificate(der)
    signed = parsed.tbs_certificate_bytes if _is_original(parsed, der) else _signed_part(der)
    return is_signature_valid(parsed, signed, parse_certificate(ca_der).public_key())


def is_csr_signature_valid(parsed: x509.CertificateSigningRequest, der: bytes) -> bool:
    """Return whether a CSR's own key signed it. parsed: the result of `parse_csr(der)`."""
    signed = parsed.tbs_certrequest_bytes if _is_original(parsed, der) else _signed_part(der)
    return is_signature_valid(parsed, signed, parsed.public_key())


def _parse[Signed: (x509.Certificate, x509.CertificateSigningRequest)](
    der: bytes, load: Callable[[bytes], Signed], normalize: Callable[[bytes], bytes]
) -> Signed:
    with suppress(*LIBRARY_ERRORS):
        return load(der)
    if len(der) > NORMALIZED_BYTES_MAX:
        raise ValueError(f"it is not strict DER, and has more than {NORMALIZED_BYTES_MAX} bytes")
    try:
        return load(normalize(der))
    except LIBRARY_ERRORS:  # the library's message may quote a value
        raise ValueError("a field is malformed, or has an unsupported type") from None


def _load_certificate(der: bytes) -> x509.Certificate:
    parsed = x509.load_der_x509_certificate(der)
    _ = parsed.subject, parsed.issuer, parsed.extensions, parsed.public_key()  # the library reads these lazily
    _ = parsed.not_valid_before_utc, parsed.not_valid_after_utc
    return parsed


def _load_csr(der: bytes) -> x509.CertificateSigningRequest:
    parsed = x509.load_der_x509_csr(der)
    _ = parsed.subject, parsed.attributes, parsed.extensions, parsed.public_key()
    return parsed


def _is_original[Signed: (x509.Certificate, x509.CertificateSigningRequest)](parsed: Signed, der: bytes) -> bool:
    return parsed.public_bytes(Encoding.DER) == der


def _signed_part(der: bytes) -> bytes:
    return asn1.split(der)[0]


def is_signature_valid(parsed: Any, signed: bytes, key: Any) -> bool:
    """Verify a signature. SHA-1 is accepted, because old roots and devices' CSRs have it, and MD5 is not."""
    try:
        digest: Any = parsed.signature_hash_algorithm
        parameters: Any = parsed.signature_algorithm_parameters
        if isinstance(digest, hashes.MD5):
            return False
        if isinstance(key, rsa.RSAPublicKey):
            key.verify(parsed.signature, signed, parameters, digest)
        elif isinstance(key, ec.EllipticCurvePublicKey):
            key.verify(parsed.signature, signed, ec.ECDSA(digest))
        elif isinstance(key, dsa.DSAPublicKey):
            key.verify(parsed.signature, signed, digest)
        elif hasattr(key, "verify"):
            key.verify(parsed.signature, signed)
        else:
            return False
    except (InvalidSignature, *LIBRARY_ERRORS):
        return False
    return True
