"""Whether the token that a lease was given to still stands, and when it ends."""

from __future__ import annotations

from datetime import datetime

import msgspec

from holdfast.core.leases.entries import LeaseEntry
from holdfast.core.mounts.scope import scope_of_local
from holdfast.core.mounts.table import MOUNTS_NAME, MountTable
from holdfast.core.tokens.lineage import standing
from holdfast.storage.transaction import Transaction


class Holders:
    """The holders of leases as of a transaction, whichever namespaces they are of. now: the wall clock, UTC."""

    def __init__(self, txn: Transaction, now: datetime) -> None:
        self._txn = txn
        self._now = now
        self._mounted: dict[str, frozenset[str]] = {}

    async def ends(self, entry: LeaseEntry) -> tuple[bool, datetime | None]:
        """Whether a lease's holder has ended, and when it will; None for never."""
        if entry.token_ends is not None and entry.token_ends <= self._now:
            return True, None
        if not entry.token and not entry.auth_mount:
            return False, entry.token_ends
        mounted = await self._auth_methods(entry.tokens)
        if entry.auth_mount and entry.auth_mount not in mounted:
            return True, None
        if not entry.token:
            return False, entry.token_ends
        found = await standing(self._txn.view(entry.tokens), entry.token, self._now, mounted)
        return (True, None) if found is None else (False, earlier(found.ends, entry.token_ends))

    async def _auth_methods(self, tokens: str) -> frozenset[str]:
        """The ids of the auth methods of the namespace whose tokens are at a prefix; none when it is gone."""
        if tokens not in self._mounted:
            record = await self._txn.get(scope_of_local(tokens).shared(MOUNTS_NAME))
            self._mounted[tokens] = frozenset() if record is None else MountTable.decode(record).auth_uuids
        return self._mounted[tokens]


def looked_at_next(entry: LeaseEntry, token_ends: datetime | None) -> LeaseEntry:
    """The lease, to be looked at when it ends or when its token does as things stand, whichever comes first."""
    due = earlier(entry.expires, token_ends)
    assert due is not None
    return msgspec.structs.replace(entry, due=due)


def earlier(one: datetime | None, other: datetime | None) -> datetime | None:
    """The earlier of two ends, where None stands for never."""
    return min(one, other) if one is not None and other is not None else one or other
