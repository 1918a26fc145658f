"""Orders the due records of a mount with several destinations, so that one that hangs does not hold up the others."""

import asyncio
import time
from collections.abc import Awaitable, Callable, Mapping
from typing import NamedTuple

from holdfast.core.outbound.caller import current_caller
from holdfast.core.outbound.resources import resources
from holdfast.core.outbound.slow_steps import NEVER
from holdfast.core.plugin.bad_records import BadRecord
from holdfast.core.plugin.helpers.due_index import DUE, Step, do_due, due_slots, first_due
from holdfast.core.plugin.internal.contract import StorageView
from holdfast.core.plugin.periodic import PeriodicContext
from holdfast.proto.errors import Fatal
from holdfast.storage.view import View, transaction_of

LOOKAHEAD_MAX = 500
"""How many due records one step considers."""

FindDestination = Callable[[StorageView, str, str], Awaitable[str]]
"""Returns the name of a record's destination, given its folder and name."""


class _Candidate(NamedTuple):
    path: str
    folder: str
    name: str
    destination: str
    slow_s: float
    """When the destination was last slow."""


async def do_next_due(
    context: PeriodicContext, view: StorageView, steps: Mapping[str, Step], find_destination: FindDestination
) -> bool:
    """Like `do_first_due`, but destinations that were slow recently come last, and take turns."""
    now = context.now.timestamp()
    first = await first_due(view, now)
    if first is None:
        return False
    chosen = await _describe(view, find_destination, *first)
    if chosen.slow_s != NEVER:
        search = _find_better(view, find_destination, now, chosen)
        # A write to a record that was only considered must not make the step conflict and call its server again.
        chosen = await (transaction_of(view).unchecked(search) if isinstance(view, View) else search)
    slow_steps = resources().slow_steps
    began_s = time.monotonic()
    try:
        await do_due(context, view, steps, chosen.path, chosen.folder, chosen.name)
    finally:
        slow_steps.record(current_caller().mount_uuid, chosen.destination, began_s)
    return True


async def _find_better(view: StorageView, find: FindDestination, now: float, best: _Candidate) -> _Candidate:
    for due in await _list_due(view, now):
        best = min(best, await _describe(view, find, *due), key=lambda candidate: candidate.slow_s)
        if best.slow_s == NEVER:
            break
        await asyncio.sleep(0)
    return best


async def _describe(view: StorageView, find: FindDestination, path: str, folder: str, name: str) -> _Candidate:
    try:
        destination = await find(view, folder, name)
    except Exception as error:  # the record's own step fails too, and reports it
        if isinstance(error, Fatal) and not isinstance(error, BadRecord):
            raise
        destination = ""
    slow_s = resources().slow_steps.latest_s(current_caller().mount_uuid, destination)
    return _Candidate(path, folder, name, destination, slow_s)


async def _list_due(view: StorageView, now: float) -> list[tuple[str, str, str]]:
    """Return the index path, folder and name of the most overdue records whose names have one segment."""
    due: list[tuple[str, str, str]] = []
    for slot in await due_slots(view, now):
        for entry in await view.list(f"{DUE}/{slot}", limit=LOOKAHEAD_MAX - len(due)):
            folder, _, name = entry.partition(":")
            if not name.endswith("/"):
                due.append((f"{DUE}/{slot}/{entry}", folder, name))
        if len(due) == LOOKAHEAD_MAX:
            break
    return due
