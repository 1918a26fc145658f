"""What periodic work is to look at, and when, without reading all that there is:

due/<slot>/<folder>:<name>   there when <folder>/<name> is to be looked at; slots are of 10 s
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Mapping

import structlog

from holdfast.core.plugin.acting import NothingDone
from holdfast.core.plugin.contract import StorageView
from holdfast.core.plugin.periodic import PeriodicContext
from holdfast.proto.errors import Fatal, HoldfastError

DUE, SLOT_S = "due", 10

AGAIN_S = 60
"""How long work that failed rests."""

log = structlog.stdlib.get_logger(__name__)


def due_at(moment: float, folder: str, name: str) -> str:
    """The path that has periodic work look at something, at that moment or in the next slot."""
    return f"{DUE}/{int(-(-moment // SLOT_S))}/{folder}:{name}"


async def first_due(view: StorageView, now: float) -> tuple[str, str, str] | None:
    """The path of what has been due for longest, and the folder and name of what it is about."""
    slots: list[str] = []
    while page := await view.list(DUE, after=slots[-1] if slots else "", limit=1000):
        slots += [name.removesuffix("/") for name in page]
    first = min(map(int, slots), default=None)
    if first is None or first > now // SLOT_S:
        return None
    path = f"{DUE}/{first}"
    while entries := await view.list(path, limit=1):
        path = f"{path}/{entries[0]}"
        if not path.endswith("/"):
            folder, _, name = path.removeprefix(f"{DUE}/{first}/").partition(":")
            return path, folder, name
        path = path.removesuffix("/")  # the name has several segments
    return None


async def do_first_due(
    context: PeriodicContext,
    view: StorageView,
    pieces: Mapping[str, Callable[[PeriodicContext, StorageView, str], Awaitable[None]]],
) -> bool:
    """Do what has been due for longest, and return whether there was any. pieces: what does it, by folder; they are
    given the name."""
    found = await first_due(view, context.now.timestamp())
    if found is None:
        return False
    path, folder, name = found
    view.delete(path)
    await pieces[folder](context, view, name)
    return True


async def succeeds(
    step: Awaitable[object], context: PeriodicContext, view: StorageView, folder: str, name: str, *, failure: str
) -> bool:
    """Whether a step outside does. One that fails is logged as `failure`, and <folder>/<name> due again."""
    try:
        await step
    except (HoldfastError, NothingDone) as error:
        if isinstance(error, Fatal):
            raise
        refusal = error.error if isinstance(error, NothingDone) else error
        view.put(due_at(context.now.timestamp() + AGAIN_S, folder, name), b"")
        log.warning(failure, problem=refusal.reason, again_s=AGAIN_S)
        return False
    return True
