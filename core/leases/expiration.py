"""Marks leases for revocation: expired ones, those whose token is invalid, and all of a prefix, mount or token.

`expiration_manager.py` then calls the engines to revoke the marked leases.
"""

from collections.abc import Sequence
from datetime import datetime

import msgspec

from holdfast.core.leases import store
from holdfast.core.leases.entries import LeaseEntry, LeaseState
from holdfast.core.leases.holders import Holders, schedule_check
from holdfast.core.leases.store import LEASES_PREFIX
from holdfast.core.scheduling.throttle import throttle
from holdfast.storage.batch import MAX_BATCH_BYTES
from holdfast.storage.inconsistency import (
    isolated,
)
from holdfast.storage.transaction import Transaction

PAGE = 50
"""The number of leases that one transaction checks or marks.

This many fit in one write batch even if each has the maximum amount of private data. A smaller page would not reduce
the delay for concurrent reads, because they wait for a write whatever its size.
"""

_POSTPONED = "postponed"

_ROOM_BYTES = MAX_BATCH_BYTES // 2


async def check_due(txn: Transaction, ids: Sequence[str], now: datetime) -> None:
    """Check due leases: mark those that have ended and reschedule the others.

    Leases beyond the capacity of one transaction are left unchanged. The first PAGE leases always fit.
    """
    view, holders = txn.view(LEASES_PREFIX), Holders(txn, now)
    for count, lease_id in enumerate(ids, 1):
        if count > PAGE and txn.written_bytes >= _ROOM_BYTES:
            return
        await throttle(count)
        async with isolated(txn):
            entry = await store.load(view, lease_id)
            if entry is None or entry.state is not LeaseState.HELD:
                continue
            if entry.expires <= now:  # skip reading the token, which may be in heavy use
                store.mark_for_revocation(view, entry, now)
                continue
            ended, expires_at = await holders.token_expiration(entry)
            after = schedule_check(entry, expires_at)
            if ended:
                store.mark_for_revocation(view, entry, now)
            elif after.due != entry.due:
                store.change(view, entry, after)


async def mark(
    txn: Transaction,
    ids: Sequence[str],
    now: datetime,
    *,
    before: int | None = None,
    again: bool = False,
    force: bool = False,
    is_explicit: bool = True,
) -> None:
    """Mark leases for revocation, whether or not they have expired.

    before: mark only leases of earlier generations (see `revocation_jobs.py`).
    again: also retry irrevocable leases.
    force: remove the leases even if their engines fail.
    is_explicit: False if they only follow a token's expiry.
    """
    view = txn.view(LEASES_PREFIX)
    for count, lease_id in enumerate(ids, 1):
        await throttle(count)
        entry = None
        async with isolated(txn) as item:
            entry = await store.load(view, lease_id)
        if item.is_skipped:
            _postpone(txn, f"entry/{lease_id}")
        if entry is None or (before is not None and entry.generation >= before):
            continue
        stuck = again and entry.state is LeaseState.IRREVOCABLE
        overtakes = is_explicit and entry.explicit is not True and not entry.tries and entry.due <= now
        if (
            entry.state is LeaseState.HELD
            or stuck
            or (overtakes and entry.is_outstanding())
            or (force and not entry.force)
        ):
            store.mark_for_revocation(view, entry, now, force=force, explicit=is_explicit)


async def mark_postponed(txn: Transaction, now: datetime) -> None:
    """Mark the leases that could not be read when they were to be revoked, once they are repaired."""
    view = txn.view(LEASES_PREFIX)
    for ref in await view.list(_POSTPONED, limit=PAGE):
        async with isolated(txn):
            path = await store.read_index(view, f"{_POSTPONED}/{ref}") or ""
            is_lease = path.startswith("entry/")
            lease_id = path.removeprefix("entry/") if is_lease else path and await store.read_index(view, path)
            if lease_id and await store.load(view, lease_id) is not None:
                await mark(txn, [lease_id], now)
            view.delete(f"{_POSTPONED}/{ref}")


async def ids_to_mark(txn: Transaction, paths: Sequence[str]) -> list[str]:
    """Return the lease IDs in index entries. The lease of an entry that cannot be read is marked after its repair."""
    ids = []
    for path in paths:
        async with isolated(txn) as item:
            if (lease_id := await store.read_index(txn.view(LEASES_PREFIX), path)) is not None:
                ids.append(lease_id)
        if item.is_skipped:
            _postpone(txn, path)
    return ids


def _postpone(txn: Transaction, path: str) -> None:
    txn.put(f"{LEASES_PREFIX}/{_POSTPONED}/{path.rpartition('/')[2]}", path.encode())


async def mark_page(txn: Transaction, index: str, now: datetime, *, after: str, is_explicit: bool) -> str:
    """Mark one page of the leases in an index ("mount/<uuid>" or "token/<hash>"). Return the next cursor, or ""."""
    view = txn.view(LEASES_PREFIX)
    refs = await view.list(index, after=after, limit=PAGE)
    await mark(txn, await ids_to_mark(txn, [f"{index}/{ref}" for ref in refs]), now, is_explicit=is_explicit)
    return refs[-1] if len(refs) >= PAGE else ""


async def any_left(txn: Transaction, index: str) -> bool:
    """Return whether an index contains any lease."""
    return bool(await txn.view(LEASES_PREFIX).list(index, limit=1))


def failed(entry: LeaseEntry, problem: str, *, tries_max: int, again: datetime) -> LeaseEntry:
    """Return a lease updated for one more failed revocation. again: the time of the next attempt."""
    tries = entry.tries + 1
    state = LeaseState.IRREVOCABLE if tries >= tries_max else LeaseState.REVOKING
    return msgspec.structs.replace(entry, tries=tries, problem=problem[:320], state=state, due=again)
