"""Adds the obligations of the replaced state to the snapshot, or lists their objects as left in place."""

from collections.abc import Callable
from contextlib import AbstractContextManager, nullcontext

from holdfast.core.leases.entries import LeaseEntry
from holdfast.core.leases.obligations import find_kept
from holdfast.core.plugin import StorageView
from holdfast.core.plugin.helpers import left_in_place
from holdfast.core.plugin.obligations import adopt_obligation, find_obligation
from holdfast.core.plugin.removals import Removals
from holdfast.core.recovery.merge.draft import Draft
from holdfast.core.recovery.restore.records import MountRef
from holdfast.storage.transaction import Transaction


class _Snapshot(Draft):
    """Adds what `LegacyQueue` needs."""

    async def probe(self, path: str) -> bool:
        return await self.get_stored(path) is not None

    def listings(self, *, checked: bool) -> AbstractContextManager[None]:  # noqa: ARG002
        return nullcontext()


async def adopt_obligations(
    removals: Removals, replaced: StorageView, snapshot: Callable[[], Transaction], mount: MountRef
) -> dict[str, bytes | None]:
    """Return the changes to the snapshot, by storage path."""
    draft = _Snapshot(snapshot, mount.prefix)
    async for name, obligation in removals.store.load_all(replaced):
        adopted = adopt_obligation(obligation, await removals.store.load(draft.view, name))
        if adopted is not None:
            await removals.store.save(draft.view, name, adopted)
    return {draft.locate(path): record for path, record in draft.records.items()}


async def list_unmigrated(removals: Removals, replaced: StorageView, mount: MountRef) -> dict[str, bytes]:
    """Return the records that list the obligations which cannot outlive a mount that the snapshot lacks."""
    unmigrated = [one.description async for _, one in removals.store.load_all(replaced) if not one.plugin]
    return left_in_place.encode(mount.path, unmigrated)


async def list_unrecorded(lease: LeaseEntry, replaced: Transaction) -> dict[str, bytes]:
    """Return the record that lists a queued obligation, if its mount cannot adopt it because only the lease has it."""
    kept = find_kept(lease)
    if kept is None or await find_obligation(replaced.view(lease.mount_view), kept.name) is not None:
        return {}
    return left_in_place.encode(kept.mount_path, [f"{kept.obligation.description}, once no restored record uses it"])
