"""Generation, parsing and encoding of CA and leaf keys."""

import hashlib

from cryptography.exceptions import UnsupportedAlgorithm
from cryptography.hazmat.primitives.asymmetric import ec, ed25519, rsa
from cryptography.hazmat.primitives.asymmetric.types import PublicKeyTypes
from cryptography.hazmat.primitives.serialization import (
    Encoding,
    NoEncryption,
    PrivateFormat,
    PublicFormat,
    load_der_public_key,
)

from holdfast.core.plugin.helpers.crypto import private_keys
from holdfast.proto.errors import InvalidArgument

DEFAULT_KEY_TYPE = "rsa"
KEY_TYPES = (DEFAULT_KEY_TYPE, "ec", "ed25519")
BITS = {"rsa": (2048, 3072, 4096, 8192), "ec": (256, 224, 384, 521), "ed25519": (0,)}
"""The supported sizes of each key type. The first is the default."""

_CURVES: dict[int, type[ec.EllipticCurve]] = {
    224: ec.SECP224R1,
    256: ec.SECP256R1,
    384: ec.SECP384R1,
    521: ec.SECP521R1,
}

PrivateKey = rsa.RSAPrivateKey | ec.EllipticCurvePrivateKey | ed25519.Ed25519PrivateKey


def resolve_key_bits(key_type: str, bits: int) -> int:
    """Return `bits`, or the key type's default if it is 0. Raise InvalidArgument for an unsupported size.

    As in Vault, the size of an Ed25519 key is ignored: Terraform always sends 2048.
    """
    if not bits or key_type == "ed25519":
        return BITS[key_type][0]
    if bits not in BITS[key_type]:
        sizes = ", ".join(map(str, sorted(BITS[key_type])))
        raise InvalidArgument(f"key_bits must be one of {sizes} for this key_type", field="key_bits")
    return bits


def is_fast(key_type: str, bits: int) -> bool:
    """Return whether generating such a key, or signing with it, costs less than a switch to a worker thread."""
    return (key_type, bits) in (("ec", 256), ("ed25519", 0))


def generate(key_type: str, bits: int) -> PrivateKey:
    """Generate a private key."""
    if key_type == "rsa":
        return rsa.generate_private_key(65537, bits)
    if key_type == "ec":
        return ec.generate_private_key(_CURVES[bits]())
    return ed25519.Ed25519PrivateKey.generate()


def new_key(key_type: str, bits: int) -> bytes:
    """Generate a private key and return it as PKCS #8 DER."""
    return to_pkcs8(generate(key_type, bits))


def to_pkcs8(key: PrivateKey) -> bytes:
    """Encode a private key as PKCS #8 DER."""
    return key.private_bytes(Encoding.DER, PrivateFormat.PKCS8, NoEncryption())


def load(private: bytes) -> PrivateKey:
    """Load a private key from PKCS #8 DER."""
    key = private_keys.load(private)
    assert isinstance(key, PrivateKey)
    return key


def read_pem(text: str, field: str) -> bytes:
    """Convert an imported PEM private key to PKCS #8 DER. Raise InvalidArgument if it is invalid or unsupported."""
    try:
        key = private_keys.read(text.encode())
    except TypeError:
        raise InvalidArgument(f"{field} contains an encrypted key: decrypt it first", field=field) from None
    except ValueError, UnsupportedAlgorithm:
        # Do not chain the exception: its message may contain key material.
        raise InvalidArgument(f"{field} contains a private key that cannot be parsed", field=field) from None
    if not isinstance(key, PrivateKey):
        raise InvalidArgument(f"{field} must contain an RSA, EC or Ed25519 key", field=field)
    check_public(key.public_key(), field)
    return to_pkcs8(key)


def check_public(key: PublicKeyTypes, field: str) -> None:
    """Raise InvalidArgument if the key's type or size is unsupported."""
    if isinstance(key, rsa.RSAPublicKey) and not 2048 <= key.key_size <= 8192:
        raise InvalidArgument(f"an RSA key in {field} must have 2048 to 8192 bits", field=field)
    if type_and_bits(key) == ("", 0):
        raise InvalidArgument(
            f"{field} must contain an RSA key, an EC key on a NIST curve, or an Ed25519 key", field=field
        )


def type_and_bits(key: PublicKeyTypes) -> tuple[str, int]:
    """Return a public key's type and size, or ("", 0) if the type is unsupported."""
    if isinstance(key, rsa.RSAPublicKey):
        return "rsa", key.key_size
    if isinstance(key, ec.EllipticCurvePublicKey) and isinstance(key.curve, tuple(_CURVES.values())):
        return "ec", key.key_size
    return ("ed25519", 0) if isinstance(key, ed25519.Ed25519PublicKey) else ("", 0)


def public_der(key: PublicKeyTypes | PrivateKey) -> bytes:
    """Encode a public key, or the public part of a private key, as SubjectPublicKeyInfo DER."""
    public = key.public_key() if isinstance(key, PrivateKey) else key
    return public.public_bytes(Encoding.DER, PublicFormat.SubjectPublicKeyInfo)


def public_of(private: bytes) -> bytes:
    """Return the SubjectPublicKeyInfo DER of a PKCS #8 private key."""
    return public_der(load(private))


def load_public(der: bytes) -> PublicKeyTypes:
    """Load a public key from SubjectPublicKeyInfo DER."""
    return load_der_public_key(der)


def export_private_key(private: bytes | PrivateKey, *, pem: bool, pkcs8: bool) -> bytes:
    """Encode a private key for a response, in the traditional OpenSSL format or PKCS #8 (always for Ed25519)."""
    key = load(private) if isinstance(private, bytes) else private
    traditional = not pkcs8 and not isinstance(key, ed25519.Ed25519PrivateKey)
    form = PrivateFormat.TraditionalOpenSSL if traditional else PrivateFormat.PKCS8
    return key.private_bytes(Encoding.PEM if pem else Encoding.DER, form, NoEncryption()).strip(b"\n" if pem else b"")


def fingerprint(public: bytes) -> bytes:
    """Return the SHA-256 fingerprint of a DER public key."""
    return hashlib.sha256(public).digest()
