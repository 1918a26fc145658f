"""Looks inside keys and signed credentials. They are random as a whole, but most of their content is not."""

import base64
import contextlib
from typing import Any

import jwt
from cryptography import x509
from cryptography.hazmat.primitives.serialization import (
    SSHCertificate,
    load_der_private_key,
    load_ssh_public_identity,
    pkcs12,
)

_DER_PREFIX = "M"
"""An ASN.1 sequence in base64."""


def describe_credential(text: str) -> dict[str, Any]:
    """Return the content of a certificate or JWT under the name of its format, or nothing for another text."""
    with contextlib.suppress(ValueError, jwt.InvalidTokenError):
        if "-----BEGIN CERTIFICATE-----" in text:
            return {"x509": _describe_x509(x509.load_pem_x509_certificate(text.encode()))}
        if text.startswith(_DER_PREFIX):
            return {"x509": _describe_x509(x509.load_der_x509_certificate(base64.b64decode(text)))}
        if "-cert-v01@openssh.com " in text:
            return {"ssh": _describe_ssh(load_ssh_public_identity(text.encode()))}
        if text.startswith("eyJ"):
            return {"jwt": jwt.decode(text, options={"verify_signature": False})}
    return {}


def _describe_x509(certificate: x509.Certificate) -> dict[str, Any]:
    extensions = {extension.oid.dotted_string: repr(extension) for extension in certificate.extensions}
    return {
        "subject": certificate.subject.rfc4514_string(),
        "issuer": certificate.issuer.rfc4514_string(),
        "not_before": str(certificate.not_valid_before_utc),
        "not_after": str(certificate.not_valid_after_utc),
        "algorithm": certificate.signature_algorithm_oid.dotted_string,
        "extensions": sorted(extensions),  # so that a new one is not an addition
        **extensions,
    }


def _describe_ssh(certificate: SSHCertificate) -> dict[str, Any]:
    return {
        "type": certificate.type.name,
        "key_id": repr(certificate.key_id),
        "principals": repr(certificate.valid_principals),
        "not_before": certificate.valid_after,
        "not_after": certificate.valid_before,
        "critical_options": repr(certificate.critical_options),
        "extensions": repr(certificate.extensions),
    }


def count_private_keys(value: Any, path: str = "") -> int:
    """Recognize PEM, a JSON Web Key, and DER or PKCS #12 in base64, at any depth."""
    if isinstance(value, dict):
        return sum(count_private_keys(member, f"{path}.{name}") for name, member in value.items())
    if isinstance(value, list):
        return sum(count_private_keys(item, path) for item in value)
    if not (value and isinstance(value, str)):
        return 0
    if path.endswith((".d", "key.k")) or _is_binary_key(value):
        return 1
    return (value.count("PRIVATE KEY-----") + 1) // 2


def _is_binary_key(text: str) -> bool:
    if not text.startswith(_DER_PREFIX):
        return False
    with contextlib.suppress(ValueError):
        return bool(load_der_private_key(base64.b64decode(text), None, unsafe_skip_rsa_key_validation=True))
    with contextlib.suppress(ValueError):
        return pkcs12.load_pkcs12(base64.b64decode(text), None).key is not None
    return False
