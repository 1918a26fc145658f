"""Tells a login's user or role from a later one with the same name, through the hook `account_of_login`.

A user or role gets a random ID when it is created. The core stores that ID with each login, and compares it at a
renewal and for a subscription. `core/tokens/users.py` also compares it at every use of a person's token.

An imported user, and any account from below feature level 9, has the empty ID, and so does whatever recorded none.
Those tokens and aliases thus belong to the account that existed at the upgrade or the import, and to no later one.
"""

from collections.abc import Callable, Mapping
from dataclasses import dataclass
from datetime import UTC, datetime
from typing import Protocol

import msgspec

ACCOUNT_ID = ":stored_account"
"""The key of the ID in `Login.known`, and so in a token's `renewal_data`. It is absent for the empty ID."""

NAME_REUSED = ":name_reused"
"""A key in `Login.known`: the last login under this name was another account's, which the alias may not record."""

UNDATED = datetime.fromtimestamp(0, UTC)
"""The creation time of an account that has none stored, like those from below feature level 8."""

CreationTime = datetime | msgspec.UnsetType
"""The type of a record's field `account_created`."""

AccountId = str | msgspec.UnsetType
"""The type of a record's field `account_id`."""

_CREATED_FIELD, _ID_FIELD = "account_created", "account_id"


class AccountRecord(Protocol):
    """A stored user or role."""

    @property
    def account_id(self) -> AccountId: ...

    @property
    def account_created(self) -> CreationTime: ...


@dataclass(frozen=True, kw_only=True)
class Account:
    """The user or role that a login names, as it is stored now."""

    id: str | None
    """None if there is no such account."""
    created: datetime = UNDATED
    """By this, a subscription tells apart two accounts that both have the empty ID."""
    alias: str = ""
    """The alias that its logins get, if that is one of its settings."""
    networks: tuple[str, ...] = ()
    """The networks from which it admits logins, if it limits them besides `Login.bound_cidrs`."""


NO_ACCOUNT = Account(id=None)


def account_of(record: AccountRecord | None, *, alias: str = "", networks: tuple[str, ...] = ()) -> Account:
    """Return the account of a stored user or role."""
    if record is None:
        return NO_ACCOUNT
    created = record.account_created or UNDATED
    return Account(id=record.account_id or "", created=created, alias=alias, networks=networks)


def recorded_account_id(known: Mapping[str, str]) -> str:
    """Return the ID of the account that logged in. known: `Login.known`, or a token's `renewal_data`."""
    return known.get(ACCOUNT_ID, "")


def keep_identity(copied: bytes, present: bytes, is_kept: Callable[[datetime], bool]) -> bytes:
    """Return the record that replaces another: `copied`, with the present account's ID and creation time.

    is_kept: decides that by the present account's creation time. Any other record is returned unchanged.
    """
    if _CREATED_FIELD.encode() not in present:
        return copied
    try:
        fields, present_fields = (msgspec.msgpack.decode(one, type=dict[str, object]) for one in (copied, present))
    except msgspec.DecodeError:
        return copied
    if not isinstance(created := present_fields.get(_CREATED_FIELD), datetime) or not is_kept(created):
        return copied
    fields.pop(_ID_FIELD, None)
    fields |= {name: present_fields[name] for name in (_CREATED_FIELD, _ID_FIELD) if name in present_fields}
    return present if fields == present_fields else msgspec.msgpack.encode(fields)
