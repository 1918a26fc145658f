"""Key operations, selected by their JSON Web Algorithms (RFC 7518) names.

Signatures are computed over digests and ciphertexts are raw bytes; neither identifies its key. Key types have the
transit engine's names. Private keys are PKCS #8 and public keys are SubjectPublicKeyInfo, both in DER. Run private key
operations through `compute`.
"""

from collections.abc import Mapping, Sequence
from contextlib import suppress

from cryptography.exceptions import InvalidSignature
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec, padding, rsa, utils

from holdfast.core.plugin.fields import Base64, Field, Text
from holdfast.core.plugin.helpers.crypto import private_keys
from holdfast.core.plugin.helpers.crypto.key_attributes import SIGN, UNWRAP, VERIFY, WRAP
from holdfast.core.plugin.helpers.version_ids import LATEST
from holdfast.proto.errors import InvalidArgument

NONCE_BYTES, TAG_BYTES, BLOCK_BYTES = 12, 16, 16
"""The sizes for AES-GCM. The block size is also the IV size of AES-CBC."""

PLAINTEXT_BYTES_MAX = 64 * 1024
"""Padding or key wrapping makes a ciphertext up to one block longer."""

_HASHES: Mapping[str, type[hashes.HashAlgorithm]] = {
    "256": hashes.SHA256,
    "384": hashes.SHA384,
    "512": hashes.SHA512,
}
_OAEP: Mapping[str, type[hashes.HashAlgorithm]] = {"RSA-OAEP": hashes.SHA1, "RSA-OAEP-256": hashes.SHA256}
_RSA_SIGNS = tuple(f"{family}{bits}" for family in ("RS", "PS") for bits in _HASHES)
RSA_ENCRYPTION_ALGORITHMS = (*_OAEP, "RSA1_5")
_CURVES = {"ecdsa-p256": "ES256", "ecdsa-p256k": "ES256K", "ecdsa-p384": "ES384", "ecdsa-p521": "ES512"}
_AES = {"aes128-gcm96": "A128", "aes256-gcm96": "A256"}

USE: Mapping[str, Field] = {
    "algorithm": Text(
        "JWA algorithm name, such as RSA-OAEP-256, A256GCM, A256CBCPAD, A256KW or ES256.", bytes_max=32, required=True
    ),
    "value": Base64(
        "The data to encrypt or decrypt, the key to wrap or unwrap, or the digest to sign or verify.",
        bytes_max=PLAINTEXT_BYTES_MAX + BLOCK_BYTES,
        required=True,
        secret=True,
    ),
    "version": Text(f'ID or number of the key version, or "{LATEST}".', bytes_max=32, default=LATEST),
    "signature": Base64("Signature to verify.", bytes_max=1024),
    "iv": Base64("Initialization vector, for AES decryption and for AES-CBC encryption.", bytes_max=BLOCK_BYTES),
    "tag": Base64("Authentication tag, for AES-GCM decryption.", bytes_max=TAG_BYTES),
    "aad": Base64("Additional authenticated data for AES-GCM.", bytes_max=PLAINTEXT_BYTES_MAX),
}
"""The parameters of a key operation."""


def check_algorithm(kind: str, operation: str, algorithm: str) -> None:
    """Raise InvalidArgument unless a key of this type supports the operation with this algorithm."""
    supported = _supported_algorithms(kind, operation)
    if algorithm not in supported:
        advice = f"use {', '.join(supported)}" if supported else "use a key of another type"
        raise InvalidArgument(
            f"a key of the type {kind} does not {operation} with this algorithm: {advice}", field="algorithm"
        )


def _supported_algorithms(kind: str, operation: str) -> Sequence[str]:
    if kind.startswith("rsa-"):
        return _RSA_SIGNS if operation in (SIGN, VERIFY) else RSA_ENCRYPTION_ALGORITHMS
    if operation in (SIGN, VERIFY):
        return (_CURVES[kind],) if kind in _CURVES else ()
    if kind not in _AES:
        return ()
    return [_AES[kind] + mode for mode in (("KW",) if operation in (WRAP, UNWRAP) else ("GCM", "CBC", "CBCPAD"))]


def sign(private: bytes, digest: bytes, algorithm: str) -> bytes:
    """Sign a digest. An ECDSA signature is in JWS format."""
    key, hashed = private_keys.load(private), _hash_of(digest, algorithm)
    if isinstance(key, ec.EllipticCurvePrivateKey):
        der_signature = key.sign(digest, ec.ECDSA(utils.Prehashed(hashed), deterministic_signing=True))
        return to_jws(der_signature, key.key_size)
    signature: bytes = key.sign(digest, _signature_padding(algorithm, hashed), utils.Prehashed(hashed))
    return signature


def verify(public: bytes, digest: bytes, signature: bytes | None, algorithm: str) -> bool:
    """Return whether a signature is valid for a digest and a public key. Raises InvalidArgument if it is missing."""
    if signature is None:
        raise InvalidArgument("signature is missing", field="signature")
    key, hashed = serialization.load_der_public_key(public), _hash_of(digest, algorithm)
    try:
        if isinstance(key, ec.EllipticCurvePublicKey):
            key.verify(from_jws(signature), digest, ec.ECDSA(utils.Prehashed(hashed)))
        else:
            assert isinstance(key, rsa.RSAPublicKey), "only these key types support such algorithms"
            key.verify(signature, digest, _signature_padding(algorithm, hashed), utils.Prehashed(hashed))
    except InvalidSignature:
        return False
    return True


def encrypt(public: bytes, value: bytes, algorithm: str) -> bytes:
    """Encrypt with an RSA public key. Raises InvalidArgument if the value is too long."""
    key = serialization.load_der_public_key(public)
    assert isinstance(key, rsa.RSAPublicKey), "only these key types support such algorithms"
    try:
        return key.encrypt(value, _encryption_padding(algorithm))
    except ValueError:
        raise InvalidArgument(
            f"value is too long for an RSA key of {key.key_size} bits: encrypt the data with a separate key,"
            " and wrap that key",
            field="value",
        ) from None


def decrypt(private: bytes, value: bytes, algorithm: str) -> bytes:
    """Decrypt with an RSA private key. Raises InvalidArgument."""
    key = private_keys.load(private)
    if algorithm not in _OAEP and is_oaep(key, value):
        raise decryption_failed()
    try:
        plaintext: bytes = key.decrypt(value, _encryption_padding(algorithm))
    except ValueError:
        raise decryption_failed() from None
    return plaintext


def is_oaep(key: rsa.RSAPrivateKey, ciphertext: bytes) -> bool:
    """Return whether a ciphertext has OAEP padding, so that PKCS #1 v1.5 would decrypt it to random bytes.

    That is OpenSSL's defense against padding oracles. This check reveals nothing about the PKCS #1 padding.
    """
    for algorithm in _OAEP:
        with suppress(ValueError):
            key.decrypt(ciphertext, _encryption_padding(algorithm))
            return True
    return False


def decryption_failed() -> InvalidArgument:
    """Return the error for a failed decryption."""
    return InvalidArgument(
        "decryption failed: the value was modified, or was encrypted with another key or algorithm", field="value"
    )


def to_jws(signature: bytes, bits: int) -> bytes:
    """Convert an ASN.1 ECDSA signature to JWS format: r and s, each padded to the curve's size."""
    r, s = utils.decode_dss_signature(signature)
    length = -(-bits // 8)
    return r.to_bytes(length, "big") + s.to_bytes(length, "big")


def from_jws(signature: bytes) -> bytes:
    """Convert a JWS ECDSA signature to ASN.1."""
    half = len(signature) // 2
    return utils.encode_dss_signature(int.from_bytes(signature[:half], "big"), int.from_bytes(signature[half:], "big"))


def _hash_of(digest: bytes, algorithm: str) -> hashes.HashAlgorithm:
    hashed = _HASHES[algorithm[2:5]]()
    if len(digest) != hashed.digest_size:
        raise InvalidArgument(
            f"value must be a SHA-{algorithm[2:5]} digest of {hashed.digest_size} bytes", field="value"
        )
    return hashed


def _signature_padding(algorithm: str, hashed: hashes.HashAlgorithm) -> padding.AsymmetricPadding:
    if algorithm.startswith("RS"):
        return padding.PKCS1v15()
    return padding.PSS(padding.MGF1(hashed), padding.PSS.DIGEST_LENGTH)


def _encryption_padding(algorithm: str) -> padding.AsymmetricPadding:
    if algorithm not in _OAEP:
        return padding.PKCS1v15()
    hashed = _OAEP[algorithm]
    return padding.OAEP(padding.MGF1(hashed()), hashed(), label=None)
