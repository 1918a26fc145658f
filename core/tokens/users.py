"""Ends the tokens of a deleted user, by reading the user's record whenever a token is validated.

The request that deletes a user thus touches no token, and the deletion takes effect wherever it is replicated. The
leader of each cluster then deletes the tokens and revokes their leases (`background/deleted_users.py`).

Only `userpass` stores the accounts of people. A role's tokens outlive the role, but cannot be renewed.
"""

import msgspec

from holdfast.core.mounts.scope import Scope, scope_of_local
from holdfast.core.mounts.table import Mount, find_mount_table
from holdfast.core.plugin.internal.accounts import recorded_account_id
from holdfast.core.tokens.entries import TokenEntry
from holdfast.proto.errors import InvalidArgument
from holdfast.storage.decoding import decode_record
from holdfast.storage.transaction import Transaction

USERNAME = "username"
"""The key of the user's name in a token's metadata."""


class User(msgspec.Struct, frozen=True, kw_only=True):
    """The user to whom a token was issued, within its auth method."""

    name: str
    account_id: str

    def __repr__(self) -> str:
        return "<User>"


class _UserRecord(msgspec.Struct, frozen=True):
    """The part of a `userpass` record that the core reads."""

    format: int = 1
    account_id: str = ""


def has_users(mount: Mount) -> bool:
    """Return whether an auth method stores the accounts of people, whose names are its aliases."""
    return mount.type == "userpass"


def users_folder(scope: Scope, mount: Mount) -> str:
    """Return the storage path below which a mount has its users."""
    return f"{mount.records(scope)}/users"


async def load_user_id(txn: Transaction, scope: Scope, mount: Mount, name: str) -> str | None:
    """Return the account ID of a mount's user, or None if there is no such user. Raises BadRecord."""
    try:
        stored = await txn.get(f"{users_folder(scope, mount)}/{name.lower()}")
    except InvalidArgument:  # no user can have such a name
        return None
    record = decode_record(stored, _UserRecord, "a user's record")
    return None if record is None else record.account_id


async def find_user(txn: Transaction, tokens: str, entry: TokenEntry) -> User | None:
    """Return the user whose login issued a token, or None for any other token. tokens: the prefix of its store."""
    if USERNAME not in entry.metadata or await _find_mount(txn, tokens, entry.mount) is None:
        return None
    return User(name=entry.metadata[USERNAME], account_id=recorded_account_id(entry.renewal_data))


async def is_deleted(txn: Transaction, tokens: str, mount_uuid: str, user: User) -> bool:
    """Return whether a user was deleted, even if the name exists again. tokens: the prefix of the token's store."""
    mount = await _find_mount(txn, tokens, mount_uuid)
    return mount is None or await load_user_id(txn, scope_of_local(tokens), mount, user.name) != user.account_id


async def _find_mount(txn: Transaction, tokens: str, uuid: str) -> Mount | None:
    """Return the auth method with a UUID, if it has users."""
    table = await find_mount_table(txn, scope_of_local(tokens)) if uuid else None
    mount = None if table is None else table.by_uuid.get(uuid)
    return mount if mount is not None and has_users(mount) else None
