"""What the readers of all snapshot formats share: limits, and reads whose failures are SnapshotErrors."""

import gzip
import io
import zlib
from collections.abc import Callable, Iterable, Iterator
from dataclasses import dataclass
from typing import IO, Any

from holdfast.client.migration.snapshot.errors import SnapshotError

CHUNK_BYTES = 1 << 20
RETAKE = "Copy the file again, or take a new snapshot."

Entry = tuple[str, bytes]
"""The name and the stored bytes of a record."""


@dataclass(frozen=True)
class Limits:
    """Bounds on the disk space (`state_bytes`) and the memory (the others) that a snapshot can consume."""

    state_bytes: int = (8 << 30) - 1
    record_bytes: int = 32 << 20
    records: int = 5_000_000
    name_bytes: int = 1 << 30


class _ChunkReader(io.RawIOBase):
    def __init__(self, chunks: Iterable[bytes]) -> None:
        self._chunks = filter(None, chunks)
        self._rest = memoryview(b"")

    def readable(self) -> bool:
        return True

    def readinto(self, buffer: Any) -> int:
        rest = self._rest or memoryview(next(self._chunks, b""))
        size = min(len(buffer), len(rest))
        buffer[:size] = rest[:size]
        self._rest = rest[size:]
        return size


def join_chunks(chunks: Iterable[bytes]) -> io.BufferedReader:
    """Return a stream of the chunks. Its first `peek` returns the start of the first chunk."""
    return io.BufferedReader(_ChunkReader(chunks))


def read_chunks(file: IO[bytes] | io.BufferedIOBase) -> Iterator[bytes]:
    """Yield the rest of a file. Raises SnapshotError."""
    while chunk := _read(file.read, CHUNK_BYTES):
        yield chunk


def _read(read: Callable[[int], bytes], size: int) -> bytes:
    """Read from a file, which may be compressed. Raises SnapshotError."""
    try:
        return read(size)
    except EOFError:
        raise SnapshotError(f"the snapshot is truncated. {RETAKE}") from None
    except gzip.BadGzipFile, zlib.error:
        raise SnapshotError(f"the file is not a Vault snapshot, or is corrupt: invalid gzip data. {RETAKE}") from None
    except OSError as error:
        raise SnapshotError(f"cannot read the snapshot: {error.strerror}.") from None


def limit_error(finding: str, limit: int) -> SnapshotError:
    """Return the error for a snapshot that exceeds one of the `Limits`."""
    return SnapshotError(f"the snapshot is corrupt or too large to import: {finding}, and the limit is {limit:,}.")
