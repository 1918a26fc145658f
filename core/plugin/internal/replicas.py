"""What a built-in engine may know about the copy of its data that it runs on."""

from collections.abc import Awaitable
from typing import NamedTuple

from holdfast.cluster.replication.records import REPLICATION_STATE_KEY, Mode, ReplicationState, decode
from holdfast.core.plugin.internal.context import StorageView
from holdfast.storage.view import View, transaction_of


class RecordVersion(NamedTuple):
    """Changes when a record is written or restored, and with each promotion. All replicas have the same one."""

    epoch: str = ""
    revision: int = 0


async def is_secondary(view: StorageView) -> bool:
    """Return whether the mount is replicated, and this cluster is a performance secondary."""
    if not isinstance(view, View) or view.local() is view:
        return False
    state = await _load_state(view)
    return state is not None and state.following is not None and state.following.mode is Mode.PERFORMANCE


async def is_served_elsewhere(view: StorageView) -> bool:
    """Return whether another cluster may serve the mount too, and so have leases of its own."""
    if not isinstance(view, View) or view.local() is view or (state := await _load_state(view)) is None:
        return False
    return any(secondary.mode is Mode.PERFORMANCE for secondary in state.secondaries) or await is_secondary(view)


def lacks_primary(view: StorageView) -> bool:
    """Return whether a write to the mount would fail, because this performance secondary cannot reach its primary."""
    return isinstance(view, View) and view.local() is not view and transaction_of(view).lacks_primary


async def version_of(view: StorageView, path: str) -> RecordVersion:
    """Return the version of a committed record."""
    if not isinstance(view, View):
        return RecordVersion()
    await view.get(path)
    txn = transaction_of(view)
    revision = txn.revisions.get(txn.physical(f"{view.prefix}/{path}"), 0)
    if (state := await _load_state(view)) is None:
        return RecordVersion("", revision)
    epochs = state.epochs if view.local() is view else state.shared_epochs
    return RecordVersion(epochs[-1].id if epochs else "", revision)


async def committed_revision(view: StorageView, path: str) -> int | None:
    """Like `Transaction.committed_revision`. None also for a view that is not a transaction's."""
    if not isinstance(view, View):
        return None
    return await transaction_of(view).committed_revision(f"{view.prefix}/{path}")


async def read_without_retries[T](view: StorageView, reading: Awaitable[T]) -> T:
    """Await reads whose result stays correct if the records change meanwhile, so that the request is not repeated."""
    return await (transaction_of(view).unchecked(reading) if isinstance(view, View) else reading)


async def _load_state(view: View) -> ReplicationState | None:
    stored = await transaction_of(view).get_in_clear(REPLICATION_STATE_KEY)
    return None if stored is None else decode(stored, ReplicationState)
