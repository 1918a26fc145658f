"""Finds the writes that each cluster has on its disk. It knows every data key, so it also reads sealed clusters."""

import re
from collections.abc import Iterable, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from functools import partial
from pathlib import Path

import msgspec
from support.virtual.replication_sim.cluster import Cluster

from holdfast.cluster.replication import undo, unsent
from holdfast.cluster.snapshot import safety_copies
from holdfast.proto.errors import Corruption
from holdfast.proto.snapshot_file import SnapshotReader
from holdfast.storage.barrier import Barrier
from holdfast.storage.keyring import Keyring
from holdfast.storage.keys import KeyClass

WRITE_PREFIX = "acknowledged-"
"""A write stores this prefix and a unique number as its value."""

_WRITE = re.compile(rf"{WRITE_PREFIX}\d+".encode())
_SHARED = KeyClass.SHARED.value
_REVISION_BYTES = 8


@dataclass(frozen=True)
class Holdings:
    """The writes of one cluster: in the data that it serves or would serve when promoted, in its unsent changes, and
    in each of its safety copies."""

    data: frozenset[str] = frozenset()
    unsent: frozenset[str] = frozenset()
    safety_copies: Mapping[str, Holdings] = field(default_factory=dict)
    awaits_copy: bool = False
    """Whether `data` is still that of an earlier history, which a copy from the primary will replace."""

    @property
    def active(self) -> frozenset[str]:
        return self.data | self.unsent

    @property
    def archived(self) -> frozenset[str]:
        return frozenset().union(*(copy.active for copy in self.safety_copies.values()))


class Inventory:
    """Scans clusters. A cluster that is down has what it had when it crashed."""

    def __init__(self, clusters: Sequence[Cluster]) -> None:
        self._clusters = clusters
        self._holdings = {cluster: Holdings() for cluster in clusters}
        self._barriers: dict[bytes, Barrier] = {}
        self._writes: dict[bytes, str | None] = {}
        self._files: dict[Path, tuple[int, Holdings]] = {}
        for cluster in clusters:
            cluster.before_crash = partial(self.scan, cluster)

    def scan_all(self) -> dict[Cluster, Holdings]:
        return {cluster: self.scan(cluster) for cluster in self._clusters}

    def scan(self, cluster: Cluster) -> Holdings:
        if cluster.node is not None and cluster.node.consensus.raft.status().ready:
            self._learn_keys()
            self._holdings[cluster] = Holdings(
                data=self._find_writes(_read_consistent_data(cluster)),
                unsent=self._find_unsent_writes(unsent.kept(cluster.state)),
                safety_copies=self._scan_safety_copies(cluster),
                awaits_copy=_awaits_copy(cluster),
            )
        return self._holdings[cluster]

    def erase(self, cluster: Cluster) -> None:
        """Record that a crashed cluster has lost its disks."""
        self._holdings[cluster] = Holdings()

    def _scan_safety_copies(self, cluster: Cluster) -> dict[str, Holdings]:
        """Return the copies by ID, oldest first. The IDs depend on the certificates, which differ between runs."""
        files = list(safety_copy_folder(cluster).glob("*.hfsnap"))
        for file in files:
            if file not in self._files:
                self._files[file] = self._scan_snapshot(file)
        files.sort(key=lambda file: self._files[file][0])
        return {file.stem[: safety_copies.ID_CHARS]: self._files[file][1] for file in files}

    def _scan_snapshot(self, file: Path) -> tuple[int, Holdings]:
        """Return a snapshot's log index and its writes."""
        with file.open("rb") as content:
            reader = SnapshotReader(content)
            records = list(reader.records())
        parts = (
            msgspec.msgpack.decode(value, type=unsent.UnsentPart)
            for key, value in records
            if key.startswith(unsent._PREFIX)
        )
        return reader.metadata.index, Holdings(self._find_writes(records), self._find_unsent_writes(parts))

    def _find_unsent_writes(self, parts: Iterable[unsent.UnsentPart]) -> frozenset[str]:
        return self._find_writes((key, stored[_REVISION_BYTES:]) for part in parts for key, stored in part.records)

    def _learn_keys(self) -> None:
        for cluster in self._clusters:
            if cluster.unsealed:
                keys = cluster.running_node().consensus.seal.barrier.keyring.export_data_keys()
                if keys not in self._barriers:
                    self._barriers[keys] = Barrier(Keyring.from_data_keys(keys), bytes)

    def _find_writes(self, records: Iterable[tuple[bytes, bytes]]) -> frozenset[str]:
        writes = (self._identify(key, ciphertext) for key, ciphertext in records if key.startswith(_SHARED))
        return frozenset(write for write in writes if write is not None)

    def _identify(self, key: bytes, ciphertext: bytes) -> str | None:
        if ciphertext not in self._writes:
            for barrier in reversed(self._barriers.values()):
                with suppress(Corruption):
                    match = _WRITE.search(barrier.decrypt(key, ciphertext))
                    self._writes[ciphertext] = None if match is None else match[0].decode()
                    break
        return self._writes.get(ciphertext)


def safety_copy_folder(cluster: Cluster) -> Path:
    return cluster.folder / safety_copies.FOLDER


def _awaits_copy(cluster: Cluster) -> bool:
    replication = cluster.running_node().consensus.replication
    return not (replication.has_primary_data and replication.state_tracker.whole)


def _read_consistent_data(cluster: Cluster) -> Iterable[tuple[bytes, bytes]]:
    """Return a cluster's records without an unfinished copy, which counts for nothing if its source is lost."""
    state = cluster.state
    bookmark = None if cluster.is_primary else cluster.running_node().consensus.replication.receiver.bookmark
    if bookmark is not None and not bookmark.usable:
        return ()
    records = {key: stored[_REVISION_BYTES:] for key, stored in state.stored_after(_SHARED)}
    if bookmark is not None and bookmark.held(state.restored_at).behind:
        for change in undo.restoring_changes(state)[0]:
            records.update((put.key, put.value) for put in change.puts)
            for key in change.deletes:
                records.pop(key, None)
    return records.items()
