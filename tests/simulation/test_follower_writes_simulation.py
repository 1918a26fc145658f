"""Followers and workers evaluate writes while they are killed, paused and partitioned.

See `support/virtual/follower_writes.py` and `support/virtual/worker_faults.py`.
"""

import asyncio
from pathlib import Path
from typing import Any

import msgspec
import pytest
from support.virtual.delayed_cluster import DelayedCluster
from support.virtual.follower_writes import Simulation
from support.virtual.replication_sim.environment import SimulationLoop, Trace, simulated_environment
from support.virtual.worker_faults import CHANGES, WorkerSimulation

from holdfast.cluster.raft.consensus import Outcome
from holdfast.core.pipeline.committer import Proposal
from holdfast.core.pipeline.remote import RemoteCommitter
from holdfast.core.pipeline.submission import BatchReceiver, Submission
from holdfast.server.workers.proxies import ConsensusProxy
from holdfast.server.workers.service import WorkerService
from holdfast.storage.envelope import OVERHEAD_BYTES

_EXHAUSTIVE = [pytest.mark.slow, pytest.mark.exhaustive]
_SEEDS = [0, *(pytest.param(seed, marks=_EXHAUSTIVE) for seed in range(1, 30))]
_WORKER_FAULTS = 9


def simulate(kind: type[Simulation], seed: int, faults: int) -> Simulation:
    async def run(folder: Path, trace: Trace) -> Simulation:
        simulation = kind(seed, folder, trace)
        await simulation.run(faults)
        return simulation

    with asyncio.Runner(loop_factory=SimulationLoop) as runner:
        trace = Trace(runner.get_loop())
        with simulated_environment(runner.get_loop(), trace) as folder:
            return runner.run(run(folder, trace))


@pytest.mark.parametrize("seed", _SEEDS)
def test_writes_at_any_node_are_linearizable(seed: int) -> None:
    simulation = simulate(Simulation, seed, faults=6)
    assert not simulation.violations
    assert all(simulation.seen[event] for event in ("batches", "forwarded", "writes", "logins")), simulation.seen


@pytest.mark.parametrize("seed", _SEEDS)
def test_requests_are_linearizable_with_distance_and_slow_disks(seed: int) -> None:
    simulation = simulate(DelayedCluster, seed, faults=3)
    assert not simulation.violations
    assert all(simulation.seen[event] for event in ("forwarded reads", "writes", "logins")), simulation.seen


@pytest.mark.parametrize("seed", _SEEDS[:12])
def test_killed_paused_and_partitioned_workers_are_safe(seed: int) -> None:
    simulation = simulate(WorkerSimulation, seed, faults=_WORKER_FAULTS if seed == 0 else 2 * _WORKER_FAULTS)
    assert not simulation.violations
    assert all(simulation.seen[event] for event in ("batches of workers", "logins", *CHANGES)), simulation.seen


async def _order_unchecked(receiver: BatchReceiver, _sender: str, payload: bytes) -> Outcome:
    submission = msgspec.msgpack.decode(payload[OVERHEAD_BYTES:], type=Submission)
    fence = receiver._intake.gate().fence
    preconditions = tuple(each for each in submission.batch.preconditions if each.key != fence.key)
    return await receiver._committer.order(
        Proposal(msgspec.structs.replace(submission.batch, preconditions=preconditions)), 2
    )


BUGS: dict[str, tuple[tuple[type, str, Any], tuple[str, ...]]] = {
    "cached_records_are_no_preconditions": (
        (RemoteCommitter, "_stable_at", lambda *_: 0),
        ("revocation wrote", "policy change wrote"),
    ),
    "worker_skips_the_barrier": (
        (ConsensusProxy, "current", lambda _: True),
        (
            "revocation served a read",
            "policy change served a read",
            "seal served a read",
            "leader change served a stale read",
        ),
    ),
    "isolated_node_confirms_barriers": (
        (WorkerService, "_wait_until_current", lambda *_: None),
        ("is not linearizable",),
    ),
    "leader_accepts_old_keys": ((BatchReceiver, "_order", _order_unchecked), ("key rotation wrote with the old key",)),
}
"""For each bug, a replaced method and the violations that the simulation must report."""


@pytest.mark.slow
@pytest.mark.exhaustive
@pytest.mark.parametrize("bug", BUGS)
def test_the_worker_simulation_detects_a_bug(bug: str, monkeypatch: pytest.MonkeyPatch) -> None:
    replacement, expected = BUGS[bug]
    monkeypatch.setattr(*replacement)
    missing = set(expected)
    for seed in range(5):
        violations = simulate(WorkerSimulation, seed, faults=_WORKER_FAULTS).violations
        missing -= {text for text in missing if any(violation.endswith(text) for violation in violations)}
        if not missing:
            break
    assert not missing
