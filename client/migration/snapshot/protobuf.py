"""Reads protobuf messages by field number, so that none of Vault's schema files are needed.

protobuf's `UnknownFieldSet` is slower for storage entries, which are most of a snapshot.
"""

from datetime import UTC, datetime, timedelta

from holdfast.client.migration.snapshot.errors import MalformedRecord, Unsupported

_EPOCH = datetime(1970, 1, 1, tzinfo=UTC)
_VARINT, _LENGTH_DELIMITED = 0, 2
_FIXED_SIZES = {1: 8, 5: 4}


def read_varint(data: bytes, offset: int) -> tuple[int, int]:
    """Return the unsigned integer at `offset`, and the offset after it."""
    if offset < len(data) and data[offset] < 0x80:
        return data[offset], offset + 1
    value = shift = 0
    for byte in data[offset : offset + 10]:
        value |= (byte & 0x7F) << shift
        offset += 1
        if byte < 0x80:
            return value, offset
        shift += 7
    raise MalformedRecord("a protobuf integer is truncated or too long")


class Message:
    """A parsed message. An absent field has protobuf's default value. Every method can raise MalformedRecord."""

    __slots__ = ("_fields",)

    def __init__(self, data: bytes) -> None:
        self._fields: dict[int, list[int | bytes]] = {}
        offset, end = 0, len(data)
        value: int | bytes
        while offset < end:
            tag = data[offset]
            if tag < 0x80:
                offset += 1
            else:
                tag, offset = read_varint(data, offset)
            wire_type = tag & 7
            if wire_type == _VARINT:
                value, offset = read_varint(data, offset)
            elif wire_type == _LENGTH_DELIMITED:
                size, start = read_varint(data, offset)
                offset = start + size
                value = data[start:offset]
            elif wire_type in _FIXED_SIZES:
                start, offset = offset, offset + _FIXED_SIZES[wire_type]
                value = int.from_bytes(data[start:offset], "little")
            else:
                raise MalformedRecord("a protobuf field has an unknown wire type")
            if offset > end or tag < 8:
                raise MalformedRecord("a protobuf field is truncated or has no number")
            self._fields.setdefault(tag >> 3, []).append(value)

    def __contains__(self, number: int) -> bool:
        return number in self._fields

    def integer(self, number: int) -> int:
        """Return a field as a signed 64-bit integer."""
        values = self._fields.get(number)
        value = values[-1] if values else 0
        if not isinstance(value, int):
            raise MalformedRecord(f"protobuf field {number} is not an integer")
        return value - (1 << 64) if value >> 63 else value

    def flag(self, number: int) -> bool:
        """Return a boolean field."""
        return bool(self.integer(number))

    def blobs(self, number: int) -> list[bytes]:
        """Return a repeated bytes field."""
        values = self._fields.get(number, ())
        blobs = [value for value in values if isinstance(value, bytes)]
        if len(blobs) != len(values):
            raise MalformedRecord(f"protobuf field {number} is not length-delimited")
        return blobs

    def blob(self, number: int) -> bytes:
        """Return a bytes field."""
        values = self._fields.get(number)
        value = values[-1] if values else b""
        if not isinstance(value, bytes):
            raise MalformedRecord(f"protobuf field {number} is not length-delimited")
        return value

    def string(self, number: int) -> str:
        """Return a string field."""
        return _decode(self.blob(number), number)

    def strings(self, number: int) -> list[str]:
        """Return a repeated string field."""
        return [_decode(blob, number) for blob in self.blobs(number)]

    def message(self, number: int) -> Message:
        """Return a nested message."""
        return Message(self.blob(number))

    def messages(self, number: int) -> list[Message]:
        """Return a repeated message field. The entries of a map have their key in field 1 and their value in 2."""
        return [Message(blob) for blob in self.blobs(number)]

    def string_map(self, number: int) -> dict[str, str]:
        """Return a map<string, string> field."""
        return {entry.string(1): entry.string(2) for entry in self.messages(number)}

    def time(self, number: int) -> datetime | None:
        """Return a Timestamp field, truncated to microseconds, or None if it is absent or Go's zero time."""
        if number not in self._fields:
            return None
        timestamp = self.message(number)
        try:
            moment = _EPOCH + timedelta(0, timestamp.integer(1), timestamp.integer(2) // 1000)
        except OverflowError:
            raise MalformedRecord(f"protobuf field {number} is not a valid time") from None
        return None if moment.year == 1 else moment

    def reject_unknown(self, *known: int) -> None:
        """Raise Unsupported if a field other than the `known` fields is set."""
        unknown = [number for number, values in self._fields.items() if number not in known and any(values)]
        if unknown:
            raise Unsupported(f"the record has unknown protobuf fields: {', '.join(map(str, sorted(unknown)))}")


def _decode(blob: bytes, number: int) -> str:
    try:
        return blob.decode()
    except UnicodeDecodeError:
        raise MalformedRecord(f"protobuf field {number} is not UTF-8") from None
