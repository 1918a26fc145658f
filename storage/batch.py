"""The unit of change: what one request does to the replicated state, as ciphertext (laws 1 and 3).

A Batch is made on the leader, travels through the log, and is applied on every replica in one atomic step. It carries
no clock, no key and nothing readable.
"""

from __future__ import annotations

import msgspec

REVISION_BITS = 42
"""Revisions stay below 2 to this power: that is more than a century at 1,000 log entries per second."""

MAX_BATCH_BYTES = 2 * 1024 * 1024
"""The largest encoded batch, in bytes. A secret is at most 1 MiB."""


class Precondition(msgspec.Struct, frozen=True, array_like=True):
    """`key` must be at exactly this revision when the batch is applied; 0 means the key must not exist."""

    key: bytes
    revision: int


class Put(msgspec.Struct, frozen=True, array_like=True):
    """Store `value` (an envelope) under `key` (an encrypted name)."""

    key: bytes
    value: bytes


class RequestRecord(msgspec.Struct, frozen=True, array_like=True):
    """Makes a batch take effect once (Raft thesis, section 6.3): when `key` is known already, the batch changes
    nothing and its outcome is the `response` recorded the first time."""

    key: bytes
    response: bytes


class Change(msgspec.Struct, frozen=True, array_like=True):
    """What a batch did in another cluster at this revision: it has no preconditions, for those held there."""

    revision: int
    puts: tuple[Put, ...] = ()
    deletes: tuple[bytes, ...] = ()
    request: RequestRecord | None = None


class Replicated(msgspec.Struct, frozen=True, array_like=True):
    """Changes of another cluster, in their order. Their records keep the revisions that they have there.

    revision: how far revisions have come there; those given here go on above.
    restored_at: the revision that all records there have at least, because its state was restored then; 0 for none.
    """

    changes: tuple[Change, ...]
    revision: int
    restored_at: int = 0


class Batch(msgspec.Struct, frozen=True, array_like=True):
    """Puts, deletes and preconditions of one request. Either all of it happens, or nothing.

    puts, deletes: each key at most once over both.
    preconditions: checked against the state that all earlier batches left.
    request: set for a write that carries a request id.
    replicated: what another cluster did; takes effect before the puts and deletes.
    """

    puts: tuple[Put, ...] = ()
    deletes: tuple[bytes, ...] = ()
    preconditions: tuple[Precondition, ...] = ()
    request: RequestRecord | None = None
    replicated: Replicated | None = None

    @property
    def written(self) -> list[bytes]:
        """The keys that it writes."""
        own = [put.key for put in self.puts]
        own += self.deletes
        if self.replicated is None:
            return own
        changes = self.replicated.changes
        return [key for change in changes for key in (*(put.key for put in change.puts), *change.deletes)] + own


class Record(msgspec.Struct, frozen=True, array_like=True):
    """A stored value and the log index of its last write."""

    value: bytes
    revision: int
