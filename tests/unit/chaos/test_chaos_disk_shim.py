"""The disk shim: a power loss discards unsynced data, and fsync can fail, lie or block.

The tests run real processes with the library preloaded.
"""

import errno
import json
import subprocess
import sys
from pathlib import Path

import pytest
from hypothesis import HealthCheck, given, settings
from hypothesis import strategies as st
from support.pytest_plugins.examples import examples
from support.pytest_plugins.prerequisites import require

from holdfast.chaos.nemesis.disk_shim import SOURCE, DiskShim
from holdfast.chaos.nemesis.preload import compile_shim, preload

PROGRAM = """
import os, sys, json, signal
os.chdir(sys.argv[1])
opened = {}
for step in json.loads(sys.argv[2]):
    match step:
        case ["open", name, flags]:
            opened[name] = os.open(name, getattr(os, "O_" + flags) | os.O_RDWR | os.O_CREAT)
        case ["write", name, at, text]:
            os.pwrite(opened[name], text.encode(), at)
        case ["append", name, text]:
            os.lseek(opened[name], 0, os.SEEK_END); os.write(opened[name], text.encode())
        case ["truncate", name, size]:
            os.ftruncate(opened[name], size)
        case ["sync", name]:
            try:
                os.fdatasync(opened[name])
            except OSError as error:
                print("sync", error.errno, flush=True)
        case ["fsync-by-reader", name]:
            reader = os.open(name, os.O_RDONLY); os.fsync(reader); os.close(reader)
        case ["close", name]:
            os.close(opened.pop(name))
        case ["unlink", name]:
            os.unlink(name)
        case ["rename", name, to]:
            os.rename(name, to); opened[to] = opened.pop(name)
os.kill(os.getpid(), signal.SIGKILL)
"""


@pytest.fixture(scope="module")
def library(tmp_path_factory) -> Path:
    require("cc")
    return compile_shim(SOURCE, tmp_path_factory.mktemp("shim"))


class Disk:
    def __init__(self, folder: Path, library: Path) -> None:
        self.root = folder / "data"
        self.root.mkdir(parents=True)
        self.shim = DiskShim(folder / "shim", self.root)
        self.environment: dict[str, str] = {}
        preload(self.environment, library, self.shim.variables())

    def run(self, *steps: list[object]) -> str:
        done = subprocess.run(
            [sys.executable, "-I", "-S", "-c", PROGRAM, str(self.root), json.dumps(steps)],
            env=self.environment,
            capture_output=True,
            text=True,
        )
        assert done.returncode == -9, done.stderr
        return done.stdout

    def text(self, name: str) -> str:
        return (self.root / name).read_text()


@pytest.fixture
def disk(tmp_path: Path, library: Path) -> Disk:
    return Disk(tmp_path, library)


def test_power_loss_discards_only_unsynced_appends(disk: Disk) -> None:
    disk.run(["open", "log", "APPEND"], ["append", "log", "kept "], ["sync", "log"], ["append", "log", "lost"])
    assert disk.text("log") == "kept lost", "SIGKILL alone loses nothing"
    assert disk.shim.lose_unsynced() == {"log": 1}
    assert disk.text("log") == "kept "
    assert disk.shim.loaded()


def test_power_loss_undoes_unsynced_overwrites_and_truncation(disk: Disk) -> None:
    disk.run(
        ["open", "f", "CREAT"],
        ["write", "f", 0, "0123456789"],
        ["sync", "f"],
        ["write", "f", 2, "XX"],
        ["truncate", "f", 5],
        ["append", "f", "YYYY"],
    )
    assert disk.text("f") == "01XX4YYYY"
    disk.shim.lose_unsynced()
    assert disk.text("f") == "0123456789"


def test_power_loss_may_persist_some_unsynced_writes(disk: Disk) -> None:
    disk.run(["open", "f", "CREAT"], *(["append", "f", str(n)] for n in range(4)))
    assert disk.shim.lose_unsynced(keep=0.5) == {"f": 2}
    assert disk.text("f") == "01"


def test_power_loss_restores_file_opened_with_truncation(disk: Disk) -> None:
    disk.run(["open", "f", "CREAT"], ["append", "f", "old"], ["sync", "f"], ["close", "f"])
    disk.run(["open", "f", "TRUNC"], ["append", "f", "n"])
    disk.shim.lose_unsynced()
    assert disk.text("f") == "old"


def test_fsync_is_tracked_across_descriptors_and_renames(disk: Disk) -> None:
    disk.run(
        ["open", "a", "CREAT"],
        ["append", "a", "synced"],
        ["fsync-by-reader", "a"],
        ["rename", "a", "b"],
        ["append", "b", "!"],
    )
    assert disk.shim.lose_unsynced() == {"b": 1}
    assert disk.text("b") == "synced"


def test_a_new_file_does_not_inherit_the_undo_log_of_a_removed_one(disk: Disk) -> None:
    disk.run(
        ["open", "a", "CREAT"],
        ["append", "a", "12345"],
        ["close", "a"],
        ["unlink", "a"],
        ["open", "b", "CREAT"],
        ["append", "b", "6"],
        ["sync", "b"],
    )
    assert disk.shim.lose_unsynced() == {}
    assert disk.text("b") == "6"


def test_later_fsync_does_not_recover_data_of_failed_fsync(disk: Disk) -> None:
    disk.shim.set(sync_errno=errno.EIO)
    assert disk.run(["open", "f", "CREAT"], ["append", "f", "x"], ["sync", "f"]) == f"sync {errno.EIO}\n"
    assert disk.shim.counters()["syncs_failed"] == 1
    disk.shim.set(sync_errno=0)
    assert disk.run(["open", "f", "CREAT"], ["append", "f", "y"], ["sync", "f"]) == ""
    disk.shim.lose_unsynced()
    assert disk.text("f") == ""


def test_lying_fsync_succeeds_without_persisting(disk: Disk) -> None:
    disk.shim.set(sync_lies=1)
    assert disk.run(["open", "f", "CREAT"], ["append", "f", "x"], ["sync", "f"]) == ""
    disk.shim.lose_unsynced()
    assert disk.text("f") == ""


def test_files_outside_root_are_unaffected(disk: Disk, tmp_path: Path) -> None:
    disk.shim.set(sync_errno=errno.EIO, write_errno=errno.ENOSPC)
    outside = str(tmp_path / "outside")
    assert disk.run(["open", outside, "CREAT"], ["append", outside, "x"], ["sync", outside]) == ""
    assert disk.shim.lose_unsynced() == {}
    assert Path(outside).read_text() == "x"


_STEP = st.one_of(
    st.tuples(st.just("write"), st.integers(0, 12), st.text("abc", min_size=1, max_size=5)),
    st.tuples(st.just("append"), st.text("xyz", min_size=1, max_size=5)),
    st.tuples(st.just("truncate"), st.integers(0, 12)),
    st.tuples(st.just("sync")),
)


@settings(max_examples=examples(25), deadline=None, suppress_health_check=[HealthCheck.function_scoped_fixture])
@given(steps=st.lists(_STEP, max_size=12))
def test_power_loss_restores_last_synced_content(steps, library, tmp_path_factory) -> None:
    disk = Disk(tmp_path_factory.mktemp("disk"), library)
    disk.run(["open", "f", "CREAT"], *([step[0], "f", *step[1:]] for step in steps))
    disk.shim.lose_unsynced()
    contents = durable = bytearray()
    for step in steps:
        match step:
            case ("write", at, text):
                contents = contents.ljust(at, b"\0")
                contents = contents[:at] + text.encode() + contents[at + len(text) :]
            case ("append", text):
                contents = contents + text.encode()
            case ("truncate", size):
                contents = contents[:size].ljust(size, b"\0")
            case ("sync",):
                durable = contents
    assert (disk.root / "f").read_bytes() == durable
