"""Parsing and verification of JWS requests (RFC 7515, as profiled by RFC 8555) and their keys. No I/O."""

import hashlib
import hmac
import json
from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Any

from cryptography.hazmat.primitives.asymmetric import rsa
from cryptography.hazmat.primitives.serialization import Encoding, PublicFormat
from jwt.algorithms import get_default_algorithms
from jwt.exceptions import InvalidKeyError

from holdfast.common.unpadded_base64 import decode_unpadded, encode_unpadded
from holdfast.engines.pki.acme.problems import Problem, malformed

_MEMBERS = {"RSA": ("e", "kty", "n"), "EC": ("crv", "kty", "x", "y"), "OKP": ("crv", "kty", "x")}
"""The required JWK members of each key type, in thumbprint order (RFC 7638)."""

_ALGORITHMS = {"RSA": "RS256", "P-256": "ES256", "P-384": "ES384", "P-521": "ES512", "Ed25519": "EdDSA"}
_VERIFIERS = get_default_algorithms()


@dataclass(frozen=True)
class Jws:
    """A parsed JWS. `header` is the protected header. `payload` is empty for a POST-as-GET request."""

    header: Mapping[str, Any]
    payload: bytes = field(repr=False)
    signature: bytes = field(repr=False)
    signed: bytes = field(repr=False)

    def fields(self) -> dict[str, Any]:
        """Parse the payload. Raise Problem unless it is a JSON object."""
        return _object(self.payload, "payload")


def decode_base64url(text: Any, what: str) -> bytes:
    """Decode unpadded base64url. Raise Problem if it is malformed."""
    try:
        if not isinstance(text, str) or "=" in text or not text.isascii():
            raise ValueError
        return decode_unpadded(text)
    except ValueError:
        raise malformed(f"{what} is not base64url without padding") from None


def read(message: Mapping[str, Any]) -> Jws:
    """Parse a JWS in the flattened JSON serialization. Raise Problem if it is malformed."""
    protected, payload, signature = (message.get(name) for name in ("protected", "payload", "signature"))
    if message.get("header") or message.get("signatures"):
        raise malformed("a request must have exactly one signature and no unprotected header")
    header = _object(decode_base64url(protected, "protected"), "protected")
    if header.get("b64", True) is not True or header.get("crit"):
        raise malformed("the JWS header requires an unsupported extension")
    return Jws(
        header,
        decode_base64url(payload, "payload"),
        decode_base64url(signature, "signature"),
        f"{protected}.{payload}".encode(),
    )


def public_key(value: Any) -> str:
    """Return a JWK's public members as canonical JSON. Raise Problem if the key is invalid or unsupported."""
    names = _MEMBERS.get(str(value.get("kty"))) if isinstance(value, dict) else None
    if names is None or not all(isinstance(value.get(name), str) for name in names):
        raise Problem("badPublicKey", "the key must be RSA, EC or Ed25519")
    key = json.dumps({name: value[name] for name in names}, separators=(",", ":"))
    parsed = _load_jwk(key)
    if isinstance(parsed, rsa.RSAPublicKey) and not 2048 <= parsed.key_size <= 8192:
        raise Problem("badPublicKey", "an RSA key must have 2048 to 8192 bits")
    return key


def thumbprint(key: str) -> str:
    """Return the RFC 7638 thumbprint of a canonical JWK from `public_key`."""
    return encode_unpadded(hashlib.sha256(key.encode()).digest())


def der_of(key: str) -> bytes:
    """Convert a canonical JWK to SubjectPublicKeyInfo DER."""
    der: bytes = _load_jwk(key).public_bytes(Encoding.DER, PublicFormat.SubjectPublicKeyInfo)
    return der


def check(message: Jws, key: str) -> None:
    """Raise Problem unless the message has a valid signature by `key`."""
    algorithm = _algorithm(key)
    if message.header.get("alg") != algorithm:
        raise Problem("badSignatureAlgorithm", f"alg must be {algorithm} for this type of key")
    if not _VERIFIERS[algorithm].verify(message.signed, _load_jwk(key), message.signature):
        raise malformed("the signature does not match the key")


def check_mac(message: Jws, secret: bytes) -> None:
    """Raise Problem unless the message has a valid HS256 MAC under `secret`."""
    if message.header.get("alg") != "HS256":
        raise Problem("badSignatureAlgorithm", "an external account binding must be signed with HS256")
    if not hmac.compare_digest(hmac.digest(secret, message.signed, "sha256"), message.signature):
        raise Problem("unauthorized", "the signature of the external account binding does not match the EAB key")


def _algorithm(key: str) -> str:
    fields = json.loads(key)
    return _ALGORITHMS.get(fields.get("crv", fields["kty"]), "")


def _load_jwk(key: str) -> Any:
    name = _algorithm(key)
    try:
        if not name:
            raise InvalidKeyError
        return _VERIFIERS[name].from_jwk(key)
    except InvalidKeyError, ValueError:
        raise Problem("badPublicKey", "the key cannot be parsed, or uses an unsupported curve") from None


def _object(text: bytes, what: str) -> dict[str, Any]:
    try:
        parsed = json.loads(text)
    except ValueError, RecursionError:
        parsed = None
    if not isinstance(parsed, dict):
        raise malformed(f"{what} must be a JSON object")
    return parsed
