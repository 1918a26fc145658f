"""The Raft simulation: each seed is one run of a cluster under random faults (DESIGN.md).

HOLDFAST_SEEDS="count" or "first:last" chooses other seeds. A failing seed replays exactly:

HOLDFAST_SEEDS=17:17 pytest tests/simulation -k seed_breaks, or make simulate SEEDS=17:17.
"""

import os
import subprocess
import sys
from collections.abc import Iterator

import pytest
import structlog
from support.seeds import requested_seeds
from support.virtual.raft_simulation import SimulationRun
from support.virtual.sim import runs as sim_runs

SEEDS = "12"  # `make simulate` runs the first 1,000
PARTS = 4


@pytest.fixture(autouse=True)
def quiet() -> Iterator[None]:
    sim_runs.quiet()
    yield
    structlog.reset_defaults()


@pytest.mark.parametrize("part", range(PARTS))
def test_no_seed_breaks_an_invariant(part: int) -> None:
    """These runs are too few to require every event. `make simulate` does require that."""
    sim_runs.live(sim_runs.part_of(sim_runs.chosen(requested_seeds() or SEEDS), part, PARTS))


TRACE = """
from support.virtual.sim import runs as sim_runs
from support.virtual.raft_simulation import SimulationRun
sim_runs.quiet()
story = SimulationRun(7, hashed=True)
story.play()
print(story.world.trace.digest)
"""


@pytest.mark.exhaustive
def test_seed_is_deterministic_across_processes() -> None:
    """The result must not depend on Python's set order."""
    digests = []
    for hash_seed in ("1", "2"):
        environment = {**os.environ, "PYTHONHASHSEED": hash_seed, "PYTHONPATH": os.pathsep.join(sys.path)}
        done = subprocess.run(
            [sys.executable, "-c", TRACE], env=environment, capture_output=True, text=True, check=True
        )
        digests.append(done.stdout.strip())
    assert digests[0] == digests[1]
    assert len(digests[0]) == 32


def test_invariant_violation_is_reported_with_replay_command() -> None:
    story = SimulationRun(17)
    story.play(seconds=2.0)
    told = story.told(AssertionError("something broke"), last=20).splitlines()
    assert told[0] == "seed 17: AssertionError: something broke"
    assert told[-1] == "replay it: make simulate SEEDS=17:17"
    events = told[2:-1]
    assert len(events) == 20
    times = [float(event.split()[0]) for event in events]
    assert times == sorted(times)
    assert any("Append" in event for event in events)
