"""Stores an engine's records: msgspec Structs with a `format` field, encoded as msgpack."""

from typing import Protocol

import msgspec

from holdfast.core.plugin.internal.contract import StorageView
from holdfast.proto.errors import InvalidArgument
from holdfast.storage.decoding import MALFORMED, decode_record


class Record(Protocol):
    """A stored Struct."""

    @property
    def format(self) -> int:
        """The record's format version. This release reads and writes 1."""


async def find[R](view: StorageView, path: str, kind: type[R]) -> R | None:
    """Return the record at a path, or None. Raises BadRecord."""
    return decoded(kind, await view.get(path))


def decoded[R](kind: type[R], record: bytes | None) -> R | None:
    """Decode a stored record; None stays None. Raises BadRecord."""
    return decode_record(record, kind, "a mount's record")


def save(view: StorageView, path: str, record: Record) -> None:
    """Store a record. Raises InvalidArgument if it could not be decoded again.

    A Struct checks its field types only when it is decoded, and an undecodable record would fail every request for it.
    """
    encoded = msgspec.msgpack.encode(record)
    try:
        msgspec.msgpack.decode(encoded, type=type(record))
    except MALFORMED:
        raise InvalidArgument("a parameter has a type that cannot be stored in this record") from None
    view.put(path, encoded)
