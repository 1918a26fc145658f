"""Skipped tests are counted in a closing summary, also under xdist, and fail a run with --no-skips."""

import os
import subprocess
import sys
from pathlib import Path

import pytest
from support.pytest_plugins.prerequisites import ROOT

TESTS = """
import pytest
from support.pytest_plugins.prerequisites import require

def test_present():
    assert require("sh").endswith("/sh")

def test_absent():
    require("no-such-program")
    raise AssertionError

@pytest.mark.requires("sh", "no-such-program")
def test_marked():
    raise AssertionError
"""


@pytest.mark.parametrize(("flags", "code"), [([], 0), (["-p", "xdist.plugin", "-n", "1", "--no-skips"], 1)])
def test_the_summary_says_how_many_tests_were_skipped_and_why(tmp_path: Path, flags: list[str], code: int) -> None:
    (tmp_path / "test_sample.py").write_text(TESTS)
    environment = {**os.environ, "PYTHONPATH": str(ROOT / "tests"), "PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1"}
    command = [sys.executable, "-m", "pytest", "-q", "-p", "support.pytest_plugins.prerequisites", *flags]
    done = subprocess.run(command, cwd=tmp_path, env=environment, capture_output=True, text=True, timeout=120)
    assert done.returncode == code, done.stdout + done.stderr
    for expected in ("skipped tests: 2", "2  needs no-such-program", "make system-deps", "1 passed, 2 skipped"):
        assert expected in done.stdout
