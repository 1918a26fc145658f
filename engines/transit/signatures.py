"""Signatures and hashes in Vault's formats."""

import base64
import binascii
import hashlib
import re
from dataclasses import dataclass
from typing import Any

from cryptography.exceptions import InvalidSignature
from cryptography.hazmat.primitives import hashes
from cryptography.hazmat.primitives.asymmetric import ec, padding, utils

from holdfast.common.padded_base64 import decode_padded
from holdfast.common.unpadded_base64 import decode_unpadded, encode_unpadded
from holdfast.core.plugin import Text
from holdfast.core.plugin.helpers.crypto.jose import from_jws, to_jws
from holdfast.core.plugin.internal.error_kinds import UNSUITABLE_KEY
from holdfast.engines.transit.key_types import Family, KeyType, private_key, public_key
from holdfast.proto.errors import InvalidArgument

ASN1, JWS = "asn1", "jws"
PSS, PKCS1 = "pss", "pkcs1v15"
NO_HASH = "none"

_HASHES: dict[str, type[hashes.HashAlgorithm]] = {
    "sha1": hashes.SHA1,
    **{f"sha2-{bits}": getattr(hashes, f"SHA{bits}") for bits in (224, 256, 384, 512)},
    **{f"sha3-{bits}": getattr(hashes, f"SHA3_{bits}") for bits in (224, 256, 384, 512)},
}
HASHES = tuple(_HASHES)
_DIGEST_SIZES = frozenset(algorithm().digest_size for algorithm in _HASHES.values())


@dataclass(frozen=True, kw_only=True)
class HashName(Text):
    """A hash function parameter. It is case-insensitive, and SHA-2 may also be written "sha256" or "SHA-256"."""

    def read(self, value: Any, name: str) -> Any:
        if isinstance(value, str):
            value = re.sub(r"sha-?(224|256|384|512)", r"sha2-\1", value.lower())
        return super().read(value, name)


def digest_of(algorithm: str, data: bytes) -> bytes:
    """Hash the data with the named algorithm."""
    return hashlib.new(hashlib_name(algorithm), data, usedforsecurity=False).digest()


def hashlib_name(algorithm: str) -> str:
    """Convert Vault's name of a hash function to hashlib's."""
    return algorithm.replace("sha2-", "sha").replace("-", "_")


@dataclass(frozen=True)
class SignatureOptions:
    """Signature options. `algorithm` and `salt` apply to RSA. `prehashed` means that the input is already a digest.

    any_digest: as in Vault, a digest need not match `hash` with ECDSA, and fails the verification with RSA.
    """

    hash: str = "sha2-256"
    marshaling: str = ASN1
    algorithm: str = PSS
    salt: str = "auto"
    prehashed: bool = False
    any_digest: bool = False

    def check(self, kind: KeyType) -> None:
        """Raise InvalidArgument if the key type does not support these options."""
        if self.hash == NO_HASH and not (self.prehashed and self.algorithm == PKCS1):
            raise InvalidArgument(
                "hash_algorithm none requires an RSA or ECDSA key, prehashed and signature_algorithm=pkcs1v15",
                field="hash_algorithm",
            )
        if self.prehashed and kind.family in (Family.ED25519, Family.ML_DSA):
            raise InvalidArgument(
                "this key type does not support prehashed input: send the data itself", field="prehashed"
            )


def sign(kind: KeyType, secret: bytes, data: bytes, form: SignatureOptions) -> bytes:
    """Sign the data. Raises InvalidArgument for invalid options or input."""
    key = private_key(kind, secret)
    signature: bytes
    match kind.family:
        case Family.RSA:
            signature = key.sign(digest_for(kind, data, form), _padding(kind, form, signs=True), _prehashed(form))
        case Family.ECDSA:
            digest = digest_for(kind, data, form)
            hashed = _hash_with_same_length(digest)
            deterministic = not isinstance(hashed, _UnknownHash)  # RFC 6979 needs the hash function
            signature = key.sign(digest, ec.ECDSA(utils.Prehashed(hashed), deterministic_signing=deterministic))
            if form.marshaling == JWS:
                signature = to_jws(signature, kind.size)
        case _:
            signature = key.sign(data)
    return signature


def verify_signature(kind: KeyType, public: bytes, data: bytes, signature: bytes, form: SignatureOptions) -> bool:
    """Return whether the signature is valid for the data and key. Raises InvalidArgument if it is malformed."""
    key = public_key(kind, public)
    if form.any_digest and kind.family is Family.RSA and not _has_digest_length(data, form):
        return False
    try:
        match kind.family:
            case Family.RSA:
                key.verify(signature, digest_for(kind, data, form), _padding(kind, form, signs=False), _prehashed(form))
            case Family.ECDSA:
                digest = digest_for(kind, data, form)
                key.verify(_asn1(signature, form), digest, ec.ECDSA(utils.Prehashed(_hash_with_same_length(digest))))
            case _:
                key.verify(signature, data)
    except InvalidSignature:
        return False
    return True


def encode_signature(signature: bytes, form: SignatureOptions) -> str:
    """Encode a signature as base64 (base64url for JWS), without the version prefix."""
    if form.marshaling == JWS:
        return encode_unpadded(signature)
    return base64.b64encode(signature).decode()


def decode_signature(text: str, form: SignatureOptions) -> bytes:
    """Decode a signature that `encode_signature` encoded. Raises InvalidArgument."""
    try:
        if form.marshaling == JWS:
            return decode_unpadded(text)
        return decode_padded(text)
    except ValueError, binascii.Error:
        raise InvalidArgument(
            f"signature must be base64{'url' if form.marshaling == JWS else ''} after its version prefix:"
            " check marshaling_algorithm",
            field="signature",
        ) from None


def _asn1(signature: bytes, form: SignatureOptions) -> bytes:
    if form.marshaling == JWS:
        return from_jws(signature)
    try:
        utils.decode_dss_signature(signature)
    except ValueError:
        raise InvalidArgument("signature is not valid ASN.1: check marshaling_algorithm", field="signature") from None
    return signature


def digest_for(kind: KeyType, data: bytes, form: SignatureOptions) -> bytes:
    """Return the digest to sign. Raises InvalidArgument if prehashed input has the wrong length."""
    if not form.prehashed:
        return digest_of(form.hash, data)
    if form.hash == NO_HASH and kind.family is Family.ECDSA and not data:
        raise InvalidArgument("with prehashed, input must not be empty", field="input", details=UNSUITABLE_KEY)
    if not (_has_digest_length(data, form) or (form.any_digest and kind.family is Family.ECDSA and data)):
        raise InvalidArgument(
            f"with prehashed, input must be a {form.hash} digest", field="input", details=UNSUITABLE_KEY
        )
    if kind.family is Family.ECDSA and 8 * len(data) > kind.size and len(data) not in _DIGEST_SIZES:
        raise InvalidArgument(
            f"with prehashed, ECDSA would cover only the first {kind.size} bits of this input, which is no digest:"
            " send its digest, or omit prehashed",
            field="input",
        )
    return data


def _has_digest_length(data: bytes, form: SignatureOptions) -> bool:
    return form.hash == NO_HASH or len(data) == _HASHES[form.hash]().digest_size


def _prehashed(form: SignatureOptions) -> Any:
    return utils.NoDigestInfo() if form.hash == NO_HASH else utils.Prehashed(_HASHES[form.hash]())


class _UnknownHash(hashes.HashAlgorithm):
    """Stands for the function that computed a digest of an unusual length."""

    name = "unknown"
    block_size = None

    def __init__(self, size: int) -> None:
        self._size = size

    @property
    def digest_size(self) -> int:
        return self._size


def _hash_with_same_length(digest: bytes) -> hashes.HashAlgorithm:
    """Return any hash algorithm with this digest's length. ECDSA treats the digest as a number, so only its length
    matters.
    """
    algorithms = (hash_class() for hash_class in _HASHES.values())
    return next((one for one in algorithms if one.digest_size == len(digest)), _UnknownHash(len(digest)))


def _padding(kind: KeyType, form: SignatureOptions, *, signs: bool) -> padding.AsymmetricPadding:
    if form.algorithm == PKCS1:
        return padding.PKCS1v15()
    hashed = _HASHES[form.hash]()
    salt: Any = padding.PSS.MAX_LENGTH if signs else padding.PSS.AUTO
    if form.salt == "hash":
        salt = padding.PSS.DIGEST_LENGTH
    elif form.salt not in ("auto", "0"):
        salt = int(form.salt)
        if salt > kind.size // 8 - hashed.digest_size - 2:
            raise InvalidArgument(
                "salt_length is too long for this key and hash", field="salt_length", details=UNSUITABLE_KEY
            )
    return padding.PSS(padding.MGF1(hashed), salt)
