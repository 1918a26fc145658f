"""The interface of a node's key-value store.

`rocksdb.py` implements it. The in-memory version in `tests/support/` passes the same stateful test, and can lose
unsynced writes to simulate a power loss.
"""

from collections.abc import Iterator, Sequence
from typing import Protocol

# The limits of every Store, checked in one place so that both implementations reject the same input.

STORE_KEY_BYTES_MAX = 4096
"""The maximum key length, in bytes. Keys must not be empty."""

STORE_VALUE_BYTES_MAX = 4 * 1024 * 1024
"""The largest value of a store, in bytes."""


def check_write(puts: Sequence[tuple[bytes, bytes]], deletes: Sequence[bytes]) -> None:
    """Raise ValueError for a key or value outside the limits. Requests are validated earlier, so this means a bug."""
    for key, value in puts:
        check_key(key)
        if len(value) > STORE_VALUE_BYTES_MAX:
            raise ValueError(
                f"the store cannot hold a value of {len(value)} bytes; at most {STORE_VALUE_BYTES_MAX} allowed"
            )
    for key in deletes:
        check_key(key)


def check_key(key: bytes) -> None:
    """Raise ValueError for a key out of limits."""
    if not 0 < len(key) <= STORE_KEY_BYTES_MAX:
        raise ValueError(f"the store cannot hold a key of {len(key)} bytes; 1 to {STORE_KEY_BYTES_MAX} allowed")


class Store(Protocol):
    """An ordered map of bytes to bytes, with atomic batches and explicit syncs.

    Keys are at most 4,096 bytes, and values at most 4 MiB. Every method raises `Corruption` if stored bytes fail their
    checksum and `StorageFailed` on a disk error; both are fatal. Methods other than `sync` are called from one thread.
    """

    def get(self, key: bytes) -> bytes | None:
        """Return the value, or None if the key does not exist."""
        ...

    def get_all(self, keys: Sequence[bytes]) -> list[bytes | None]:
        """Return the values of several keys. Cheaper than one `get` for each."""
        ...

    def scan(self, start: bytes, end: bytes | None = None) -> Iterator[tuple[bytes, bytes]]:
        """Iterate over a point-in-time view of the entries with start <= key < end (None: unbounded), in key order.

        The scan is lazy. It ends only at the end of the range, and raises if corruption cuts it short. Close or exhaust
        the iterator to release its resources.
        """
        ...

    def keys(self, start: bytes, end: bytes | None, limit: int) -> list[bytes]:
        """Return the first `limit` keys of a range. Cheaper than a scan."""
        ...

    def seek(self, start: bytes, end: bytes | None = None) -> tuple[bytes, bytes] | None:
        """Return the first entry with start <= key < end, or None."""
        ...

    def write(self, puts: Sequence[tuple[bytes, bytes]], deletes: Sequence[bytes] = ()) -> None:
        """Apply puts, then deletes, atomically. They are visible immediately, and durable after the next `sync`."""
        ...

    def delete_range(self, start: bytes, end: bytes) -> None:
        """Delete all keys with start <= key < end. Ordered and durable like `write`."""
        ...

    def sync(self) -> None:
        """Make everything written before the call durable. Blocks; releases the GIL; may run in another thread."""
        ...

    def checkpoint(self, path: str) -> None:
        """Create a consistent copy of the store in a new directory `path` on the same file system."""
        ...

    def close(self) -> None:
        """Release the store. Unsynced writes survive a clean close."""
        ...
