"""Where leases are, and in which orders they can be found. One transaction changes a lease and all that names it.

entry/<id>                     the lease
due/<slot>/<ref>               its id: lives until about then (see `times.slot`)
revoke/<uuid>/<slot>/<ref>     its id: of that mount, to be taken back then
token/<hash>/<ref>             its id: ends with that token
auth/<uuid>/<ref>              its id: ends with that auth method, which its token, not stored itself, came of
mount/<uuid>/<ref>             its id: given by that mount
irrevocable/<ref>              its id: could not be taken back
job/<name>                     a prefix below which all leases are to be taken back (see `revocation_jobs.py`)
generation                     how many such revocations there have been; absent for none

All of it under `local/lease/`: leases belong to one cluster.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Callable
from datetime import datetime, timedelta

import msgspec

from holdfast.core.background.throttle import make_way
from holdfast.core.leases.entries import LeaseEntry, LeaseState, decode, encode
from holdfast.core.leases.times import SLOT_S, overdue, slot, slot_start
from holdfast.core.plugin import StorageView
from holdfast.storage.transaction import Transaction

LEASES_PREFIX = "local/lease"

_NUMBERS_MAX = 10_000
"""Of days, which are the most, as many as the longest life of a lease has."""

_PAGE = 25
"""How many names are opened at a stretch."""


async def load(view: StorageView, lease_id: str) -> LeaseEntry | None:
    """A lease by its id."""
    record = await view.get(f"entry/{lease_id}")
    return None if record is None else decode(record)


def add(view: StorageView, entry: LeaseEntry) -> None:
    """Store a new lease."""
    name = entry.id.encode()
    view.put(f"entry/{entry.id}", encode(entry))
    view.put(_place(entry), name)
    for index in _indexes(entry):
        view.put(f"{index}/{entry.ref}", name)


def change(view: StorageView, before: LeaseEntry, after: LeaseEntry) -> None:
    """Replace a lease that was loaded in this transaction, and move it in the order of time."""
    view.put(f"entry/{after.id}", encode(after))
    place, place_after = _place(before), _place(after)
    if place != place_after:
        view.delete(place)
        view.put(place_after, after.id.encode())


def remove(view: StorageView, entry: LeaseEntry) -> None:
    """Forget a lease that was loaded in this transaction."""
    view.delete(f"entry/{entry.id}")
    view.delete(_place(entry))
    for index in _indexes(entry):
        view.delete(f"{index}/{entry.ref}")


def to_revoke(view: StorageView, entry: LeaseEntry, now: datetime, *, force: bool = False) -> None:
    """Have a lease that was loaded in this transaction taken back, at once, with all its tries."""
    after = msgspec.structs.replace(
        entry, state=LeaseState.REVOKING, due=now, tries=0, problem="", force=entry.force or force
    )
    change(view, entry, after)


async def due(view: StorageView, now: datetime, *, limit: int) -> list[tuple[str, datetime]]:
    """The ids of up to `limit` leases that live and are to be looked at, the longest due first, and since when. Their
    slot is over, so that all of them have ended."""
    return await _found(view, "due", now - timedelta(seconds=SLOT_S), limit)


async def to_take_back(view: StorageView, mount: str, now: datetime, *, limit: int) -> list[tuple[str, datetime]]:
    """The ids of up to `limit` leases of a mount that are to be taken back, the longest due first, and since when:
    their slot has begun (see `times.overdue`)."""
    return await _found(view, f"revoke/{mount}", None, limit, only=lambda when: overdue(when, now))


async def count_waiting(txn: Transaction, now: datetime) -> int:
    """How many leases have ended and are not taken back yet."""
    view = txn.view(LEASES_PREFIX)
    trees = [(f"revoke/{name.removesuffix('/')}", None) for name in await view.list("revoke")]
    count = 0
    for tree, latest in (("due", now - timedelta(seconds=SLOT_S)), *trees):
        async for path in _slots(view, tree, latest):
            count += await txn.count(f"{LEASES_PREFIX}/{tree}/{path}")
    return count


async def _found(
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
            for turn, ref in enumerate(page, 1):
                await make_way(turn)
                name = await view.get(f"{tree}/{path}/{ref}")
                if name is not None:
                    found.append((name.decode(), when))
            if not page:
                break
            after = page[-1]
        if len(found) >= limit:
            break
    return found


async def _slots(view: StorageView, tree: str, latest: datetime | None) -> AsyncIterator[str]:
    """The slots that begin at or before a moment, or all, and hold something, in the order of time."""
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
    """The names below a path in the order of the numbers that they are. A list passes over all that has been removed
    there, for as long as the disk keeps its place: some milliseconds after a storm."""
    await asyncio.sleep(0)
    return sorted((name.removesuffix("/") for name in await view.list(path, limit=_NUMBERS_MAX)), key=int)


def _indexes(entry: LeaseEntry) -> list[str]:
    named = ("mount", entry.mount), ("token", entry.token), ("auth", entry.auth_mount)
    return [f"{kind}/{name}" for kind, name in named if name]


def _place(entry: LeaseEntry) -> str:
    if entry.state is LeaseState.IRREVOCABLE:
        return f"irrevocable/{entry.ref}"
    tree = "due" if entry.state is LeaseState.HELD else f"revoke/{entry.mount}"
    return f"{tree}/{slot(entry.due)}/{entry.ref}"
