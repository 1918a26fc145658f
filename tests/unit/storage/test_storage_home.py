"""The state directory: checkpoints, transfers and crash-atomic installation."""

import errno
import shutil
from collections.abc import Callable
from pathlib import Path
from types import SimpleNamespace

import pytest
from support.node.memory_home import MemoryHome

from holdfast.proto.errors import Corruption, FailedPrecondition, NoSpace
from holdfast.storage.home import StateCopy, StateHome, checked_files, digest_of_names
from holdfast.storage.rocksdb_home import RocksHome

STEPS = ("closed", "set aside", "renamed", "durable", "opened")


class SimulatedCrash(BaseException):
    """The process was killed."""


def transfer(copy: StateCopy, home: StateHome, *, chunk: int = 1000):
    """Transfer a whole checkpoint to another state directory."""
    reception = home.receive(checked_files(copy.files))
    offset, size = 0, sum(length for _, length in copy.files)
    while offset < size:
        data = copy.read(offset, chunk)
        assert len(data) == min(chunk, size - offset)
        reception.write(data)
        offset += len(data)
    return reception


def fill(home: StateHome, value: bytes) -> None:
    home.store.write([(b"k%03d" % n, value * 20) for n in range(200)])
    home.store.sync()


def homes(kind: str, tmp_path: Path) -> tuple[StateHome, StateHome]:
    if kind == "memory":
        return MemoryHome(), MemoryHome()
    return RocksHome.open(tmp_path / "one" / "state"), RocksHome.open(tmp_path / "other" / "state")


@pytest.mark.parametrize("kind", ["memory", "rocks"])
@pytest.mark.parametrize("chunk", [700, 100_000])
def test_checkpoint_is_transferred_and_installed(kind: str, chunk: int, tmp_path: Path) -> None:
    one, other = homes(kind, tmp_path)
    fill(one, b"new")
    fill(other, b"old")
    one.prepare()
    copy = one.copy()
    one.store.write([(b"later", b"not in the copy")])
    reception = transfer(copy, other, chunk=chunk)
    whole = b"".join(copy.read(offset, 50_000) for offset in range(0, sum(s for _, s in copy.files), 50_000))
    assert len(whole) == sum(size for _, size in copy.files)
    assert reception.finish() == transfer_digest(copy, whole)
    looked = reception.open()
    assert looked.get(b"k000") == b"new" * 20
    looked.close()
    other.install(reception)
    other.tidy()
    assert dict(other.store.scan(b"")) == {key: v for key, v in one.store.scan(b"") if key != b"later"}
    copy.discard()
    copy.discard()
    one.close()
    other.close()
    assert {p.name for p in tmp_path.glob("*/*")} <= {"state"}


def transfer_digest(copy: StateCopy, whole: bytes) -> bytes:
    digest = digest_of_names(checked_files(copy.files))
    digest.update(whole)
    return digest.digest()


def test_the_digest_covers_names_sizes_and_contents() -> None:
    seen = set()
    for files, data in [
        ((("a", 1), ("b", 1)), b"xy"),
        ((("a", 2), ("b", 0)), b"xy"),
        ((("a", 1), ("c", 1)), b"xy"),
        ((("a", 1), ("b", 1)), b"xz"),
    ]:
        reception = MemoryHome().receive(files)
        reception.write(data)
        seen.add(reception.finish())
    assert len(seen) == 4


@pytest.mark.parametrize("step", STEPS)
def test_checkpoint_install_is_crash_atomic(step: str, tmp_path: Path) -> None:
    died: list[str] = []

    def on_step(reached: str) -> None:
        if reached == step:
            died.append(reached)
            raise SimulatedCrash

    one = RocksHome.open(tmp_path / "one" / "state")
    other = RocksHome.open(tmp_path / "other" / "state", on_step=on_step)
    fill(one, b"new")
    fill(other, b"old")
    copy = one.copy()
    reception = transfer(copy, other)
    reception.finish()
    with pytest.raises(SimulatedCrash):
        other.install(reception)
    assert died == [step]
    other.close()
    again = RocksHome.open(tmp_path / "other" / "state")
    expected = b"old" if step in ("closed", "set aside") else b"new"
    assert {value for _, value in again.store.scan(b"")} == {expected * 20}
    assert [p.name for p in (tmp_path / "other").iterdir()] == ["state"], "orphans are removed at start"
    again.close()
    one.close()


def test_partial_transfer_and_stale_checkpoint_are_removed_at_start(tmp_path: Path) -> None:
    one, other = homes("rocks", tmp_path)
    fill(one, b"new")
    copy = one.copy()
    reception = other.receive(checked_files(copy.files))
    reception.write(copy.read(0, 10))
    for home in (one, other):
        home.close()
    assert len(list(tmp_path.glob("*/*"))) == 4
    for name in ("one", "other"):
        RocksHome.open(tmp_path / name / "state").close()
    assert [p.name for p in tmp_path.glob("*/*")] == ["state", "state"]


def test_transfer_restarts_after_abandoned_transfer(tmp_path: Path) -> None:
    one, other = homes("rocks", tmp_path)
    fill(one, b"new")
    copy = one.copy()
    other.receive(checked_files(copy.files)).write(copy.read(0, 1000))
    reception = transfer(copy, other)
    reception.finish()
    other.install(reception)
    assert other.store.get(b"k000") == b"new" * 20
    one.close()
    other.close()


@pytest.mark.parametrize("damage", ["first table", "CURRENT"])
def test_corrupt_checkpoint_does_not_open(damage: str, tmp_path: Path) -> None:
    one, other = homes("rocks", tmp_path)
    fill(one, b"new")
    one.prepare()
    copy = one.copy()
    reception = transfer(copy, other)
    reception.finish()
    if damage == "CURRENT":
        (reception.path / "CURRENT").unlink()
    else:
        table = next(p for p in reception.path.iterdir() if p.suffix == ".sst")
        table.write_bytes(table.read_bytes()[:-60] + bytes(60))
    with pytest.raises((Corruption, FailedPrecondition)):
        list(reception.open().scan(b""))
    one.close()
    other.close()


@pytest.mark.parametrize(
    "files",
    [
        [("../etc", 1)],
        [("/etc", 1)],
        [("a/b", 1)],
        [("", 1)],
        [(".hidden", 1)],
        [("b", 1), ("a", 1)],
        [("a", 1), ("a", 1)],
    ],
)
def test_unsafe_file_names_are_rejected(files: list[tuple[str, int]]) -> None:
    with pytest.raises(ValueError, match="plain names"):
        checked_files(files)


def test_store_stays_usable_during_checkpoint(tmp_path: Path) -> None:
    home = RocksHome.open(tmp_path / "state")
    fill(home, b"a")
    step: Callable[[], None] = home.prepare
    step()
    copies = [home.copy() for _ in range(3)]
    fill(home, b"b")
    assert home.store.get(b"k000") == b"b" * 20
    for copy in copies:
        copy.discard()
    home.close()


@pytest.mark.parametrize("known_before", [True, False])
def test_checkpoint_that_does_not_fit_is_rejected_and_state_is_unchanged(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, *, known_before: bool
) -> None:
    one, other = homes("rocks", tmp_path)
    fill(one, b"new")
    fill(other, b"old")
    one.prepare()
    copy = one.copy()
    reception, data = other.receive(checked_files(copy.files)), copy.read(0, 1000)
    if known_before:
        monkeypatch.setattr(shutil, "disk_usage", lambda _path: SimpleNamespace(free=1000))
    else:
        monkeypatch.setattr(Path, "open", raising(OSError(errno.ENOSPC, "No space left on device")))
    with pytest.raises(NoSpace, match="free up disk space"):
        reception.write(data)
    monkeypatch.undo()
    reception.discard()
    assert other.store.get(b"k000") == b"old" * 20
    assert not (tmp_path / "other" / "state.receiving").exists()
    one.close()
    other.close()


def raising(error: Exception) -> Callable[..., None]:
    def refuse(*_: object, **__: object) -> None:
        raise error

    return refuse
