"""The envelope encryption of the root key in a provider's record. This module does no I/O.

    wrapping key    = 32 random bytes, generated for this wrap alone
    sealed key      = the wrapping key, as the provider wrapped it
    wrap            = format (1 byte, 1) length of the sealed key (2, big-endian) sealed key
                      nonce (12) AES-256-GCM(wrapping key, root key) with its tag
    associated data = the binding (cluster id, type, name), then everything before the ciphertext

The provider wraps an intermediate key instead of the root key. An attacker who has the provider's key or observes its
traffic therefore also needs the record, the binding holds even if the provider authenticates nothing, and all provider
types share one format and one set of tests.
"""

import hmac
from collections.abc import Callable

from cryptography.exceptions import InvalidTag
from cryptography.hazmat.primitives.ciphers.aead import AESGCM

from holdfast.cluster.seal.providers.contract import Binding, Health, ProviderError
from holdfast.storage.keyring import KEY_BYTES

SEALED_BYTES_MAX = 8192
_FORMAT = 1
_NONCE_BYTES = 12
_CIPHERTEXT_BYTES = KEY_BYTES + 16


def seal(
    root_key: bytes, wrapping_key: bytes, sealed_key: bytes, binding: Binding, random_bytes: Callable[[int], bytes]
) -> bytes:
    """Encrypt `root_key` under `wrapping_key`, and return it together with `sealed_key` as the value to store.

    `sealed_key` is `wrapping_key` as the auto-unseal provider encrypted it, at most SEALED_BYTES_MAX long.
    """
    assert len(root_key) == len(wrapping_key) == KEY_BYTES
    assert 0 < len(sealed_key) <= SEALED_BYTES_MAX
    header = bytes((_FORMAT,)) + len(sealed_key).to_bytes(2, "big") + sealed_key + random_bytes(_NONCE_BYTES)
    return header + AESGCM(wrapping_key).encrypt(header[-_NONCE_BYTES:], root_key, binding.aad + header)


def sealed_key(wrap: bytes) -> bytes:
    """Return the provider-encrypted intermediate key from a stored root key. Raise ProviderError if it is malformed."""
    length = int.from_bytes(wrap[1:3], "big")
    if len(wrap) != 3 + length + _NONCE_BYTES + _CIPHERTEXT_BYTES or wrap[0] != _FORMAT or not length:
        raise ProviderError(
            Health.FAILED, "the stored wrapped key has an unknown format: remove the provider and add it again"
        )
    return wrap[3 : 3 + length]


def unseal(wrap: bytes, wrapping_key: bytes, binding: Binding) -> bytes:
    """Decrypt and return the 32-byte root key.

    Raise ProviderError if the wrapping key is wrong, or the key was stored for another cluster or provider.
    """
    header = wrap[:-_CIPHERTEXT_BYTES]
    if len(wrapping_key) == KEY_BYTES:
        try:
            return AESGCM(wrapping_key).decrypt(header[-_NONCE_BYTES:], wrap[-_CIPHERTEXT_BYTES:], binding.aad + header)
        except InvalidTag:
            pass
    raise ProviderError(
        Health.WRONG_KEY,
        "the key that the provider returned does not decrypt the stored root key: the provider uses a"
        " different key, or the record belongs to another provider; restore the provider's key, or remove the"
        " provider and add it again",
    )


def same(one: bytes, other: bytes) -> bool:
    """Compare two keys in constant time."""
    return hmac.compare_digest(one, other)
