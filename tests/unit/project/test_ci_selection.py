"""CI runs every suite, a real-process test of each feature, and the tests that detect each mutant."""

import pkgutil
import re
import subprocess
import sys

import pytest
import yaml
from mutants.catalogue import MUTANTS
from support.checkout import tracked
from support.pytest_plugins.prerequisites import ROOT, require

FEATURES = yaml.safe_load((ROOT / "tests/tiers/features.yaml").read_text())
FEATURE_TESTS = {f"tests/{test}" for group in FEATURES.values() for test in group.values()}
MUTANT_TESTS = {test for mutant in MUTANTS for test in mutant.tests}
MARKERS = "not exhaustive"


@pytest.fixture(scope="module")
def selected() -> set[str]:
    """Those IDs, functions and files among the named files of which CI runs at least one case."""
    files = sorted({test.partition("::")[0] for test in FEATURE_TESTS | MUTANT_TESTS})
    command = [sys.executable, "-P", "-m", "pytest", "--collect-only", "-q", "-m", MARKERS, *files]
    collection = subprocess.run(command, cwd=ROOT, capture_output=True, text=True, check=False)
    assert collection.returncode == 0, collection.stdout + collection.stderr
    tests = collection.stdout.splitlines()
    return {*tests, *(test.partition(separator)[0] for test in tests for separator in ("::", "["))}


@pytest.mark.slow
def test_ci_runs_the_test_of_each_feature(selected: set[str]) -> None:
    assert not FEATURE_TESTS - selected


@pytest.mark.slow
def test_ci_runs_a_named_test_of_each_mutant(selected: set[str]) -> None:
    assert not [mutant.name for mutant in MUTANTS if selected.isdisjoint(mutant.tests)]


def test_no_feature_relies_on_an_in_process_suite() -> None:
    assert {test.split("/")[1] for test in FEATURE_TESTS} <= {"integration", "e2e", "ui", "installation"}


@pytest.mark.parametrize("package", ["engines", "auth", "audit_devices", "gateways"])
def test_each_engine_method_device_and_protocol_is_a_feature(package: str) -> None:
    modules = pkgutil.iter_modules([str(ROOT / package)])
    names = {module.name for module in modules if module.ispkg or package != "gateways"} - {"common"}
    assert names
    assert not names - FEATURES[package].keys(), "name its test in tests/tiers/features.yaml"


def test_ci_runs_every_suite_without_its_exhaustive_tests() -> None:
    assert "\nmake test SLOW=1 " in (ROOT / ".ci/run").read_text()
    make = [require("make"), "--dry-run", "--old-file=dev", "test", "SLOW=1"]
    command = subprocess.check_output(make, cwd=ROOT, env={}, text=True)
    assert f'-m "{MARKERS}"' in command
    assert "--tier" not in command
    suites = {file.relative_to(ROOT).parts[1] for file in tracked("tests/*/test_*.py")}
    in_release_check = {"artifacts", "azure_clients", "controllers", "pods", "programs", "systemd"}
    assert set(re.findall(r"tests/(\w+)", command)) == suites - in_release_check


def test_github_workflows_pass_actionlint() -> None:
    subprocess.run([require("actionlint"), *tracked(".github/workflows/*")], check=True)
