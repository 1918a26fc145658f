"""Lets an auth method tell a login's user or role from a later one with the same name, as its `account_of_login`."""

from collections.abc import Callable
from dataclasses import dataclass
from datetime import UTC, datetime

import msgspec

UNDATED = datetime.fromtimestamp(0, UTC)
"""The creation time of an account that has none stored, like those from below feature level 8."""

CreationTime = datetime | msgspec.UnsetType
"""The type of a record's field `account_created`."""

_FIELD = "account_created"


@dataclass(frozen=True, kw_only=True)
class Account:
    """The user or role that a login names, as it is stored now."""

    created: datetime | None
    """None if there is none. A provider's user needs no record, and counts as new once their mapping is deleted."""
    alias: str = ""
    """The alias that its logins get, if that is one of its settings."""


class Deletion(msgspec.Struct, frozen=True, kw_only=True):
    """When the mapping of a provider's user was deleted. It stays when the mapping is created again."""

    format: int = 1
    mapping_deleted: datetime


def find_deletion_time(record: bytes | None) -> datetime | None:
    """Return the time in a `Deletion`, or None for any other record."""
    try:
        return msgspec.msgpack.decode(record or b"", type=Deletion).mapping_deleted
    except msgspec.DecodeError:
        return None


def keep_creation_time(copied: bytes, present: bytes, is_kept: Callable[[datetime], bool]) -> bytes:
    """Return the record that replaces another: `copied`, with the present account's creation time if that is kept.

    A record of anything but an account is returned unchanged.
    """
    if _FIELD.encode() not in present:
        return copied
    try:
        fields, present_fields = (msgspec.msgpack.decode(one, type=dict[str, object]) for one in (copied, present))
    except msgspec.DecodeError:
        return copied
    if not isinstance(created := present_fields.get(_FIELD), datetime) or not is_kept(created):
        return copied
    fields[_FIELD] = created
    return present if fields == present_fields else msgspec.msgpack.encode(fields)
