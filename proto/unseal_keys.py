"""The record with a self-initialized cluster's unseal keys, each encrypted to its holder's OpenPGP key.

It is outside the barrier, so a sealed node can serve it, and a client can read it from a snapshot file.
"""

import json
from dataclasses import asdict, dataclass

from holdfast.proto.errors import FailedPrecondition, NotFound

RECORD_KEY = b"c\x00\x09seal/keys"
"""`storage.keys.cluster_key("seal/keys")`, which the client cannot import."""


@dataclass(frozen=True, kw_only=True)
class EncryptedUnsealKeys:
    """One set of unseal keys."""

    set_id: str
    threshold: int
    fingerprints: tuple[str, ...]
    keys: tuple[str, ...]
    """ASCII-armored OpenPGP messages, in the order of `fingerprints`."""


def encode(keys: EncryptedUnsealKeys) -> bytes:
    """Return the record."""
    return json.dumps(asdict(keys)).encode()


def decode(record: bytes | None, set_id: str) -> EncryptedUnsealKeys:
    """Return the keys of the set `set_id`. Raises NotFound, or FailedPrecondition if the record is unusable."""
    if record is None:
        raise NotFound(
            "no unseal keys are stored, because the cluster did not initialize itself or they were deleted: use the"
            " keys that `operator init` or the last rekey returned"
        )
    try:
        fields = json.loads(record)
        keys = EncryptedUnsealKeys(
            set_id=fields["set_id"],
            threshold=fields["threshold"],
            fingerprints=tuple(fields["fingerprints"]),
            keys=tuple(fields["keys"]),
        )
    except ValueError, LookupError, TypeError:
        raise FailedPrecondition("the stored unseal keys are damaged: read them from another backup") from None
    if keys.set_id != set_id:
        raise NotFound(
            "the last rekey did not store its unseal keys: use the keys that it returned, and rekey to OpenPGP keys to"
            " store them again",
            details={"outdated_set_id": keys.set_id},
        )
    return keys
