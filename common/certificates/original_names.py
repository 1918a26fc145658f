"""Copies a CA's name unchanged into what it signs, even if the name is not strict DER.

Go's verifier compares names byte for byte, but `cryptography` writes only strict DER. So such a name is replaced in the
library's output, which is then signed again.
"""

from typing import Any

from cryptography import x509
from cryptography.hazmat.primitives.asymmetric import ec, padding, rsa
from cryptography.hazmat.primitives.serialization import Encoding

from holdfast.common.certificates import asn1

Signed = x509.Certificate | x509.CertificateRevocationList | x509.CertificateSigningRequest

_POSITIONS: dict[type, dict[str, int]] = {
    x509.Certificate: {"issuer": 3, "subject": 5},
    x509.CertificateRevocationList: {"issuer": 2},
    x509.CertificateSigningRequest: {"subject": 1},
}
"""The positions of the names among the signed fields."""


def encode_with_names(signed: Signed, key: Any, **names: bytes | None) -> bytes:
    """Return the DER of what `key` has just signed. names: the encoded `issuer` or `subject`, or None to keep it."""
    der = signed.public_bytes(Encoding.DER)
    differing = {field: name for field, name in names.items() if name and name != getattr(signed, field).public_bytes()}
    if not differing:
        return der
    body, algorithm, _ = asn1.split(der)
    fields = asn1.split(body)
    for field, name in differing.items():
        fields[_POSITIONS[type(signed)][field]] = name
    body = asn1.join(asn1.SEQUENCE, *fields)
    return asn1.join(asn1.SEQUENCE, body, algorithm, asn1.join(asn1.BIT_STRING, b"\x00", _sign_like(signed, key, body)))


def _sign_like(signed: Any, key: Any, body: bytes) -> bytes:
    digest = signed.signature_hash_algorithm
    if isinstance(key, rsa.RSAPrivateKey):
        return key.sign(body, signed.signature_algorithm_parameters or padding.PKCS1v15(), digest)
    if isinstance(key, ec.EllipticCurvePrivateKey):
        return key.sign(body, ec.ECDSA(digest))
    return bytes(key.sign(body))
