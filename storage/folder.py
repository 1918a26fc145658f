"""Checks of a store's directory before RocksDB opens it. This module does not use RocksDB.

It guards against three problems:
- RocksDB creates a new, empty database if the file CURRENT is missing.
- rocksdict opens a directory in its other key encoding without an error, and then finds no keys. Its file
  `rocksdict-config.json` records the encoding.
- rocksdict rewrites that file in place at every start, so a kill can truncate it. Our marker file, which is written
  once and synced before anything else, still identifies the directory.
"""

import fcntl
import json
import os
from pathlib import Path
from typing import BinaryIO

from holdfast.common.file_kinds import exists
from holdfast.common.files import replace_file, sync_directory
from holdfast.proto.errors import Corruption, FailedPrecondition, StorageFailed

MARK = "holdfast-store"
"""The marker file that identifies a directory as a Holdfast store."""

FORMAT = b"holdfast store, format 1\n"
"""The content of the marker file that identifies a directory as a Holdfast store."""

_CONFIG = "rocksdict-config.json"


def prepare(path: Path) -> tuple[bool, BinaryIO]:
    """Create or check a store's directory. Return whether it already holds a database, and an open lock file.

    The lock is needed because RocksDB takes its own only after it has written to the directory. Raises
    FailedPrecondition if the directory is in use or not ours, Corruption if part of the database is missing, and
    StorageFailed on a disk error.
    """
    try:
        _make(path)
        lock = (path / MARK).open("rb")
        try:
            _lock(path, lock)
            return _check(path), lock
        except BaseException:
            lock.close()
            raise
    except OSError as error:
        raise StorageFailed(f"the data directory {path} cannot be used: {error.strerror}") from error


class DirectoryIdentity:
    """Detects that a store's directory was removed, moved or replaced while in use.

    It records the inode of an open file in the directory. The inode number cannot be reused while the file is open.
    """

    def __init__(self, path: Path, file: BinaryIO | int) -> None:
        """Record the identity of the open `file`, whose name is `path`."""
        self._path = str(path)
        self._file = os.fstat(file if isinstance(file, int) else file.fileno())

    def check(self) -> None:
        """Raise StorageFailed unless the path still refers to the file that was opened."""
        try:
            same = os.path.samestat(os.stat(self._path), self._file)
        except OSError:
            same = False
        if not same:
            raise StorageFailed(
                f"the directory {os.path.dirname(self._path)} was removed, moved or replaced while this node"
                " used it: the node stops and writes nothing more there. Restart it with the correct data"
                " directory"
            )


def _make(path: Path) -> None:
    missing = [folder for folder in (path, *path.parents) if not exists(folder)]
    for folder in reversed(missing):
        folder.mkdir(mode=0o700)
        sync_directory(folder.parent)
    if not exists(path / MARK):
        if _holds_database(path):
            raise FailedPrecondition(
                f"the directory {path} holds a database that is not Holdfast's: choose another directory"
            )
        write_mark(path)


def _lock(path: Path, lock: BinaryIO) -> None:
    try:
        fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
    except BlockingIOError:
        raise FailedPrecondition(
            f"the store in {path} is open in another process: stop that process, or use another directory"
        ) from None


def _check(path: Path) -> bool:
    if (path / MARK).read_bytes() != FORMAT:
        raise FailedPrecondition(
            f"the store in {path} has a format this version does not know: run a version that supports it"
        )
    held = _holds_database(path)
    _check_encoding(path)
    if held and not exists(path / "CURRENT"):
        raise Corruption(
            f"the store in {path} lost its file CURRENT: move the directory aside and rebuild this node from its peers"
        )
    return held


def _holds_database(path: Path) -> bool:
    """Return whether the directory contains RocksDB files: CURRENT, a table or a write-ahead log.

    RocksDB creates CURRENT first, so a table or a log without it indicates a damaged database, not a new one.
    """
    return any(file.name == "CURRENT" or file.suffix in (".sst", ".log") for file in path.iterdir())


def _check_encoding(path: Path) -> None:
    config = path / _CONFIG
    if not exists(config):
        return
    try:
        raw_mode = json.loads(config.read_bytes())["raw_mode"]
    except ValueError, KeyError, TypeError:
        config.unlink()  # truncated: rocksdict writes a new one, and the marker file proves the encoding
        return
    if raw_mode is not True:
        raise FailedPrecondition(
            f"the store in {path} was written in another key encoding (raw_mode is off in {_CONFIG}): it is"
            " not Holdfast's; choose another directory"
        )


def write_mark(path: Path) -> None:
    """Write the marker file durably."""
    replace_file(path / MARK, FORMAT)
