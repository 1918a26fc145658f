"""The state's RocksDB directory and its siblings.

    state            the state in use
    state.receiving  a copy that is being received, or was received and is not yet installed
    state.replaced   the state that an installation replaced
    state.copy       a checkpoint that is being sent to a member
    state.backup     a checkpoint that is being written to a file
    state.staged     a store that is being filled from a file

An installation renames `state` to `state.replaced`, and `state.receiving` to `state`. A crash between the two leaves no
`state`, and `open` then restores the replaced one. `open` deletes all other siblings as orphans.
"""

import errno
import os
import shutil
from collections.abc import Callable
from pathlib import Path

from holdfast.common.file_kinds import exists
from holdfast.common.files import sync_directory
from holdfast.proto.errors import NoSpace, StorageFailed
from holdfast.storage.home import Files, Reception, digest_of_names
from holdfast.storage.rocksdb import RocksStore

ROOM_BYTES = 64 * 1024 * 1024
"""Disk space that must remain free after receiving a state, for the log and the memtables of both stores."""

_RECEIVING, _REPLACED, _STAGED = ".receiving", ".replaced", ".staged"
_COPIES = (".copy", ".backup")
_ORPHANS = (_RECEIVING, _REPLACED, _STAGED, *_COPIES, *(f"{copy}.building" for copy in _COPIES))


class RocksHome:
    """A StateHome in a directory, created with `open`. `on_step` reports each step of an installation, for tests."""

    def __init__(self, path: Path, store: RocksStore, on_step: Callable[[str], None] = lambda _step: None) -> None:
        self._path = path
        self._store = store
        self._on_step = on_step

    @classmethod
    def open(cls, path: Path, *, on_step: Callable[[str], None] = lambda _step: None) -> RocksHome:
        """Open or create the state in `path`, after completing or undoing any operation that a crash interrupted.

        Raises the errors of RocksStore.open.
        """
        try:
            replaced = _beside(path, _REPLACED)
            if not exists(path) and exists(replaced):
                replaced.rename(path)
                sync_directory(path.parent)
            for suffix in _ORPHANS:
                _remove(_beside(path, suffix))
        except OSError as error:
            raise _failed(path, error) from error
        return cls(path, RocksStore.open(path), on_step)

    @property
    def store(self) -> RocksStore:
        return self._store

    def prepare(self) -> None:
        """Flush the memtable, which releases the GIL. A checkpoint would flush it while holding the GIL."""
        self._store.flush()

    def copy(self, purpose: str = "copy") -> RocksCopy:
        assert f".{purpose}" in _COPIES, "what is left of a copy is removed at start"
        path = _beside(self._path, f".{purpose}")
        _remove(path)
        self._store.checkpoint(str(path))
        return RocksCopy(path)

    def receive(self, files: Files) -> RocksReception:
        return RocksReception(_beside(self._path, _RECEIVING), files)

    def stage(self) -> RocksStaging:
        staging = RocksStaging(_beside(self._path, _STAGED), ())
        _remove(staging.path)
        return staging

    def install(self, reception: Reception) -> None:
        assert isinstance(reception, RocksReception), "a home installs what it received"
        replaced = _beside(self._path, _REPLACED)
        try:
            _remove(replaced)
            self._store.close()
            self._on_step("closed")
            self._path.rename(replaced)
            self._on_step("set aside")
            reception.path.rename(self._path)
            self._on_step("renamed")
            sync_directory(self._path.parent)
        except OSError as error:
            raise _failed(self._path, error) from error
        self._on_step("durable")
        self._store = RocksStore.open(self._path)
        self._on_step("opened")

    def tidy(self) -> None:
        _remove(_beside(self._path, _REPLACED))

    def close(self) -> None:
        self._store.close()


class RocksCopy:
    """A point-in-time copy of the state, held in a RocksDB checkpoint directory."""

    def __init__(self, path: Path) -> None:
        self._path = path
        self._files: Files = tuple(sorted((file.name, file.stat().st_size) for file in path.iterdir()))

    @property
    def files(self) -> Files:
        return self._files

    def read(self, offset: int, size: int) -> bytes:
        parts: list[bytes] = []
        begin = 0
        for name, length in self._files:
            if offset < begin + length and size > 0:
                part = self._read_file(name, offset - begin, min(size, begin + length - offset))
                parts.append(part)
                offset, size = offset + len(part), size - len(part)
            begin += length
        return b"".join(parts)

    def _read_file(self, name: str, offset: int, size: int) -> bytes:
        try:
            with (self._path / name).open("rb") as file:
                file.seek(offset)
                data = file.read(size)
        except OSError as error:
            raise _failed(self._path, error) from error
        if len(data) != size:
            raise StorageFailed(f"a file of the copy in {self._path} was truncated while it was being sent")
        return data

    def open(self) -> RocksStore:
        return RocksStore.open(self._path)

    def discard(self) -> None:
        _remove(self._path)


class RocksReception:
    """A directory being received. Each file is synced when it is complete, so that `finish` is fast."""

    def __init__(self, path: Path, files: Files) -> None:
        self.path = path
        self._files = files
        self._digest = digest_of_names(files)
        self._made = False
        self._file = 0
        self._written = 0

    def write(self, data: bytes) -> None:
        self._digest.update(data)
        try:
            self._make()
            view = memoryview(data)
            while view:
                name, size = self._files[self._file]
                part = view[: size - self._written]
                with (self.path / name).open("ab") as file:
                    file.write(part)
                view, self._written = view[len(part) :], self._written + len(part)
                self._complete_files()
        except OSError as error:
            if error.errno in (errno.ENOSPC, errno.EDQUOT):
                raise _no_space(self.path) from error
            raise _failed(self.path, error) from error

    def _make(self) -> None:
        if not self._made:
            _remove(self.path)
            if shutil.disk_usage(self.path.parent).free < sum(size for _, size in self._files) + ROOM_BYTES:
                raise _no_space(self.path)
            self.path.mkdir(mode=0o700)
            self._made = True
            self._complete_files()

    def _complete_files(self) -> None:
        """Sync each file that has been received in full, and advance to the next file.

        A file of size 0 receives no bytes, so it is created here.
        """
        while self._file < len(self._files) and self._written == self._files[self._file][1]:
            with (self.path / self._files[self._file][0]).open("ab") as file:
                os.fsync(file.fileno())
            self._file, self._written = self._file + 1, 0

    def finish(self) -> bytes:
        try:
            self._make()
            assert self._file == len(self._files), "everything was written"
            sync_directory(self.path)
            sync_directory(self.path.parent)
        except OSError as error:
            raise _failed(self.path, error) from error
        return self._digest.digest()

    def open(self) -> RocksStore:
        return RocksStore.open(self.path)

    def discard(self) -> None:
        if self._made:
            _remove(self.path)


class RocksStaging(RocksReception):
    """A staging directory for a replacement state, whose files RocksDB writes itself instead of receiving them."""

    def open(self) -> RocksStore:
        self._made = True
        return RocksStore.open(self.path)


def _beside(path: Path, suffix: str) -> Path:
    return path.with_name(path.name + suffix)


def _remove(path: Path) -> None:
    if exists(path):
        shutil.rmtree(path)


def _no_space(path: Path) -> NoSpace:
    return NoSpace(f"the disk of {path} has too little free space for a snapshot: free up disk space")


def _failed(path: Path, error: OSError) -> StorageFailed:
    return StorageFailed(
        f"the directory {path} cannot be used ({error.strerror or error}): check the disk, then restart the node"
    )
