"""The interface of snapshot targets, the folder target, and snapshot file names. `s3.py` has the S3 target.

    holdfast-<first 8 digits of the cluster id>-<time, UTC>-<Raft index>[-<copy id>].hfsnap

A restored copy has the cluster id of the original, and adds its copy id (`cluster/snapshot/copies.py`). A cluster
deletes only the snapshots with its own cluster id and copy id.
"""

import hashlib
import os
import re
import shutil
import tempfile
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from datetime import UTC, datetime
from pathlib import Path
from typing import BinaryIO, Protocol

from holdfast.common.file_kinds import exists
from holdfast.common.files import sync_directory
from holdfast.proto.errors import Unavailable
from holdfast.proto.snapshot_file import SUFFIX, SnapshotMetadata

_NAME = re.compile(r"holdfast-([0-9a-f]{8})-([0-9]{8}T[0-9]{6}Z)-([0-9]{1,20})(?:-([0-9a-f]{8}))?" + re.escape(SUFFIX))
_TIME = "%Y%m%dT%H%M%SZ"
BACKUP_SUFFIXES = (SUFFIX, ".snap")
"""The second is customary for snapshots that are saved with Vault's tools."""

READ_BYTES = 1024 * 1024
UNFINISHED_S = 24 * 3600.0
"""The age in seconds at which a partial file counts as abandoned."""


@dataclass(frozen=True)
class Stored:
    """A snapshot in a target. created_s: Unix time."""

    name: str
    size: int
    created_s: float
    index: int
    copy_id: str = ""
    """Identifies the cluster that wrote it among those with the same cluster id; empty for the original."""


class Target(Protocol):
    """Storage for snapshots. All methods block, and raise Unavailable on failure."""

    @property
    def label(self) -> str:
        """The target's display name."""
        ...

    def stored(self, cluster_id: str) -> list[Stored]:
        """Return the cluster's snapshots, newest first."""
        ...

    def has_backups(self) -> bool:
        """Return whether it holds a snapshot of any cluster, scheduled or not."""
        ...

    def check_writable(self) -> None:
        """Check that snapshots can be listed and stored, and leave nothing behind."""
        ...

    def store(self, file: Path, name: str, sha256: bytes) -> None:
        """Store a file, then read it back and verify its SHA-256."""
        ...

    def download(self, name: str, write: Callable[[bytes], None]) -> None:
        """Pass the content of a snapshot that `stored` has returned to `write`, in parts."""
        ...

    def remove(self, name: str) -> None:
        """Delete a snapshot if it exists."""
        ...


def name_of(metadata: SnapshotMetadata, copy_id: str = "") -> str:
    """Return the file name for a snapshot."""
    created = datetime.fromisoformat(metadata.created).astimezone(UTC)
    copy = f"-{copy_id}" if copy_id else ""
    return f"holdfast-{metadata.cluster_id[:8]}-{created.strftime(_TIME)}-{metadata.index}{copy}{SUFFIX}"


def read_name(name: str, size: int, cluster_id: str) -> Stored | None:
    """Parse a file name. Return None if it is not a snapshot of this cluster."""
    match = _NAME.fullmatch(name)
    if match is None or match[1] != cluster_id[:8]:
        return None
    try:
        created = datetime.strptime(match[2], _TIME).replace(tzinfo=UTC)
    except ValueError:
        return None
    return Stored(name, size, created.timestamp(), int(match[3]), match[4] or "")


def newest_first(found: Sequence[Stored | None]) -> list[Stored]:
    """Sort snapshots newest first, and drop None entries."""
    return sorted((one for one in found if one is not None), key=lambda one: (one.created_s, one.index), reverse=True)


def history_of(stored: Sequence[Stored], copy_id: str) -> list[Stored]:
    """Return a cluster's own snapshots and, for a copy, those that its predecessors saved before its oldest one."""
    oldest_s = min((one.created_s for one in stored if one.copy_id == copy_id), default=float("inf"))
    return [one for one in stored if one.copy_id == copy_id or (copy_id and one.created_s < oldest_s)]


def outdated(stored: Sequence[Stored], *, keep: int, keep_for_s: float | None, now_s: float) -> list[Stored]:
    """Return the snapshots to delete from a list sorted newest first. The newest is always retained.

    Those with a future date are neither counted nor deleted, because the wrong clock may be the present one.
    """
    past = [snapshot for snapshot in stored if snapshot.created_s <= now_s]
    return [
        snapshot
        for position, snapshot in enumerate(past)
        if position > 0 and (position >= keep or (keep_for_s is not None and now_s - snapshot.created_s > keep_for_s))
    ]


def sha256_of(file: BinaryIO) -> bytes:
    """Return the SHA-256 of the rest of an open file."""
    digest = hashlib.sha256()
    while data := file.read(READ_BYTES):
        digest.update(data)
    return digest.digest()


class FolderTarget:
    """A snapshot target in a local folder, which is created on first use."""

    def __init__(self, folder: Path) -> None:
        self._folder = folder

    @property
    def label(self) -> str:
        return str(self._folder)

    def stored(self, cluster_id: str) -> list[Stored]:
        try:
            if not exists(self._folder):
                return []
            files = [file for file in self._folder.iterdir() if _NAME.fullmatch(file.name)]  # others come and go
            return newest_first([read_name(file.name, file.stat().st_size, cluster_id) for file in files])
        except OSError as error:
            raise self._failed(error) from error

    def has_backups(self) -> bool:
        try:
            return exists(self._folder) and any(file.suffix in BACKUP_SUFFIXES for file in self._folder.iterdir())
        except OSError as error:
            raise self._failed(error) from error

    def check_writable(self) -> None:
        try:
            nearest = next(path for path in (self._folder, *self._folder.parents) if exists(path))
            if nearest == self._folder:
                os.scandir(nearest).close()
            with tempfile.TemporaryFile(dir=nearest, prefix=".holdfast-check-", buffering=0) as file:
                file.write(b"\0")
                os.fsync(file.fileno())
        except OSError as error:
            raise self._failed(error) from error

    def store(self, file: Path, name: str, sha256: bytes) -> None:
        temporary = self._folder / f".{name}.partial"
        try:
            self._folder.mkdir(mode=0o700, parents=True, exist_ok=True)
            self._remove_unfinished(file.stat().st_mtime - UNFINISHED_S)
            try:
                with file.open("rb") as source, temporary.open("wb") as copy:
                    shutil.copyfileobj(source, copy, READ_BYTES)
                    copy.flush()
                    os.fsync(copy.fileno())
                with temporary.open("rb") as copied:
                    if sha256_of(copied) != sha256:
                        raise Unavailable(f"the folder {self._folder} returned different data than was written")
                temporary.replace(self._folder / name)
            finally:
                temporary.unlink(missing_ok=True)
            sync_directory(self._folder)
        except OSError as error:
            raise self._failed(error) from error

    def download(self, name: str, write: Callable[[bytes], None]) -> None:
        try:
            with (self._folder / name).open("rb") as file:
                while data := file.read(READ_BYTES):
                    write(data)
        except OSError as error:
            raise self._failed(error) from error

    def _remove_unfinished(self, before_s: float) -> None:
        """Delete abandoned partial files. Recent ones are retained, because another node may be writing them."""
        for left in self._folder.glob(".holdfast-*.partial"):
            if left.stat().st_mtime < before_s:
                left.unlink(missing_ok=True)

    def remove(self, name: str) -> None:
        try:
            (self._folder / name).unlink(missing_ok=True)
        except OSError as error:
            raise self._failed(error) from error

    def _failed(self, error: OSError) -> Unavailable:
        return Unavailable(f"the folder {self._folder} cannot be used for snapshots: {error.strerror or error}")
