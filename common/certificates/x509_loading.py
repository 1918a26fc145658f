"""Replacements for `cryptography`'s loaders, for code that verifies certificates and CRLs that may not be strict DER.

Such input gives a wrapper, which has the fields of the normalized copy, but encodes, compares and verifies the original
bytes. The library's own functions reject a wrapper with TypeError. The loaders raise what the library's do.
"""

import re
import ssl
from collections.abc import Iterator
from contextlib import suppress
from typing import Any, cast

from cryptography import x509
from cryptography.hazmat.primitives import hashes
from cryptography.hazmat.primitives.serialization import Encoding
from cryptography.x509 import ocsp

from holdfast.common.certificates import asn1, x509_reader
from holdfast.common.certificates.x509_normalization import LIBRARY_ERRORS, normalize_crl
from holdfast.common.padded_base64 import decode_padded

_CERTIFICATE_BLOCK = re.compile("-----BEGIN (?:X509 )?CERTIFICATE-----[^-]+-----END (?:X509 )?CERTIFICATE-----")
_CRL_BLOCK = re.compile("-----BEGIN X509 CRL-----[^-]+-----END X509 CRL-----")


class _Wrapper:
    def __init__(self, der: bytes, fields: Any) -> None:
        self._der = der
        self._fields = fields

    def __getattr__(self, name: str) -> Any:
        return getattr(self._fields, name)

    def __eq__(self, other: object) -> bool:
        return isinstance(other, _Wrapper) and self._der == other._der

    def __hash__(self) -> int:
        return hash(self._der)


class _Certificate(_Wrapper):
    def public_bytes(self, encoding: Encoding) -> bytes:
        return self._der if encoding == Encoding.DER else ssl.DER_cert_to_PEM_cert(self._der).encode()


class _Crl(_Wrapper):
    def __iter__(self) -> Iterator[x509.RevokedCertificate]:
        entries: Iterator[x509.RevokedCertificate] = iter(self._fields)
        return entries

    def public_bytes(self, encoding: Encoding) -> bytes:
        if encoding != Encoding.DER:
            raise ValueError("a normalized CRL is only available in DER")
        return self._der

    def is_signature_valid(self, key: object) -> bool:
        return x509_reader.is_signature_valid(self._fields, asn1.split(self._der)[0], key)


def decode_block(block: str) -> bytes:
    """Return the content of a PEM block, without its headers. Raise ValueError if it is not base64."""
    lines = block.split("-----")[2].splitlines()
    text = "".join(word for line in lines if ":" not in line for word in line.split())
    try:
        return decode_padded(text)
    except ValueError:
        raise ValueError("the PEM block is not valid base64") from None


def is_normalized(loaded: object) -> bool:
    """Return whether a loader returned a wrapper."""
    return isinstance(loaded, _Wrapper)


def load_der_certificate(der: bytes) -> x509.Certificate:
    """Load a certificate. As in the library, a malformed field may raise an error only when it is read."""
    try:
        fields = x509_reader.parse_certificate(der)
    except ValueError:
        return x509.load_der_x509_certificate(der)
    return fields if fields.public_bytes(Encoding.DER) == der else cast("x509.Certificate", _Certificate(der, fields))


def load_pem_certificates(text: str) -> list[x509.Certificate]:
    """Load the certificates in a text, which must have at least one."""
    certificates = [load_der_certificate(decode_block(block)) for block in _CERTIFICATE_BLOCK.findall(text)]
    return certificates or x509.load_pem_x509_certificates(text.encode())


def load_der_crl(der: bytes) -> x509.CertificateRevocationList:
    """Load a CRL. Only its issuer's name and its signature algorithm need not be strict DER."""
    with suppress(*LIBRARY_ERRORS):
        return _load_strict_crl(der)
    try:
        return cast("x509.CertificateRevocationList", _Crl(der, _load_strict_crl(normalize_crl(der))))
    except LIBRARY_ERRORS:
        raise ValueError("the CRL is malformed") from None


def load_pem_crl(pem: bytes) -> x509.CertificateRevocationList:
    """Load the first CRL in a text."""
    block = _CRL_BLOCK.search(pem.decode("latin-1"))
    return load_der_crl(decode_block(block[0])) if block else x509.load_pem_x509_crl(pem)


def _load_strict_crl(der: bytes) -> x509.CertificateRevocationList:
    crl = x509.load_der_x509_crl(der)
    _ = crl.issuer  # the library reads it lazily
    return crl


def build_ocsp_request(
    certificate: x509.Certificate, issuer: x509.Certificate, algorithm: hashes.HashAlgorithm
) -> ocsp.OCSPRequest:
    """Return the request for a certificate's status, which has the hash of its CA's original name."""
    builder = ocsp.OCSPRequestBuilder()
    if not (is_normalized(certificate) or is_normalized(issuer)):
        return builder.add_certificate(certificate, issuer, algorithm).build()
    name_hash, key_hash = x509_reader.hash_name_and_key(issuer.public_bytes(Encoding.DER), algorithm)
    return builder.add_certificate_by_hash(name_hash, key_hash, certificate.serial_number, algorithm).build()
