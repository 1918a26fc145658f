"""Tells a password change that this cluster began from one that a restore brought back.

A restored password may have been served and retired since the snapshot, so it may be tested but never set. A restore
cannot edit the records of a snapshot with other keys. It therefore gives the cluster a new ID, and a change is current
only if it carries that ID. A cluster that was never restored stores nothing here.

intent/<hash of the record's path>   the restore ID under which the record's last change began
"""

import hashlib
from collections.abc import Awaitable, Callable

from holdfast.core.plugin.internal.contract import StorageView
from holdfast.core.plugin.side_effects import Deadline, NothingDone, SideEffect, SideEffectContext
from holdfast.proto.errors import FailedPrecondition, HoldfastError

_ADOPTED = b"adopted"
"""Replaces the ID for a change from the replaced state, because an older release's restore stores no ID."""

LogIn = Callable[[str, Deadline], Awaitable[None]]
"""Logs in with only this password. Raises NothingDone or a HoldfastError."""


async def is_restored(view: StorageView, path: str) -> bool:
    """Return whether a record's unfinished change began before the last restore."""
    began_under = await view.get(intent_path(path)) or b""
    restore_id = await _restore_id(view)  # a promoted cluster has only the start of its former primary's
    return began_under == _ADOPTED or not began_under.startswith(restore_id)


async def mark_current(view: StorageView, path: str) -> None:
    """Note that a record's change begins now, with a fresh password."""
    if restore_id := await _restore_id(view):
        view.put(intent_path(path), restore_id)
    elif await view.get(intent_path(path)) is not None:
        clear(view, path)


def mark_restored(view: StorageView, path: str) -> None:
    """Note that a record's change comes from the state that a restore replaced."""
    view.put(intent_path(path), _ADOPTED)


def clear(view: StorageView, path: str) -> None:
    """Delete the note about a record."""
    view.delete(intent_path(path))


async def find_working_password(log_in: LogIn, current: str, pending: str, until: Deadline) -> str:
    """Return the password that is in effect after an unfinished rotation. Raises like `log_in`.

    The pending one is tried first, because Active Directory accepts the previous password for a while.
    """
    try:
        await log_in(pending, until)
    except (HoldfastError, NothingDone) as error:
        if (error.error if isinstance(error, NothingDone) else error).retryable:
            raise
        await log_in(current, until)
        return current
    return pending


def end_restored_rotation(
    find_password: Callable[[Deadline], Awaitable[str]],
    store: Callable[[StorageView, str], Awaitable[None]],
    destination: str = "",
) -> SideEffect:
    """Return the side effect of a request to rotate a root password whose last rotation was restored.

    A record has no room for a third password, so the request only stores the working one, and asks to be repeated.
    """
    working = ""

    async def do(context: SideEffectContext) -> None:
        nonlocal working
        working = await find_password(context.until)
        raise NothingDone(FailedPrecondition("a rotation from before a restore had to end first: repeat the request"))

    async def discard_intent(view: StorageView) -> None:
        if working:
            await store(view, working)

    return SideEffect(do=do, forget=discard_intent, destination=destination)


async def _restore_id(view: StorageView) -> bytes:
    read = getattr(view, "restore_id", None)  # it is not part of the plugin contract
    return b"" if read is None else await read()


def intent_path(path: str) -> str:
    """Return where the intent of the record at a path is stored."""
    return f"intent/{hashlib.sha256(path.encode()).hexdigest()}"
