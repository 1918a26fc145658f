"""`make test` covers what it promises."""

import subprocess
import sys
from pathlib import Path

import pytest
from support.checkout import tracked
from tiers.quick import select_tests
from tiers.selection import MAIN_TESTS
from tiers.suites import ROOT, find_test_files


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
