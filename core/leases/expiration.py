"""Which leases end: those whose time is over or whose token is, and all below a prefix, of a mount or of a token. What
is done here is to mark them; `expiration_manager.py` has the engines take them back.
"""

from __future__ import annotations

from collections.abc import Sequence
from datetime import datetime

import msgspec

from holdfast.core.background.throttle import make_way
from holdfast.core.leases import store
from holdfast.core.leases.entries import LeaseEntry, LeaseState
from holdfast.core.leases.holders import Holders, looked_at_next
from holdfast.core.leases.store import LEASES_PREFIX
from holdfast.storage.batch import MAX_BATCH_BYTES
from holdfast.storage.transaction import Transaction

PAGE = 50
"""How many leases one transaction looks at or marks: as many fit into a batch, however much the engines keep with them.
Not fewer, since reads wait for what is being written, however little it is."""

_ROOM_BYTES = MAX_BATCH_BYTES // 2


async def look(txn: Transaction, ids: Sequence[str], now: datetime) -> None:
    """Look at leases that are due: mark those that have ended, and put the others where they are due next. What is more
    than one transaction holds stays as it is, which PAGE of them never are."""
    view, holders = txn.view(LEASES_PREFIX), Holders(txn, now)
    for turn, lease_id in enumerate(ids, 1):
        if turn > PAGE and txn.written_bytes >= _ROOM_BYTES:
            return
        await make_way(turn)
        entry = await store.load(view, lease_id)
        if entry is None or entry.state is not LeaseState.HELD:
            continue
        if entry.expires <= now:  # whatever its token does, which many may be using
            store.to_revoke(view, entry, now)
            continue
        ended, ends = await holders.ends(entry)
        after = looked_at_next(entry, ends)
        if ended:
            store.to_revoke(view, entry, now)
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
) -> None:
    """Mark leases, whether they have ended or not. before: only those of earlier generations (see
    `revocation_jobs.py`). again: those that could not be taken back are tried anew, too. force: they end even when
    their engines fail."""
    view = txn.view(LEASES_PREFIX)
    for turn, lease_id in enumerate(ids, 1):
        await make_way(turn)
        entry = await store.load(view, lease_id)
        if entry is None or (before is not None and entry.generation >= before):
            continue
        stuck = again and entry.state is LeaseState.IRREVOCABLE
        if entry.state is LeaseState.HELD or stuck or (force and not entry.force):
            store.to_revoke(view, entry, now, force=force)


async def mark_page(txn: Transaction, index: str, now: datetime, *, after: str) -> str:
    """Mark a page of the leases that an index names ("mount/<uuid>", "token/<hash>"). Returns where to go on; empty at
    the end."""
    view = txn.view(LEASES_PREFIX)
    refs = await view.list(index, after=after, limit=PAGE)
    names = [await view.get(f"{index}/{ref}") for ref in refs]
    await mark(txn, [name.decode() for name in names if name is not None], now)
    return refs[-1] if len(refs) >= PAGE else ""


async def any_left(txn: Transaction, index: str) -> bool:
    """Whether an index names any lease."""
    return bool(await txn.view(LEASES_PREFIX).list(index, limit=1))


def failed(entry: LeaseEntry, problem: str, *, tries_max: int, again: datetime) -> LeaseEntry:
    """A lease after one more revocation of it failed. again: when it is to be tried next."""
    tries = entry.tries + 1
    state = LeaseState.IRREVOCABLE if tries >= tries_max else LeaseState.REVOKING
    return msgspec.structs.replace(entry, tries=tries, problem=problem[:64], state=state, due=again)
