"""Keys of service accounts. They are made here, and Google is given a certificate of the public half: so whoever undoes
the making knows which key it is, and the private half was nowhere else. Pure."""

from __future__ import annotations

import base64
import hashlib
import json
from datetime import datetime, timedelta
from typing import Any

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
from holdfast.core.plugin.helpers.crypto import private_keys
from holdfast.proto.errors import InvalidArgument

JSON_FILE, PKCS12_FILE = "TYPE_GOOGLE_CREDENTIALS_FILE", "TYPE_PKCS12_FILE"

TOKEN_URI = "https://oauth2.googleapis.com/token"  # noqa: S105  (an address)

_DOMAIN = ".iam.gserviceaccount.com"
_GRANT = "urn:ietf:params:oauth:grant-type:jwt-bearer"
_PKCS12_PASSWORD = b"notasecret"  # Google's, for everybody


class Credentials(msgspec.Struct, frozen=True, kw_only=True):
    """Who asks Google: what a credentials file says."""

    client_email: str
    private_key: str
    private_key_id: str = ""
    token_uri: str = TOKEN_URI
    project_id: str = ""

    def __repr__(self) -> str:
        return "<Credentials>"


def read_credentials(text: str, field: str) -> Credentials:
    """What a credentials file says; see `is_key`. Raises InvalidArgument."""
    found = json_codec.parse_object(text.encode(), field=field)
    try:
        return msgspec.convert(found, Credentials)
    except msgspec.ValidationError:
        # Not chained: the cause may quote the key.
        raise InvalidArgument(
            f"{field} must be the JSON of a service account's key, with client_email and private_key", field=field
        ) from None


def is_key(pem: str) -> bool:
    """Whether a text of somebody's is an RSA key. Takes some hundredths of a second."""
    try:
        return isinstance(private_keys.read(pem.encode()), RSAPrivateKey)
    except (ValueError, TypeError, UnsupportedAlgorithm):
        return False


def new_key() -> str:
    """A private key, as PEM. Takes a tenth of a second."""
    key = generate_private_key(65_537, 2048)
    return key.private_bytes(Encoding.PEM, PrivateFormat.PKCS8, NoEncryption()).decode()


def fingerprint(pem: str) -> str:
    """Of the public half of a private key in PEM, or of a public key."""
    try:
        public = load_pem_public_key(pem.encode())
    except ValueError:
        public = _private(pem).public_key()
    return hashlib.sha256(public.public_bytes(Encoding.DER, PublicFormat.SubjectPublicKeyInfo)).hexdigest()


def certificate(private_key: str, now: datetime, ends: datetime) -> x509.Certificate:
    """What Google is given. The key ends with it, whatever becomes of this cluster."""
    key = _private(private_key)
    name = x509.Name([x509.NameAttribute(NameOID.COMMON_NAME, "holdfast")])
    return (
        x509.CertificateBuilder()
        .subject_name(name)
        .issuer_name(name)
        .public_key(key.public_key())
        .serial_number(x509.random_serial_number())
        .not_valid_before(now - timedelta(minutes=5))
        .not_valid_after(ends)
        .sign(key, hashes.SHA256())
    )


def email_of(account_id: str, project: str) -> str:
    """How Google names an account. A project may belong to a domain: example.com:shop."""
    domain, _, name = project.rpartition(":")
    return f"{account_id}@{name}{'.' if domain else ''}{domain}{_DOMAIN}"


def project_of(email: str) -> str:
    """The project of an account; empty for one that does not say."""
    name = email.rpartition("@")[2]
    if not name.endswith(_DOMAIN):
        return ""
    project, _, domain = name.removesuffix(_DOMAIN).partition(".")
    return f"{domain}:{project}" if domain else project


def key_file(kind: str, credentials: Credentials, made: x509.Certificate) -> str:
    """A key as who asks for it is given it: a file in base64."""
    if kind == PKCS12_FILE:
        key = _private(credentials.private_key)
        encryption = BestAvailableEncryption(_PKCS12_PASSWORD)
        return base64.b64encode(serialize_key_and_certificates(b"privatekey", key, made, None, encryption)).decode()
    shown = {"type": "service_account", **msgspec.to_builtins(credentials), "universe_domain": "googleapis.com"}
    return base64.b64encode(json.dumps(shown, indent=2).encode()).decode()


def grant(credentials: Credentials, scopes: tuple[str, ...], now: datetime) -> dict[str, Any]:
    """What an access token is asked for with (RFC 7523)."""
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
        "assertion": jwt.encode(claims, _private(credentials.private_key), "RS256", headers=key_id),
    }


def _private(pem: str) -> RSAPrivateKey:
    """A key that was checked before."""
    key = load_pem_private_key(pem.encode(), None, unsafe_skip_rsa_key_validation=True)
    assert isinstance(key, RSAPrivateKey), "see `is_key`"
    return key
