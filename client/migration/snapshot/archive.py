"""Reads the snapshot file: a gzip-compressed tar archive whose `state.bin` holds the encrypted records.

The file is read once, as a stream. Record values are spooled, still encrypted, to a temporary file without a name.
Record names include the paths of secrets, so they stay in memory.
"""

from __future__ import annotations

import gzip
import hashlib
import json
import os
import tarfile
import tempfile
import zlib
from array import array
from bisect import bisect_left
from collections.abc import Callable, Iterable, Iterator
from dataclasses import dataclass
from typing import IO, Self

from holdfast.client.migration.snapshot.errors import MalformedRecord, SnapshotError
from holdfast.client.migration.snapshot.protobuf import Message, read_varint

_META, _STATE, _SUMS, _SEALED_SUMS = "meta.json", "state.bin", "SHA256SUMS", "SHA256SUMS.sealed"
_SMALL_MEMBER_BYTES_MAX = 1 << 20
_CHUNK_BYTES = 1 << 20
_RETAKE = "Copy the file again, or take a new snapshot with `vault operator raft snapshot save`."


@dataclass(frozen=True)
class Limits:
    """Bounds on the disk space (`state_bytes`) and the memory (the others) that a snapshot can consume."""

    state_bytes: int = (8 << 30) - 1
    record_bytes: int = 32 << 20
    records: int = 5_000_000
    name_bytes: int = 1 << 30


class Archive:
    """The encrypted records of a snapshot whose checksums match. Close it to release the temporary file.

    names: the record names, sorted.
    digest: the SHA-256 of `state.bin` in hexadecimal, which identifies the snapshot.
    raft_index: the index of the last Raft entry that the snapshot includes.
    created: when Vault wrote the archive, in Unix seconds, or 0. No checksum covers it.
    sealed_sums: the checksums as the source's seal encrypted them. Only they prove that the file is unaltered.
    """

    def __init__(self, file: IO[bytes], limits: Limits, progress: Callable[[int, int], None]) -> None:
        """Read a whole snapshot, or raise SnapshotError. `progress` receives the state bytes read and their total."""
        self.names: list[str] = []
        self.created = 0
        self._offsets = array("Q", [0])
        self._limits = limits
        self._progress = progress
        self._digests: dict[str, str] = {}
        try:
            self._spool = tempfile.TemporaryFile()  # noqa: SIM115 - closed by `close`
        except OSError as error:
            raise _spool_error(error) from None
        try:
            members = self._read_members(gzip.GzipFile(fileobj=file, mode="rb"))
            if not self.matches(members[_SUMS]):
                raise SnapshotError(f"the snapshot is corrupt or was altered: its checksums do not match. {_RETAKE}")
            self.raft_index = _parse_meta(members[_META])
        except BaseException:
            self.close()
            raise
        self.digest = self._digests[_STATE]
        self.sealed_sums = members[_SEALED_SUMS]

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_exception: object) -> None:
        self.close()

    def close(self) -> None:
        """Release the temporary file."""
        self._spool.raw.close()  # closing the buffer would retry a failed write

    def matches(self, sums: bytes) -> bool:
        """Return whether a checksum file lists exactly the digests of the metadata and the state, in any order."""
        expected = [[self._digests[name].encode(), name.encode()] for name in (_META, _STATE)]
        return sorted(line.split() for line in sums.splitlines()) == sorted(expected)

    def find(self, name: str) -> int | None:
        """Return the position of a record in `names`, or None."""
        position = bisect_left(self.names, name)
        return position if position < len(self.names) and self.names[position] == name else None

    def find_prefix(self, prefix: str) -> range:
        """Return the positions of the records whose names begin with `prefix`."""
        start = bisect_left(self.names, prefix)
        return range(start, bisect_left(self.names, True, start, key=lambda name: not name.startswith(prefix)))

    def size(self, position: int) -> int:
        """Return the number of stored bytes of a record."""
        return self._offsets[position + 1] - self._offsets[position]

    def value(self, position: int) -> bytes:
        """Return the stored bytes of a record."""
        return os.pread(self._spool.fileno(), self.size(position), self._offsets[position])

    def _read_members(self, stream: gzip.GzipFile) -> dict[str, bytes]:
        members: dict[str, bytes] = {}
        if not _read(stream.peek, 1):
            raise SnapshotError(f"the snapshot is empty. {_RETAKE}")
        while any(block := _read_exactly(stream, tarfile.BLOCKSIZE)):
            name, size, self.created = _parse_header(block)
            if name in members:
                raise SnapshotError(f"the snapshot is corrupt: it contains {name} twice. {_RETAKE}")
            limit = self._limits.state_bytes if name == _STATE else _SMALL_MEMBER_BYTES_MAX
            if size > limit:
                raise _limit_error(f"{name} expands to {size:,} bytes", limit)
            if name == _STATE:
                self._store(_split_records(self._read_chunks(stream, name, size), self._limits.record_bytes))
                members[name] = b""
            else:
                members[name] = b"".join(self._read_chunks(stream, name, size))
            _read_exactly(stream, -size % tarfile.BLOCKSIZE)
        padding = _read(stream.read, _CHUNK_BYTES)  # reaching the end of the stream verifies gzip's checksum
        if any(padding) or len(padding) == _CHUNK_BYTES:
            raise SnapshotError(f"the snapshot is corrupt: data follows the end of the archive. {_RETAKE}")
        if missing := [name for name in (_META, _STATE, _SUMS, _SEALED_SUMS) if name not in members]:
            raise SnapshotError(f"the snapshot is incomplete: it has no {' and no '.join(missing)}. {_RETAKE}")
        return members

    def _read_chunks(self, stream: gzip.GzipFile, name: str, size: int) -> Iterator[bytes]:
        digest = hashlib.sha256()
        for offset in range(0, size, _CHUNK_BYTES):
            chunk = _read_exactly(stream, min(_CHUNK_BYTES, size - offset))
            digest.update(chunk)
            yield chunk
            if name == _STATE:
                self._progress(offset + len(chunk), size)
        self._digests[name] = digest.hexdigest()

    def _store(self, records: Iterable[bytes]) -> None:
        name_bytes = 0
        try:
            for record in records:
                entry = Message(record)
                name, value = entry.string(1), entry.blob(2)
                if self.names and name <= self.names[-1]:  # Vault's database is sorted by name
                    raise MalformedRecord("the records are not in ascending order")
                name_bytes += len(record) - len(value)
                if len(self.names) == self._limits.records:
                    raise _limit_error("it has too many records", self._limits.records)
                if name_bytes > self._limits.name_bytes:
                    raise _limit_error("its record names have too many bytes in total", self._limits.name_bytes)
                self.names.append(name)
                self._offsets.append(self._offsets[-1] + len(value))
                self._spool.write(value)
            self._spool.flush()
        except MalformedRecord as error:
            raise SnapshotError(f"the snapshot is corrupt or was altered: {error}. {_RETAKE}") from None
        except OSError as error:
            raise _spool_error(error) from None


def _split_records(chunks: Iterable[bytes], bytes_max: int) -> Iterator[bytes]:
    """Yield the messages of a stream in which each message follows its length."""
    buffer = b""
    for chunk in chunks:
        buffer += chunk
        offset = 0
        while len(buffer) - offset >= 10 or min(buffer[offset:], default=0x80) < 0x80:  # the length is complete
            size, start = read_varint(buffer, offset)
            if size > bytes_max:
                raise _limit_error(f"a record has {size:,} bytes", bytes_max)
            if start + size > len(buffer):
                break
            offset = start + size
            yield buffer[start:offset]
        buffer = buffer[offset:]
    if buffer:
        raise MalformedRecord("the last record is truncated")


def _parse_header(block: bytes) -> tuple[str, int, int]:
    """Return a tar member's name, size and time. `tarfile.open` would read extended headers of any size into memory."""
    try:
        header = tarfile.TarInfo.frombuf(block, "utf-8", "replace")
    except tarfile.HeaderError:
        raise SnapshotError(f"the file is not a Vault snapshot, or is corrupt: invalid tar header. {_RETAKE}") from None
    if header.type == tarfile.XHDTYPE and header.name.endswith(_STATE):  # Go's header for a member of 8 GiB or more
        raise _limit_error(f"{_STATE} expands to 8 GiB or more", Limits.state_bytes)
    if header.name not in (_META, _STATE, _SUMS, _SEALED_SUMS) or not header.isreg() or header.size < 0:
        raise SnapshotError(f"the file is not a Vault snapshot: the archive contains other files. {_RETAKE}")
    return header.name, header.size, max(0, int(header.mtime))


def _parse_meta(data: bytes) -> int:
    """Check the snapshot's format version, and return its Raft index."""
    try:
        meta = json.loads(data)
        version, index = int(meta["Version"]), int(meta["Index"])
    except (ValueError, LookupError, TypeError, OverflowError, RecursionError):
        raise SnapshotError(f"the file is not a Vault snapshot: {_META} is invalid. {_RETAKE}") from None
    if version != 1:
        raise SnapshotError(f"the snapshot has format version {version}; this Holdfast release reads only version 1.")
    return index


def _read(read: Callable[[int], bytes], size: int) -> bytes:
    try:
        return read(size)
    except EOFError:
        raise SnapshotError(f"the snapshot is truncated. {_RETAKE}") from None
    except (gzip.BadGzipFile, zlib.error):
        raise SnapshotError(f"the file is not a Vault snapshot, or is corrupt: invalid gzip data. {_RETAKE}") from None
    except OSError as error:
        raise SnapshotError(f"cannot read the snapshot: {error.strerror}.") from None


def _read_exactly(stream: gzip.GzipFile, size: int) -> bytes:
    data = _read(stream.read, size)
    if len(data) < size:
        raise SnapshotError(f"the snapshot is truncated. {_RETAKE}")
    return data


def _limit_error(finding: str, limit: int) -> SnapshotError:
    return SnapshotError(f"the snapshot is corrupt or too large to import: {finding}, and the limit is {limit:,}.")


def _spool_error(error: OSError) -> SnapshotError:
    return SnapshotError(
        f"cannot write the encrypted records to a temporary file: {error.strerror}. Set TMPDIR to a directory with"
        " space for the uncompressed snapshot."
    )
