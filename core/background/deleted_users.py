"""Notices on the leader that a user may have been deleted, and revokes the leases of the user's batch tokens.

The changed storage keys show a deletion whether a request, replication or a repair made it. A missed one delays only
the cleanup, until the hourly sweep: the tokens are invalid from the deletion on (`tokens/users.py`).
"""

from collections import Counter
from collections.abc import Sequence
from datetime import datetime

from holdfast.cluster.raft.consensus import Consensus
from holdfast.core.background.mount_index import Tables
from holdfast.core.leases import expiration, store
from holdfast.core.leases.store import LEASES_PREFIX
from holdfast.core.plugin.names import paced
from holdfast.core.tokens import users
from holdfast.storage.inconsistency import isolated
from holdfast.storage.transaction import Transaction


class UserChanges:
    """Watches the records of all users."""

    def __init__(self, consensus: Consensus) -> None:
        self._consensus = consensus
        self._tables: Tables | None = None
        self._folders: set[bytes] = set()
        """The physical key of each mount's folder of users, with which the keys of its users begin."""
        self._folder_lengths: set[int] = set()
        self._writes = Counter[bytes]()
        """How often each user's record was written since the last look."""
        consensus.subscribe(self._applied)

    def clear(self) -> None:
        """Stop watching, until the next look."""
        self._tables = None
        self._folders, self._folder_lengths, self._writes = set(), set(), Counter()

    async def may_include_deletion(self, txn: Transaction, tables: Tables, *, is_secondary: bool) -> bool:
        """Return whether a user may have been deleted since the last call.

        A user who was written twice may have been deleted and created again. A secondary can receive both as one write.
        """
        has_unwatched = tables is not self._tables and await self._watch(txn, tables)
        writes, self._writes = self._writes, Counter()
        if has_unwatched:
            return True
        async for key, count in paced(writes.items()):
            if is_secondary or count > 1 or await self._consensus.get(key) is None:
                return True
        return False

    async def _watch(self, txn: Transaction, tables: Tables) -> bool:
        """Watch the users of these tables. Return whether some were not watched before."""
        folders = set[bytes]()
        async for scope, table in paced(tables.mounts.items()):
            with_users = filter(users.has_users, table.mounts.values())
            folders.update(txn.physical(users.users_folder(scope, mount)) for mount in with_users)
        has_unwatched = not folders <= self._folders
        self._tables, self._folders, self._folder_lengths = tables, folders, set(map(len, folders))
        return has_unwatched

    def _applied(self, _revision: int, changed: Sequence[bytes]) -> None:
        for length in self._folder_lengths:
            for key in changed:
                if key[:length] in self._folders:
                    self._writes[key] += 1


async def revoke_batch_leases(scan: Transaction, txn: Transaction, mount_uuid: str, after: str, now: datetime) -> str:
    """Among a page of the leases of a mount's batch tokens, revoke those of deleted users. Return the next cursor.

    scan: a transaction that is discarded, so that the other leases cause no conflicts.
    """
    view, index = scan.view(LEASES_PREFIX), f"auth/{mount_uuid}"
    refs = await view.list(index, after=after, limit=expiration.PAGE)
    ids = []
    async for ref in paced(refs):
        async with isolated(scan):
            lease = await store.load_indexed(view, f"{index}/{ref}")
            if lease is not None and lease.user and await users.is_deleted(scan, lease.tokens, mount_uuid, lease.user):
                ids.append(lease.id)
    await expiration.mark(txn, ids, now)
    return refs[-1] if len(refs) >= expiration.PAGE else ""
