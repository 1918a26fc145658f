"""A resumed node finds buffered writes that are as old as its pause, but report that they are new."""

from collections.abc import Iterator

import pytest
import structlog
from support.models.linearizability import Kind
from support.virtual.raft_simulation import LONG_GRACE_S, SimulationRun
from support.virtual.sim import runs as sim_runs

SEEDS = range(4)


@pytest.fixture(autouse=True)
def quiet() -> Iterator[None]:
    sim_runs.quiet()
    yield
    structlog.reset_defaults()


@pytest.mark.parametrize("seed", SEEDS)
def test_write_buffered_in_paused_node_is_not_applied_twice(seed: int) -> None:
    """Another node acknowledged the write long ago, and a newer write has followed.

    The node stays unsealed, as it does when sealing on quorum loss is disabled.
    """
    story = SimulationRun(seed * 4, grace_s=LONG_GRACE_S)  # three members, without membership changes
    world, clients = story.world, story.clients
    assert world.run(3.0, until=lambda: all(story._serves(node_id) for node_id in "abc") and world.leader() is not None)
    world.run(0.5)
    leader = world.leader()
    assert leader is not None
    stopped = next(node_id for node_id in "abc" if node_id != leader.node_id)
    world.pause(stopped, 4.0)
    old = clients.write(b"k0", kind=Kind.WRITE, first=stopped)
    assert world.run(2.0, until=lambda: old.acknowledged is not None)
    new = clients.write(b"k0", kind=Kind.WRITE, first=leader.node_id)
    assert world.run(2.0, until=lambda: new.acknowledged is not None)
    world.run(5.0)
    answer = clients.read(leader.node_id, b"k0")
    assert world.run(2.0, until=lambda: bool(answer))
    assert answer[0].seen == new.attempts[-1].stored
