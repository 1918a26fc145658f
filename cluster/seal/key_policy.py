"""The policy for automatic key rotation and re-encryption, stored in one encrypted record."""

import msgspec

from holdfast.cluster.seal.usage import BLOCK
from holdfast.proto.errors import InvalidArgument
from holdfast.storage import envelope
from holdfast.storage.decoding import decode_after_format, encode_after_format
from holdfast.storage.transaction import Transaction

PATH = "cluster/keys/policy"
"""The storage path of the key rotation policy at feature level 1. It is not replicated."""

SHARED_PATH = "shared/core/key-policy"
"""The replicated storage path of the key rotation policy, which survives a failover."""

INTERVAL_S_MIN = 3600
ENCRYPTIONS_MIN = 4 * BLOCK
VAULT_ENCRYPTIONS_MAX = 3_865_470_566
"""Vault's default and maximum. A policy may have it, but a key is rotated at ENCRYPTIONS_PER_TERM_MAX at the latest."""

RATE_MAX = 1_000_000
KEEP_TERMS_MAX = 900


class KeyPolicy(msgspec.Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """The key rotation policy.

    interval_s: the maximum age of the active key term; 0 disables rotation by age.
    max_encryptions: the key is rotated before it has encrypted this many values, cluster-wide.
    reencrypt: whether data under old terms is re-encrypted after each rotation.
    rate: the maximum number of records re-encrypted per second.
    keep_terms: how many of the newest terms are retained even if no record uses them.
    """

    interval_s: int = 0
    max_encryptions: int = envelope.ENCRYPTIONS_PER_TERM_MAX
    reencrypt: bool = True
    rate: int = 500
    keep_terms: int = 10
    disabled: bool | msgspec.UnsetType = msgspec.UNSET
    """Suspends `interval_s` and `max_encryptions`. Stored only if true."""

    @property
    def effective_interval_s(self) -> int:
        """The age at which the key is rotated, or 0."""
        return 0 if self.disabled else self.interval_s

    @property
    def effective_max_encryptions(self) -> int:
        """The number of encryptions before which the key is rotated. The limit of AES-GCM always applies."""
        if self.disabled:
            return envelope.ENCRYPTIONS_PER_TERM_MAX
        return min(self.max_encryptions, envelope.ENCRYPTIONS_PER_TERM_MAX)


async def load(transaction: Transaction, default: KeyPolicy | None = None) -> KeyPolicy:
    """Return the current key rotation policy, or the default if none was stored. Raises Corruption."""
    stored = await transaction.get(SHARED_PATH) or await transaction.get(PATH)
    if stored is None:
        return default or KeyPolicy()
    return decode_after_format(stored, KeyPolicy, "the key policy")


async def store(transaction: Transaction, policy: KeyPolicy) -> None:
    """Store a policy in the transaction. Raise InvalidArgument if a value is out of range."""
    if policy.interval_s and not INTERVAL_S_MIN <= policy.interval_s < 2**40:
        raise InvalidArgument("interval must be at least one hour, or 0 to disable rotation by age", field="interval")
    _check(policy.max_encryptions, ENCRYPTIONS_MIN, VAULT_ENCRYPTIONS_MAX, "max_encryptions")
    _check(policy.rate, 1, RATE_MAX, "rate")
    _check(policy.keep_terms, 1, KEEP_TERMS_MAX, "keep_terms")
    transaction.put(SHARED_PATH, encode_after_format(policy))


async def migrate(transaction: Transaction) -> None:
    """Move a policy that was stored at feature level 1 to the replicated path."""
    if await transaction.get(PATH) is not None:
        await store(transaction, await load(transaction))
        transaction.delete(PATH)


def _check(number: int, least: int, most: int, field: str) -> None:
    if not least <= number <= most:
        raise InvalidArgument(f"{field} must be {least} to {most}, not {number}", field=field)
