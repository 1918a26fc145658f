"""Using keys by the names that JSON Web Algorithms (RFC 7518) have for what is to be done.

Signatures are of digests, and encrypted values plain bytes: neither says which key made it. Types of keys are named as
the transit engine does. Private keys are PKCS #8, public ones SubjectPublicKeyInfo, both in DER. Work with a private
key is for `compute`. Pure.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence

from cryptography.exceptions import InvalidSignature
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec, padding, rsa, utils

from holdfast.core.plugin.fields import Base64, Field, Text
from holdfast.core.plugin.helpers.crypto import private_keys
from holdfast.core.plugin.helpers.crypto.key_attributes import SIGN, UNWRAP, VERIFY, WRAP
from holdfast.core.plugin.helpers.version_ids import LATEST
from holdfast.proto.errors import InvalidArgument

NONCE_BYTES, TAG_BYTES, BLOCK_BYTES = 12, 16, 16
"""Of AES-GCM; the last is also the size of AES-CBC's iv."""

_BYTES_MAX = 64 * 1024

_HASHES: Mapping[str, type[hashes.HashAlgorithm]] = {
    "256": hashes.SHA256,
    "384": hashes.SHA384,
    "512": hashes.SHA512,
}
_OAEP: Mapping[str, type[hashes.HashAlgorithm]] = {"RSA-OAEP": hashes.SHA1, "RSA-OAEP-256": hashes.SHA256}
_RSA_SIGNS = tuple(f"{family}{bits}" for family in ("RS", "PS") for bits in _HASHES)
RSA_SEALS = (*_OAEP, "RSA1_5")
_CURVES = {"ecdsa-p256": "ES256", "ecdsa-p256k": "ES256K", "ecdsa-p384": "ES384", "ecdsa-p521": "ES512"}
_AES = {"aes128-gcm96": "A128", "aes256-gcm96": "A256"}

USE: Mapping[str, Field] = {
    "algorithm": Text("Such as RSA-OAEP-256, A256GCM, A256CBCPAD, A256KW or ES256.", bytes_max=32, required=True),
    "value": Base64(
        "The data, a key to wrap, or the digest to sign.", bytes_max=_BYTES_MAX, required=True, secret=True
    ),
    "version": Text(f'The id or number of the version, or "{LATEST}".', bytes_max=32, default=LATEST),
    "signature": Base64("To verify.", bytes_max=1024),
    "iv": Base64("To decrypt with AES; also to encrypt with AES-CBC.", bytes_max=BLOCK_BYTES),
    "tag": Base64("Of AES-GCM, to decrypt.", bytes_max=TAG_BYTES),
    "aad": Base64("Of AES-GCM.", bytes_max=_BYTES_MAX),
}
"""The members of a request that uses a key."""


def check_algorithm(kind: str, operation: str, algorithm: str) -> None:
    """Raise InvalidArgument for what a key of this type does not do."""
    able = _able(kind, operation)
    if algorithm not in able:
        does = f"use {', '.join(able)}" if able else "use a key of another type"
        raise InvalidArgument(f"a key of the type {kind} does not {operation} so: {does}", field="algorithm")


def _able(kind: str, operation: str) -> Sequence[str]:
    if kind.startswith("rsa-"):
        return _RSA_SIGNS if operation in (SIGN, VERIFY) else RSA_SEALS
    if operation in (SIGN, VERIFY):
        return (_CURVES[kind],) if kind in _CURVES else ()
    if kind not in _AES:
        return ()
    return [_AES[kind] + way for way in (("KW",) if operation in (WRAP, UNWRAP) else ("GCM", "CBC", "CBCPAD"))]


def signed(private: bytes, digest: bytes, algorithm: str) -> bytes:
    """A signature; ECDSA's as JSON Web Signatures have it."""
    key, hashed = private_keys.load(private), _hash_of(digest, algorithm)
    if isinstance(key, ec.EllipticCurvePrivateKey):
        made = key.sign(digest, ec.ECDSA(utils.Prehashed(hashed), deterministic_signing=True))
        return to_jws(made, key.key_size)
    signature: bytes = key.sign(digest, _signs(algorithm, hashed), utils.Prehashed(hashed))
    return signature


def is_genuine(public: bytes, digest: bytes, signature: bytes | None, algorithm: str) -> bool:
    """Whether a signature is one of this digest under this key. Raises InvalidArgument without one."""
    if signature is None:
        raise InvalidArgument("signature is missing", field="signature")
    key, hashed = serialization.load_der_public_key(public), _hash_of(digest, algorithm)
    try:
        if isinstance(key, ec.EllipticCurvePublicKey):
            key.verify(from_jws(signature), digest, ec.ECDSA(utils.Prehashed(hashed)))
        else:
            assert isinstance(key, rsa.RSAPublicKey), "only these have such algorithms"
            key.verify(signature, digest, _signs(algorithm, hashed), utils.Prehashed(hashed))
    except InvalidSignature:
        return False
    return True


def sealed(public: bytes, value: bytes, algorithm: str) -> bytes:
    """What only the private key to an RSA key opens. Raises InvalidArgument for more than it takes."""
    key = serialization.load_der_public_key(public)
    assert isinstance(key, rsa.RSAPublicKey), "only these have such algorithms"
    try:
        return key.encrypt(value, _seals(algorithm))
    except ValueError:
        raise InvalidArgument(
            f"this is more than an RSA key of {key.key_size} bits encrypts: encrypt the data with a key of its own, and"
            " wrap that",
            field="value",
        ) from None


def opened(private: bytes, value: bytes, algorithm: str) -> bytes:
    """What was sealed for an RSA key. Raises InvalidArgument."""
    try:
        found: bytes = private_keys.load(private).decrypt(value, _seals(algorithm))
    except ValueError:
        raise does_not_open() from None
    return found


def does_not_open() -> InvalidArgument:
    """For a value that a key does not open."""
    return InvalidArgument("it does not open: it was changed, or made with another key or algorithm", field="value")


def to_jws(signature: bytes, bits: int) -> bytes:
    """An ECDSA signature as JSON Web Signatures have it: both numbers, as long as the curve's. signature: ASN.1."""
    r, s = utils.decode_dss_signature(signature)
    length = -(-bits // 8)
    return r.to_bytes(length, "big") + s.to_bytes(length, "big")


def from_jws(signature: bytes) -> bytes:
    """The same in ASN.1."""
    half = len(signature) // 2
    return utils.encode_dss_signature(int.from_bytes(signature[:half], "big"), int.from_bytes(signature[half:], "big"))


def _hash_of(digest: bytes, algorithm: str) -> hashes.HashAlgorithm:
    hashed = _HASHES[algorithm[2:5]]()
    if len(digest) != hashed.digest_size:
        raise InvalidArgument(
            f"value must be a digest by SHA-{algorithm[2:5]}, which has {hashed.digest_size} bytes", field="value"
        )
    return hashed


def _signs(algorithm: str, hashed: hashes.HashAlgorithm) -> padding.AsymmetricPadding:
    if algorithm.startswith("RS"):
        return padding.PKCS1v15()
    return padding.PSS(padding.MGF1(hashed), padding.PSS.DIGEST_LENGTH)


def _seals(algorithm: str) -> padding.AsymmetricPadding:
    if algorithm not in _OAEP:
        return padding.PKCS1v15()
    hashed = _OAEP[algorithm]
    return padding.OAEP(padding.MGF1(hashed()), hashed(), label=None)
