"""Simulates an operator who wipes, rebuilds and revives machines. `make simulate-rebuilds` runs more seeds."""

from collections.abc import Iterator

import pytest
import structlog
from support.virtual.raft_world import Violation
from support.virtual.rebuild_simulation import EXPECTED, Operator, run_seeds
from support.virtual.sim.runs import quiet

from holdfast.cluster.raft.history_guard import HistoryGuard


@pytest.fixture(autouse=True)
def no_logging() -> Iterator[None]:
    quiet()
    yield
    structlog.reset_defaults()


def test_rebuilt_and_old_machines_keep_their_data() -> None:
    counts = run_seeds(range(12))
    assert [event for event in EXPECTED if not counts[event]] == []


def test_simulation_fails_without_the_comparison(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(HistoryGuard, "admit", lambda _guard, _node_id, _peer, message: message)
    with pytest.raises(Violation, match=r"another cluster|log differs from the leader's"):
        run_seeds(range(12))


def test_member_that_missed_the_assignment_catches_up_from_a_snapshot() -> None:
    operator = Operator(seed=1)
    world = operator.world
    operator.found_without_id()
    world.crash("c")
    operator.start_clients()
    world.run(3.0)
    operator.raise_level()
    world.run(3.0)
    log = world.processes["a"].machine.log
    assert 0 < log.history.index < log.base.index
    world.start("c")
    returned = world.processes["c"].machine
    assert world.run(10.0, until=lambda: returned.applied == log.last_index)
    assert returned.log.history == log.history
