"""The first seeds of the replication simulation. `make simulate-replication` runs more."""

import os
import subprocess
import sys
from pathlib import Path

import pytest
from support.replication_sim.run import run_seed

SIMULATE = Path(__file__).with_name("simulate_replication.py")


@pytest.mark.parametrize("seed", [*range(8), *(pytest.param(seed, marks=pytest.mark.slow) for seed in range(8, 24))])
def test_a_seed_violates_no_invariant(seed: int) -> None:
    result = run_seed(seed)
    assert not result.violation, result.report()


@pytest.mark.slow
def test_seed_is_deterministic_across_processes() -> None:
    environment = os.environ | {"PYTHONPATH": str(SIMULATE.parents[1]), "PYTHONHASHSEED": "1"}
    replay = subprocess.run([sys.executable, SIMULATE, "3:3"], env=environment, capture_output=True, check=True)
    assert replay.stdout.decode().startswith("\n".join(run_seed(3).trace))
