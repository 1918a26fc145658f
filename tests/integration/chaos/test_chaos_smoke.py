"""The `smoke` scenarios: a partition with a leader kill, and injected bugs that the harness must detect."""

import subprocess
import sys
from pathlib import Path

import pytest

from holdfast.chaos import catalogue, outcome
from holdfast.chaos.hosts import selection

pytestmark = [pytest.mark.slow, pytest.mark.requires("namespaces", "ip", "nft", "cc", "promtool")]

CHAOS = [sys.executable, "-m", "holdfast.chaos.cli"]
SMOKE = [name for name in catalogue.names() if "smoke" in catalogue.load(name).tags]
EVERY_CHANGE = ("brief",)


def run(name: str, folder: Path) -> outcome.Outcome:
    argv = [*CHAOS, "run", name, "--seed", "1", "--out", str(folder)]
    done = subprocess.run(argv, capture_output=True, text=True, timeout=280, check=False)
    assert done.returncode == 0, done.stdout + done.stderr
    return outcome.read(folder / f"{name}-1")


def test_this_machine_can_inject_every_fault_of_every_scenario() -> None:
    reasons = {name: selection.choose(catalogue.load(name).all_needs)[1] for name in catalogue.names()}
    assert not any(reasons.values()), reasons


@pytest.mark.parametrize(
    "name", [pytest.param(name, marks=() if name in EVERY_CHANGE else pytest.mark.exhaustive) for name in SMOKE]
)
def test_smoke(name: str, tmp_path: Path) -> None:
    made = run(name, tmp_path)
    assert made.result is outcome.Result.PASS
    assert made.missed == []
    assert {"readiness-matches-service", "alerts-match-outages"} <= {each.checker for each in made.judgements}


@pytest.mark.exhaustive
def test_self_check_control_passes_without_bug(tmp_path: Path) -> None:
    made = run("control-ack-before-commit", tmp_path)
    assert all(judgement.ok for judgement in made.judgements)
