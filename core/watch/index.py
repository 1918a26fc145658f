"""An index of watches by physical key, so that a change finds its watches without a scan."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field

from holdfast.core.watch.subject import Access
from holdfast.core.watch.watch import Watch
from holdfast.storage.keys import segment_at


@dataclass
class WatchTarget:
    """A watched record or folder, and its watches."""

    key: bytes
    view_prefix: str
    path: str
    watches: dict[Watch, None] = field(default_factory=dict)


class WatchIndex:
    """Indexes watches by their targets and by the records on which their authorization depends."""

    def __init__(self) -> None:
        self._records: dict[bytes, WatchTarget] = {}
        self._folders: dict[bytes, WatchTarget] = {}
        self._deciding: dict[bytes, dict[Watch, None]] = {}
        self._keys: dict[Watch, tuple[frozenset[bytes], frozenset[bytes], frozenset[bytes]]] = {}

    def put(self, watch: Watch, accesses: Sequence[tuple[bytes, Access]]) -> bool:
        """Replace a watch's index entries. Return whether its targets have changed.

        accesses: each authorized target with its physical key.
        """
        before = self._keys.get(watch)
        self.remove(watch)
        for key, access in accesses:
            places = self._folders if access.folder else self._records
            places.setdefault(key, WatchTarget(key, access.view_prefix, access.path)).watches[watch] = None
        records = frozenset(key for key, access in accesses if not access.folder)
        folders = frozenset(key for key, access in accesses if access.folder)
        deciding = frozenset(key for _, access in accesses for key in access.decided_by)
        for key in deciding:
            self._deciding.setdefault(key, {})[watch] = None
        self._keys[watch] = records, folders, deciding
        return before is not None and before[:2] != (records, folders)

    def remove(self, watch: Watch) -> None:
        """Remove a watch from the index."""
        records, folders, deciding = self._keys.pop(watch, (frozenset(), frozenset(), frozenset()))
        for places, keys in ((self._records, records), (self._folders, folders)):
            for key in keys:
                del places[key].watches[watch]
                if not places[key].watches:
                    del places[key]
        for key in deciding:
            del self._deciding[key][watch]
            if not self._deciding[key]:
                del self._deciding[key]

    def decided_by(self, key: bytes) -> Sequence[Watch]:
        """Return the watches whose authorization depends on a record."""
        return tuple(self._deciding.get(key, ()))

    def places(self, key: bytes) -> Sequence[WatchTarget]:
        """Return the watched targets that a change to a record affects: the record and its parent folders."""
        record = self._records.get(key)
        targets = [] if record is None else [record]
        if self._folders:
            targets += [self._folders[parent] for parent in _parent_keys(key) if parent in self._folders]
        return targets


def _parent_keys(key: bytes) -> Iterator[bytes]:
    """Yield the physical keys of a key's parent folders."""
    end = 1
    while end < len(key):
        yield key[:end]
        end += len(segment_at(key, end))
