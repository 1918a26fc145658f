"""What code above the barrier raises for a record that decrypts, but cannot be used.

Such a record is the same on every replica, so these errors never stop a node. They are only suspicions, because a
concurrent write can cause them too: `inconsistency.checked` decides. They derive from Corruption so that no handler of
ordinary errors takes the record for absent, and because released plugins catch that class.
"""

from contextlib import suppress
from typing import Any

import msgspec

from holdfast.proto.errors import Corruption, Inconsistent

_KNOWN_FORMATS = (1, "plain-1")
"""The values of `format` that this version writes. The second marks an unversioned secret."""


class BadRecord(Corruption):
    """A stored record contradicts the others that were read. The message describes it without naming it.

    content: the record, or a part of it. None means the record that was read last.
    """

    reason = Inconsistent.reason

    def __init__(self, message: str, content: bytes | None = None) -> None:
        super().__init__(message)
        self.content = content


class MissingRecord(BadRecord):
    """The record that was read last does not exist, but must. content: the index entry that refers to it, if any."""


class UndecodableRecord(BadRecord):
    """A record is malformed, whatever the other records contain."""


class NewerRecord(UndecodableRecord):
    """A record has a format that this version does not know. It may be intact, so it must not be replaced."""


def undecodable(what: str, record: bytes) -> UndecodableRecord:
    """Return the error for a record that failed to decode. what: the subject of the message.

    Raise it `from None`, because the decoder's error may quote the record.
    """
    if has_newer_format(record):
        return NewerRecord(f"{what} has a format that this version cannot read: upgrade this node", record)
    return UndecodableRecord(f"{what} does not parse", record)


def has_newer_format(record: bytes) -> bool:
    """Return whether a record has an unknown `format` field. Its other fields may have changed in any way."""
    for decode in (msgspec.msgpack.decode, msgspec.json.decode):
        with suppress(ValueError, RecursionError, msgspec.MsgspecError):
            fields: Any = decode(record)
            if isinstance(fields, dict):
                return fields.get("format", 1) not in _KNOWN_FORMATS
    return False
