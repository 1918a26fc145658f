"""Decoding of stored records and peer messages from msgpack, with errors for malformed input."""

from typing import Any, overload

import msgspec

from holdfast.proto.errors import Corruption, InvalidArgument
from holdfast.storage.bad_records import BadRecord, NewerRecord, undecodable

MALFORMED = (msgspec.MsgspecError, UnicodeDecodeError, RecursionError)
"""The exceptions of `msgspec.msgpack.decode` for malformed input. Invalid UTF-8 and deep nesting raise built-in errors.
"""

FORMAT = 1
"""The format version of every record: its `format` field if it has one, or else its leading byte."""


@overload
def decode_record[T](record: bytes, kind: type[T], what: str) -> T: ...
@overload
def decode_record[T](record: bytes | None, kind: type[T], what: str) -> T | None: ...
def decode_record[T](record: bytes | None, kind: type[T], what: str) -> T | None:
    """Decode a stored record, passing None through. `what` names the record in errors. Raises BadRecord."""
    if record is None:
        return None
    try:
        decoded: Any = msgspec.msgpack.decode(record, type=kind)
    except MALFORMED:
        raise undecodable(what, record) from None
    if getattr(decoded, "format", FORMAT) != FORMAT:
        raise NewerRecord(f"{what} has format {decoded.format}, this build reads {FORMAT}: upgrade this node", record)
    return decoded  # type: ignore[no-any-return]


def decode_vital[T](record: bytes, kind: type[T], what: str) -> T:
    """Decode a record of the seal or of replication, without which a node cannot run safely. Raises Corruption."""
    try:
        return decode_record(record, kind, what)
    except NewerRecord as error:
        raise Corruption(error.message) from None
    except BadRecord as error:
        raise Corruption(f"{error.message}: restore this node from its peers or a snapshot") from None


def decode_message[T](message: bytes, kind: type[T], what: str) -> T:
    """Decode a message from another node. `what` names the message in errors. Raises InvalidArgument."""
    try:
        return msgspec.msgpack.decode(message, type=kind)
    except MALFORMED:
        raise InvalidArgument(f"{what} has an unknown format; check that all nodes run the same version") from None


def encode_after_format(record: msgspec.Struct) -> bytes:
    """Encode a record with a leading format byte."""
    return bytes((FORMAT,)) + msgspec.msgpack.encode(record)


def decode_after_format[T](stored: bytes, kind: type[T], what: str) -> T:
    """Decode the result of `encode_after_format`. `what` names the record in errors. Raises Corruption."""
    if stored[:1] != bytes((FORMAT,)):
        form = stored[0] if stored else "none"
        raise Corruption(f"{what} has the unknown format {form}: run the version that wrote it, or restore a snapshot")
    return decode_vital(stored[1:], kind, what)


def decode_request_state[T](stored: bytes, kind: type[T], what: str) -> T:
    """Like `decode_after_format`, for a record that only requests need. Raises BadRecord."""
    try:
        return decode_after_format(stored, kind, what)
    except Corruption:
        if stored[:1] > bytes((FORMAT,)):
            raise NewerRecord(f"{what} has the unknown format {stored[0]}: upgrade this node", stored) from None
        raise undecodable(what, stored) from None
