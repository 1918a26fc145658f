"""Runs finished removals again, after credentials from another history have arrived."""

from collections.abc import AsyncIterator
from datetime import datetime

from holdfast.core.plugin.names import scan
from holdfast.core.removal import records, revoking
from holdfast.core.removal.people import is_removed, load_person
from holdfast.storage.transaction import Transaction


async def list_removals(txn: Transaction, since: datetime | None) -> AsyncIterator[records.Removal]:
    """Yield the removals that were requested since a time, or all. Saving one with another `run` repeats it.

    A person who has returned and was then disabled is left out, because the job would take them for removed.
    """
    async for key in scan(txn, records.REMOVALS):
        removal = await records.load_removal(txn, key)
        if removal is None or (since is not None and removal.time < since):
            continue
        scope = await revoking.find_scope(txn, removal.namespace_id)
        person = None if scope is None else await load_person(txn, scope, removal.entity_id)
        if person is None or not person.entity.disabled or await is_removed(txn, person):
            yield removal
