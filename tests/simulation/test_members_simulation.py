"""Nodes return from old disk images and from pauses. `make simulate-members` runs more seeds."""

import os
import subprocess
import sys
from pathlib import Path

import pytest
from support.seeds import sample_seeds
from support.virtual.members_sim.run import run_seed

SIMULATE = Path(__file__).with_name("simulate_replication.py")


@pytest.mark.parametrize("seed", sample_seeds(range(20), in_ci=4))
def test_no_seed_violates_an_invariant(seed: int) -> None:
    result = run_seed(seed)
    assert not result.violation, result.report()


@pytest.mark.exhaustive
@pytest.mark.slow
def test_seed_is_deterministic_across_processes() -> None:
    environment = os.environ | {"PYTHONPATH": str(SIMULATE.parents[1]), "PYTHONHASHSEED": "1"}
    command = [sys.executable, SIMULATE, "--scenario", "members", "3:3"]
    replay = subprocess.run(command, env=environment, capture_output=True, check=True)
    assert replay.stdout.decode().startswith("\n".join(run_seed(3).trace))
