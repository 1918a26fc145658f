"""Notes which records have their value from a restore, and not from anyone's request.

The real history is the last one that clients wrote. A note has three digests: of a record's path, of the value that a
restore left, and of the real value. It has no value, so dismissing a difference still discards its keys.

local/restore/rewound/<n>  the notes, in parts

The note of a path that a repair has written since no longer counts (`recovery/markers.py`).
"""

import enum
import hashlib
from collections.abc import Callable, Iterable

from holdfast.core.plugin.names import paced, scan
from holdfast.core.recovery.markers import ADOPTED, MERGED, PATH_DIGEST_BYTES, digest_path, load_repaired
from holdfast.core.recovery.restore.records import PREFIX
from holdfast.storage.transaction import Transaction

REWOUND = "rewound"

_DIGEST_BYTES = PATH_DIGEST_BYTES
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
        merged = await load_repaired(begin, MERGED)
        for key in merged:
            self._notes.pop(key, None)
        self._adopted |= merged | await load_repaired(begin, ADOPTED)

    def was_adopted(self, path: str) -> bool:
        """Return whether a repair has written a record there."""
        return digest_path(path) in self._adopted

    def was_restored(self, path: str) -> bool:
        """Return whether a restore left a record there that the real history has changed or deleted."""
        return self._notes.get(digest_path(path), _ABSENT)[:_DIGEST_BYTES] != _ABSENT

    def compare(self, path: str, replaced: bytes | None, restored: bytes | None, *, has_diverged: bool) -> Origin:
        """Note that a restore changes a record. has_diverged: whether the snapshot is not in the state's past."""
        key = digest_path(path)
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


def digest_value(record: bytes | None) -> bytes:
    """Return the digest of a record, or of its absence."""
    return _ABSENT if record is None else hashlib.sha256(record).digest()[:_DIGEST_BYTES]


def _classify_rewound(real: bytes, restored: bytes) -> Origin:
    if real == restored:
        return Origin.RETURNED
    return Origin.DELETED if real == _ABSENT else Origin.FORGOTTEN


def _split(data: bytes, size: int) -> Iterable[bytes]:
    return (data[start : start + size] for start in range(0, len(data), size))
