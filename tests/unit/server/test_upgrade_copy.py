"""The copy that a node saves of data below the floor, with real stores and the archive of release 0.8.0."""

import errno
import os
import shutil
from contextlib import closing
from pathlib import Path

import pytest
from structlog.testing import capture_logs
from support.released import extract

from holdfast.cluster.raft.entries import Kind, encode_batch, follow, join_batches
from holdfast.cluster.raft.journal import Journal
from holdfast.cluster.raft.state_machine import StateMachine
from holdfast.server.config import ConfigError
from holdfast.server.process.upgrade_copy import save_if_below_floor
from holdfast.storage.batch import Batch, Put
from holdfast.storage.feature_level import FLOOR_LEVEL, SEAL_KEY, FeatureLevel
from holdfast.storage.rocksdb import RocksStore


@pytest.fixture
def data_dir(tmp_path: Path) -> Path:
    return extract("data-75fd0783.tar.gz", tmp_path) / "data"


def read_data(folder: Path) -> dict[str, bytes]:
    """Return the files of a data directory, without its copies and its lock."""
    names = (str(file.relative_to(folder)) for file in folder.rglob("*") if file.is_file())
    return {name: (folder / name).read_bytes() for name in names if not name.startswith(("before-upgrade", "lock"))}


def list_copies(data_dir: Path) -> list[Path]:
    return sorted(data_dir.glob("before-upgrade*"))


def append(data_dir: Path, *puts: Put) -> None:
    """Append an entry to the log, without applying it."""
    with closing(RocksStore.open(data_dir / "journal")) as store:
        log = Journal(store, initial=None)
        payload = join_batches([encode_batch(Batch(puts=puts))])
        at = log.last
        log.append(follow(at, term=at.term, cluster_time_ms=at.cluster_time_ms, kind=Kind.BATCHES, payload=payload))
        log.sync()


def test_the_copy_has_every_file_and_the_directory_is_unchanged(data_dir: Path) -> None:
    before = read_data(data_dir)
    (data_dir / "audit.log").write_text("not needed to start")
    with capture_logs() as logs:
        save_if_below_floor(data_dir)
    (copy,) = list_copies(data_dir)
    assert read_data(copy) == before
    assert read_data(data_dir) == before | {"audit.log": b"not needed to start"}
    assert [(line["event"], line["path"]) for line in logs] == [("upgrade_copy_saved", str(copy))]
    shared = {file.suffix for file in copy.rglob("*") if file.is_file() and file.stat().st_nlink > 1}
    assert shared == {".sst"}, "a file that RocksDB appends to must not be linked"


def test_a_second_start_keeps_the_copy_and_later_data_gets_its_own(data_dir: Path) -> None:
    save_if_below_floor(data_dir)
    (first,) = list_copies(data_dir)
    saved = read_data(first)
    RocksStore.open(data_dir / "state").close()
    with capture_logs() as logs:
        save_if_below_floor(data_dir)
    assert (list_copies(data_dir), [line["event"] for line in logs]) == ([first], ["upgrade_copy_kept"])
    append(data_dir)
    save_if_below_floor(data_dir)
    assert len(list_copies(data_dir)) == 2
    assert read_data(first) == saved


def test_a_copy_that_the_way_back_has_emptied_is_saved_again(data_dir: Path) -> None:
    save_if_below_floor(data_dir)
    (copy,) = list_copies(data_dir)
    shutil.rmtree(copy)
    copy.mkdir()
    with capture_logs() as logs:
        save_if_below_floor(data_dir)
    assert read_data(copy) == read_data(data_dir)
    assert [line["event"] for line in logs] == ["upgrade_copy_saved"]


def test_no_copy_is_saved_once_the_log_has_the_rise(data_dir: Path) -> None:
    append(data_dir, Put(SEAL_KEY, bytes([FLOOR_LEVEL])))
    save_if_below_floor(data_dir)
    assert not list_copies(data_dir)


@pytest.mark.parametrize(("level", "copies"), [(None, 0), (FeatureLevel.V0_8, 1), (FLOOR_LEVEL, 0)])
def test_an_initialization_that_is_only_in_the_log_counts(
    tmp_path: Path, level: FeatureLevel | None, copies: int
) -> None:
    save_if_below_floor(tmp_path)
    assert not list(tmp_path.iterdir())
    RocksStore.open(tmp_path / "state").close()
    append(tmp_path, *(() if level is None else (Put(SEAL_KEY, bytes([level])),)))
    save_if_below_floor(tmp_path)
    assert len(list_copies(tmp_path)) == copies


def test_a_state_that_a_crash_has_set_aside_is_copied(data_dir: Path) -> None:
    (data_dir / "state").rename(data_dir / "state.replaced")
    save_if_below_floor(data_dir)
    with closing(RocksStore.open(list_copies(data_dir)[0] / "state.replaced")) as store:
        assert StateMachine(store).feature_level is FeatureLevel.V0_8


def test_an_interrupted_copy_is_made_again_also_without_hard_links(
    data_dir: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    def refuse(*_arguments: object) -> None:
        raise OSError(errno.EPERM, "Operation not permitted")

    (data_dir / "before-upgrade.building" / "journal").mkdir(parents=True)
    (data_dir / "before-upgrade.building" / "journal" / "CURRENT").write_text("half")
    monkeypatch.setattr(os, "link", refuse)
    save_if_below_floor(data_dir)
    (copy,) = list_copies(data_dir)
    assert read_data(copy) == read_data(data_dir)


def test_a_node_that_cannot_save_the_copy_does_not_start(data_dir: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    def fail(_descriptor: int) -> None:
        raise OSError(errno.ENOSPC, "No space left on device")

    before = read_data(data_dir)
    monkeypatch.setattr(os, "fsync", fail)
    with pytest.raises(ConfigError, match=r"No space left on device.*free up disk space"):
        save_if_below_floor(data_dir)
    assert (read_data(data_dir), list_copies(data_dir)) == (before, [])
