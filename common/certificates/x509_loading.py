"""Replacements for `cryptography`'s loaders, for certificates, CRLs and OCSP responses that may not be strict DER.

Such input gives a wrapper, which has the fields of the normalized copy, but encodes, compares and verifies the original
bytes. The library's own functions reject a wrapper with TypeError. The loaders raise what the library's do.
"""

import re
import ssl
from collections.abc import Iterator
from contextlib import suppress
from typing import Any, cast

from cryptography import x509
from cryptography.exceptions import InvalidSignature
from cryptography.hazmat.primitives import hashes
from cryptography.hazmat.primitives.serialization import Encoding
from cryptography.x509 import ocsp

from holdfast.common.certificates import asn1, x509_reader
from holdfast.common.certificates.x509_normalization import (
    LIBRARY_ERRORS,
    normalize_crl,
    normalize_names,
    normalize_response_data,
)
from holdfast.common.padded_base64 import decode_padded

_CERTIFICATE_BLOCK = re.compile(
    "-----BEGIN (?:X509 )?CERTIFICATE-----(?:[^-]++|-(?!----))++-----END (?:X509 )?CERTIFICATE-----"
)
_CRL_BLOCK = re.compile("-----BEGIN X509 CRL-----[^-]+-----END X509 CRL-----")
_FIRST_OPTIONAL = 0xA0
"""The tag of an OCSP response's body, and of the certificates in that."""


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


class _OcspResponse(_Wrapper):
    def __init__(self, der: bytes) -> None:
        status, body = asn1.split(der)
        kind, basic = asn1.split(asn1.content(body, _FIRST_OPTIONAL))
        self.tbs_response_bytes, algorithm, signature, *lists = asn1.split(asn1.content(basic, asn1.OCTET_STRING))
        self._certificates = [each for field in lists for each in asn1.split(asn1.content(field, _FIRST_OPTIONAL))]
        basic = asn1.join(asn1.SEQUENCE, normalize_response_data(self.tbs_response_bytes), algorithm, signature)
        body = asn1.join(_FIRST_OPTIONAL, asn1.join(asn1.SEQUENCE, kind, asn1.join(asn1.OCTET_STRING, basic)))
        super().__init__(der, ocsp.load_der_ocsp_response(asn1.join(asn1.SEQUENCE, status, body)))

    @property
    def certificates(self) -> list[x509.Certificate]:
        return [load_der_certificate(der) for der in self._certificates]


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
        fields = _load_partly(der)
    return fields if fields.public_bytes(Encoding.DER) == der else cast("x509.Certificate", _Certificate(der, fields))


def _load_partly(der: bytes) -> x509.Certificate:
    """Load a certificate that has an unreadable field, which many callers never need."""
    try:
        return x509.load_der_x509_certificate(der)
    except ValueError:
        return x509.load_der_x509_certificate(normalize_names(der))


def load_pem_certificate(pem: str | bytes) -> x509.Certificate:
    """Load the first certificate in a text."""
    return load_der_certificate(decode_block(_find_certificate_blocks(pem)[0]))


def load_pem_certificates(pem: str | bytes) -> list[x509.Certificate]:
    """Load the certificates in a text, which must have at least one."""
    return [load_der_certificate(decode_block(block)) for block in _find_certificate_blocks(pem)]


def _find_certificate_blocks(pem: str | bytes) -> list[str]:
    blocks = _CERTIFICATE_BLOCK.findall(pem if isinstance(pem, str) else pem.decode("latin-1"))
    if not blocks:
        raise ValueError("the text has no certificate in PEM")
    return blocks


def has_signed(issuer: x509.Certificate, certificate: x509.Certificate) -> bool:
    """Return whether a certificate has an issuer's name and signature."""
    try:
        if is_normalized(certificate) or is_normalized(issuer):
            return x509_reader.is_issued_by(certificate.public_bytes(Encoding.DER), issuer.public_bytes(Encoding.DER))
        certificate.verify_directly_issued_by(issuer)
    except (InvalidSignature, *LIBRARY_ERRORS):
        return False
    return True


def load_ocsp_response(der: bytes) -> ocsp.OCSPResponse:
    """Load an OCSP response. Only the responder's name and the certificates need not be strict DER."""
    with suppress(ValueError):
        return ocsp.load_der_ocsp_response(der)
    return cast("ocsp.OCSPResponse", _OcspResponse(der))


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
