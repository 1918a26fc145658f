"""Determines whether the token that owns a lease is still valid, and when it expires."""

from datetime import datetime

import msgspec

from holdfast.core.leases.entries import LeaseEntry
from holdfast.core.mounts.scope import scope_of_local
from holdfast.core.mounts.table import find_mount_table
from holdfast.core.tokens import users
from holdfast.core.tokens.validity import load_valid_token
from holdfast.storage.transaction import Transaction


class Holders:
    """Looks up the tokens that own leases, in any namespace, in one transaction. now: the current UTC time."""

    def __init__(self, txn: Transaction, now: datetime) -> None:
        self._txn = txn
        self._now = now
        self._mounted: dict[str, frozenset[str]] = {}

    async def token_expiration(self, entry: LeaseEntry) -> tuple[bool, datetime | None]:
        """Return whether a lease's token is invalid, and otherwise when it expires (None for never)."""
        if entry.token_expires_at is not None and entry.token_expires_at <= self._now:
            return True, None
        if not entry.token and not entry.auth_mount:
            return False, entry.token_expires_at
        mounted = await self._auth_methods(entry.tokens)
        if entry.auth_mount and entry.auth_mount not in mounted:
            return True, None
        if entry.user and await users.is_deleted(self._txn, entry.tokens, entry.auth_mount, entry.user):
            return True, None
        if not entry.token:
            return False, entry.token_expires_at
        token = await load_valid_token(self._txn.view(entry.tokens), entry.token, self._now, mounted)
        return (True, None) if token is None else (False, earlier(token.expires_at, entry.token_expires_at))

    async def _auth_methods(self, tokens: str) -> frozenset[str]:
        """Return the auth method UUIDs of the namespace with this token prefix; empty if the namespace was deleted."""
        if tokens not in self._mounted:
            table = await find_mount_table(self._txn, scope_of_local(tokens))
            self._mounted[tokens] = frozenset() if table is None else table.auth_uuids
        return self._mounted[tokens]


def schedule_check(entry: LeaseEntry, token_expires_at: datetime | None) -> LeaseEntry:
    """Return the lease, scheduled for the earlier of its own expiration and its token's."""
    due = earlier(entry.expires, token_expires_at)
    assert due is not None
    return msgspec.structs.replace(entry, due=due)


def earlier(one: datetime | None, other: datetime | None) -> datetime | None:
    """Return the earlier of two times, where None means never."""
    return min(one, other) if one is not None and other is not None else one or other
