"""Followers evaluate writes while nodes are killed, paused and partitioned: see `support/follower_writes.py`."""

import asyncio
from pathlib import Path

import pytest
from support.follower_writes import Simulation
from support.replication_sim.environment import SimulationLoop, Trace, simulated_environment

_EXHAUSTIVE = [pytest.mark.slow, pytest.mark.exhaustive]


@pytest.mark.parametrize("seed", [0, *(pytest.param(seed, marks=_EXHAUSTIVE) for seed in range(1, 30))])
def test_writes_at_any_node_are_linearizable(seed: int) -> None:
    async def run(folder: Path, trace: Trace) -> Simulation:
        simulation = Simulation(seed, folder, trace)
        await simulation.run(faults=6)
        return simulation

    with asyncio.Runner(loop_factory=SimulationLoop) as runner:
        trace = Trace(runner.get_loop())
        with simulated_environment(runner.get_loop(), trace) as folder:
            simulation = runner.run(run(folder, trace))
    assert not simulation.violations
    assert all(simulation.seen[event] for event in ("batches", "forwarded", "writes", "logins")), simulation.seen
