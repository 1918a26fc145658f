"""The configured election timeout: a slow leader stays, and a leader that is gone is replaced quickly."""

from collections.abc import Iterator

import pytest
import structlog
from support.virtual.raft_machine import put
from support.virtual.raft_simulation import SMALL
from support.virtual.raft_world import Process, World
from support.virtual.sim import runs as sim_runs

from holdfast.cluster.raft.admission import admit
from holdfast.cluster.raft.timing import Timing

TIMEOUT_S = 2.0
TIMING = Timing().with_election_timeout(TIMEOUT_S)
QUICK_S = 1.5
"""One election at the shortest timeout, and one more after a split vote."""

pytestmark = pytest.mark.parametrize("seed", range(5))


@pytest.fixture(autouse=True)
def quiet() -> Iterator[None]:
    sim_runs.quiet()
    yield
    structlog.reset_defaults()


def start_cluster(seed: int, timing: Timing = TIMING) -> tuple[World, Process]:
    world = World(seed, initial="abc", pool="abc", limits=SMALL, timing=timing)
    world.run(2.0)
    leader = world.leader()
    assert leader is not None
    return world, leader


def is_replaced(world: World, leader: Process, within_s: float) -> bool:
    return world.run(within_s, until=lambda: world.leader() not in (None, leader))


@pytest.mark.parametrize(("timing", "stable"), [(TIMING, True), (Timing(), False)])
def test_stalls_below_the_timeout_cause_no_election(seed: int, timing: Timing, stable: bool) -> None:
    world, leader = start_cluster(seed, timing)
    term = leader.machine.term
    for _ in range(12):
        for node_id in world.random.sample("abc", world.random.randint(1, 3)):
            world.pause(node_id, 0.5 + 1.3 * world.random.random())
        world.run(2.2)
    assert (world.leader() is leader and leader.machine.term == term) is stable


@pytest.mark.parametrize("turn_s", [0.35, 0.6, 1.8])
def test_the_followers_of_a_slow_leader_stay_in_contact(seed: int, turn_s: float) -> None:
    """The seal's grace period is at least three election timeouts."""
    world, leader = start_cluster(seed)
    for _ in range(int(20 / turn_s)):
        world.pause(leader.node_id, turn_s)
        world.run(turn_s + 1e-6)
        ages_s = [process.machine.quorum_contact_age_s() for process in world.processes.values()]
        assert max(ages_s) < 3 * TIMEOUT_S
    assert world.leader() is leader or turn_s > 1, "a very slow leader may be replaced instead"


@pytest.mark.parametrize("silent_s", [0.0, 1.0])
def test_a_killed_leader_is_replaced_without_waiting_for_the_timeout(seed: int, silent_s: float) -> None:
    world, leader = start_cluster(seed, Timing().with_election_timeout(10.0))
    world.pause(leader.node_id, silent_s)
    world.run(silent_s)
    world.crash(leader.node_id)
    world.start(leader.node_id)  # its new session must not look like the old leader's
    world.pause(leader.node_id, 10.0)
    assert is_replaced(world, leader, QUICK_S)


def test_a_frozen_leader_is_replaced_after_the_timeout(seed: int) -> None:
    world, leader = start_cluster(seed)
    world.pause(leader.node_id, 10.0)
    assert not is_replaced(world, leader, TIMEOUT_S - TIMING.idle_heartbeat_s)
    assert is_replaced(world, leader, QUICK_S)


def test_a_follower_that_lost_its_session_does_not_depose_a_slow_leader(seed: int) -> None:
    world, leader = start_cluster(seed)
    world.pause(leader.node_id, 1.5)
    world.run(0.01)
    world.network.session_down(leader.node_id, min(set("abc") - {leader.node_id}))
    assert not is_replaced(world, leader, 3.0)


def test_followers_do_not_wait_for_a_leader_that_stepped_down(seed: int) -> None:
    world, leader = start_cluster(seed)
    world.stuck_disks.add(leader.node_id)
    world.guard(leader, lambda: leader.machine.propose(admit(put(b"k", b"v")), lambda _: None))  # type: ignore[arg-type]
    assert world.run(3.0, until=lambda: leader.machine.leadership is None)
    assert is_replaced(world, leader, QUICK_S)


def test_a_leader_whose_followers_were_killed_steps_down_without_waiting_for_the_timeout(seed: int) -> None:
    world, leader = start_cluster(seed)
    for node_id in sorted(set("abc") - {leader.node_id}):
        world.crash(node_id)
    assert world.run(TIMING.step_down_s + 0.2, until=lambda: leader.machine.leadership is None)
