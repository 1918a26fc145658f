"""The plugin that records the cost of test files and orders them."""

import os
import subprocess
import sys
from pathlib import Path

import pytest
from support.pytest_plugins.prerequisites import ROOT
from tiers.durations import Duration, order_files, read_durations, write_durations
from tiers.record import record

BUSY_CHILDREN = """
import subprocess, sys
BUSY = [sys.executable, "-c", "import time\\nwhile time.process_time() < 0.3: pass\\nprint(flush=True); input()"]
def test_reaped_child():
    subprocess.run(BUSY, input=b"\\n")
def test_running_child():
    global child
    child = subprocess.Popen(BUSY, stdin=subprocess.PIPE, stdout=subprocess.PIPE)
    child.stdout.readline()
"""


def test_cpu_time_of_running_and_reaped_children_counts_towards_their_file(tmp_path: Path) -> None:
    (tmp_path / "test_busy.py").write_text(BUSY_CHILDREN)
    (tmp_path / "test_idle.py").write_text("def test_nothing(): pass")
    command = [sys.executable, "-m", "pytest", "-p", "tiers.durations", "-p", "xdist", "-n1", "--record-durations=out"]
    environment = os.environ | {"PYTHONPATH": str(ROOT / "tests"), "PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1"}
    subprocess.run(command, cwd=tmp_path, env=environment, check=True)
    durations = read_durations(tmp_path / "out")
    assert durations["test_busy.py"].cpu_s >= 0.5 > durations["test_idle.py"].cpu_s
    assert durations["test_busy.py"].wall_s >= 0.5


def record_in(root: Path, *named: str) -> tuple[int, dict[str, Duration]]:
    (root / "pytest.ini").write_text("[pytest]\nmarkers = exhaustive\n")
    return record(named, root, root / "table"), read_durations(root / "table")


@pytest.fixture
def checkout(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """A checkout whose table has one current row and one of a deleted file."""
    monkeypatch.setenv("PYTHONPATH", str(ROOT / "tests"))
    monkeypatch.setenv("PYTEST_DISABLE_PLUGIN_AUTOLOAD", "1")
    monkeypatch.setenv("PYTEST_PLUGINS", "tiers.durations,support.pytest_plugins.prerequisites")
    (tmp_path / "tests/unit").mkdir(parents=True)
    (tmp_path / "tests/unit/test_old.py").write_text("def test_not_repeated(): assert False")
    write_durations(
        tmp_path / "table", {"tests/unit/test_old.py": Duration(7, 9), "tests/unit/test_gone.py": Duration()}
    )
    return tmp_path


def test_recording_adds_new_files_and_removes_deleted_ones(checkout: Path) -> None:
    (checkout / "tests/unit/test_new.py").write_text("import time\ndef test_wait(): time.sleep(0.1)")
    (checkout / "tests/unit/test_rare.py").write_text("import pytest\n@pytest.mark.exhaustive\ndef test_rare(): pass")
    status, durations = record_in(checkout)
    assert status == 0
    assert durations.pop("tests/unit/test_new.py").wall_s >= 0.1
    assert durations == {"tests/unit/test_old.py": Duration(7, 9), "tests/unit/test_rare.py": Duration()}


def test_recording_a_named_file_runs_no_other(checkout: Path) -> None:
    (checkout / "tests/unit/test_named.py").write_text("def test_nothing(): pass")
    (checkout / "tests/unit/test_new.py").write_text("def test_not_run(): assert False")
    status, durations = record_in(checkout, "tests/unit/test_named.py")
    assert (status, durations.keys()) == (0, {"tests/unit/test_named.py", "tests/unit/test_old.py"})


def test_skipped_test_is_not_recorded_as_cheap(checkout: Path) -> None:
    (checkout / "tests/unit/test_new.py").write_text(
        "import pytest\n@pytest.mark.requires('absent')\ndef test_a(): pass"
    )
    status, durations = record_in(checkout)
    assert status != 0
    assert "tests/unit/test_new.py" not in durations


def test_longest_files_start_first_within_their_suite() -> None:
    wall_s = {"tests/z/short": 1, "tests/z/less-short": 2, "tests/z/long": 20, "tests/z/longer": 30, "tests/a/x": 99}
    durations = {file: Duration(wall_s=seconds) for file, seconds in wall_s.items()}
    ordered = order_files(["tests/z/new", *wall_s], durations)
    assert [Path(file).name for file in ordered] == ["longer", "long", "new", "short", "less-short", "x"]
