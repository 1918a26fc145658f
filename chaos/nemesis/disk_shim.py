"""The driver for `disk_shim.c`: configures the shim and rolls back a node's unsynced writes."""

import mmap
import os
import struct
from dataclasses import dataclass
from pathlib import Path

SOURCE = Path(__file__).with_name("disk_shim.c")

_CONTROL = struct.Struct("=6I4Q")  # struct control of disk_shim.c
_FIELDS = ("magic", "sync_errno", "sync_delay_ms", "sync_lies", "write_errno", "write_delay_ms")
_COUNTERS = ("syncs", "syncs_failed", "writes", "writes_failed")
_MAGIC = 0x44464B53
_HEADER = struct.Struct("=3Q")  # struct undo_header
_RECORD = struct.Struct("=3Q")  # struct undo_record


class DiskShim:
    """One node's disk shim. The control file and undo logs are in `folder`, outside the intercepted directory."""

    def __init__(self, folder: Path, root: Path) -> None:
        """Create the control file. `root` is the directory whose files are intercepted; it need not exist yet."""
        self.root = root.resolve()
        self._undo = folder / "undo"
        self._control = folder / "control"
        self._undo.mkdir(parents=True, exist_ok=True)
        if not self._control.exists():
            self._control.write_bytes(bytes(_CONTROL.size))

    def variables(self) -> dict[str, str]:
        """Return the environment variables that configure the preloaded disk library."""
        return {
            "HOLDFAST_DISK_ROOT": str(self.root),
            "HOLDFAST_DISK_CONTROL": str(self._control.resolve()),
            "HOLDFAST_DISK_UNDO": str(self._undo.resolve()),
        }

    def set(self, **values: int) -> None:
        """Set fields of `struct control`. Changes take effect immediately."""
        with self._control.open("r+b") as file, mmap.mmap(file.fileno(), _CONTROL.size) as memory:
            for name, value in values.items():
                struct.pack_into("=I", memory, 4 * _FIELDS.index(name), value)

    def loaded(self) -> bool:
        """Return whether a process has loaded the shim since the control file was created."""
        return bool(_CONTROL.unpack(self._control.read_bytes())[0] == _MAGIC)

    def counters(self) -> dict[str, int]:
        """Return the counts of syncs and writes, and of injected failures."""
        return dict(zip(_COUNTERS, _CONTROL.unpack(self._control.read_bytes())[len(_FIELDS) :], strict=True))

    def lose_unsynced(self, *, keep: float = 0.0) -> dict[str, int]:
        """Simulate a power loss on a stopped node by rolling back its unsynced writes.

        keep: the fraction of each file's unsynced writes, oldest first, that survives.
        Returns the number of writes rolled back per file, keyed by path relative to the root.
        """
        files = {(stat.st_dev, stat.st_ino): path for path, stat in _regular_files(self.root)}
        lost: dict[str, int] = {}
        for log in sorted(self._undo.glob("*.undo")):
            device, _, inode = log.stem.partition("-")
            path = files.get((int(device), int(inode)))
            if path is not None and (count := _roll_back(log, path, keep)):
                lost[str(path.relative_to(self.root))] = count
            log.unlink()
        return lost


@dataclass(frozen=True)
class _Undo:
    offset: int
    before: bytes
    size: int


def _roll_back(log: Path, path: Path, keep: float) -> int:
    records = _unsynced(log.read_bytes())
    lost = records[round(len(records) * keep) :]
    if not lost:
        return 0
    with path.open("r+b") as file:
        for record in reversed(lost):
            if record.before:
                file.seek(record.offset)
                file.write(record.before)
                file.flush()
            os.truncate(file.fileno(), record.size)
    return len(lost)


def _unsynced(log: bytes) -> list[_Undo]:
    """Return the undo records of unsynced writes. A truncated last record is ignored: its write never happened."""
    if len(log) < _HEADER.size:
        return []
    position, _failed, _epoch = _HEADER.unpack_from(log)
    records: list[_Undo] = []
    while position + _RECORD.size <= len(log):
        offset, length, size = _RECORD.unpack_from(log, position)
        position += _RECORD.size
        if position + length > len(log):
            break
        records.append(_Undo(offset, log[position : position + length], size))
        position += length
    return records


def _regular_files(root: Path) -> list[tuple[Path, os.stat_result]]:
    return [(path, path.stat()) for path in root.rglob("*") if path.is_file() and not path.is_symlink()]
