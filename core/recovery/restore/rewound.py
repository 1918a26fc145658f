"""Notes which records have their value from a restore, and not from anyone's request.

The real history is the last one that clients wrote. A note has three digests: of a record's path, of the value that a
restore left, and of the real value. It has no value, so dismissing a difference still discards its keys. Older releases
ignore these records:

local/restore/rewound/<n>      the notes, in parts
local/restore/merged/<digest>  the digests of paths that a repair has adopted since, whose notes no longer count
local/restore/adopted/<n>      those digests from before the last restore, in parts
"""

from __future__ import annotations

import enum
import hashlib
from collections.abc import Callable, Iterable

from holdfast.core.plugin.names import paced, scan
from holdfast.core.recovery.restore.records import PREFIX
from holdfast.storage.transaction import Transaction

REWOUND = "rewound"
MERGED = "merged"
ADOPTED = "adopted"

_DIGEST_BYTES = 8
_NOTE_BYTES = 3 * _DIGEST_BYTES
_PART_BYTES = 20_000 * _NOTE_BYTES

_ABSENT = bytes(_DIGEST_BYTES)
_CHANGED_IN_BOTH = b"\xff" * _DIGEST_BYTES
"""Stands for a restored value that is as real as the one that it replaced, so it equals no value."""


class Origin(enum.Enum):
    """What the real history says about a record in which the replaced state and the snapshot differ."""

    WRITTEN = enum.auto()
    """The replaced value is the real one."""
    REWRITTEN = enum.auto()
    """A restore rewound it, and it was written since."""
    LATER = enum.auto()
    """A restore rewound it, to a value that is still later than the snapshot's."""
    RETURNED = enum.auto()
    """The snapshot has the real value."""
    DELETED = enum.auto()
    """A restore rewound it, and the real history deleted it."""
    FORGOTTEN = enum.auto()
    """A restore rewound it, and at most an open difference has the real value."""


class RewoundRecords:
    """The notes of the replaced state, which `compare` turns into those of the restored one."""

    def __init__(self) -> None:
        self._notes: dict[bytes, bytes] = {}
        """The restored and the real digest, by the digest of the path."""
        self._adopted: set[bytes] = set()

    async def load(self, begin: Callable[[], Transaction]) -> None:
        """Read the notes of a state."""
        async for name in scan(begin(), f"{PREFIX}/{REWOUND}"):
            part = await begin().get(f"{PREFIX}/{REWOUND}/{name}") or b""
            async for note in paced(_split(part, _NOTE_BYTES)):
                self._notes[note[:_DIGEST_BYTES]] = note[_DIGEST_BYTES:]
        async for name in scan(begin(), f"{PREFIX}/{MERGED}"):
            for key in _split(await begin().get(f"{PREFIX}/{MERGED}/{name}") or b"", _DIGEST_BYTES):
                self._notes.pop(key, None)
                self._adopted.add(key)
        async for name in scan(begin(), f"{PREFIX}/{ADOPTED}"):
            self._adopted.update(_split(await begin().get(f"{PREFIX}/{ADOPTED}/{name}") or b"", _DIGEST_BYTES))

    def was_adopted(self, path: str) -> bool:
        """Return whether a repair has written a record there."""
        return _digest_path(path) in self._adopted

    def was_restored(self, path: str) -> bool:
        """Return whether a restore left a record there that the real history has changed or deleted."""
        return self._notes.get(_digest_path(path), _ABSENT)[:_DIGEST_BYTES] != _ABSENT

    def compare(self, path: str, replaced: bytes | None, restored: bytes | None, *, has_diverged: bool) -> Origin:
        """Note that a restore changes a record. has_diverged: whether the snapshot is not in the state's past."""
        key = _digest_path(path)
        note = self._notes.pop(key, None)
        real = digest_value(replaced)
        left = digest_value(restored)
        if note is None:
            origin = Origin.WRITTEN
        elif note[:_DIGEST_BYTES] != real:
            origin = Origin.REWRITTEN
            if has_diverged and note[:_DIGEST_BYTES] != left:
                left = _CHANGED_IN_BOTH
        else:
            real = note[_DIGEST_BYTES:]
            origin = _classify_rewound(real, left) if has_diverged else Origin.LATER
        if left != real:
            self._notes[key] = left + real
        return origin

    def encode(self) -> dict[str, bytes]:
        """Return what is stored, by path."""
        folders = {REWOUND: b"".join(map(b"".join, self._notes.items())), ADOPTED: b"".join(sorted(self._adopted))}
        return {
            f"{PREFIX}/{folder}/{number}": part
            for folder, content in folders.items()
            for number, part in enumerate(_split(content, _PART_BYTES))
        }


def note_merged(txn: Transaction, paths: Iterable[str]) -> None:
    """Make the records at these storage paths part of the real history, so that their later deletion counts."""
    if keys := b"".join(map(_digest_path, paths)):
        txn.put(f"{PREFIX}/{MERGED}/{hashlib.sha256(keys).hexdigest()[:32]}", keys)


def digest_value(record: bytes | None) -> bytes:
    """Return the digest of a record, or of its absence."""
    return _ABSENT if record is None else hashlib.sha256(record).digest()[:_DIGEST_BYTES]


def _digest_path(path: str) -> bytes:
    return digest_value(path.encode(errors="surrogatepass"))


def _classify_rewound(real: bytes, restored: bytes) -> Origin:
    if real == restored:
        return Origin.RETURNED
    return Origin.DELETED if real == _ABSENT else Origin.FORGOTTEN


def _split(data: bytes, size: int) -> Iterable[bytes]:
    return (data[start : start + size] for start in range(0, len(data), size))
