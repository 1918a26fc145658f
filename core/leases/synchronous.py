"""Revokes leases within a client's request. A lease that fails does not prevent the revocation of the others."""

import asyncio
from collections.abc import Iterator, Mapping, Sequence
from datetime import datetime, timedelta
from itertools import groupby

from holdfast.core.leases import store
from holdfast.core.leases.engine_calls import EngineFailed, LeaseHooks
from holdfast.core.leases.entries import LeaseEntry, LeaseState
from holdfast.core.leases.revocation import finish_revocation
from holdfast.core.leases.store import LEASES_PREFIX
from holdfast.storage.transaction import Transaction

_TIMED_OUT = "TimeoutError"

_CLAIM = timedelta(seconds=25)
"""How long the leader leaves a lease to the request that is revoking it."""


async def claim(hooks: LeaseHooks, txn: Transaction, ids: Sequence[str], now: datetime) -> bool:
    """Mark the valid leases that have credentials in external systems. Return whether there are any.

    Commit this before `revoke_now`. Otherwise an interrupted request could leave a valid lease without a credential.
    """
    view = txn.view(LEASES_PREFIX)
    has_claimed = False
    for lease_id in ids:
        entry = await store.load(view, lease_id)
        if entry is not None and entry.state is LeaseState.HELD and not hooks.in_view(entry):
            await hooks.check_allowed(txn, entry)
            store.mark_for_revocation(view, entry, now + _CLAIM, explicit=True)
            has_claimed = True
    return has_claimed


async def revoke_now(
    hooks: LeaseHooks, txn: Transaction, ids: Sequence[str], now: datetime, *, timeout_s: float | None
) -> dict[str, str]:
    """Revoke leases and delete them in the transaction. Return the problem of each lease that remains, by ID."""
    view = txn.view(LEASES_PREFIX)
    entries = [entry for lease_id in ids if (entry := await store.load(view, lease_id)) is not None]
    problems = dict.fromkeys((entry.id for entry in entries), _TIMED_OUT)
    deadline = None if timeout_s is None else asyncio.get_running_loop().time() + timeout_s
    for batch in _batches(hooks, entries):
        before = txn.savepoint()
        outcomes: Mapping[str, EngineFailed | None]
        try:
            async with asyncio.timeout_at(deadline):
                outcomes = await _call_engine(hooks, txn, batch, now)
        except EngineFailed as failure:
            txn.roll_back(before)
            outcomes = dict.fromkeys((entry.id for entry in batch), failure)
        except TimeoutError:
            txn.roll_back(before)
            break
        for entry in batch:
            if outcomes.get(entry.id) is not None:
                problems[entry.id] = str(outcomes[entry.id])
            elif entry.id in outcomes:
                finish_revocation(view, entry, now)
                del problems[entry.id]
    for entry in entries:
        if entry.id in problems and entry.state is LeaseState.REVOKING and not entry.tries:  # ends a claim
            store.mark_for_revocation(view, entry, now)
    return problems


def _batches(hooks: LeaseHooks, entries: Sequence[LeaseEntry]) -> Iterator[Sequence[LeaseEntry]]:
    """Yield all leases of a mount together if its engine supports that, and other leases individually."""
    for _, group in groupby(sorted(entries, key=lambda entry: entry.mount), key=lambda entry: entry.mount):
        batch = list(group)
        yield from [batch] if hooks.many(batch[0]) else ([entry] for entry in batch)


async def _call_engine(
    hooks: LeaseHooks, txn: Transaction, batch: Sequence[LeaseEntry], now: datetime
) -> Mapping[str, EngineFailed | None]:
    if len(batch) > 1:
        return await hooks.revoke_many(txn, batch, now)
    await hooks.revoke(txn, batch[0], now)
    return {batch[0].id: None}
