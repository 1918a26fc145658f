"""Decrypted records by name and by prefix, with an account of the records that a translator has handled."""

import zlib
from collections.abc import Iterator, Mapping
from typing import Any

import cramjam

from holdfast.client.migration.snapshot.barrier import OUTSIDE_BARRIER, Barrier
from holdfast.client.migration.snapshot.errors import DECODING_ERRORS, MalformedRecord
from holdfast.client.migration.snapshot.protobuf import Message
from holdfast.common import json_codec

EXPANDED_BYTES_MAX = 128 << 20
"""The maximum size of a compressed record after decompression."""

UNCLAIMED, READ, IRRELEVANT = 0, 1, 2


class Records:
    """The records under a prefix. All names are relative to that prefix.

    Reading a record claims it: the reader must import its content or report it. A record that is neither read nor
    ignored is named in the report. To consult a record that another translator imports, use `peek`.
    """

    def __init__(self, barrier: Barrier, prefix: str, states: bytearray, *, claiming: bool = True) -> None:
        self.prefix = prefix
        self._barrier = barrier
        self._archive = barrier.archive
        self._states = states
        self._claiming = claiming

    @classmethod
    def open(cls, barrier: Barrier) -> Records:
        """Return all records of a snapshot, with a new account."""
        records = cls(barrier, "", bytearray(len(barrier.archive.names)))
        records.ignore(*OUTSIDE_BARRIER)
        return records

    def under(self, prefix: str) -> Records:
        """Return the records under a further prefix, which ends with a slash."""
        return Records(self._barrier, self.prefix + prefix, self._states, claiming=self._claiming)

    @property
    def peek(self) -> Records:
        """The same records, read without claiming them."""
        return Records(self._barrier, self.prefix, self._states, claiming=False)

    @property
    def rotation_config(self) -> Mapping[str, Any]:
        """The settings of `sys/rotate/config`, which Vault stores in its keyring."""
        return self._barrier.rotation_config

    def __contains__(self, name: str) -> bool:
        return self._archive.find(self.prefix + name) is not None

    def names(self, prefix: str = "") -> Iterator[str]:
        """Yield the names at any depth under `prefix`, sorted and without `prefix`."""
        prefix = self.prefix + prefix
        return (self._archive.names[position][len(prefix) :] for position in self._archive.find_prefix(prefix))

    def size(self, name: str) -> int:
        """Return the encrypted size of a record in bytes, or 0 if the record does not exist."""
        position = self._archive.find(self.prefix + name)
        return 0 if position is None else self._archive.size(position)

    def read(self, name: str) -> bytes:
        """Return a record's plaintext. Raises MalformedRecord if the record does not exist."""
        position = self._archive.find(self.prefix + name)
        if position is None:
            raise MalformedRecord("a required record is missing from the snapshot")
        if self._claiming:
            self._states[position] = READ
        return self._barrier.decrypt(position)

    def json(self, name: str) -> Any:
        """Return a JSON record, decompressed if necessary."""
        return parse_json(decompress(self.read(name)))

    def optional_json(self, name: str) -> Any:
        """Return a JSON record, or None if the record does not exist."""
        return self.json(name) if name in self else None

    def peek_field(self, name: str, field: str) -> Any:
        """Return a field of a JSON record without claiming it, or None if either is missing or cannot be read."""
        try:
            return self.peek.json(name)[field]
        except DECODING_ERRORS:
            return None

    def message(self, name: str) -> Message:
        """Return an uncompressed protobuf record. For an identity bucket, use `Message(decompress(read(name)))`."""
        return Message(self.read(name))

    def ignore(self, *names: str) -> None:
        """Declare records irrelevant, such as indexes and caches. A name that ends with a slash is a prefix."""
        for name in names:
            if not name or name.endswith("/"):
                positions = self._archive.find_prefix(self.prefix + name)
            else:
                position = self._archive.find(self.prefix + name)
                positions = range(0) if position is None else range(position, position + 1)
            for position in positions:
                self._states[position] = self._states[position] or IRRELEVANT

    def claim_all(self) -> None:
        """Claim every record, because one entry in the report covers them all."""
        positions = self._archive.find_prefix(self.prefix)
        self._states[positions.start : positions.stop] = bytes([READ]) * len(positions)

    def unclaimed(self) -> Iterator[str]:
        """Yield the names of the records that were neither read nor ignored."""
        for position in self._archive.find_prefix(self.prefix):
            if self._states[position] == UNCLAIMED:
                yield self._archive.names[position][len(self.prefix) :]

    def count(self, state: int) -> int:
        """Return the number of records that are UNCLAIMED, READ or IRRELEVANT."""
        positions = self._archive.find_prefix(self.prefix)
        return self._states.count(state, positions.start, positions.stop)


def parse_json(data: bytes) -> Any:
    """Parse JSON, preserving the spelling of numbers."""
    try:
        return json_codec.loads(data)
    except ValueError, RecursionError:
        raise MalformedRecord("the record is not valid JSON") from None


def decompress(data: bytes) -> bytes:
    """Decompress a JSON record or an identity bucket. Its first byte names the algorithm, if there is one."""
    try:
        if data.startswith(b"G"):
            inflater = zlib.decompressobj(zlib.MAX_WBITS | 16)
            expanded = inflater.decompress(data[1:], EXPANDED_BYTES_MAX)
            if not inflater.eof:
                raise MalformedRecord(f"the record is truncated or expands past {EXPANDED_BYTES_MAX:,} bytes")
            return expanded
        if data.startswith(b"S"):
            buffer = bytearray(min(32 * len(data), EXPANDED_BYTES_MAX))  # snappy's ratio is always lower
            return bytes(buffer[: cramjam.snappy.decompress_into(data[1:], buffer)])
    except zlib.error, cramjam.DecompressionError:
        raise MalformedRecord(f"the record is corrupt or expands past {EXPANDED_BYTES_MAX:,} bytes") from None
    return data
