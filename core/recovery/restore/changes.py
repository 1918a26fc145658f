"""Collects what the real history did to the records of one merge rule, relative to the snapshot."""

from dataclasses import replace

from holdfast.core.plugin.internal.merging import ChangedObject
from holdfast.core.plugin.names import paced
from holdfast.core.recovery.merge.draft import Draft
from holdfast.core.recovery.restore.lineage import Order
from holdfast.core.recovery.restore.past import Past
from holdfast.core.recovery.restore.records import MountRef
from holdfast.core.recovery.restore.rewound import Origin, digest_value


class Changes:
    """Paths are relative to the mount."""

    def __init__(self, past: Past, mount: MountRef, draft: Draft, bytes_max: int) -> None:
        """draft: locates the mount's records."""
        self.records: dict[str, bytes | None] = {}
        """Becomes `Histories.changed`. Incomplete if `is_too_large`."""
        self._past = past
        self.mount = mount
        self._draft = draft
        self._free_bytes = bytes_max
        self._restored: dict[str, bytes] = {}
        """The digest of each differing record that the snapshot has."""
        self._written: set[str] = set()
        self._rewritten: set[str] = set()
        self._forgotten: set[str] = set()
        self._deleted_by_snapshot: set[str] = set()
        """What an earlier restore brought back, and the snapshot's history had deleted."""

    @property
    def is_too_large(self) -> bool:
        """Whether records were left out."""
        return self._free_bytes < 0

    def add(self, path: str, replaced: bytes | None, restored: bytes | None) -> None:
        """Compare a record in both states."""
        past = self._past
        dropped_path = f"{self.mount.prefix}/{path}"
        was_dropped = replaced is None and restored is not None and past.dropped.includes(dropped_path, restored)
        if replaced == restored:
            return
        if restored is not None:
            self._restored[path] = digest_value(restored)
        if past.order is Order.UNKNOWN and was_dropped:
            return
        stored_path = self._draft.locate(path)
        has_diverged = past.order is Order.DIVERGED
        if has_diverged and restored is None and past.rewound.was_restored(stored_path):
            self._deleted_by_snapshot.add(path)
        match past.rewound.compare(stored_path, replaced, restored, has_diverged=has_diverged):
            case Origin.WRITTEN:
                self._written.add(path)
                self._keep(path, replaced)
            case Origin.LATER:
                self._keep(path, replaced)
            case Origin.REWRITTEN:
                self._rewritten.add(path)
                self._keep(path, replaced)
            case Origin.DELETED:
                self._keep(path, None)
            case Origin.FORGOTTEN if restored is not None:  # it changes nothing, and shows which object is affected
                self._forgotten.add(path)
                self._keep(path, restored)

    def _keep(self, path: str, record: bytes | None) -> None:
        self._free_bytes -= len(path) + len(record or b"")
        if not self.is_too_large:
            self.records[path] = record

    def is_rewritten(self, changed: ChangedObject) -> bool:
        """Return whether an object changed both before and after an earlier restore."""
        return self._includes(changed, self._rewritten)

    def is_unordered(self, changed: ChangedObject) -> bool:
        """Return whether an object's records do not show what happened to it last."""
        return self._includes(changed, self._forgotten) or self.may_undo(changed)

    def may_undo(self, changed: ChangedObject) -> bool:
        """Return whether merging an object could undo something that the snapshot's history did later."""
        if self._past.order is Order.UNKNOWN:
            return True
        return any(changed.records[path] is not None for path in changed.records.keys() & self._deleted_by_snapshot)

    def is_continued_by(self, changed: ChangedObject, earlier: ChangedObject) -> bool:
        """Return whether an open difference says everything about an object, once `rebase` has completed it."""
        if self._past.order not in (Order.ANCESTOR, Order.DIVERGED) or self.is_rewritten(changed):
            return False
        return not self._includes(changed, earlier.records.keys() & self._written)

    def was_deleted_by(self, changed: ChangedObject, earlier: ChangedObject) -> bool:
        """Return whether an object would add a record that an open difference has as deleted."""
        deleted = (path for path, record in earlier.records.items() if record is None)
        return any(changed.records.get(path) is not None and path not in self._restored for path in deleted)

    def _includes(self, changed: ChangedObject, paths: set[str]) -> bool:
        """A rule may add its part of a record that all objects share, which says nothing about this one."""
        return any(changed.records[path] == self.records.get(path) for path in changed.records.keys() & paths)

    async def rebase(self, earlier: ChangedObject, base: ChangedObject | None, bulk: tuple[str, ...]) -> ChangedObject:
        """Return an open difference's object relative to the snapshot. It was relative to the replaced state.

        base: the same object from `records`.
        bulk: the folders in which to omit what the snapshot has, because reading it there one by one is slow.
        """
        records = {**(base.records if base else {}), **earlier.records}
        async for path, record in paced(list(records.items())):
            if path.startswith(bulk) and self._restored.get(path) == digest_value(record):
                del records[path]
        return replace(earlier, records=records)
