"""The tar archive in which Vault and Consul save a Raft snapshot. Its `state.bin` holds the records."""

import hashlib
import io
import json
import tarfile
from collections.abc import Callable, Iterable, Iterator
from typing import IO

from holdfast.client.migration.snapshot import consul
from holdfast.client.migration.snapshot.errors import MalformedRecord, SnapshotError
from holdfast.client.migration.snapshot.protobuf import Message, read_varint
from holdfast.client.migration.snapshot.streams import (
    CHUNK_BYTES,
    RETAKE,
    Entry,
    Limits,
    join_chunks,
    limit_error,
    read_chunks,
)

_META, _STATE, _SUMS, _SEALED_SUMS = "meta.json", "state.bin", "SHA256SUMS", "SHA256SUMS.sealed"
_SMALL_MEMBER_BYTES_MAX = 1 << 20


class RaftFile:
    """Reads one archive. The attributes are valid once `read` has finished.

    index: the index of the last Raft entry that the snapshot includes.
    digest: the SHA-256 of `state.bin` in hexadecimal.
    created: when the archive was written, in Unix seconds. No checksum covers it.
    sealed_sums: the checksums as Vault's seal encrypted them. Only they prove that the file is unaltered.
    """

    def __init__(self, limits: Limits, progress: Callable[[int, int], None], selection: consul.Selection) -> None:
        self.is_consul = False
        self.index = 0
        self.digest = ""
        self.created = 0
        self.sealed_sums = b""
        self._limits = limits
        self._progress = progress
        self._selection = selection
        self._digests: dict[str, str] = {}

    def matches(self, sums: bytes) -> bool:
        """Return whether a checksum file lists exactly the digests of the metadata and the state, in any order."""
        expected = [[self._digests[name].encode(), name.encode()] for name in (_META, _STATE)]
        return sorted(line.split() for line in sums.splitlines()) == sorted(expected)

    def read(self, stream: IO[bytes]) -> Iterator[Entry]:
        """Yield the entries of a decompressed archive, and then verify it. Raises SnapshotError and MalformedRecord."""
        members: dict[str, bytes] = {}
        while any(block := _read_exactly(stream, tarfile.BLOCKSIZE)):
            name, size, self.created = _parse_header(block)
            if name in members:
                raise SnapshotError(f"the snapshot is corrupt: it contains {name} twice. {RETAKE}")
            limit = self._limits.state_bytes if name == _STATE else _SMALL_MEMBER_BYTES_MAX
            if size > limit:
                raise limit_error(f"{name} expands to {size:,} bytes", limit)
            if name == _STATE:
                yield from self._read_state(join_chunks(self._read_chunks(stream, name, size)))
                members[name] = b""
            else:
                members[name] = b"".join(self._read_chunks(stream, name, size))
            _read_exactly(stream, -size % tarfile.BLOCKSIZE)
        padding = stream.read(CHUNK_BYTES)  # reaching the end of the stream verifies gzip's checksum
        if any(padding) or len(padding) == CHUNK_BYTES:
            raise SnapshotError(f"the snapshot is corrupt: data follows the end of the archive. {RETAKE}")
        required = (_META, _STATE, _SUMS) if self.is_consul else (_META, _STATE, _SUMS, _SEALED_SUMS)
        if missing := [name for name in required if name not in members]:
            raise SnapshotError(f"the snapshot is incomplete: it has no {' and no '.join(missing)}. {RETAKE}")
        if not self.matches(members[_SUMS]):
            raise SnapshotError(f"the snapshot is corrupt or was altered: its checksums do not match. {RETAKE}")
        self.index = _parse_meta(members[_META])
        self.digest = self._digests[_STATE]
        self.sealed_sums = members.get(_SEALED_SUMS, b"")

    def _read_state(self, state: io.BufferedReader) -> Iterator[Entry]:
        self.is_consul = state.peek().startswith(consul.STATE_PREFIX)
        if self.is_consul:
            yield from self._selection.select(consul.read_state(state, self._limits))
            return
        for record in _split_records(read_chunks(state), self._limits.record_bytes):
            entry = Message(record)
            yield entry.string(1), entry.blob(2)

    def _read_chunks(self, stream: IO[bytes], name: str, size: int) -> Iterator[bytes]:
        digest = hashlib.sha256()
        for offset in range(0, size, CHUNK_BYTES):
            chunk = _read_exactly(stream, min(CHUNK_BYTES, size - offset))
            digest.update(chunk)
            yield chunk
            if name == _STATE:
                self._progress(offset + len(chunk), size)
        self._digests[name] = digest.hexdigest()


def _split_records(chunks: Iterable[bytes], bytes_max: int) -> Iterator[bytes]:
    """Yield the messages of a stream in which each message follows its length."""
    buffer = b""
    for chunk in chunks:
        buffer += chunk
        offset = 0
        while len(buffer) - offset >= 10 or min(buffer[offset:], default=0x80) < 0x80:  # the length is complete
            size, start = read_varint(buffer, offset)
            if size > bytes_max:
                raise limit_error(f"a record has {size:,} bytes", bytes_max)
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
        raise SnapshotError(f"the file is not a Vault snapshot, or is corrupt: invalid tar header. {RETAKE}") from None
    if header.type == tarfile.XHDTYPE and header.name.endswith(_STATE):  # Go's header for a member of 8 GiB or more
        raise limit_error(f"{_STATE} expands to 8 GiB or more", Limits.state_bytes)
    if header.name not in (_META, _STATE, _SUMS, _SEALED_SUMS) or not header.isreg() or header.size < 0:
        raise SnapshotError(f"the file is not a Vault snapshot: the archive contains other files. {RETAKE}")
    return header.name, header.size, max(0, int(header.mtime))


def _parse_meta(data: bytes) -> int:
    """Check the snapshot's format version, and return its Raft index."""
    try:
        meta = json.loads(data)
        version, index = int(meta["Version"]), int(meta["Index"])
    except ValueError, LookupError, TypeError, OverflowError, RecursionError:
        raise SnapshotError(f"the file is not a Vault snapshot: {_META} is invalid. {RETAKE}") from None
    if version != 1:
        raise SnapshotError(f"the snapshot has format version {version}; this Holdfast release reads only version 1.")
    return index


def _read_exactly(stream: IO[bytes], size: int) -> bytes:
    data = stream.read(size)
    if len(data) < size:
        raise SnapshotError(f"the snapshot is truncated. {RETAKE}")
    return data
