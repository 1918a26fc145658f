"""The snapshots of one restore request: which ones it uses, and the mount in each that corresponds to today's."""

from dataclasses import dataclass
from datetime import datetime

from holdfast.core.mounts.scope import Scope
from holdfast.core.mounts.table import MountTable
from holdfast.engines.kv.bulk import KvMount, NotReady, lookup_kv_mount
from holdfast.engines.kv.confinement import CheckReplication, check_confinement
from holdfast.engines.kv.restore.snapshots import Snapshot, Snapshots, reading_snapshot
from holdfast.proto.errors import FailedPrecondition

AUTO, NONE = "auto", "none"

SOURCES = 2
"""The maximum number of snapshots of one restore: the last before the requested time, and the first after it."""


@dataclass(frozen=True, repr=False)
class Source:
    """A KV mount in a snapshot. name: the snapshot's name or id."""

    name: str
    snapshot: Snapshot
    mount: KvMount


class Sources:
    """Opens a request's snapshots when they are first needed.

    choice: AUTO, NONE, or the name or id of a snapshot.
    path: the path that is restored.
    today: the namespace's mount table, as it was before the request.
    """

    def __init__(
        self,
        snapshots: Snapshots,
        choice: str,
        check_replication: CheckReplication,
        *,
        at: datetime,
        scope: Scope,
        path: str,
        today: MountTable,
    ) -> None:
        self._snapshots = snapshots
        self._choice = choice
        self._check_replication = check_replication
        self._at = at
        self._scope = scope
        self._path = path
        self._today = today
        self._names: tuple[str, str] | None = None
        self._opened: dict[str, Snapshot] = {}
        self._sources: dict[str, Source | None] = {"": None}

    @property
    def is_named(self) -> bool:
        """Whether the request names its snapshot."""
        return self._choice not in (AUTO, NONE)

    async def get(self, index: int) -> Source | None:
        """Return one of the SOURCES sources, or None if there is no such snapshot or it lacks the mount.

        Raises NotReady while the snapshot is being loaded.
        """
        if self._names is None:
            chosen = "" if self._choice == NONE else self._choice, ""
            self._names = await self._snapshots.around(self._at) if self._choice == AUTO else chosen
        name = self._names[index]
        if name not in self._sources:
            snapshot = self._opened.get(name) or await self._snapshots.open(name)
            if snapshot is None:
                raise NotReady
            self._opened[name] = snapshot
            self._sources[name] = await self._find_mount(name, snapshot)
        return self._sources[name]

    async def all(self) -> list[Source]:
        """Return the sources that exist, the earlier one first."""
        return [source for index in range(SOURCES) if (source := await self.get(index)) is not None]

    def check_destination(self, source: Source, mount: KvMount) -> None:
        """Raise FailedPrecondition if a source's mount was replaced by one that lacks one of its restrictions."""
        check_confinement(self._check_replication, self._scope, source.mount, mount, is_disabled=True)
        if source.mount.versioned and not mount.versioned:
            raise FailedPrecondition(
                "the mount in the snapshot is versioned: run `holdfast kv enable-versioning` first"
            )

    def close(self) -> None:
        """Close the snapshots."""
        for snapshot in self._opened.values():
            snapshot.close()

    async def _find_mount(self, name: str, snapshot: Snapshot) -> Source | None:
        """Find today's mount in a snapshot, wherever it was mounted then, or else the disabled mount at its path.

        A mount that has moved to another path is never the source: today's policies protect it under that path.
        """
        with reading_snapshot():
            table = await snapshot.mounts(self._scope)
        if table is None:
            return None
        current = lookup_kv_mount(self._today, self._path)
        if current is not None and current[1].uuid in table.by_uuid:
            path, entry = current[0], table.by_uuid[current[1].uuid]
        elif (earlier := lookup_kv_mount(table, self._path)) is not None:
            path, entry = earlier
            if entry.uuid in self._today.by_uuid or (current is not None and current[0] != path):
                return None
        else:
            return None
        return Source(name, snapshot, KvMount(path, entry, snapshot.view(entry.records(self._scope))))
