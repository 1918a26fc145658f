"""Some seeds of the simulation of an operator who makes mistakes. `make simulate-mistakes` runs more."""

import os
import subprocess
import sys
from pathlib import Path

import pytest
from mutants.replication_simulation import mutate
from mutants.reverted_fixes import REVERTED_FIXES
from support.seeds import sample_seeds
from support.virtual.replication_sim.mistakes.run import HANDOVER_EVERY, run_seed

SIMULATE = Path(__file__).with_name("simulate_replication.py")


@pytest.mark.parametrize("seed", sample_seeds([HANDOVER_EVERY - 1, *range(10), 2 * HANDOVER_EVERY - 1], in_ci=5))
def test_a_seed_violates_no_invariant(seed: int) -> None:
    result = run_seed(seed)
    assert not result.violation, result.report()


@pytest.mark.parametrize("name", REVERTED_FIXES)
def test_a_reverted_fix_matches_the_source(name: str) -> None:
    for source, text in mutate(name).items():
        compile(text, source, "exec")


@pytest.mark.exhaustive
@pytest.mark.slow
def test_seed_is_deterministic_across_processes() -> None:
    environment = os.environ | {"PYTHONPATH": str(SIMULATE.parents[1]), "PYTHONHASHSEED": "1"}
    command = [sys.executable, SIMULATE, "--scenario", "mistakes", "3:3"]
    replay = subprocess.run(command, env=environment, capture_output=True, check=True)
    assert replay.stdout.decode().startswith("\n".join(run_seed(3).trace))
