"""Service account keys. No I/O.

Keys are generated locally, and only a certificate of the public key is uploaded. The private key is never sent to
Google, and a rollback can identify the key by its fingerprint. `key_creation.py` has the exception.
"""

import base64
import hashlib
import json
from datetime import datetime, timedelta
from typing import Any
from urllib.parse import quote

import jwt
import msgspec
from cryptography import x509
from cryptography.exceptions import UnsupportedAlgorithm
from cryptography.hazmat.primitives import hashes
from cryptography.hazmat.primitives.asymmetric.rsa import RSAPrivateKey, generate_private_key
from cryptography.hazmat.primitives.serialization import (
    BestAvailableEncryption,
    Encoding,
    NoEncryption,
    PrivateFormat,
    PublicFormat,
    load_pem_private_key,
    load_pem_public_key,
)
from cryptography.hazmat.primitives.serialization.pkcs12 import serialize_key_and_certificates
from cryptography.x509.oid import NameOID

from holdfast.common import json_codec
from holdfast.common.certificates.x509_loading import load_pem_certificate
from holdfast.core.plugin.helpers.crypto import private_keys
from holdfast.proto.errors import InvalidArgument

JSON_FILE, PKCS12_FILE = "TYPE_GOOGLE_CREDENTIALS_FILE", "TYPE_PKCS12_FILE"

RSA_2048 = "KEY_ALG_RSA_2048"

KEY_BITS = {RSA_2048: 2048, "KEY_ALG_RSA_1024": 1024}
"""The key sizes, by Google's names for the algorithms."""

TOKEN_URI = "https://oauth2.googleapis.com/token"  # noqa: S105  (an address)

_DOMAIN = ".iam.gserviceaccount.com"
_GRANT = "urn:ietf:params:oauth:grant-type:jwt-bearer"
_PKCS12_PASSWORD = b"notasecret"  # Google's well-known password


class Credentials(msgspec.Struct, frozen=True, kw_only=True):
    """The contents of a service account's JSON key file."""

    client_email: str
    private_key: str
    private_key_id: str = ""
    token_uri: str = TOKEN_URI
    project_id: str = ""

    def __repr__(self) -> str:
        return "<Credentials>"


NODE_IDENTITY = Credentials(client_email="", private_key="")
"""Stands for the identity of the node's machine. It is never stored."""


def read_credentials(text: str, field: str) -> Credentials:
    """Parse a JSON key file. The private key is validated separately by `is_rsa_key`. Raises InvalidArgument."""
    document = json_codec.parse_object(text.encode(), field=field)
    try:
        return msgspec.convert(document, Credentials)
    except msgspec.ValidationError:
        # Not chained: the cause may quote the key.
        raise InvalidArgument(
            f"{field} must be the JSON of a service account's key, with client_email and private_key", field=field
        ) from None


def is_rsa_key(pem: str) -> bool:
    """Return whether untrusted PEM is a valid RSA private key. Takes tens of milliseconds."""
    try:
        return isinstance(private_keys.read(pem.encode()), RSAPrivateKey)
    except ValueError, TypeError, UnsupportedAlgorithm:
        return False


def new_key(algorithm: str = RSA_2048) -> str:
    """Generate an RSA private key in PEM. Takes about 100 ms."""
    key = generate_private_key(65_537, KEY_BITS[algorithm])
    return key.private_bytes(Encoding.PEM, PrivateFormat.PKCS8, NoEncryption()).decode()


def fingerprint(pem: str) -> str:
    """Return the SHA-256 fingerprint of the public key, given a public or private key in PEM."""
    try:
        public = load_pem_public_key(pem.encode())
    except ValueError:
        public = _load_private_key(pem).public_key()
    return hashlib.sha256(public.public_bytes(Encoding.DER, PublicFormat.SubjectPublicKeyInfo)).hexdigest()


def certificate_fingerprint(pem: bytes) -> str:
    """Return the fingerprint of a PEM certificate's key, or "" if it cannot be parsed and so was not uploaded here."""
    try:
        public = load_pem_certificate(pem).public_key()
    except ValueError, UnsupportedAlgorithm, x509.InvalidVersion:
        return ""
    return fingerprint(public.public_bytes(Encoding.PEM, PublicFormat.SubjectPublicKeyInfo).decode())


def certificate(private_key: str, now: datetime, not_after: datetime) -> x509.Certificate:
    """Build the self-signed certificate to upload. The key expires with it, even if it is never revoked."""
    key = _load_private_key(private_key)
    name = x509.Name([x509.NameAttribute(NameOID.COMMON_NAME, "holdfast")])
    return (
        x509.CertificateBuilder()
        .subject_name(name)
        .issuer_name(name)
        .public_key(key.public_key())
        .serial_number(x509.random_serial_number())
        .not_valid_before(now - timedelta(minutes=5))
        .not_valid_after(not_after)
        .sign(key, hashes.SHA256())
    )


def email_of(account_id: str, project: str) -> str:
    """Return a service account's email address. The project may be domain-scoped, such as example.com:shop."""
    domain, _, name = project.rpartition(":")
    return f"{account_id}@{name}{'.' if domain else ''}{domain}{_DOMAIN}"


def project_of(email: str) -> str:
    """Return the project in a service account's email address, or "" if the address does not name one."""
    name = email.rpartition("@")[2]
    if not name.endswith(_DOMAIN):
        return ""
    project, _, domain = name.removesuffix(_DOMAIN).partition(".")
    return f"{domain}:{project}" if domain else project


def key_file(kind: str, credentials: Credentials, client_id: str, uploaded: x509.Certificate) -> str:
    """Return the base64-encoded key file for the client, as JSON or PKCS #12."""
    if kind == PKCS12_FILE:
        key = _load_private_key(credentials.private_key)
        encryption = BestAvailableEncryption(_PKCS12_PASSWORD)
        return base64.b64encode(serialize_key_and_certificates(b"privatekey", key, uploaded, None, encryption)).decode()
    document = {
        "type": "service_account",
        **msgspec.to_builtins(credentials),
        "client_id": client_id,
        "auth_uri": "https://accounts.google.com/o/oauth2/auth",
        "auth_provider_x509_cert_url": "https://www.googleapis.com/oauth2/v1/certs",
        "client_x509_cert_url": f"https://www.googleapis.com/robot/v1/metadata/x509/{quote(credentials.client_email)}",
        "universe_domain": "googleapis.com",
    }
    return base64.b64encode(json.dumps(document, indent=2).encode()).decode()


def grant(credentials: Credentials, scopes: tuple[str, ...], now: datetime) -> dict[str, Any]:
    """Build the JWT bearer grant that requests an access token (RFC 7523)."""
    claims = {
        "iss": credentials.client_email,
        "scope": " ".join(scopes),
        "aud": credentials.token_uri,
        "iat": int(now.timestamp()),
        "exp": int(now.timestamp()) + 3600,
    }
    key_id = {"kid": credentials.private_key_id} if credentials.private_key_id else None
    return {
        "grant_type": _GRANT,
        "assertion": jwt.encode(
            claims, jwt.Key.load(_load_private_key(credentials.private_key), "RS256"), headers=key_id
        ),
    }


def _load_private_key(pem: str) -> RSAPrivateKey:
    """Load a private key that has already been validated."""
    key = load_pem_private_key(pem.encode(), None, unsafe_skip_rsa_key_validation=True)
    assert isinstance(key, RSAPrivateKey), "see `is_key`"
    return key
