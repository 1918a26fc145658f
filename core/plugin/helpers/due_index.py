"""A time index for periodic tasks, so that they need not scan all records.

due/<slot>/<folder>:<name>   schedules <folder>/<name> in a 10-second slot; a retry holds the last error
"""

from collections.abc import Awaitable, Callable, Mapping

import structlog

from holdfast.common.clock import is_ahead
from holdfast.core.plugin.internal.contract import StorageView
from holdfast.core.plugin.names import scan, sorted_names
from holdfast.core.plugin.periodic import PeriodicContext
from holdfast.core.plugin.side_effects import NothingDone
from holdfast.proto.errors import Fatal, HoldfastError

DUE, SLOT_S = "due", 10

AGAIN_S = 60
"""The delay before failed work is retried, in seconds."""

DELAY_S_MAX = 600
"""The longest delay of a retry or a follow-up, in seconds."""

Correct = Callable[[StorageView, str, float], Awaitable[float]]
"""Takes a record's name and the time. Corrects the record's future times, and returns when it is due, or 0."""

Step = Callable[[PeriodicContext, StorageView, str], Awaitable[None]]
"""Processes the record with this name."""

log = structlog.stdlib.get_logger(__name__)


def due_at(moment: float, folder: str, name: str) -> str:
    """Return the index path that schedules a record for the first slot at or after a time."""
    return f"{DUE}/{int(-(-moment // SLOT_S))}/{folder}:{name}"


async def due_slots(view: StorageView, now: float) -> list[int]:
    """Return the slots that are due, the oldest first."""
    latest = now // SLOT_S
    slots = (int(name.removesuffix("/")) for name in await sorted_names(view, DUE))
    return sorted(slot for slot in slots if slot <= latest)


async def first_due(view: StorageView, now: float) -> tuple[str, str, str] | None:
    """Return the index path, folder and name of the most overdue record, or None."""
    first = min(await due_slots(view, now), default=None)
    if first is None:
        return None
    path = f"{DUE}/{first}"
    while entries := await view.list(path, limit=1):
        path = f"{path}/{entries[0]}"
        if not path.endswith("/"):
            folder, _, name = path.removeprefix(f"{DUE}/{first}/").partition(":")
            return path, folder, name
        path = path.removesuffix("/")  # the name has several segments
    return None


async def list_upcoming(view: StorageView, now: float, folder: str, limit: int) -> list[str]:
    """Return the names of up to `limit` records of a folder in the next two slots, which are not due yet."""
    slot = int(now // SLOT_S)
    pending = [f"{DUE}/{slot + 1}/", f"{DUE}/{slot + 2}/"]
    names: list[str] = []
    while pending and len(names) < limit:
        path = pending.pop(0)
        if path.endswith("/"):
            pending[:0] = [path + entry for entry in await view.list(path.removesuffix("/"), limit=limit)]
            continue
        scheduled_folder, _, name = path.split("/", 2)[2].partition(":")
        if scheduled_folder == folder:
            names.append(name)
    return names


async def do_first_due(context: PeriodicContext, view: StorageView, pieces: Mapping[str, Step]) -> bool:
    """Process the most overdue record, and return whether there was one.

    pieces: the function for each folder, which receives the record's name.
    """
    due = await first_due(view, context.now.timestamp())
    if due is None:
        return False
    await do_due(context, view, pieces, *due)
    return True


async def do_due(
    context: PeriodicContext, view: StorageView, pieces: Mapping[str, Step], path: str, folder: str, name: str
) -> None:
    """Process a record, and remove its index entry at `path`."""

    async def process() -> bool:
        await pieces[folder](context, view, name)
        return True

    view.delete(path)
    if not await context.attempt(f"{folder}/{name}", process):
        view.put(due_at(context.now.timestamp() + AGAIN_S, folder, name), b"")


async def review_due(context: PeriodicContext, view: StorageView, schedules: Mapping[str, Correct]) -> bool:
    """Bring forward the entries that a fast clock has set, and return whether more work is ready.

    schedules: the folders whose records have a schedule. The entries of the others are retries and follow-ups.
    """
    now = context.now.timestamp()

    async def correct(entry: str) -> bool:
        slot, _, record = entry.partition("/")
        folder, _, name = record.partition(":")
        scheduled = (int(slot) - 1) * SLOT_S
        if not is_ahead(scheduled, now):
            return False
        due = await schedules[folder](view, name, now) if folder in schedules else now + DELAY_S_MAX
        if not is_ahead(scheduled, due):
            return False
        if (content := await view.get(f"{DUE}/{entry}")) is not None:
            view.delete(f"{DUE}/{entry}")
            view.put(due_at(due, folder, name), content)
        return True

    return await context.review(view, DUE, correct)


async def succeeds(
    step: Awaitable[object], context: PeriodicContext, view: StorageView, folder: str, name: str, *, failure: str
) -> bool:
    """Await an external step and return whether it succeeded. On failure, log `failure` and reschedule the record."""
    try:
        await step
    except (HoldfastError, NothingDone) as error:
        if isinstance(error, Fatal):
            raise
        cause = error.error if isinstance(error, NothingDone) else error
        view.put(due_at(context.now.timestamp() + AGAIN_S, folder, name), cause.message.encode())
        log.warning(failure, problem=cause.reason, again_s=AGAIN_S)
        return False
    return True


async def read_error(view: StorageView, path: str) -> str:
    """Return the last error that an index entry holds, or ""."""
    return (await view.get(path) or b"").decode(errors="replace")


async def find_last_error(view: StorageView, now: float, folder: str, name: str) -> str:
    """Return the error after which `succeeds` rescheduled a record, or ""."""
    for slot in reversed(await due_slots(view, now + AGAIN_S + SLOT_S)):
        if error := await read_error(view, due_at(slot * SLOT_S, folder, name)):
            return error
    return ""


async def find_entries(view: StorageView, folder: str, name: str) -> dict[int, str]:
    """Return the times of a record's committed entries, each with its last error."""
    entries = {}
    with view.listings(checked=False):  # there may be too many slots for preconditions
        async for slot in scan(view, DUE):
            moment = int(slot.removesuffix("/")) * SLOT_S
            if await view.probe(due_at(moment, folder, name)):
                entries[moment] = await read_error(view, due_at(moment, folder, name))
    return entries


async def delete_entries(view: StorageView, folder: str, name: str) -> None:
    """Delete a record's committed entries."""
    for moment in await find_entries(view, folder, name):
        view.delete(due_at(moment, folder, name))
