"""The snapshot file format, which holds a cluster's whole replicated state.

This module needs only the standard library, so that the client can verify a file just as a node does.

    file     = head blocks end
    head     = magic (8 bytes) format (2) length (4) metadata (`length` bytes of JSON) SHA-256 of all that (32)
    block    = length (4, not 0) records
    record   = key length (2) key value length (4) value; keys strictly ascending over the whole file
    end      = 0 (4) SHA-256 of everything before it (32)

Numbers are big-endian. A key is a class byte followed by an encrypted name, and a value is an envelope (see
`storage/keys.py` and `storage/envelope.py`). The metadata is not secret.

In format 1, the metadata includes the record counts by class and the size and SHA-256 of all records, so the writer
must read the records twice. Format 2 omits these fields, and the reader computes them. In both formats, the final
SHA-256 proves that the file is complete.
"""

import hashlib
import json
import struct
import zlib
from collections.abc import Iterator
from dataclasses import asdict, dataclass, fields, replace
from typing import Any, BinaryIO

from holdfast.proto.errors import InvalidArgument

MAGIC = b"\x89HFSNAP\n"
FORMAT = 1
STREAMED_FORMAT = 2
"""The format that is written in one pass. Releases 0.1.0 and 0.2.0 cannot read it."""
SUFFIX = ".hfsnap"

CLASSES = {b"c": "cluster", b"l": "local", b"s": "shared"}
"""The name of each key class, by the key's first byte."""

METADATA_BYTES_MAX = 256 * 1024
BLOCK_BYTES = 64 * 1024
"""The size at which a block is closed."""
BLOCK_BYTES_MAX = 8 * 1024 * 1024
KEY_BYTES_MAX = 4096

_HEAD = struct.Struct(">8sHI")
_LENGTH = struct.Struct(">I")
_KEY_LENGTH = struct.Struct(">H")
_DIGEST_BYTES = 32


OLD_KEYS_WARNING = (
    "existing snapshots and safety copies keep the old keys, and secrets that were purged since. After the rotation,"
    " delete those that you no longer need, on every cluster: see `holdfast operator raft snapshot safety-copy list`."
)
"""Shown when a root key rotation starts."""


class SnapshotDamaged(InvalidArgument):
    """The file is not a snapshot, or is damaged. Nothing was changed; use another file."""


@dataclass(frozen=True)
class SnapshotMember:
    """A member of the cluster at the time of the snapshot."""

    node_id: str
    cluster_address: str
    api_address: str
    voter: bool


@dataclass(frozen=True)
class SnapshotMetadata:
    """The metadata in a snapshot's header.

    key_set: the ID of the set of key shares that can open it.
    index, term, cluster_time_ms: the last log entry that it includes.
    created: the creation time in RFC 3339, by the clock of the node that created it.
    records: the number of records in each class.
    content_bytes, content_sha256: the size and hash of all records, concatenated.

    In format 2, the last three fields are zero or empty until the whole file has been read.
    """

    cluster_id: str
    cluster_name: str
    key_set: str
    index: int
    term: int
    cluster_time_ms: int
    created: str
    version: str
    node_id: str
    members: tuple[SnapshotMember, ...]
    records: dict[str, int]
    content_bytes: int
    content_sha256: str

    def encode(self, file_format: int = FORMAT) -> bytes:
        """Encode the metadata as it is stored in a file of the given format."""
        omitted = unknown_totals() if file_format == STREAMED_FORMAT else {}
        stored = {name: value for name, value in asdict(self).items() if name not in omitted}
        return json.dumps(stored, sort_keys=True, separators=(",", ":")).encode()


def unknown_totals() -> dict[str, Any]:
    """Return the metadata fields that format 2 omits, with the values that they have before the records are read."""
    return {"records": dict.fromkeys(CLASSES.values(), 0), "content_bytes": 0, "content_sha256": ""}


def check_of(offset: int, data: bytes) -> int:
    """Return the CRC-32 that protects a chunk in transit."""
    return zlib.crc32(data, zlib.crc32(offset.to_bytes(8, "big")))


def encode_record(key: bytes, value: bytes) -> bytes:
    """Encode a record as it is stored in a block."""
    assert 0 < len(key) <= KEY_BYTES_MAX
    return b"".join((_KEY_LENGTH.pack(len(key)), key, _LENGTH.pack(len(value)), value))


class SnapshotWriter:
    """Encodes a file in parts: call `head`, then `block` repeatedly, then `end`. `size` counts the bytes so far."""

    def __init__(self) -> None:
        self._digest = hashlib.sha256()
        self.size = 0

    def _track(self, data: bytes) -> bytes:
        self._digest.update(data)
        self.size += len(data)
        return data

    def head(self, metadata: SnapshotMetadata, file_format: int = FORMAT) -> bytes:
        """Return the file's header."""
        encoded = metadata.encode(file_format)
        assert len(encoded) <= METADATA_BYTES_MAX
        head = _HEAD.pack(MAGIC, file_format, len(encoded)) + encoded
        return self._track(head + hashlib.sha256(head).digest())

    def block(self, records: bytes) -> bytes:
        """Return a block that contains `records`, which must be whole and in order."""
        assert 0 < len(records) <= BLOCK_BYTES_MAX
        return self._track(_LENGTH.pack(len(records)) + records)

    def end(self) -> bytes:
        """Return the file's trailer."""
        zero = self._track(_LENGTH.pack(0))
        return zero + self._track(self._digest.digest())

    @property
    def digest(self) -> bytes:
        """The SHA-256 of the file so far."""
        return self._digest.digest()


class SnapshotReader:
    """Reads and verifies a snapshot from the start of an open file. Raises SnapshotDamaged.

    The records can be trusted only after `records` has finished without an error. `metadata`, `digest` and `size` then
    describe the whole file. `block` is the block that `records` has read last, which ends at the offset `size`.
    """

    def __init__(self, file: BinaryIO) -> None:
        self._file = file
        self._digest = hashlib.sha256()
        self.size = 0
        self.block = b""
        head = self._read_exactly(_HEAD.size)
        magic, form, length = _HEAD.unpack(head)
        if magic != MAGIC:
            raise SnapshotDamaged("this is not a Holdfast snapshot: use a file created by `snapshot save`")
        if form not in (FORMAT, STREAMED_FORMAT):
            raise SnapshotDamaged(
                f"the snapshot has format {form}, but this version reads formats {FORMAT} and {STREAMED_FORMAT}:"
                " use the version that created it"
            )
        if length > METADATA_BYTES_MAX:
            raise _damaged("its header is")
        encoded = self._read_exactly(length)
        if self._read_exactly(_DIGEST_BYTES) != hashlib.sha256(head + encoded).digest():
            raise _damaged("its header is")
        self._streamed = form == STREAMED_FORMAT
        self.metadata = _decode_metadata(encoded, streamed=self._streamed)

    def _read_exactly(self, size: int) -> bytes:
        data = self._file.read(size)
        if len(data) != size:
            raise SnapshotDamaged("the snapshot is truncated: use another snapshot file")
        self._digest.update(data)
        self.size += size
        return data

    def records(self) -> Iterator[tuple[bytes, bytes]]:
        """Yield every key and value in order, then verify the file's hashes and counts."""
        content = hashlib.sha256()
        counts = dict.fromkeys(CLASSES.values(), 0)
        total, last = 0, b""
        while length := _LENGTH.unpack(self._read_exactly(_LENGTH.size))[0]:
            if length > BLOCK_BYTES_MAX:
                raise _damaged("a length in it is")
            block = self.block = self._read_exactly(length)
            content.update(block)
            total += length
            for key, value in split_block(block):
                name = CLASSES.get(key[:1])
                if name is None or key <= last:
                    raise _damaged("the order of its records is")
                counts[name] += 1
                last = key
                yield key, value
        self._check_end(content.hexdigest(), counts, total)

    def _check_end(self, content: str, counts: dict[str, int], total: int) -> None:
        expected = self._digest.digest()
        if self._read_exactly(_DIGEST_BYTES) != expected:
            raise _damaged("its SHA-256 is")
        if self._file.read(1):
            raise SnapshotDamaged("the snapshot has trailing data: use another file")
        meta = self.metadata
        if self._streamed:
            self.metadata = replace(meta, records=counts, content_bytes=total, content_sha256=content)
        elif (content, counts, total) != (meta.content_sha256, meta.records, meta.content_bytes):
            raise _damaged("its content is")

    def verify(self) -> None:
        """Read and verify the rest of the file."""
        for _ in self.records():
            pass

    @property
    def digest(self) -> bytes:
        """The SHA-256 of the file so far."""
        return self._digest.digest()


def split_block(block: bytes) -> Iterator[tuple[bytes, bytes]]:
    """Yield the key and the value of each record in a block. Raises SnapshotDamaged."""
    at = 0
    while at < len(block):
        if at + _KEY_LENGTH.size > len(block):
            raise _damaged("a record in it is")
        key_end = at + _KEY_LENGTH.size + _KEY_LENGTH.unpack_from(block, at)[0]
        key = block[at + _KEY_LENGTH.size : key_end]
        if not 0 < len(key) <= KEY_BYTES_MAX or key_end + _LENGTH.size > len(block):
            raise _damaged("a record in it is")
        begin = key_end + _LENGTH.size
        at = begin + _LENGTH.unpack_from(block, key_end)[0]
        if at > len(block):
            raise _damaged("a record in it is")
        yield key, block[begin:at]


def _damaged(what: str) -> SnapshotDamaged:
    return SnapshotDamaged(f"the snapshot is damaged ({what} not what was written): use another one")


_TEXTS = ("cluster_id", "cluster_name", "key_set", "created", "version", "node_id", "content_sha256")
_NUMBER_MAX = (1 << 63) - 1
_NUMBERS = ("index", "term", "cluster_time_ms", "content_bytes")


def _decode_metadata(encoded: bytes, *, streamed: bool) -> SnapshotMetadata:
    try:
        metadata = json.loads(encoded)
    except ValueError, RecursionError:
        raise _damaged("its metadata is") from None
    if streamed and isinstance(metadata, dict):
        metadata |= unknown_totals()
    if not isinstance(metadata, dict) or set(metadata) != {field.name for field in fields(SnapshotMetadata)}:
        raise _damaged("its metadata is")
    well_formed = (
        all(_is_text(metadata[name]) for name in _TEXTS)
        and all(_is_number(metadata[name]) for name in _NUMBERS)
        and isinstance(metadata["records"], dict)
        and set(metadata["records"]) == set(CLASSES.values())
        and all(_is_number(count) for count in metadata["records"].values())
        and isinstance(metadata["members"], list)
        and all(_is_member(member) for member in metadata["members"])
    )
    if not well_formed:
        raise _damaged("its metadata is")
    metadata["members"] = tuple(SnapshotMember(**member) for member in metadata["members"])
    return SnapshotMetadata(**metadata)


def _is_text(value: object) -> bool:
    """Return whether `value` is a printable string. Control characters could manipulate a terminal."""
    return isinstance(value, str) and value.isprintable()


def _is_number(value: object) -> bool:
    return isinstance(value, int) and not isinstance(value, bool) and 0 <= value <= _NUMBER_MAX


def _is_member(value: object) -> bool:
    return (
        isinstance(value, dict)
        and set(value) == {field.name for field in fields(SnapshotMember)}
        and isinstance(value["voter"], bool)
        and all(_is_text(value[name]) for name in ("node_id", "cluster_address", "api_address"))
    )
