"""Encryption and decryption with one key version.

The formats match Vault's. An AEAD ciphertext is the nonce (12 bytes), the encrypted data and the tag. RSA uses OAEP
with SHA-256. A derived key is HKDF-SHA-256 of the key, with the context as `info`. A convergent nonce is a truncated
HMAC of the plaintext, keyed with the next 32 bytes of HKDF output after the key (scheme 3) or with the context (scheme
2).

Vault has no ML-KEM format. Holdfast uses HPKE (RFC 9180, base mode) with HKDF-SHA-256 and AES-256-GCM, and the
associated data as `info`.
"""

import hmac
from collections.abc import Callable
from typing import Any, Protocol

from cryptography.exceptions import InvalidTag
from cryptography.hazmat.primitives import hashes
from cryptography.hazmat.primitives.asymmetric import padding
from cryptography.hazmat.primitives.ciphers.aead import AESGCM, ChaCha20Poly1305
from cryptography.hazmat.primitives.hpke import AEAD, KDF, KEM, Suite
from cryptography.hazmat.primitives.kdf.hkdf import HKDF

from holdfast.core.plugin import Compute
from holdfast.core.plugin.helpers.crypto.jose import is_oaep
from holdfast.core.plugin.internal.error_kinds import MISSING_PARAMETER, UNSUITABLE_KEY
from holdfast.engines.transit.key_types import Family, KeyType, private_key, public_key
from holdfast.engines.transit.keyring import Key, Material, Version
from holdfast.proto.errors import InvalidArgument

NONCE_BYTES = 12
_CONVERGENT_KEY_BYTES = 32

OAEP, PKCS1 = "oaep", "pkcs1v15"
PADDINGS = (OAEP, PKCS1)

_KEMS = {768: KEM.MLKEM768, 1024: KEM.MLKEM1024}


class Cipher(Protocol):
    """The cipher of one key version, valid for one request."""

    async def encrypt(self, plaintext: bytes, *, context: bytes, associated: bytes, padded: str) -> bytes:
        """Encrypt the plaintext. Raises InvalidArgument for a parameter that the key type does not support."""
        ...

    async def decrypt(self, ciphertext: bytes, *, context: bytes, associated: bytes, padded: str) -> bytes:
        """Decrypt the ciphertext. Raises InvalidArgument if decryption fails."""
        ...


def cipher(key: Key, version: int, secret: Material, random_bytes: Callable[[int], bytes], compute: Compute) -> Cipher:
    """Return the cipher of a key version. Raises InvalidArgument if the key type does not support encryption."""
    match key.kind.family:
        case Family.AEAD:
            return _AeadCipher(key, key.versions[version].convergent, secret.key, random_bytes)
        case Family.RSA | Family.ML_KEM:
            return _PublicKeyCipher(key.kind, key.versions[version].public, secret.key, compute)
        case _:
            raise InvalidArgument(f"a key of type {key.type} does not support encryption or decryption", field="name")


def derive(secret: bytes, context: bytes, length: int) -> bytes:
    """Derive the key for a context. Raises InvalidArgument if the context is empty."""
    check_context(context)
    return HKDF(hashes.SHA256(), length, salt=None, info=context).derive(secret)


def _derive_in_counter_mode(secret: bytes, context: bytes) -> bytes:
    """Derive 256 bits as Vault 1.19 does for imported keys: the HMAC of the counter 0, the context and the length."""
    check_context(context)
    return hmac.digest(secret, bytes(4) + context + (256).to_bytes(4), "sha256")


def check_context(context: bytes) -> None:
    """Raise InvalidArgument if the context of a derived key is empty."""
    if not context:
        raise InvalidArgument(
            "missing 'context' for key derivation: a derived key requires a context",
            field="context",
            details=MISSING_PARAMETER,
        )


def cbc_key(version: Version, secret: bytes) -> bytes:
    """Return the key that a version uses for AES-CBC: one derived from `secret` if the version has `separate_cbc`.

    The keys are separated because CBC encryption with a chosen IV lets a caller encrypt any single block. With a shared
    key, the caller could compute AES-GCM's key stream that way, and decrypt GCM ciphertexts.
    """
    if not version.separate_cbc:
        return secret
    return HKDF(hashes.SHA256(), len(secret), salt=b"holdfast transit", info=b"AES-CBC").derive(secret)


def signing_seed(key: Key, version: int, secret: Material, context: bytes) -> bytes:
    """Return the private signing key for a context. Ed25519 derivation uses both the seed and the public key."""
    return derive(secret.key + key.versions[version].public, context, 32) if key.derived else secret.key


class _AeadCipher:
    def __init__(self, key: Key, convergent: int, secret: bytes, random_bytes: Callable[[int], bytes]) -> None:
        self._key = key
        self._convergent = convergent
        self._secret = secret
        self._random_bytes = random_bytes
        self._made: dict[bytes, tuple[AESGCM | ChaCha20Poly1305, bytes]] = {}

    async def encrypt(self, plaintext: bytes, *, context: bytes, associated: bytes, padded: str) -> bytes:
        reject_padding(padded)
        aead, nonce_key = self._for(context)
        if self._convergent:
            nonce = hmac.digest(nonce_key, plaintext, "sha256")[:NONCE_BYTES]
        else:
            nonce = self._random_bytes(NONCE_BYTES)
        return nonce + aead.encrypt(nonce, plaintext, associated or None)

    async def decrypt(self, ciphertext: bytes, *, context: bytes, associated: bytes, padded: str) -> bytes:
        reject_padding(padded)
        aead, _ = self._for(context)
        try:
            return aead.decrypt(ciphertext[:NONCE_BYTES], ciphertext[NONCE_BYTES:], associated or None)
        except InvalidTag, ValueError:
            raise _decryption_failed() from None

    def _for(self, context: bytes) -> tuple[AESGCM | ChaCha20Poly1305, bytes]:
        """Return the AEAD for a context and the HMAC key for convergent nonces."""
        if not self._key.derived:
            context = b""
        cached = self._made.get(context)
        if cached is None:
            secret, size = self._secret, self._key.kind.size
            if self._key.counter_kdf:
                secret = _derive_in_counter_mode(secret, context)
            elif self._key.derived:
                secret = derive(secret, context, size + _CONVERGENT_KEY_BYTES)
            algorithm = ChaCha20Poly1305 if self._key.type == "chacha20-poly1305" else AESGCM
            cached = algorithm(secret[:size]), context if self._convergent == 2 else secret[size:]
            self._made[context] = cached
        return cached


class _PublicKeyCipher:
    def __init__(self, kind: KeyType, public: bytes, secret: bytes, compute: Compute) -> None:
        self._kind = kind
        self._public = public
        self._secret = secret
        self._compute = compute

    async def encrypt(self, plaintext: bytes, *, context: bytes, associated: bytes, padded: str) -> bytes:
        _reject_context(context)
        return _encrypt_asymmetric(self._kind, self._public, plaintext, associated, padded)

    async def decrypt(self, ciphertext: bytes, *, context: bytes, associated: bytes, padded: str) -> bytes:
        _reject_context(context)
        if not self._secret:
            raise InvalidArgument("this version cannot decrypt: only its public key was imported", field="name")
        return await self._compute(_decrypt_asymmetric, self._kind, self._secret, ciphertext, associated, padded)


def _encrypt_asymmetric(kind: KeyType, public: bytes, plaintext: bytes, associated: bytes, padded: str) -> bytes:
    key = public_key(kind, public)
    if kind.family is Family.ML_KEM:
        reject_padding(padded)
        return _suite(kind).encrypt(plaintext, key, associated)
    try:
        ciphertext: bytes = key.encrypt(plaintext, _rsa_padding(associated, padded))
    except ValueError:
        overhead = 11 if padded == PKCS1 else 66
        raise InvalidArgument(
            f"an {kind.name} key encrypts at most {kind.size // 8 - overhead} bytes: use it to encrypt a data"
            " key instead (envelope encryption)",
            field="plaintext",
            details=UNSUITABLE_KEY,
        ) from None
    return ciphertext


def _decrypt_asymmetric(kind: KeyType, secret: bytes, ciphertext: bytes, associated: bytes, padded: str) -> bytes:
    key: Any = private_key(kind, secret)
    try:
        if kind.family is Family.ML_KEM:
            reject_padding(padded)
            return _suite(kind).decrypt(ciphertext, key, associated)
        if padded == PKCS1 and is_oaep(key, ciphertext):
            raise InvalidArgument(
                "the ciphertext has the padding scheme oaep, not pkcs1v15: decrypt it with oaep",
                field="ciphertext",
                details=UNSUITABLE_KEY,
            )
        plaintext: bytes = key.decrypt(ciphertext, _rsa_padding(associated, padded))
    except ValueError, InvalidTag:
        if kind.family is Family.RSA:
            raise InvalidArgument(
                "cipher: message authentication failed: the RSA ciphertext cannot be decrypted, because it was"
                " modified, or encrypted with another key or padding_scheme",
                field="ciphertext",
                details=UNSUITABLE_KEY,
            ) from None
        raise _decryption_failed() from None
    return plaintext


def _suite(kind: KeyType) -> Suite:
    return Suite(_KEMS[kind.size], KDF.HKDF_SHA256, AEAD.AES_256_GCM)


def _rsa_padding(associated: bytes, padded: str) -> padding.AsymmetricPadding:
    if associated:
        raise InvalidArgument("RSA keys do not support associated_data", field="associated_data")
    if padded == PKCS1:
        return padding.PKCS1v15()
    return padding.OAEP(padding.MGF1(hashes.SHA256()), hashes.SHA256(), label=None)


def reject_padding(padded: str) -> None:
    """Raise InvalidArgument if a padding scheme was specified, since only RSA keys support one."""
    if padded:
        raise InvalidArgument("only RSA keys support padding_scheme", field="padding_scheme")


def _reject_context(context: bytes) -> None:
    if context:
        raise InvalidArgument("only derived keys accept a context", field="context")


def _decryption_failed() -> InvalidArgument:
    return InvalidArgument(
        "cipher: message authentication failed: the ciphertext cannot be decrypted, because it was modified, or"
        " encrypted with another key, context or associated_data",
        field="ciphertext",
    )
