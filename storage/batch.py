"""The unit of change: one request's writes to the replicated state, as ciphertext.

A Batch is ordered by the leader, replicated through the log, and applied atomically on every replica. It contains no
timestamp, no encryption key and no plaintext.
"""

import msgspec

REVISION_BITS = 42
"""Revisions stay below 2 to this power: that is more than a century at 1,000 log entries per second."""

MAX_BATCH_BYTES = 2 * 1024 * 1024
"""The largest encoded batch, in bytes. A secret is at most 1 MiB."""


class Precondition(msgspec.Struct, frozen=True, array_like=True):
    """`key` must be at exactly this revision when the batch is applied; 0 means the key must not exist."""

    key: bytes
    revision: int


class SameNames(msgspec.Struct, frozen=True, array_like=True, tag=0):
    """The names directly below `prefix` that follow the segment `after` must begin with the names of a listing."""

    prefix: bytes
    after: bytes
    names: bytes
    """The names of the listing, as `ranges.fingerprints` encodes them."""
    to_end: bool
    """Whether the listing reached the end of the folder, so that no other name may follow."""


class FewerNames(msgspec.Struct, frozen=True, array_like=True, tag=1):
    """There must be fewer than `limit` names directly below `prefix`."""

    prefix: bytes
    limit: int


RangePrecondition = SameNames | FewerNames


class Put(msgspec.Struct, frozen=True, array_like=True):
    """Store `value` (an envelope) under `key` (an encrypted name)."""

    key: bytes
    value: bytes


class RequestRecord(msgspec.Struct, frozen=True, array_like=True):
    """Makes a batch idempotent (Raft thesis, section 6.3). If `key` is already recorded, the batch changes nothing and
    its outcome is the `response` recorded the first time.
    """

    key: bytes
    response: bytes


class Change(msgspec.Struct, frozen=True, array_like=True):
    """The effect of a batch in another cluster at this revision. Its preconditions were checked there."""

    revision: int
    puts: tuple[Put, ...] = ()
    deletes: tuple[bytes, ...] = ()
    request: RequestRecord | None = None


class Replicated(msgspec.Struct, frozen=True, array_like=True):
    """Changes from another cluster, in order. Their records keep their original revisions.

    revision: the other cluster's latest revision; local revisions continue above it.
    restored_at: the revision of the other cluster's last snapshot restore, or 0 if it had none. No record reports a
        lower revision.
    """

    changes: tuple[Change, ...]
    revision: int
    restored_at: int = 0


class Batch(msgspec.Struct, frozen=True, array_like=True):
    """The puts, deletes and preconditions of one request, applied atomically.

    puts, deletes: each key appears at most once in both together.
    preconditions: checked against the state after all earlier batches.
    request: set for a write that has a request id.
    replicated: changes from another cluster, applied before the puts and deletes.
    ranges: preconditions on the names in folders.
    """

    puts: tuple[Put, ...] = ()
    deletes: tuple[bytes, ...] = ()
    preconditions: tuple[Precondition, ...] = ()
    request: RequestRecord | None = None
    replicated: Replicated | None = None
    ranges: tuple[RangePrecondition, ...] = ()

    @property
    def written(self) -> list[bytes]:
        """The keys that the batch writes."""
        own = [put.key for put in self.puts]
        own += self.deletes
        if self.replicated is None:
            return own
        changes = self.replicated.changes
        return [key for change in changes for key in (*(put.key for put in change.puts), *change.deletes)] + own


class TokenRevocation(Batch, frozen=True):
    """A batch that revokes a token, which a fenced primary still commits. It is encoded as an ordinary batch."""


class Record(msgspec.Struct, frozen=True, array_like=True):
    """A stored value and the log index of its last write."""

    value: bytes
    revision: int
