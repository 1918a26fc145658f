"""Keyrings that another cluster's keyring has replaced, stored until no record needs their keys.

A secondary uses its primary's keyring, but the primary cannot know which keys the secondary's own records need. So a
replaced keyring is never discarded: it is stored as it was, still wrapped. That takes no key, so sealed nodes do it
too. `retirement.py` deletes the retained keyrings once it has proved them unnecessary.

    keyring/old          the marker; rewritten whenever a keyring is retained or replaced
    keyring/old/<hash>   one retained keyring, in the format of `keyring`; a root key rotation wraps it again
"""

import hashlib
from collections.abc import Iterable, Iterator

import msgspec

from holdfast.cluster.raft.consensus import Consensus
from holdfast.cluster.raft.state_machine import StateMachine
from holdfast.cluster.seal.records import KEYRING_KEY
from holdfast.storage.batch import Change, Put, Record
from holdfast.storage.keyring import split_link
from holdfast.storage.keys import CLEAR_SEGMENT_BYTES_MAX, cluster_key, frame, successor

MARKER_KEY = cluster_key("keyring/old")
"""The key of a record that exists while replaced keyrings are retained. Its revision changes with every addition."""

MARKER = Put(MARKER_KEY, b"\x01")

PAGE_BYTES = 256 * 1024
"""The maximum size of the keyrings in one batch or message, not counting the last keyring."""

_SCANNED_AT_ONCE = 64
_REVISION_BYTES = 8


class RetainedKeyrings(msgspec.Struct, frozen=True):
    """The keyrings that a primary's keyring replaced, retained because local records may still need their keys.

    Holds the wrapped keyrings by their storage keys, and the marker record that changes whenever a keyring is added.
    """

    marker: Record | None = None
    wrapped: dict[bytes, bytes] = {}


def is_retained_keyring(key: bytes) -> bool:
    """Return whether a storage key holds a replaced keyring that is retained because records may still need it."""
    return key.startswith(MARKER_KEY) and key != MARKER_KEY


def retention_put(wrapped: bytes) -> Put:
    """Return the write that retains a keyring. Its batch must also write `MARKER`."""
    return Put(MARKER_KEY + frame(hashlib.blake2b(wrapped, digest_size=CLEAR_SEGMENT_BYTES_MAX).digest()), wrapped)


def retention_puts(state: StateMachine, changes: Iterable[Change]) -> Iterator[tuple[Put, ...]]:
    """Yield batches of writes that save a copy of every keyring which `changes` from the primary would replace.

    Each batch also rewrites the marker record, which signals that the saved keyrings changed.
    """
    incoming = [put.value for change in changes for put in change.puts if put.key == KEYRING_KEY]
    if not incoming or (current := state.get(KEYRING_KEY)) is None:
        return
    puts: list[Put] = []
    size = 0
    for wrapped in dict.fromkeys((current.value, *incoming[:-1])):
        puts.append(retention_put(wrapped))
        size += len(wrapped)
        if size >= PAGE_BYTES:
            yield (MARKER, *puts)
            puts, size = [], 0
    if puts:
        yield (MARKER, *puts)


def read_page(state: StateMachine, after: bytes) -> tuple[tuple[bytes, ...], bytes | None]:
    """Return a page of the replaced keyrings that this cluster still stores, for a secondary, and the next cursor.

    The part that only this cluster's root key decrypts (the link) is removed. `after` is a cursor, or empty for the
    first page; there is no next cursor after the last page.
    """
    page: list[bytes] = []
    size = 0
    for key, stored in state.stored_after(max(after, MARKER_KEY), successor(MARKER_KEY)):
        page.append(split_link(stored[_REVISION_BYTES:])[1])
        size += len(stored)
        if size >= PAGE_BYTES:
            return tuple(page), key
    return tuple(page), None


async def load(consensus: Consensus, cached: RetainedKeyrings) -> RetainedKeyrings:
    """Return the replaced keyrings that the local state still stores, or `cached` itself if they have not changed."""
    while (marker := await consensus.get(MARKER_KEY)) != cached.marker:
        wrapped: dict[bytes, bytes] = {}
        cursor = MARKER_KEY
        while cursor.startswith(MARKER_KEY) and (page := await consensus.scan(cursor, _SCANNED_AT_ONCE)):
            wrapped.update((key, record.value) for key, record in page if is_retained_keyring(key))
            cursor = page[-1][0]
        cached = RetainedKeyrings(marker, wrapped)
    return cached
