"""The seal configuration record, which holds the root key wrapped under the Shamir-split share key.

It is stored unencrypted under `cluster_key("seal/shamir")`, because a sealed node must read it. It holds no secret.

    record      = feature level (1 byte) msgpack of SealConfig
    check value = the first 8 bytes of HMAC-SHA-256(share key, "holdfast/seal/check/1" and the binding)
    wrap key    = HMAC-SHA-256(share key, "holdfast/seal/wrap/1" and the binding)
    wrapped     = format (1 byte, 1) nonce (12 bytes) AES-256-GCM(wrap key, root key) with its tag
    binding     = cluster id, set id (4 bytes), shares (1), threshold (1); also the wrap's associated data, after
                  "holdfast/seal/wrap/1", format and nonce

The check value distinguishes wrong shares from a damaged record. It is derived from a 256-bit key about which fewer
shares than the threshold reveal nothing, so it does not help to guess the key.
"""

import hmac
from collections.abc import Callable

import msgspec
from cryptography.exceptions import InvalidTag
from cryptography.hazmat.primitives.ciphers.aead import AESGCM

from holdfast.cluster.seal.shares import SECRET_BYTES, SET_ID_BYTES, rejected
from holdfast.proto.errors import Corruption
from holdfast.storage import feature_level
from holdfast.storage.decoding import decode_vital
from holdfast.storage.feature_level import FLOOR_LEVEL, FeatureLevel, level_of
from holdfast.storage.keyring import KEY_BYTES
from holdfast.storage.keys import cluster_key

SEAL_KEY = feature_level.SEAL_KEY
"""The storage key of the SealConfig."""

KEYRING_KEY = cluster_key("keyring")
"""The storage key of the keyring, which is wrapped under the root key."""

PUBLIC_KEY = cluster_key("keyring/public")
"""The storage key of the public key derived from this cluster's root key, to which its primary encrypts new keys."""

_WRAP_FORMAT = 1
_NONCE_BYTES = 12
_HEADER_BYTES = 1 + _NONCE_BYTES
_WRAPPED_BYTES = _HEADER_BYTES + KEY_BYTES + 16
_CHECK_BYTES = 8
_CHECK_PURPOSE = b"holdfast/seal/check/1"
_WRAP_PURPOSE = b"holdfast/seal/wrap/1"
_REMEDY = "restore it from a peer or a snapshot"


class SealConfig(msgspec.Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """The configuration of a cluster's Shamir seal.

    cluster_id: a random UUID string.
    created_ms: Unix time in milliseconds, on the clock of the node that initialized the cluster.
    check_value: an HMAC under the key that the shares combine to, which detects wrong shares.
    wrapped_root_key: the root key, encrypted under a key derived from the combined shares.
    """

    cluster_id: str
    cluster_name: str
    created_ms: int
    set_id: bytes
    shares: int
    threshold: int
    check_value: bytes
    wrapped_root_key: bytes

    def well_formed(self) -> bool:
        """Return whether all counts and lengths are valid."""
        return (
            len(self.set_id) == SET_ID_BYTES
            and 1 <= self.threshold <= self.shares <= 255
            and len(self.check_value) == _CHECK_BYTES
            and len(self.wrapped_root_key) == _WRAPPED_BYTES
        )

    def verify(self, share_key: bytes) -> None:
        """Raise ShareRejected unless `share_key`, the result of combining key shares, is correct for this seal."""
        if not hmac.compare_digest(_check_value(share_key, self._binding), self.check_value):
            raise rejected(
                "wrong_set",
                "the submitted shares do not reconstruct the unseal key: at least one of them is not genuine."
                " All of them were discarded; start again, and use other holders' shares if this repeats",
            )

    def unwrap(self, share_key: bytes) -> bytes:
        """Return the 32-byte root key.

        Raise ShareRejected like `verify`, or Corruption if the share key is correct but decryption fails.
        """
        self.verify(share_key)
        header = self.wrapped_root_key[:_HEADER_BYTES]
        if header[0] != _WRAP_FORMAT:
            raise Corruption(f"the wrapped root key has the unknown format {header[0]}: run a version that supports it")
        cipher = AESGCM(_wrap_key(share_key, self._binding))
        try:
            root_key = cipher.decrypt(
                header[1:], self.wrapped_root_key[_HEADER_BYTES:], _WRAP_PURPOSE + header + self._binding
            )
        except InvalidTag:
            raise Corruption(
                f"the shares are correct, but the wrapped root key cannot be decrypted: {_REMEDY}"
            ) from None
        assert len(root_key) == KEY_BYTES
        return root_key

    @property
    def _binding(self) -> bytes:
        return _binding(self.cluster_id, self.set_id, self.shares, self.threshold)


def make_config(
    *,
    root_key: bytes,
    share_key: bytes,
    cluster_id: str,
    cluster_name: str,
    created_ms: int,
    set_id: bytes,
    shares: int,
    threshold: int,
    random_bytes: Callable[[int], bytes],
) -> SealConfig:
    """Create a seal configuration that wraps `root_key` under `share_key`, both 32 bytes."""
    assert len(root_key) == KEY_BYTES
    assert len(share_key) == SECRET_BYTES
    binding = _binding(cluster_id, set_id, shares, threshold)
    header = bytes((_WRAP_FORMAT,)) + random_bytes(_NONCE_BYTES)
    assert len(header) == _HEADER_BYTES, "the source of randomness gave too few bytes"
    cipher = AESGCM(_wrap_key(share_key, binding))
    config = SealConfig(
        cluster_id=cluster_id,
        cluster_name=cluster_name,
        created_ms=created_ms,
        set_id=set_id,
        shares=shares,
        threshold=threshold,
        check_value=_check_value(share_key, binding),
        wrapped_root_key=header + cipher.encrypt(header[1:], root_key, _WRAP_PURPOSE + header + binding),
    )
    assert config.well_formed()
    return config


def encode_config(config: SealConfig, level: FeatureLevel = FLOOR_LEVEL) -> bytes:
    """Encode the seal configuration, with the cluster's feature level (stored format version) as its first byte.

    The default level, which any release reads, is for a rekey's configuration that awaits verification.
    """
    return bytes((level,)) + msgspec.msgpack.encode(config)


def decode_config(value: bytes) -> SealConfig:
    """Decode the stored seal configuration. Raise Corruption if this version cannot read it."""
    level_of(value)
    config = decode_vital(value[1:], SealConfig, "the seal's record")
    if not config.well_formed():
        raise Corruption(f"the seal's record is damaged: {_REMEDY}")
    return config


def _binding(cluster_id: str, set_id: bytes, shares: int, threshold: int) -> bytes:
    return cluster_id.encode() + set_id + bytes((shares, threshold))


def _check_value(share_key: bytes, binding: bytes) -> bytes:
    return hmac.digest(share_key, _CHECK_PURPOSE + binding, "sha256")[:_CHECK_BYTES]


def _wrap_key(share_key: bytes, binding: bytes) -> bytes:
    return hmac.digest(share_key, _WRAP_PURPOSE + binding, "sha256")
