"""The location of a node's whole state, which can be copied while in use and replaced by another node's copy.

`rocksdb_home.py` implements it with RocksDB directories; an in-memory version in `tests/support/` lets the simulator
run the same consensus code.

A copy is transferred as one byte stream: its files concatenated in name order. `digest_of_names` starts the SHA-256
over the stream, so that it covers names, sizes and contents.
"""

import hashlib
import re
from collections.abc import Sequence
from typing import TYPE_CHECKING, Protocol

from holdfast.storage.store import Store

if TYPE_CHECKING:
    from hashlib import _Hash

FILE_NAME = re.compile(r"[A-Za-z0-9][A-Za-z0-9._-]{0,127}")
"""The allowed file names in a copy. They cannot contain a path, which prevents directory traversal."""

Files = tuple[tuple[str, int], ...]
"""File names and sizes in bytes, sorted by name."""


class StateCopy(Protocol):
    """A point-in-time copy of the state. All methods but `files` may block and run in another thread, serially."""

    @property
    def files(self) -> Files:
        """The copy's files."""
        ...

    def read(self, offset: int, size: int) -> bytes:
        """Read `size` bytes of the stream at `offset`, or fewer at the end. Raises StorageFailed."""
        ...

    def open(self) -> Store:
        """Open the copy as a store, which the caller must close. Raises Corruption.

        Opening changes the files, so the copy must not be sent afterwards.
        """
        ...

    def discard(self) -> None:
        """Remove the copy. Idempotent."""
        ...


class Reception(Protocol):
    """A copy of another node's state that is being received, stored next to the local state.

    All methods may block and run in another thread, one at a time. They raise StorageFailed on a disk error.
    """

    def write(self, data: bytes) -> None:
        """Append bytes of the stream. Raise NoSpace if the copy will not fit; the caller must then discard it."""
        ...

    def finish(self) -> bytes:
        """Sync the complete copy, and return the SHA-256 of its names, sizes and contents."""
        ...

    def open(self) -> Store:
        """Open the received store for verification. The caller must close it. Raises Corruption."""
        ...

    def discard(self) -> None:
        """Remove the received data. Idempotent."""
        ...


class StateHome(Protocol):
    """The current state's store, and the operations that copy and replace it.

    `prepare`, `copy` and `tidy` may run in another thread. Meanwhile, only the store's `get`, `scan`, `write` and
    `sync` may be called.
    """

    @property
    def store(self) -> Store:
        """The store in use; `install` replaces it."""
        ...

    def prepare(self) -> None:
        """Do preparatory work, so that `copy` is fast. Blocks; releases the GIL."""
        ...

    def copy(self, purpose: str = "copy") -> StateCopy:
        """Copy the state, replacing an earlier copy for the same purpose. Blocks; no write may run meanwhile."""
        ...

    def receive(self, files: Files) -> Reception:
        """Start receiving a copy, and remove the remains of an earlier one. One reception at a time."""
        ...

    def stage(self) -> Reception:
        """Return a new, empty staging store, replacing an earlier one.

        The caller opens, fills and closes it, and then installs or discards it. It does not survive a restart.
        """
        ...

    def install(self, reception: Reception) -> None:
        """Close the store and atomically replace it with a fully received copy. A crash leaves one of the two."""
        ...

    def tidy(self) -> None:
        """Remove the state that `install` replaced. Blocks."""
        ...

    def close(self) -> None:
        """Close the store."""
        ...


def checked_files(files: Sequence[tuple[str, int]]) -> Files:
    """Return the list as a tuple. Raise ValueError for names that are invalid, duplicated or unsorted."""
    names = [name for name, _ in files]
    if names != sorted(set(names)) or not all(FILE_NAME.fullmatch(name) for name in names):
        raise ValueError("the file names in a copy of the state must be plain names, unique and sorted")
    return tuple((name, size) for name, size in files)


def digest_of_names(files: Files) -> _Hash:
    """Return a SHA-256 hash object over a state copy's file names and sizes, to which their contents are then added."""
    state = hashlib.sha256(len(files).to_bytes(8, "big"))
    for name, size in files:
        encoded = name.encode()
        state.update(len(encoded).to_bytes(2, "big") + encoded + size.to_bytes(8, "big"))
    return state
