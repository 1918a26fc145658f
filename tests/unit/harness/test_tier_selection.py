"""How the tests are divided between `make test` and `make test-long`."""

import os
import re
import subprocess
import sys
from pathlib import Path

import pytest
from tiers.durations import Duration, write_durations
from tiers.selection import REQUIRED, select_short_files
from tiers.suites import ROOT

REQUIRED_FILE, REQUIRED_TEST = next(test for test in REQUIRED if "::" in test).split("::")


def test_budget_takes_the_cheapest_files_and_one_of_each_unit_directory() -> None:
    durations = {
        "tests/unit/a/exhaustive.py": Duration(0, 0),
        "tests/unit/a/costly.py": Duration(10, 30),
        "tests/unit/a/costlier.py": Duration(11, 5),
        "tests/property/cheap.py": Duration(1, 1),
        "tests/property/over_budget.py": Duration(2, 2),
        "tests/property/waiting.py": Duration(0.1, 60),
        "tests/ui/browser.py": Duration(0.1, 1),
        REQUIRED_FILE: Duration(5, 5),
    }
    selected = select_short_files(durations, budget_s=17)
    assert {Path(file).stem for file in selected} == {"exhaustive", "costly", "cheap"}


@pytest.fixture
def checkout(tmp_path: Path) -> Path:
    sources = {
        "tests/test_cheap.py": "import pytest\ndef test_cheap(): pass\n@pytest.mark.slow\ndef test_slow(): pass",
        "tests/test_costly.py": "def test_costly(): pass",
        "tests/test_new.py": "def test_new(): pass",
        REQUIRED_FILE: f"def {REQUIRED_TEST}(): pass\ndef test_neighbor(): pass",
        "pytest.ini": "[pytest]\nmarkers = slow",
    }
    for file, source in sources.items():
        (tmp_path / file).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / file).write_text(source)
    costs = {
        "tests/test_cheap.py": Duration(1, 1),
        "tests/test_costly.py": Duration(900, 1),
        REQUIRED_FILE: Duration(9, 9),
    }
    write_durations(tmp_path / "table", costs)
    return tmp_path


def run_tier(checkout: Path, tier: str, path: str = "tests") -> tuple[set[str], str]:
    """Return the names of the tests that passed, and the output."""
    command = [sys.executable, "-m", "pytest", "-p", "tiers.selection", f"--tier={tier}", "--durations-table=table"]
    environment = os.environ | {"PYTHONPATH": str(ROOT / "tests"), "PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1"}
    output = subprocess.check_output([*command, "-rp", path], cwd=checkout, env=environment, text=True)
    return set(re.findall(r"^PASSED .*::(\w+)", output, re.MULTILINE)), output


def test_short_tier_runs_cheap_new_and_required_tests_and_names_the_rest(checkout: Path) -> None:
    passed, output = run_tier(checkout, "short")
    assert passed == {"test_cheap", "test_new", REQUIRED_TEST}
    assert re.search(r"3 passed.*2 long files \(909 s.*`make test-long`", output, re.DOTALL)


def test_long_tier_runs_the_rest(checkout: Path) -> None:
    assert run_tier(checkout, "long")[0] == {"test_slow", "test_costly", "test_neighbor"}


def test_short_tier_runs_a_long_file_that_is_named(checkout: Path) -> None:
    assert run_tier(checkout, "short", "tests/test_costly.py")[0] == {"test_costly"}
