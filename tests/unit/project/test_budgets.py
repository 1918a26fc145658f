"""The tests are within their budgets, and `make test` covers what it promises."""

import subprocess
import sys
from pathlib import Path

import pytest
from support.checkout import tracked
from tiers.durations import BUDGET_CPU_S, RECORDED, estimate_cpu_s, read_durations
from tiers.quick import select_tests
from tiers.selection import MAIN_TESTS, SHORT_BUDGET_CPU_S, compute_short_cpu_s, select_short_files
from tiers.suites import ROOT, find_test_files

DURATIONS = read_durations(RECORDED)


@pytest.mark.exhaustive
def test_every_test_file_has_a_recorded_duration_at_a_release() -> None:
    assert not find_test_files() - DURATIONS.keys(), "copy test-reports/durations.tsv from a run of CI to tests/tiers"


def test_every_recorded_file_exists() -> None:
    assert not DURATIONS.keys() - find_test_files(), (
        "rename the row in tests/tiers/durations.tsv, or run `make durations`"
    )


def test_cpu_time_is_within_the_budget_of_ci() -> None:
    total_s = estimate_cpu_s(find_test_files(), DURATIONS)
    assert total_s <= BUDGET_CPU_S, "make a test cheaper, or mark it `exhaustive`; then run `make durations FILES=…`"


def test_recorded_cpu_time_of_the_short_tier_is_within_its_budget() -> None:
    assert round(compute_short_cpu_s(select_short_files(DURATIONS), DURATIONS), 1) <= SHORT_BUDGET_CPU_S


@pytest.fixture(scope="module")
def short_tests() -> set[str]:
    """The functions that `make test` collects."""
    command = [sys.executable, "-P", "-m", "pytest", "--collect-only", "-q", "-m", "not exhaustive", "--tier=short"]
    collection = subprocess.run(command, cwd=ROOT, capture_output=True, text=True, check=False)
    assert collection.returncode == 0, collection.stdout + collection.stderr
    return {line.partition("[")[0] for line in collection.stdout.splitlines() if line.startswith("tests/")}


@pytest.mark.slow
def test_short_tier_tests_every_package(short_tests: set[str]) -> None:
    files = {test.partition("::")[0] for test in short_tests}
    packages = [file.relative_to(ROOT) for file in tracked("*/__init__.py", ":!tests", ":!src")]
    assert packages
    assert not [package for package in packages if files.isdisjoint(select_tests(package))]
    directories = {Path(file).parent for file in find_test_files() if file.startswith("tests/unit/")}
    assert not directories - {Path(file).parent for file in files}


@pytest.mark.slow
def test_short_tier_has_the_main_test_of_every_package(short_tests: set[str]) -> None:
    packages = {link.name for link in (ROOT / "src/holdfast").iterdir() if link.is_symlink()}
    assert MAIN_TESTS.keys() == packages, "name the package's main test in tests/tiers/selection.py"
    assert set(MAIN_TESTS.values()) <= {test.partition("::")[0] for test in short_tests}


@pytest.mark.slow
@pytest.mark.parametrize(
    "test",
    [
        "raft/test_node_kill_under_load.py::test_repeated_leader_kills_under_load",
        "seal/test_seal_on_quorum_loss.py::test_isolated_leader_seals_and_full_partition_seals_every_node",
        "replication/test_replication.py::test_documented_failover_promotes_secondary_and_old_primary_rejoins",
    ],
    ids=["leader kill", "seal on quorum loss", "DR promotion"],
)
def test_short_tier_takes_real_nodes_through(short_tests: set[str], test: str) -> None:
    assert f"tests/integration/cluster/{test}" in short_tests
