"""The entities whose tokens and leases have ended, because they were deleted or their person was removed.

The leader revokes those in the background, so a snapshot can still have them as valid records.
"""

from collections.abc import Mapping
from dataclasses import dataclass
from datetime import datetime
from typing import Self

from holdfast.core.identity import deleted_entities, identity_prefix
from holdfast.core.identity.directory import Directory
from holdfast.core.leases.entries import LeaseEntry
from holdfast.core.namespaces.table import stored_namespaces
from holdfast.core.plugin import StorageView
from holdfast.core.plugin.names import scan
from holdfast.core.removal import records
from holdfast.core.tokens import store
from holdfast.core.tokens.entries import TokenEntry
from holdfast.storage.transaction import Transaction


@dataclass(frozen=True, repr=False)
class EndedEntities:
    """Those of all namespaces."""

    until: Mapping[str, datetime]
    """By entity ID: what was issued until then has ended. A restored person keeps what they obtained later."""

    @classmethod
    async def load(cls, txn: Transaction) -> Self:
        """Read all removals and deletions. Raises BadRecord."""
        until: dict[str, datetime] = {}
        async for key in scan(txn, records.REMOVALS):
            if (removal := await records.load_removal(txn, key)) is not None:
                for id_ in (removal.entity_id, *removal.merged_ids):
                    until[id_] = max(removal.time, until.get(id_, removal.time))
        for scope in (await stored_namespaces(txn)).scopes():
            view = txn.view(identity_prefix(scope))
            async for name in scan(view, deleted_entities.FOLDER):
                deleted = await deleted_entities.load(view, name)
                for id_ in (deleted.entity.id, *deleted.entity.merged) if deleted else ():
                    if await Directory(view).moved(id_) is None:  # it may have been applied again after a failover
                        until[id_] = store.NEVER
        return cls(until)

    async def covers_token(self, view: StorageView, token: TokenEntry) -> bool:
        """Return whether a token has ended with its own entity, or with an ancestor's. view: its token store."""
        if not self.until:
            return False
        chain = (token, *await store.load_ancestors(view, token))
        return any(self._covers(one.entity_id, one.created) for one in chain)

    async def covers_lease(self, txn: Transaction, lease: LeaseEntry) -> bool:
        """Return whether a lease has ended with its entity, or with its token."""
        if self._covers(lease.entity_id or "", lease.issued):
            return True
        if not lease.token:
            return False
        view = txn.view(lease.tokens)
        token = await store.entry_at(view, lease.token)
        return token is not None and await self.covers_token(view, token)

    def _covers(self, entity_id: str, issued: datetime) -> bool:
        return entity_id in self.until and issued <= self.until[entity_id]
