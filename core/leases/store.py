"""Lease storage and its indexes. A lease and its index entries always change in one transaction.

entry/<id>                     the lease
due/<slot>/<ref>               its ID, by the time of its next check (see `times.slot`)
revoke/<queue>/<slot>/<ref>    its ID, by `LeaseEntry.queue` and time of the next revocation attempt
token/<hash>/<ref>             its ID, by owning token
auth/<uuid>/<ref>              its ID, by the auth method of its owning batch token
mount/<uuid>/<ref>             its ID, by issuing mount
irrevocable/<ref>              its ID, if revocation keeps failing
postponed/<ref>                the path of its record that could not be read when it was to be revoked
job/<name>                     a pending revocation job (see `revocation_jobs.py`)
generation                     the number of prefix revocations so far; absent for 0

All records are under `local/lease/`, because leases belong to one cluster.
"""

import asyncio
from collections.abc import AsyncIterator, Callable
from datetime import datetime, timedelta

import msgspec

from holdfast.core.leases.entries import EXPLICIT_SUFFIX, LeaseEntry, LeaseState, decode, encode
from holdfast.core.leases.times import SLOT_S, overdue, slot, slot_start
from holdfast.core.plugin import StorageView
from holdfast.core.plugin.internal.endings import note_ending
from holdfast.core.scheduling.throttle import throttle
from holdfast.storage.bad_records import MissingRecord, undecodable
from holdfast.storage.inconsistency import (
    isolated,
)
from holdfast.storage.transaction import Transaction

LEASES_PREFIX = "local/lease"

_NUMBERS_MAX = 10_000
"""The maximum number of keys at one level of the lease expiry index (day, hour, minute, slot).

Days are the most numerous, bounded by the maximum TTL.
"""

_PAGE = 25
"""The number of keys decrypted between pauses."""


async def load(view: StorageView, lease_id: str) -> LeaseEntry | None:
    """Return the lease with an ID, or None."""
    record = await view.get(f"entry/{lease_id}")
    return None if record is None else decode(record)


async def load_indexed(view: StorageView, path: str) -> LeaseEntry | None:
    """Return the lease of an index entry, or None if there is no such entry. Raises BadRecord."""
    if (lease_id := await read_index(view, path)) is None:
        return None
    if (entry := await load(view, lease_id)) is None:
        raise MissingRecord("a lease index points to a missing lease", lease_id.encode())
    return entry


async def read_index(view: StorageView, path: str) -> str | None:
    """Return the text of an index entry, or None. Raises BadRecord."""
    record = await view.get(path)
    try:
        return None if record is None else record.decode()
    except UnicodeDecodeError:
        raise undecodable("a lease index", record or b"") from None


def add(view: StorageView, entry: LeaseEntry) -> None:
    """Store a new lease."""
    for path, record in records_of(entry).items():
        view.put(path, record)


def records_of(entry: LeaseEntry) -> dict[str, bytes]:
    """Return a lease's record and its index entries, by path."""
    indexes = [_time_index_key(entry), *(f"{index}/{entry.ref}" for index in _indexes(entry))]
    return {f"entry/{entry.id}": encode(entry), **dict.fromkeys(indexes, entry.id.encode())}


def change(view: StorageView, before: LeaseEntry, after: LeaseEntry) -> None:
    """Replace a lease that was loaded in this transaction, and update its time index."""
    view.put(f"entry/{after.id}", encode(after))
    key, new_key = _time_index_key(before), _time_index_key(after)
    if key != new_key:
        view.delete(key)
        view.put(new_key, after.id.encode())


def remove(view: StorageView, entry: LeaseEntry) -> None:
    """Delete a lease that was loaded in this transaction."""
    view.delete(f"entry/{entry.id}")
    view.delete(_time_index_key(entry))
    for index in _indexes(entry):
        view.delete(f"{index}/{entry.ref}")
    note_ending(view, entry.ref, entry.ending)


def mark_for_revocation(
    view: StorageView, entry: LeaseEntry, now: datetime, *, force: bool = False, explicit: bool = False
) -> None:
    """Mark a lease that was loaded in this transaction for immediate revocation, and reset its attempt count."""
    after = msgspec.structs.replace(
        entry,
        state=LeaseState.REVOKING,
        due=now,
        tries=0,
        problem="",
        force=entry.force or force,
        explicit=explicit or entry.explicit,
    )
    change(view, entry, after)


async def due(view: StorageView, now: datetime, *, limit: int) -> list[tuple[str, datetime]]:
    """Return the IDs and index times of up to `limit` active leases that are due for an expiry check, oldest first."""
    return await _scan_slots(view, "due", now - timedelta(seconds=SLOT_S), limit)


async def upcoming(view: StorageView, now: datetime, *, limit: int) -> list[str]:
    """Return the index paths of the active leases in the current and the next slot, about `limit` at most for each."""
    found: list[str] = []
    async for path in _slots(view, "due", now + timedelta(seconds=SLOT_S)):
        if slot_start(path) <= now - timedelta(seconds=SLOT_S):
            continue
        after = ""
        for listed in range(0, limit, _PAGE):
            page = await view.list(f"due/{path}", after=after, limit=_PAGE)
            found += (f"due/{path}/{ref}" for ref in page)
            if len(page) < _PAGE:
                break
            after = page[-1]
            await throttle(listed)
    return found


async def pending_revocations(
    view: StorageView, mount: str, now: datetime, *, limit: int
) -> list[tuple[str, datetime]]:
    """Return the IDs and slot times of up to `limit` of a mount's leases whose revocation is due, oldest first."""
    return await _scan_slots(view, f"revoke/{mount}", None, limit, only=lambda when: overdue(when, now))


async def count_waiting(txn: Transaction, now: datetime) -> tuple[int, int]:
    """Return the number of leases that have ended but are not yet revoked, and how many of them ended explicitly."""
    view = txn.view(LEASES_PREFIX)
    trees = [(f"revoke/{name.removesuffix('/')}", None) for name in await view.list("revoke")]
    count = explicit = 0
    for tree, latest in (("due", now - timedelta(seconds=SLOT_S)), *trees):
        async for path in _slots(view, tree, latest):
            in_slot = await txn.count(f"{LEASES_PREFIX}/{tree}/{path}")
            count += in_slot
            explicit += in_slot if tree.endswith(EXPLICIT_SUFFIX) else 0
    return count, explicit


async def _scan_slots(
    view: StorageView,
    tree: str,
    latest: datetime | None,
    limit: int,
    *,
    only: Callable[[datetime], bool] = lambda _: True,
) -> list[tuple[str, datetime]]:
    found: list[tuple[str, datetime]] = []
    async for path in _slots(view, tree, latest):
        when, after = slot_start(path), ""
        if not only(when):
            continue
        while len(found) < limit:
            page = await view.list(f"{tree}/{path}", after=after, limit=min(_PAGE, limit - len(found)))
            for position, ref in enumerate(page, 1):
                await throttle(position)
                async with isolated(view):
                    if not found:  # leases that cannot be read gather at the front, and must not fill the limit
                        await load_indexed(view, f"{tree}/{path}/{ref}")
                    if (lease_id := await read_index(view, f"{tree}/{path}/{ref}")) is not None:
                        found.append((lease_id, when))
            if not page:
                break
            after = page[-1]
        if len(found) >= limit:
            break
    return found


async def _slots(view: StorageView, tree: str, latest: datetime | None) -> AsyncIterator[str]:
    """Yield the non-empty five-second slots of a lease time index in order: all, or those that begin by `latest`."""
    for day in await _numbers(view, tree):
        if latest is not None and slot_start(day) > latest:
            return
        for hour in await _numbers(view, f"{tree}/{day}"):
            if latest is not None and slot_start(f"{day}/{hour}") > latest:
                return
            for minute in await _numbers(view, f"{tree}/{day}/{hour}"):
                for part in await _numbers(view, f"{tree}/{day}/{hour}/{minute}"):
                    path = f"{day}/{hour}/{minute}/{part}"
                    if latest is not None and slot_start(path) > latest:
                        return
                    yield path


async def _numbers(view: StorageView, path: str) -> list[str]:
    """Return the keys below a path in numeric order."""
    await asyncio.sleep(0)
    return sorted((name.removesuffix("/") for name in await view.list(path, limit=_NUMBERS_MAX)), key=int)


def _indexes(entry: LeaseEntry) -> list[str]:
    owners = ("mount", entry.mount), ("token", entry.token), ("auth", entry.auth_mount)
    return [f"{kind}/{name}" for kind, name in owners if name]


def _time_index_key(entry: LeaseEntry) -> str:
    if entry.state is LeaseState.IRREVOCABLE:
        return f"irrevocable/{entry.ref}"
    tree = "due" if entry.state is LeaseState.HELD else f"revoke/{entry.queue}"
    return f"{tree}/{slot(entry.due)}/{entry.ref}"
