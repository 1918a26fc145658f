"""Decrypts the unreplicated data that this cluster saved when another was promoted, and indexes it by storage path."""

import asyncio
from collections.abc import AsyncIterator, Callable, Iterable
from contextlib import asynccontextmanager, suppress
from dataclasses import dataclass, field
from datetime import UTC, datetime

from holdfast.cluster.replication.epochs import ALL_SHARED, Fork
from holdfast.cluster.replication.unsent import UnsentPart
from holdfast.proto.errors import Corruption
from holdfast.storage.barrier import Barrier
from holdfast.storage.keyring import Keyring
from holdfast.storage.keys import KeyClass, segment_at

_REVISION_BYTES = 8
_UNKNOWN_FORK = Fork(successor="", after=0)


@dataclass(frozen=True)
class Entry:
    """A write that never reached the promoted cluster, or such a deletion if `ciphertext` is None."""

    key: bytes
    revision: int
    ciphertext: bytes | None
    barrier: Barrier = field(repr=False)

    @property
    def value(self) -> bytes | None:
        """The decrypted value of the unreplicated write."""
        return None if self.ciphertext is None else self.barrier.decrypt(self.key, self.ciphertext)


@dataclass
class Retained:
    """All unreplicated records that this cluster retained at one promotion of another. entries: by storage path."""

    epoch: str
    fork: Fork
    digest: bytes = b""
    """Tells it from other data that was retained at the same fork."""
    at_ms: int = 0
    """When it was retained."""
    entries: dict[str, Entry] = field(default_factory=dict, repr=False)
    created: set[bytes] = field(default_factory=set, repr=False)
    """The keys of the records that are known not to have existed at the fork."""

    def value(self, path: str) -> bytes | None:
        """Return the plaintext of the unreplicated write at a storage path; None for a deletion, or if
        there is none.
        """
        entry = self.entries.get(path)
        return None if entry is None else entry.value

    def is_deleted(self, path: str) -> bool:
        """Return whether this cluster deleted the record at a storage path."""
        return path in self.entries and self.entries[path].ciphertext is None

    @property
    def synced(self) -> datetime | None:
        """A time before all unsent changes, if one is known. What a filter excluded may have any age."""
        fork = self.fork
        is_known = 0 < fork.synced_ms < fork.at_ms and not fork.gaps
        return datetime.fromtimestamp(fork.synced_ms / 1000, UTC) if is_known else None

    def position_of(self, path: str) -> tuple[int, str]:
        """Return a sort key for the order in which records were written."""
        entry = self.entries.get(path)
        return 0 if entry is None else entry.revision, path

    def is_new(self, path: str) -> bool:
        """Return whether the promoted cluster is known never to have received the record at a storage path."""
        entry = self.entries.get(path)
        if entry is None:
            return False
        # ALL_SHARED stands for gaps that are unknown.
        return entry.key in self.created or any(
            entry.key.startswith(gap) for gap in self.fork.gaps if gap not in ALL_SHARED
        )

    def since_promotion(self, moment: datetime | None) -> bool:
        """Whether a time is after the promotion. True for every time if the time of the promotion is unknown."""
        return moment is not None and moment >= datetime.fromtimestamp(self.fork.at_ms / 1000, UTC)

    def never_replicated(self, created: datetime) -> bool:
        """Return whether an object with this creation time was created too late to reach the promoted cluster.

        If so, its absence from that cluster does not mean that it was deleted there.
        """
        return bool(self.fork.synced_ms) and created >= datetime.fromtimestamp(self.fork.synced_ms / 1000, UTC)


@asynccontextmanager
async def open_retained(
    parts: Iterable[UnsentPart], open_keyring: Callable[[bytes], Keyring]
) -> AsyncIterator[list[Retained]]:
    """Provide the unreplicated data of each promotion, oldest first. Values are readable until the context exits."""
    barriers: dict[bytes, Barrier] = {}
    by_fork: dict[tuple[str, Fork, bytes], Retained] = {}
    try:
        for part in parts:
            if part.keyring not in barriers:
                barriers[part.keyring] = Barrier(open_keyring(part.keyring), bytes)
            barrier, fork = barriers[part.keyring], part.fork or _UNKNOWN_FORK
            retained = by_fork.setdefault(
                (part.epoch, fork, part.digest), Retained(part.epoch, fork, part.digest, part.at_ms)
            )
            retained.created.update(part.created)
            entries = retained.entries
            for key, stored in part.records:
                revision = int.from_bytes(stored[:_REVISION_BYTES], "big")
                entries[_path(barrier, key)] = Entry(key, revision, stored[_REVISION_BYTES:], barrier)
            for deletion in part.deletions:
                with suppress(Corruption):  # journaled before this cluster took over another primary's keys
                    entries[_path(barrier, deletion.key)] = Entry(deletion.key, deletion.revision, None, barrier)
            await asyncio.sleep(0)
        yield list(by_fork.values())
    finally:
        for barrier in barriers.values():
            barrier.close()


def _path(barrier: Barrier, key: bytes) -> str:
    """The storage path of a physical key."""
    names, offset = [KeyClass(key[:1]).name.lower()], 1
    while offset < len(key):
        segment = segment_at(key, offset)
        names += barrier.open_segments(key[:offset], [segment])
        offset += len(segment)
    return "/".join(names)
