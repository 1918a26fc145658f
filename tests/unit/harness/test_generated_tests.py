"""The table of generated tests, and how make passes sizes and seeds to its rows."""

import os
import re
import subprocess
from pathlib import Path

import pytest
from support.pytest_plugins.prerequisites import ROOT, require
from support.seeds import SEEDS_VARIABLE, sample_seeds, select_seeds
from tiers.release_parts import GENERATED


def run_make(*arguments: str) -> subprocess.CompletedProcess[str]:
    command = [require("make"), "--silent", "--old-file=dev", *arguments]
    environment = {"PATH": os.environ["PATH"]}
    return subprocess.run(command, cwd=ROOT, env=environment, capture_output=True, text=True, check=False)


@pytest.fixture
def programs(tmp_path: Path) -> Path:
    """Stand-ins for the programs of `.venv`, which print their seeds and arguments."""
    for name in ("python", "pytest"):
        (tmp_path / name).write_text(f'#!/bin/sh\nprintf "%s|" "${SEEDS_VARIABLE}" "$@"; echo\n')
        (tmp_path / name).chmod(0o755)
    return tmp_path


@pytest.mark.parametrize(
    ("arguments", "runs"),
    [
        (["simulate"], [r"\|tests/simulation/simulate.py\|1000\|"]),
        (["simulate-clocks", "SEEDS=17:17"], [r".*\|clocks\|17:17\|"]),
        (["simulate-agent", "SEEDS=3", "TEST_FLAGS=-k 'a or b'"], [r"3\|-q\|-k\|a or b\|tests/.*"]),
        (["fuzz", "CASES=50", "SEED=4"], [r".*cases\|50\|--fuzz-seed\|4\|--timeout\|610\|"]),
        (["fuzz", "SEEDS=2"], [r".*--fuzz-seed\|1\|.*", r".*--fuzz-seed\|2\|.*"]),
        (["fuzz", "SEEDS=7:8"], [r".*--fuzz-seed\|7\|.*", r".*--fuzz-seed\|8\|.*"]),
        (["mutants", "ONLY=figure_8", "EACH=1"], [r".*--only\|figure_8\|--each\|"]),
    ],
)
def test_target_gets_its_variables(programs: Path, arguments: list[str], runs: list[str]) -> None:
    result = run_make(f"BIN={programs}", *arguments)
    assert result.returncode == 0, result.stderr
    assert re.fullmatch("\n".join(runs), result.stdout.strip())


def test_failing_command_fails_its_target(programs: Path) -> None:
    (programs / "python").write_text("#!/bin/sh\nexit 3\n")
    assert "Error 3" in run_make(f"BIN={programs}", "simulate").stderr


def test_help_lists_everyday_targets_first_and_every_row() -> None:
    groups = [re.findall(r"^  (\S+)", group, re.MULTILINE) for group in run_make("help").stdout.split("\n\n")]
    assert {"run", "quick", "test"} <= set(groups[0])
    assert len(groups[0]) <= 14
    assert groups[-1] == list(GENERATED)


@pytest.mark.parametrize("name", GENERATED)
def test_row_uses_declared_variables_and_existing_files(name: str) -> None:
    test = GENERATED[name]
    used = set(re.findall(r"\$\{?([A-Z_]+)", test.command))
    assert used <= {*test.defaults, "VENV", "BIN", "PYTEST", "CHAOS_REPORTS"}
    assert all(list(ROOT.glob(path)) for path in re.findall(r"tests/[\w/.*]+", test.command))


@pytest.mark.parametrize(("requested", "seeds"), [("", [1, 2]), ("3", [1, 2, 3]), ("17:18", [17, 18])])
def test_seeds_are_a_count_or_a_range(monkeypatch: pytest.MonkeyPatch, requested: str, seeds: list[int]) -> None:
    monkeypatch.setenv(SEEDS_VARIABLE, requested)
    assert list(select_seeds(2)) == seeds


def test_sample_keeps_every_seed_and_marks_none_that_was_requested(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv(SEEDS_VARIABLE, "")
    assert sample_seeds([7, 8], in_ci=1) == [7, pytest.param(8, marks=pytest.mark.exhaustive)]
    monkeypatch.setenv(SEEDS_VARIABLE, "7:8")
    assert sample_seeds([7, 8], in_ci=1) == [7, 8]


def test_empty_range_of_seeds_is_rejected(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv(SEEDS_VARIABLE, "5:4")
    with pytest.raises(ValueError, match="selects no seed"):
        select_seeds(2)
