"""A directory of the snapshot files that restores need, named by their SHA-256.

A file gets its name only once it is complete, durable and verified. Failures here do not affect the state, so they do
not stop the node.
"""

import os
import shutil
from pathlib import Path
from typing import BinaryIO

from holdfast.common.files import sync_directory
from holdfast.proto.errors import Overloaded, Unavailable
from holdfast.proto.snapshot_file import SUFFIX, SnapshotDamaged, SnapshotReader

ROOM_BYTES_MIN = 64 * 1024 * 1024
"""The disk space that must remain free after a snapshot file is stored and unpacked, in bytes."""

_PARTIAL = ".partial"


class Spool:
    """The directory of snapshot files. All methods may block."""

    def __init__(self, folder: Path) -> None:
        """Create the directory and remove incomplete files. Raises Unavailable."""
        self._folder = folder
        self._made = 0
        try:
            folder.mkdir(mode=0o700, exist_ok=True)
            for partial in folder.glob(f"*{_PARTIAL}"):
                partial.unlink()
        except OSError as error:
            raise _failed(folder, error) from error

    def path(self, sha256: bytes) -> Path:
        """Return the path of a file, whether or not it exists."""
        return self._folder / (sha256.hex() + SUFFIX)

    def use(self, sha256: bytes) -> bool:
        """Mark a snapshot file as in use by updating its modification time, and return whether it exists."""
        try:
            os.utime(self.path(sha256))
        except FileNotFoundError:
            return False
        return True

    def check_disk_space(self, size: int) -> None:
        """Raise Overloaded unless the disk has space for `size` bytes and for their unpacked form."""
        if shutil.disk_usage(self._folder).free < 2 * size + ROOM_BYTES_MIN:
            raise Overloaded(
                f"the disk of {self._folder} has too little free space for the snapshot; nothing was changed: free"
                " up disk space"
            )

    def check_space_to_unpack(self, sha256: bytes) -> None:
        """Raise Overloaded unless there is space to unpack a stored file. Raise Unavailable on a disk error."""
        try:
            size = self.path(sha256).stat().st_size
        except OSError as error:
            raise _failed(self.path(sha256), error) from error
        self.check_disk_space(size)

    def held(self) -> dict[bytes, float]:
        """Return the modification time (Unix time) of every stored file, by SHA-256."""
        return {bytes.fromhex(path.name.removesuffix(SUFFIX)): path.stat().st_mtime for path in self._whole()}

    def _whole(self) -> list[Path]:
        return sorted(self._folder.glob(f"{'[0-9a-f]' * 64}{SUFFIX}"))

    def remove(self, sha256: bytes) -> None:
        """Remove a file if it exists."""
        self.path(sha256).unlink(missing_ok=True)

    def remove_unused(self, sha256: bytes, came: float) -> bool:
        """Remove a file if its modification time is still `came`, and return whether it was removed."""
        path = self.path(sha256)
        try:
            if path.stat().st_mtime != came:
                return False
            path.unlink()
        except FileNotFoundError:
            return False
        return True

    def begin(self) -> Incoming:
        """Create a temporary file, to be written and then kept or dropped. Raises Unavailable."""
        try:
            self._folder.mkdir(mode=0o700, exist_ok=True)  # an operator may have removed it to free space
        except OSError as error:
            raise _failed(self._folder, error) from error
        self._made += 1
        return Incoming(self, self._folder / f"{self._made}{_PARTIAL}")


class Incoming:
    """A snapshot file being received. Raises Unavailable on a disk error."""

    def __init__(self, spool: Spool, path: Path) -> None:
        self._spool = spool
        self._path = path
        self.size = 0
        try:
            self._file: BinaryIO = path.open("wb")
        except OSError as error:
            raise _failed(path, error) from error

    def write(self, data: bytes) -> None:
        """Append data to the snapshot file that is being received."""
        try:
            self._file.write(data)
        except OSError as error:
            raise _failed(self._path, error) from error
        self.size += len(data)

    def keep(self, expected: bytes | None = None) -> bytes:
        """Sync the file, verify it by reading it back, rename it to its SHA-256, and return that digest.

        Raise SnapshotDamaged if verification fails or the digest differs from `expected`.
        """
        try:
            self._file.flush()
            os.fsync(self._file.fileno())
            self._file.close()
            with self._path.open("rb") as file:
                reader = SnapshotReader(file)
                reader.verify()
            if expected not in (None, reader.digest):
                raise SnapshotDamaged("the received snapshot has a different SHA-256 than expected: try again")
            self._path.replace(self._spool.path(reader.digest))
            sync_directory(self._path.parent)
        except OSError as error:
            raise _failed(self._path, error) from error
        return reader.digest

    def drop(self) -> None:
        """Remove the temporary file, unless `keep` has renamed it."""
        self._file.close()
        self._path.unlink(missing_ok=True)


def _failed(path: Path, error: OSError) -> Unavailable:
    return Unavailable(f"{path} cannot be written ({error.strerror or error}); nothing was changed: check the disk")
