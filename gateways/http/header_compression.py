"""HPACK (RFC 7541). The static table and the Huffman code come from the `hpack` package.

That package's decoder costs more CPU time than the rest of a small call. This one validates a field only when the
field is transmitted as a literal, so a repeated field costs one list lookup.
"""

import re
from collections.abc import Iterable

from hpack.exceptions import HPACKDecodingError
from hpack.huffman_table import decode_huffman
from hpack.table import HeaderTable

Field = tuple[bytes, bytes]

TABLE_BYTES_MAX = 4096
"""The default size of the dynamic table, which the server never changes."""

EMPTY_TABLE = b"\x20"
"""The instruction that sets the size of the client's table to zero. Responses never use that table."""

_ENTRY_OVERHEAD = 32
_STATIC: tuple[Field, ...] = tuple(HeaderTable.STATIC_TABLE)
_NAME = re.compile(rb":?[!#$%&'*+.^_`|~0-9a-z-]+")
_VALUE = re.compile(rb"[\t\x20-\x7e\x80-\xff]*")
_CONNECTION_HEADERS = frozenset((b"connection", b"keep-alive", b"proxy-connection", b"transfer-encoding", b"upgrade"))
_STATIC_NAMES = {name: index for index, (name, _) in enumerate(_STATIC, 1)}

type _Entry = tuple[Field, int, bool]
"""A field, its size as HPACK defines it, and whether HTTP/2 permits it in a request."""


class CompressionError(Exception):
    """A header block cannot be decoded. The connection is unusable afterwards."""


def _create_entry(name: bytes, value: bytes) -> _Entry:
    valid = bool(_NAME.fullmatch(name) and _VALUE.fullmatch(value)) and name not in _CONNECTION_HEADERS
    valid = valid and (name != b"te" or value == b"trailers")
    return (name, value.strip(b" \t")), len(name) + len(value) + _ENTRY_OVERHEAD, valid


_STATIC_ENTRIES = [_create_entry(*field) for field in _STATIC]


class Decoder:
    """Decodes the header blocks of one connection. table_changed: whether the last block changed the dynamic table."""

    def __init__(self) -> None:
        self._entries = list(_STATIC_ENTRIES)  # followed by the dynamic table, newest first
        self.table_changed = False
        self._table_bytes = 0
        self._table_bytes_max = TABLE_BYTES_MAX

    def decode(self, block: bytes) -> tuple[list[Field], int, bool]:
        """Return the fields, their total size, and whether all are valid in a request. Raises CompressionError."""
        fields: list[Field] = []
        entries = self._entries
        total = 0
        all_valid = True
        self.table_changed = False
        position = 0
        end = len(block)
        try:
            while position < end:
                first = block[position]
                if 0x80 < first < 0xFF:
                    field, size, valid = entries[first - 0x81]
                    position += 1
                elif first & 0xE0 == 0x20 and not fields:
                    position = self._resize(block, position)
                    continue
                else:
                    (field, size, valid), position = self._decode_field(block, position)
                fields.append(field)
                total += size
                all_valid &= valid
        except IndexError, HPACKDecodingError:
            raise CompressionError from None
        return fields, total, all_valid

    def _decode_field(self, block: bytes, position: int) -> tuple[_Entry, int]:
        first = block[position]
        if first == 0x80 or first & 0xE0 == 0x20:  # index 0, or a size update after a field
            raise CompressionError
        if first == 0xFF:
            index, position = _decode_integer(block, position, 0x7F)
            return self._entries[index - 1], position
        index, position = _decode_integer(block, position, 0x3F if first & 0x40 else 0x0F)
        if index:
            name = self._entries[index - 1][0][0]
        else:
            name, position = _decode_string(block, position)
        value, position = _decode_string(block, position)
        entry = _create_entry(name, value)
        if first & 0x40:
            self._entries.insert(len(_STATIC), entry)
            self._table_bytes += entry[1]
            self._evict()
        return entry, position

    def _resize(self, block: bytes, position: int) -> int:
        self._table_bytes_max, position = _decode_integer(block, position, 0x1F)
        if self._table_bytes_max > TABLE_BYTES_MAX:
            raise CompressionError
        self._evict()
        return position

    def _evict(self) -> None:
        self.table_changed = True
        while self._table_bytes > self._table_bytes_max:
            self._table_bytes -= self._entries.pop()[1]


def _decode_integer(block: bytes, position: int, mask: int) -> tuple[int, int]:
    value = block[position] & mask
    if value < mask:
        return value, position + 1
    for shift in range(0, 35, 7):
        position += 1
        value += (block[position] & 0x7F) << shift
        if block[position] < 0x80:
            return value, position + 1
    raise CompressionError


def _decode_string(block: bytes, position: int) -> tuple[bytes, int]:
    length, start = _decode_integer(block, position, 0x7F)
    end = start + length
    if end > len(block):
        raise CompressionError
    return decode_huffman(block[start:end]) if block[position] & 0x80 else block[start:end], end


def _encode_integer(value: int, mask: int) -> bytes:
    if value < mask:
        return bytes((value,))
    encoded, value = [mask], value - mask
    while value >= 0x80:
        encoded.append(value & 0x7F | 0x80)
        value >>= 7
    return bytes((*encoded, value))


_NAME_PREFIXES = {name: _encode_integer(index, 0x0F) for name, index in _STATIC_NAMES.items()}


def _encode_field(name: bytes, value: bytes) -> bytes:
    prefix = _NAME_PREFIXES.get(name) or b"\0" + _encode_integer(len(name), 0x7F) + name.lower()
    return prefix + _encode_integer(len(value), 0x7F) + value


_COMMON_FIELDS = {
    field: _encode_field(*field)
    for field in (
        (b"content-type", b"application/grpc"),
        (b"content-type", b"application/json"),
        (b"cache-control", b"no-store"),
        (b"grpc-status", b"0"),
    )
}


def encode(fields: Iterable[Field]) -> bytes:
    """Encode fields as literals. Responses are not compressed, so their size reveals nothing about their content."""
    block = b""
    for field in fields:
        block += _COMMON_FIELDS.get(field) or _encode_field(*field)
    return block


def encode_status(status: int) -> bytes:
    """Encode the `:status` field."""
    return b"\x88" if status == 200 else b"\x08\x03%d" % status
