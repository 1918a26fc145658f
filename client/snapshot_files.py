"""Local snapshot files: verification, and atomic writes that overwrite only on request."""

import contextlib
import os
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import BinaryIO

from holdfast.client.local_errors import LocalError
from holdfast.client.system.files import create_private
from holdfast.common.file_kinds import exists
from holdfast.common.files import sync_directory
from holdfast.proto import unseal_keys
from holdfast.proto.snapshot_archive import extract
from holdfast.proto.snapshot_file import SnapshotDamaged, SnapshotMetadata, SnapshotReader


@dataclass(frozen=True)
class SnapshotInfo:
    """A verified snapshot file's metadata, its size in bytes, and the hex SHA-256 of the whole file.

    For an archive from Vault's API, the size and the hash are those of the snapshot inside it.
    """

    metadata: SnapshotMetadata
    size: int
    sha256: str


def inspect(path: Path) -> SnapshotInfo:
    """Verify every byte of a snapshot file. Raises LocalError if it is unreadable, not a snapshot, or damaged."""
    with _reading(path) as reader:
        reader.verify()
    return SnapshotInfo(reader.metadata, reader.size, reader.digest.hex())


def read_unseal_keys(path: Path) -> unseal_keys.EncryptedUnsealKeys:
    """Verify a snapshot file, and return its encrypted unseal keys. Raises LocalError, or NotFound if it has none."""
    with _reading(path) as reader:
        records = [value for key, value in reader.records() if key == unseal_keys.RECORD_KEY]
    return unseal_keys.decode(records[0] if records else None, reader.metadata.key_set)


@contextlib.contextmanager
def _reading(path: Path) -> Iterator[SnapshotReader]:
    try:
        with path.open("rb") as file:
            yield SnapshotReader(extract(file))
    except SnapshotDamaged as problem:
        raise LocalError(f"{path}: {problem.message}", field="file") from None
    except OSError as problem:
        raise LocalError(f"cannot read {path}: {problem.strerror}.", field="file") from None


class NewFile:
    """A temporary file next to its destination. Create it with `new_file`."""

    def __init__(self, file: BinaryIO, temporary: Path, path: Path, *, replace: bool) -> None:
        self.file = file
        self.temporary = temporary
        self._path = path
        self._replace = replace

    def begin_again(self) -> None:
        """Discard what was written."""
        self.file.seek(0)
        self.file.truncate()

    def sync(self) -> None:
        """Flush the file to disk, so that it can be verified before `keep`."""
        self.file.flush()
        os.fsync(self.file.fileno())

    def keep(self) -> None:
        """Durably move the file to its destination. Raises LocalError if another file appeared there meanwhile."""
        self.file.close()  # Windows cannot rename an open file
        if self._replace:
            self.temporary.replace(self._path)
        else:
            try:
                os.link(self.temporary, self._path)
            except FileExistsError:
                raise _exists(self._path) from None
        sync_directory(self._path.parent)


@contextlib.contextmanager
def new_file(path: Path, *, replace: bool) -> Iterator[NewFile]:
    """Yield a private temporary file, which is removed on exit unless `keep` was called. Raises LocalError."""
    if exists(path) and not replace:
        raise _exists(path)
    try:
        temporary = path.parent / f".{path.name}.{os.urandom(6).hex()}.partial"
        file = create_private(temporary)
        try:
            with file:
                yield NewFile(file, temporary, path, replace=replace)
        finally:
            temporary.unlink(missing_ok=True)
    except OSError as problem:
        raise LocalError(f"cannot write {path}: {problem.strerror}.", field="file") from None


def _exists(path: Path) -> LocalError:
    return LocalError(
        f"{path} exists and was not changed. Choose another file, or add -force to overwrite it.", field="file"
    )
