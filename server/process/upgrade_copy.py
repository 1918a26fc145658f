"""The copy of a data directory that is the way back from the rise to the floor (storage/DESIGN.md, "Feature level").

No release before the previous one opens data at the floor. A node therefore copies data that is below it, before it
opens a store for writing. The copy is itself a data directory:

    before-upgrade-N         complete and durable; N is the index of the log's last entry
    before-upgrade.building  a copy that is being made, or was interrupted

The index keeps a second start from saving the same data again. If the operator goes back to the old release and
upgrades later, the log is longer, and the node saves another copy. It never changes or removes a complete one.
"""

import os
import shutil
from contextlib import closing
from pathlib import Path

import structlog

from holdfast.cluster.raft.entries import Kind, split_batches
from holdfast.cluster.raft.journal import Journal
from holdfast.cluster.raft.state_machine import StateMachine
from holdfast.common.file_kinds import exists, is_directory
from holdfast.common.files import sync_directory
from holdfast.proto import snapshot_file
from holdfast.server.config import GENERATED_SECRET, ConfigError
from holdfast.storage.feature_level import FLOOR_LEVEL, SEAL_KEY, level_of
from holdfast.storage.rocksdb import RocksStore

_PREFIX = "before-upgrade-"
_BUILDING = "before-upgrade.building"

_STATES = ("state", "state.replaced")
"""Where the state is. The second place counts only if a crash interrupted an installation (`rocksdb_home.py`)."""

_OTHER_NAMES = (
    "journal",
    "restore",
    "identity.json",
    "clock.json",
    "initial-settings.json",
    "plugins.json",
    "node-addresses.json",
    "refused-credentials.json",
    "refused-hsm-pin.json",
    "contacted-by",
    "audit-failures",
    GENERATED_SECRET,
)
"""What else a node reads at its start. Audit logs, safety copies and the operator's own files are not copied."""

_IMMUTABLE_SUFFIXES = (".sst", snapshot_file.SUFFIX)
"""Files that are synced once and never written again, so that a hard link is as good as a copy."""

_ADVICE = (
    "the release that wrote the data can open this copy: see docs/operations/upgrade.md. Delete it once you no longer"
    " need the way back, because it keeps deleted secrets, and the unseal keys of that time open it even after a rekey"
)

_log = structlog.stdlib.get_logger(__name__)


def save_if_below_floor(data_dir: Path) -> None:
    """Copy the data if the cluster is yet to rise to the floor, and log every copy. The caller holds the lock.

    Raises ConfigError if the copy cannot be saved, and the errors of `RocksStore.open`.
    """
    for copy in filter(_has_data, sorted(data_dir.glob(f"{_PREFIX}*"))):
        _log.warning("upgrade_copy_kept", path=str(copy), message=_ADVICE)
    state = next((data_dir / name for name in _STATES if exists(data_dir / name / "CURRENT")), None)
    if state is None or (last_index := _find_last_index_below_floor(state, data_dir / "journal")) is None:
        return
    copy = data_dir / f"{_PREFIX}{last_index}"
    if not _has_data(copy):
        _save([state, *(data_dir / name for name in _OTHER_NAMES)], copy)
        _log.warning("upgrade_copy_saved", path=str(copy), message=_ADVICE)


def _has_data(copy: Path) -> bool:
    """The way back moves the content out of a copy. A new copy replaces the empty directory that remains."""
    return exists(copy / "journal")


def _find_last_index_below_floor(state: Path, journal: Path) -> int | None:
    """Return the log's last index if the data is below the floor, and None otherwise. Changes neither store.

    The state may lag behind the log, above all after a power loss. Unapplied entries may thus hold an old release's
    initialization, or the rise itself, after which a copy would be of no use.
    """
    with closing(RocksStore.open(state, read_only=True)) as store:
        machine = StateMachine(store)
        record, applied = machine.get(SEAL_KEY), machine.applied.index
    seal = None if record is None else record.value
    if (seal is not None and level_of(seal) >= FLOOR_LEVEL) or not exists(journal / "CURRENT"):
        return None
    with closing(RocksStore.open(journal, read_only=True)) as store:
        if store.seek(b"") is None:
            return None
        log = Journal(store, initial=None)
        for index in range(max(applied, log.base.index) + 1, log.last_index + 1):
            if (entry := log.entry(index)).kind is Kind.BATCHES:
                for batch in split_batches(entry.payload):
                    seal = next((put.value for put in batch.puts if put.key == SEAL_KEY), seal)
        return log.last_index if level_of(seal) < FLOOR_LEVEL else None


def _save(sources: list[Path], copy: Path) -> None:
    building = copy.with_name(_BUILDING)
    try:
        if exists(building):
            shutil.rmtree(building)
        building.mkdir(mode=0o700)
        for source in filter(exists, sources):
            _copy_durably(source, building / source.name)
        sync_directory(building)
        building.rename(copy)
        sync_directory(copy.parent)
    except OSError as error:
        shutil.rmtree(building, ignore_errors=True)
        raise ConfigError(
            f"data_dir: this release upgrades the data in {copy.parent} so that the release which wrote it cannot open"
            f" it, and the copy for the way back cannot be saved as {copy} ({error.strerror or error}). The data is"
            " unchanged: free up disk space or correct the permissions, then start the node again"
        ) from error


def _copy_durably(source: Path, target: Path) -> None:
    if is_directory(source):
        target.mkdir(mode=0o700)
        for child in source.iterdir():
            _copy_durably(child, target / child.name)
        sync_directory(target)
    elif not (source.suffix in _IMMUTABLE_SUFFIXES and _try_link(source, target)):
        shutil.copy2(source, target)  # with its dates, from which a node learns how long it was stopped
        with target.open("rb") as file:
            os.fsync(file.fileno())


def _try_link(source: Path, target: Path) -> bool:
    """Return False if the file system has no hard links, or `source` is on another one."""
    try:
        target.hardlink_to(source)
    except OSError:
        return False
    return True
