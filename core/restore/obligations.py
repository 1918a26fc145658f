"""Adds the obligations of the replaced state to a mount that the snapshot has too."""

from __future__ import annotations

from collections.abc import Callable
from contextlib import AbstractContextManager, nullcontext

from msgspec.structs import replace

from holdfast.core.merge.draft import Draft
from holdfast.core.plugin import StorageView
from holdfast.core.plugin.removals import Removals
from holdfast.storage import compatibility
from holdfast.storage.transaction import Transaction


class _Snapshot(Draft):
    """Adds what `LegacyQueue` needs."""

    async def probe(self, path: str) -> bool:
        return await self.get_stored(path) is not None

    def listings(self, *, checked: bool) -> AbstractContextManager[None]:  # noqa: ARG002
        return nullcontext()


async def adopt_obligations(
    removals: Removals, replaced: StorageView, snapshot: Callable[[], Transaction], prefix: str
) -> dict[str, bytes | None]:
    """Return the changes to the snapshot, by storage path and in the format of its feature level."""
    draft = _Snapshot(snapshot, prefix)
    can_mark = compatibility.reads_obligations(await draft.feature_level())
    async for name, obligation in removals.store.load_all(replaced):
        restored = await removals.store.load(draft.view, name)
        if restored is not None and restored.target == obligation.target:
            continue
        if can_mark or not await removals.is_in_use(obligation, draft.view):
            await removals.store.save(draft.view, name, replace(obligation, is_adopted=True))
    return {draft.locate(path): record for path, record in draft.records.items()}
