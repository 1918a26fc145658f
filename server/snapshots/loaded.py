"""Opens snapshots for `sys/kv/restore`: scheduled ones from their target, and uploaded ones from any member.

Between requests, a loaded snapshot is only an index of an encrypted file. Each request decrypts the snapshot's own
keyring with the cluster's root key, so data keys that were dropped since do not matter, and sealing leaves no key.
"""

import asyncio
import re
import shutil
import tempfile
from collections.abc import Awaitable, Callable
from contextlib import suppress
from dataclasses import dataclass
from datetime import datetime
from pathlib import Path
from typing import Protocol

from holdfast.cluster.runtime import Runtime
from holdfast.cluster.seal.seal import SealManager
from holdfast.cluster.snapshot.distribution import Distribution
from holdfast.cluster.snapshot.restore import Head, read_head
from holdfast.core.mounts.scope import Scope
from holdfast.core.mounts.table import MountTable, find_mount_table
from holdfast.core.plugin import StorageView
from holdfast.proto.errors import Corruption, FailedPrecondition, Fatal, HoldfastError, NotFound
from holdfast.proto.snapshot_archive import extract, is_archive
from holdfast.server.snapshots.indexed_file import IndexedFile
from holdfast.server.snapshots.targets import Stored
from holdfast.storage.barrier import Barrier
from holdfast.storage.feature_level import level_of
from holdfast.storage.keyring import Keyring, split_link
from holdfast.storage.transaction import Transaction

LOADED_MAX = 4
"""The number of snapshots that stay loaded. The least recently used one is dropped."""

IDLE_S = 3600.0
"""How long an unused snapshot stays loaded, and so keeps its disk space."""

WAIT_S = 2.0
"""How long a request waits for a snapshot to load before it tells the client to ask again."""

_UPLOAD_ID = re.compile("[0-9a-f]{64}")


class ScheduledSnapshots(Protocol):
    """The snapshots in the target of the schedule."""

    async def stored(self) -> list[Stored]:
        """Return this cluster's snapshots, newest first."""
        ...

    async def download(self, name: str, write: Callable[[bytes], None]) -> None:
        """Pass the content of a snapshot to `write` in parts, in a thread."""
        ...


@dataclass(frozen=True)
class LoadedFile:
    """A verified snapshot file."""

    head: Head
    records: IndexedFile

    @classmethod
    def load(cls, path: Path) -> LoadedFile:
        """Verify and index a file, which may be an archive. Blocks. Raises SnapshotDamaged and OSError."""
        with path.open("rb") as file:
            if not is_archive(file):
                return cls._index(path)
            with tempfile.NamedTemporaryFile() as copy:  # the records stay encrypted
                shutil.copyfileobj(extract(file), copy)
                copy.flush()
                return cls._index(Path(copy.name))

    @classmethod
    def _index(cls, path: Path) -> LoadedFile:
        records = IndexedFile(path)
        return cls(read_head(path), records)


class OpenSnapshot:
    """Implements `engines.kv.restore.snapshots.Snapshot`. keyring: the snapshot's own, which `close` closes."""

    def __init__(self, file: LoadedFile, keyring: Keyring, runtime: Runtime, *, is_foreign: bool) -> None:
        self.is_foreign = is_foreign
        self.created = datetime.fromisoformat(file.head.metadata.created)
        self.feature_level = level_of(file.head.seal)
        self._barrier = Barrier(keyring, runtime.random_bytes)
        self._txn = Transaction(file.records, self._barrier)

    async def mounts(self, scope: Scope) -> MountTable | None:
        return await find_mount_table(self._txn, scope)

    def view(self, prefix: str) -> StorageView:
        return self._txn.view(prefix)

    def close(self) -> None:
        self._barrier.close()


class LoadedSnapshots:
    """Implements `engines.kv.restore.snapshots.Snapshots`. schedule: None if this node has no snapshot schedule."""

    def __init__(
        self, seal: SealManager, distribution: Distribution, schedule: ScheduledSnapshots | None, runtime: Runtime
    ) -> None:
        self._seal = seal
        self._distribution = distribution
        self._schedule = schedule
        self._runtime = runtime
        self._loads: dict[str, tuple[asyncio.Task[LoadedFile | HoldfastError], float]] = {}
        """The result of loading each snapshot and the time of its last use, least recently used first."""

    async def around(self, at: datetime) -> tuple[str, str]:
        # A name has the time in whole seconds, so a snapshot from the same second counts as the earlier one.
        stored = await self._stored()
        before = [snapshot.name for snapshot in stored if snapshot.created_s <= at.timestamp()]
        after = [snapshot.name for snapshot in stored if snapshot.created_s > at.timestamp()]
        return before[0] if before else "", after[-1] if after else ""

    async def open(self, name: str) -> OpenSnapshot | None:
        task = self._loads.pop(name)[0] if name in self._loads else asyncio.create_task(self._load(name))
        self._loads[name] = task, self._runtime.monotonic()
        if len(self._loads) > LOADED_MAX:
            self._drop(next(iter(self._loads)))
        await asyncio.wait([task], timeout=WAIT_S)
        if not task.done() or task.cancelled():
            return None
        if isinstance(file := task.result(), HoldfastError):
            self._loads.pop(name, None)  # the next request tries again
            raise FailedPrecondition(f"the snapshot cannot be loaded: {file.message}")
        if file.head.unfinished_copy is not None:
            raise FailedPrecondition(
                f"a secondary saved the snapshot {name} during a full copy from its primary, so it mixes old and new"
                " values: choose another snapshot, or set snapshot to none to use only history"
            )
        is_foreign = file.head.metadata.cluster_id != self._seal.status().cluster_id
        return OpenSnapshot(file, self._open_keyring(file.head), self._runtime, is_foreign=is_foreign)

    async def step(self) -> float:
        """Drop the snapshots that are no longer in use. This is a LeaderLoop step."""
        for name, (_, used_s) in list(self._loads.items()):
            if self._runtime.monotonic() - used_s > IDLE_S:
                self._drop(name)
        return 60.0

    def stop(self) -> None:
        """Cancel all loading. Idempotent."""
        for name in list(self._loads):
            self._drop(name)

    def _drop(self, name: str) -> None:
        self._loads.pop(name)[0].cancel()

    def _open_keyring(self, head: Head) -> Keyring:
        with suppress(Corruption):
            return self._seal.open_keyring(head.keyring, head.retained)
        # In a snapshot of another cluster in the replication set, the links need that cluster's root key.
        try:
            shared, *retained = (split_link(wrapped)[1] for wrapped in (head.keyring, *head.retained))
            return self._seal.open_keyring(shared, retained)
        except Corruption:
            raise FailedPrecondition(
                "this cluster's root key cannot decrypt the snapshot, which is from another cluster or has other keys:"
                " restore it into a separate cluster, and copy the secrets from there"
            ) from None

    async def _stored(self) -> list[Stored]:
        if self._schedule is None:
            return []
        try:
            return await self._schedule.stored()
        except HoldfastError as error:
            raise FailedPrecondition(
                f"the scheduled snapshots cannot be listed ({error.message}): to use only history, set snapshot to none"
            ) from None

    async def _load(self, name: str) -> LoadedFile | HoldfastError:
        """Fetch and index a snapshot. Errors are returned, because no request may be waiting for this task."""
        fetch: Callable[[str], Awaitable[bytes]] = self._fetch_upload if _UPLOAD_ID.fullmatch(name) else self._download
        try:
            path = self._distribution.spool.path(await fetch(name))
            return await asyncio.to_thread(LoadedFile.load, path)
        except OSError as error:
            return FailedPrecondition(f"its file cannot be read ({error.strerror})")
        except Fatal as error:  # concerns the file or another member, not this node's state
            return FailedPrecondition(error.message)
        except HoldfastError as error:
            return error

    async def _fetch_upload(self, snapshot_id: str) -> bytes:
        sha256 = bytes.fromhex(snapshot_id)
        try:
            await self._distribution.fetch(sha256, self._distribution.others())
        except NotFound:
            raise NotFound(
                "no node has an upload with this id, and uploads expire after an hour: upload it again"
            ) from None
        return sha256

    async def _download(self, name: str) -> bytes:
        """Copy a scheduled snapshot into the spool, whose sweep removes it later. Return its SHA-256."""
        size = next((snapshot.size for snapshot in await self._stored() if snapshot.name == name), None)
        if size is None or self._schedule is None:
            raise NotFound("no scheduled snapshot has this name: see `holdfast operator raft snapshot list`")
        work, spool = self._distribution.work, self._distribution.spool
        await work(lambda: spool.check_disk_space(size))
        incoming = await work(spool.begin)
        try:
            await self._schedule.download(name, incoming.write)
            return await work(incoming.keep)
        finally:
            await work(incoming.drop)
