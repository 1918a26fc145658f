"""Key types: their capabilities, generation, and import and export formats.

A private key is stored as raw bytes (AEAD, HMAC), as a seed (Ed25519, ML-DSA, ML-KEM) or as PKCS #8 (RSA, ECDSA). A
public key is stored as SubjectPublicKeyInfo, except for Ed25519 (32 raw bytes).
"""

import enum
from collections.abc import Callable
from dataclasses import dataclass
from typing import Any

from cryptography.exceptions import UnsupportedAlgorithm
from cryptography.hazmat.primitives import serialization
from cryptography.hazmat.primitives.asymmetric import ec, ed25519, mldsa, mlkem, rsa

from holdfast.core.plugin import Generate, Text
from holdfast.core.plugin.helpers.crypto import private_keys
from holdfast.core.plugin.internal.error_kinds import UNDECODABLE, UNSUITABLE_KEY
from holdfast.proto.errors import InvalidArgument

HMAC_BYTES_MIN, HMAC_BYTES_MAX = 32, 512
"""The size limits for keys of type hmac. The HMAC key that accompanies other key types has the minimum size."""

_DER, _PEM = serialization.Encoding.DER, serialization.Encoding.PEM
CURVES: dict[str, type[ec.EllipticCurve]] = {
    "ecdsa-p256": ec.SECP256R1,
    "ecdsa-p256k": ec.SECP256K1,
    "ecdsa-p384": ec.SECP384R1,
    "ecdsa-p521": ec.SECP521R1,
}
"""The elliptic curves, by key type name."""

_ML_DSA: dict[int, Any] = {44: mldsa.MLDSA44PrivateKey, 65: mldsa.MLDSA65PrivateKey, 87: mldsa.MLDSA87PrivateKey}
_ML_KEM: dict[int, Any] = {768: mlkem.MLKEM768PrivateKey, 1024: mlkem.MLKEM1024PrivateKey}
_ML_PUBLIC: dict[str, Any] = {
    "ml-dsa-44": mldsa.MLDSA44PublicKey,
    "ml-dsa-65": mldsa.MLDSA65PublicKey,
    "ml-dsa-87": mldsa.MLDSA87PublicKey,
    "ml-kem-768": mlkem.MLKEM768PublicKey,
    "ml-kem-1024": mlkem.MLKEM1024PublicKey,
}


class Family(enum.Enum):
    """A group of key types that share an implementation."""

    AEAD = enum.auto()
    RSA = enum.auto()
    ECDSA = enum.auto()
    ED25519 = enum.auto()
    HMAC = enum.auto()
    ML_DSA = enum.auto()
    ML_KEM = enum.auto()


@dataclass(frozen=True)
class KeyType:
    """A key type. `size` is in bytes (AEAD), in bits (RSA, ECDSA) or the parameter set (ML-DSA, ML-KEM)."""

    name: str
    family: Family
    size: int = 0

    @property
    def encrypts(self) -> bool:
        """Whether the type supports encryption and decryption."""
        return self.family in (Family.AEAD, Family.RSA, Family.ML_KEM)

    @property
    def signs(self) -> bool:
        """Whether the type supports signing and verification."""
        return self.family in (Family.RSA, Family.ECDSA, Family.ED25519, Family.ML_DSA)

    @property
    def derives(self) -> bool:
        """Whether the type supports key derivation."""
        return self.family in (Family.AEAD, Family.ED25519)

    @property
    def has_public_key(self) -> bool:
        """Whether the type is asymmetric."""
        return self.family not in (Family.AEAD, Family.HMAC)

    @property
    def imports_public_key(self) -> bool:
        """Whether a public key can be imported without its private key."""
        return self.family in (Family.RSA, Family.ECDSA, Family.ED25519)

    @property
    def is_costly(self) -> bool:
        """Whether a private-key operation is CPU-intensive: a large fraction of a millisecond or more."""
        return self.family in (Family.RSA, Family.ML_DSA, Family.ML_KEM) or (
            self.family is Family.ECDSA and self.name != "ecdsa-p256"
        )

    @property
    def parameter_set(self) -> str:
        """The `parameter_set` of a post-quantum key in Vault's API; empty for other types."""
        return str(self.size) if self.family in (Family.ML_DSA, Family.ML_KEM) else ""

    @property
    def api_name(self) -> str:
        """The name without the parameter set."""
        return self.name.removesuffix(f"-{self.parameter_set}") if self.parameter_set else self.name


TYPES = {
    one.name: one
    for one in (
        KeyType("aes128-gcm96", Family.AEAD, 16),
        KeyType("aes256-gcm96", Family.AEAD, 32),
        KeyType("chacha20-poly1305", Family.AEAD, 32),
        KeyType("ed25519", Family.ED25519),
        KeyType("ecdsa-p256", Family.ECDSA, 256),
        KeyType("ecdsa-p256k", Family.ECDSA, 256),
        KeyType("ecdsa-p384", Family.ECDSA, 384),
        KeyType("ecdsa-p521", Family.ECDSA, 521),
        KeyType("rsa-2048", Family.RSA, 2048),
        KeyType("rsa-3072", Family.RSA, 3072),
        KeyType("rsa-4096", Family.RSA, 4096),
        KeyType("hmac", Family.HMAC),
        *(KeyType(f"ml-dsa-{size}", Family.ML_DSA, size) for size in _ML_DSA),
        *(KeyType(f"ml-kem-{size}", Family.ML_KEM, size) for size in _ML_KEM),
    )
}

DEFAULT = "aes256-gcm96"

NAMES = tuple(dict.fromkeys(name for one in TYPES.values() for name in (one.api_name, one.name)))


@dataclass(frozen=True, kw_only=True)
class TypeName(Text):
    """A parameter that names a key type."""

    def read(self, value: Any, name: str) -> Any:
        if value == "managed_key":
            raise InvalidArgument(
                f"managed keys are not supported: use one of {', '.join(self.choices)}",
                field=name,
                details=UNSUITABLE_KEY,
            )
        return super().read(value, name)


def type_of(name: str, parameter_set: str = "") -> KeyType:
    """Return the key type with this name and parameter set. Raises InvalidArgument."""
    kind = TYPES.get(name) or TYPES.get(f"{name}-{parameter_set}")
    if kind is None:
        sets = ", ".join(candidate.parameter_set for candidate in TYPES.values() if candidate.api_name == name)
        raise InvalidArgument(f"parameter_set must be one of {sets}", field="parameter_set")
    if parameter_set and kind.parameter_set and parameter_set != kind.parameter_set:
        raise InvalidArgument("parameter_set is not valid for this key type", field="parameter_set")
    return kind


async def new_secret(kind: KeyType, random_bytes: Callable[[int], bytes], generate: Generate, key_size: int) -> bytes:
    """Generate a private key. `key_size` is in bytes and applies only to type hmac."""
    match kind.family:
        case Family.AEAD:
            return random_bytes(kind.size)
        case Family.HMAC:
            return random_bytes(key_size)
        case Family.ED25519 | Family.ML_DSA:
            return random_bytes(32)
        case Family.ML_KEM:
            return random_bytes(64)
        case Family.ECDSA:
            return _ec_key(CURVES[kind.name](), random_bytes(kind.size // 8 + 9))
        case Family.RSA:
            return await generate(_rsa_key, kind.size)


def _ec_key(curve: ec.EllipticCurve, seed: bytes) -> bytes:
    """Generate an EC key from a seed at least 64 bits longer than the group order (FIPS 186-5, A.2.1)."""
    scalar = int.from_bytes(seed, "big") % (curve.group_order - 1) + 1
    return _pkcs8(ec.derive_private_key(scalar, curve))


def _rsa_key(bits: int) -> bytes:
    """Generate an RSA key. The library accepts no random source."""
    return _pkcs8(rsa.generate_private_key(65537, bits))


def _pkcs8(key: Any) -> bytes:
    der: bytes = key.private_bytes(_DER, serialization.PrivateFormat.PKCS8, serialization.NoEncryption())
    return der


def private_key(kind: KeyType, key: bytes) -> Any:
    """Load a stored asymmetric private key as a `cryptography` object. Imported keys were validated on import."""
    match kind.family:
        case Family.ED25519:
            return ed25519.Ed25519PrivateKey.from_private_bytes(key)
        case Family.ML_DSA:
            return _ML_DSA[kind.size].from_seed_bytes(key)
        case Family.ML_KEM:
            return _ML_KEM[kind.size].from_seed_bytes(key)
        case _:
            return private_keys.load(key)


def public_key(kind: KeyType, public: bytes) -> Any:
    """Load a stored public key as a `cryptography` object."""
    if kind.family is Family.ED25519:
        return ed25519.Ed25519PublicKey.from_public_bytes(public)
    return serialization.load_der_public_key(public)


def public_key_bytes(kind: KeyType, key: bytes) -> bytes:
    """Return the public key of a private key in storage format, or b"" for a symmetric key."""
    return _public(kind, private_key(kind, key).public_key()) if kind.has_public_key else b""


def _public(kind: KeyType, public: Any) -> bytes:
    if kind.family is Family.ED25519:
        raw: bytes = public.public_bytes_raw()
        return raw
    der: bytes = public.public_bytes(_DER, serialization.PublicFormat.SubjectPublicKeyInfo)
    return der


def public_pem(kind: KeyType, public: bytes) -> str:
    """Encode a public key as PEM."""
    pem: bytes = public_key(kind, public).public_bytes(_PEM, serialization.PublicFormat.SubjectPublicKeyInfo)
    return pem.decode()


def private_pem(kind: KeyType, key: bytes) -> str:
    """Encode an asymmetric private key as PEM. RSA and ECDSA use the traditional OpenSSL format, as in Vault."""
    traditional = kind.family in (Family.RSA, Family.ECDSA)
    form = serialization.PrivateFormat.TraditionalOpenSSL if traditional else serialization.PrivateFormat.PKCS8
    pem: bytes = private_key(kind, key).private_bytes(_PEM, form, serialization.NoEncryption())
    return pem.decode()


def to_import_format(kind: KeyType, key: bytes) -> bytes:
    """Encode a private key in the format that `read_private` accepts."""
    return _pkcs8(private_key(kind, key)) if kind.has_public_key else key


def read_private(kind: KeyType, value: bytes) -> bytes:
    """Validate an imported private key and convert it to storage format.

    The input is the raw key for AEAD and HMAC types, and PKCS #8 otherwise. Raises InvalidArgument.
    """
    if kind.family is Family.AEAD:
        if len(value) != kind.size:
            raise _type_mismatch(f"a key of this type must have {kind.size} bytes")
        return value
    if kind.family is Family.HMAC:
        if not HMAC_BYTES_MIN <= len(value) <= HMAC_BYTES_MAX:
            raise _type_mismatch(f"a key of this type must have {HMAC_BYTES_MIN} to {HMAC_BYTES_MAX} bytes")
        return value
    try:
        loaded = private_keys.read(value)
    except ValueError, TypeError, UnsupportedAlgorithm:
        # Not chained: the cause may quote the key.
        raise _type_mismatch("it must be PKCS #8 in DER, without a password") from None
    return to_storage_format(kind, loaded)


def to_storage_format(kind: KeyType, key: Any) -> bytes:
    """Convert an asymmetric private key to storage format. Raises InvalidArgument if its type is not `kind`."""
    _check_type(kind, key.public_key())
    if kind.family in (Family.RSA, Family.ECDSA):
        return _pkcs8(key)
    seed: bytes = key.private_bytes_raw()
    return seed


def read_public(kind: KeyType, pem: str) -> bytes:
    """Validate an imported public key and convert it to storage format. Raises InvalidArgument."""
    if not kind.imports_public_key:
        raise InvalidArgument(
            "only RSA, ECDSA and Ed25519 keys can be imported without their private key", field="public_key"
        )
    try:
        loaded = serialization.load_pem_public_key(pem.strip().encode())
    except ValueError, TypeError, UnsupportedAlgorithm:
        raise InvalidArgument(
            "public_key must be a public key in PEM", field="public_key", details=UNDECODABLE
        ) from None
    _check_type(kind, loaded)
    return _public(kind, loaded)


def _check_type(kind: KeyType, public: Any) -> None:
    match public:
        case rsa.RSAPublicKey():
            actual = f"rsa-{public.key_size}"
        case ec.EllipticCurvePublicKey():
            actual = next((name for name, curve in CURVES.items() if isinstance(public.curve, curve)), "")
        case ed25519.Ed25519PublicKey():
            actual = "ed25519"
        case _:
            actual = next((name for name, key_class in _ML_PUBLIC.items() if isinstance(public, key_class)), "")
    if actual != kind.name:
        raise _type_mismatch(f"it is {'a key of type ' + actual if actual else 'of an unsupported type'}")


def _type_mismatch(why: str) -> InvalidArgument:
    return InvalidArgument(f"the imported key does not match the key type: {why}", field="ciphertext")
