"""An index of watches by physical key, so that a change finds its watches without a scan."""

from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field

from holdfast.core.watch.watch import Watch
from holdfast.storage.keys import segment_at


@dataclass(slots=True, eq=False, repr=False)
class WatchTarget:
    """A watched record or folder, and its watches."""

    key: bytes
    view_prefix: str
    path: str
    is_folder: bool
    watches: dict[Watch, None] = field(default_factory=dict)


class WatchIndex:
    """Indexes watches by their targets and by the records on which their authorization depends."""

    def __init__(self) -> None:
        self._records: dict[bytes, WatchTarget] = {}
        self._folders: dict[bytes, WatchTarget] = {}
        self._deciding: dict[bytes, dict[Watch, None]] = {}
        self._entries: dict[Watch, tuple[Sequence[WatchTarget], Sequence[bytes]]] = {}
        """The targets of each watch, and the keys of its inputs."""

    def put(self, watch: Watch, keys: Sequence[bytes]) -> bool:
        """Replace a watch's index entries. Return whether its targets are new or have changed.

        keys: the physical key of each of `watch.accesses`; none for a subscription.
        """
        before, _ = self._entries.get(watch, ((), ()))
        self.remove(watch)
        targets = []
        for key, access in zip(keys, watch.accesses, strict=not watch.is_subscription):
            places = self._folders if access.folder else self._records
            target = places.setdefault(key, WatchTarget(key, access.view_prefix, access.path, access.folder))
            if watch not in target.watches:
                target.watches[watch] = None
                targets.append(target)
        deciding = {key for inputs in watch.inputs for key in (*inputs.records, *inputs.tables.keys)}
        for key in deciding:
            self._deciding.setdefault(key, {})[watch] = None
        self._entries[watch] = targets, tuple(deciding)
        return [target.key for target in before] != [target.key for target in targets]

    def remove(self, watch: Watch) -> None:
        """Remove a watch from the index."""
        targets, deciding = self._entries.pop(watch, ((), ()))
        for target in targets:
            del target.watches[watch]
            if not target.watches:
                del (self._folders if target.is_folder else self._records)[target.key]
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
