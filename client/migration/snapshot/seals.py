"""The source's seal, which encrypts its root key and the snapshot's checksums."""

import json
import re
from collections.abc import Sequence
from dataclasses import dataclass
from typing import Protocol

from cryptography.exceptions import InvalidTag
from cryptography.hazmat.primitives.ciphers.aead import AESGCM

from holdfast.client.migration.snapshot.archive import Archive
from holdfast.client.migration.snapshot.errors import DECODING_ERRORS, SnapshotError
from holdfast.client.migration.snapshot.protobuf import Message
from holdfast.client.migration.snapshot.unseal_keys import KEY_BYTES

WRONG_KEYS = (
    "the unseal keys do not decrypt this snapshot. Use the keys that were valid when the snapshot was"
    " taken, and check each for typing errors. Recovery keys cannot decrypt a snapshot."
)


class DecryptionFailed(SnapshotError):
    """The seal's key does not decrypt a value, or the value was altered."""


class Seal(Protocol):
    """Decrypts what the source's seal encrypted."""

    def decrypt(self, blob: bytes) -> bytes:
        """Decrypt a serialized `BlobInfo` message. Raises DecryptionFailed, or another SnapshotError."""
        ...


@dataclass(frozen=True)
class SealConfig:
    """The source's seal type ("shamir", "transit", "awskms", ...), and the number of unseal keys that it needs."""

    type: str
    threshold: int

    @classmethod
    def read(cls, archive: Archive) -> SealConfig:
        """Read the seal configuration, which Vault stores unencrypted."""
        position = archive.find("core/seal-config")
        if position is None:
            raise SnapshotError(
                "the snapshot has no seal configuration: it is not from an initialized Vault, or it is from Vault"
                " Enterprise with several seals, which is not supported."
            )
        try:
            config = json.loads(archive.value(position))
            seal_type, threshold = config.get("type") or "shamir", int(config["secret_threshold"])
            if re.fullmatch(r"[\w-]{1,40}", seal_type) and 0 <= threshold <= 255:
                return cls(seal_type, max(threshold, 1))
        except DECODING_ERRORS:
            pass
        raise SnapshotError("the snapshot is corrupt or was altered: its seal configuration is invalid.")


class ShamirSeal:
    """A seal whose key, `cipher`, is combined from unseal keys."""

    def __init__(self, shares: Sequence[bytes], threshold: int) -> None:
        shares = list(dict.fromkeys(shares))
        if len(shares) < threshold:
            raise SnapshotError(
                f"too few different unseal keys: the snapshot needs {threshold}, and {len(shares)} were given."
            )
        self.cipher = AESGCM(combine_shares(shares))

    def decrypt(self, blob: bytes) -> bytes:
        """Decrypt a value whose first field has the nonce, the ciphertext and the tag."""
        try:
            sealed = Message(blob).blob(1)
            return self.cipher.decrypt(sealed[:12], sealed[12:], None)
        except InvalidTag, ValueError:
            raise DecryptionFailed(WRONG_KEYS) from None


def combine_shares(shares: Sequence[bytes]) -> bytes:
    """Interpolate the key from Shamir shares, each of which ends with its x coordinate. A lone key is not split."""
    if len(shares) == 1 and len(shares[0]) == KEY_BYTES:
        return shares[0]
    coordinates = [share[-1] for share in shares]
    if any(len(share) != KEY_BYTES + 1 for share in shares) or len(set(coordinates)) < len(shares):
        raise SnapshotError("the unseal keys do not belong to the same set. Use keys from one `init` or `rekey`.")
    key = bytearray(KEY_BYTES)
    for share in shares:
        weight = 1
        for other in coordinates:
            if other != share[-1]:
                weight = _multiply(weight, _multiply(other, _invert(other ^ share[-1])))
        for index in range(KEY_BYTES):
            key[index] ^= _multiply(share[index], weight)
    return bytes(key)


def _multiply(left: int, right: int) -> int:
    """Multiply in GF(2^8) with the AES polynomial."""
    product = 0
    for bit in range(8):
        product ^= left * (right >> bit & 1)
        left = (left << 1) ^ (0x11B * (left >> 7))
    return product


def _invert(value: int) -> int:
    """Return the inverse in GF(2^8), which is the 254th power."""
    inverse = 1
    for _ in range(7):
        value = _multiply(value, value)
        inverse = _multiply(inverse, value)
    return inverse
