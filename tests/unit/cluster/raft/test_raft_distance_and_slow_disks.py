"""Pipelining to a far quorum, and the transfer of leadership away from a slow disk."""

from collections.abc import Callable, Iterator
from dataclasses import replace

import pytest
import structlog
from support.virtual.raft_machine import SingleMachine, put
from support.virtual.raft_world import Process, World
from support.virtual.sim import runs as sim_runs

from holdfast.cluster.raft.admission import admit
from holdfast.cluster.raft.consensus import Applied
from holdfast.cluster.raft.fitness import Impairment
from holdfast.cluster.raft.round_trip import RoundTrip
from holdfast.cluster.raft.status import status_of
from holdfast.cluster.raft.timing import Limits, Timing

ROUND_TRIP_S = 0.07
SLOW_S = 0.6


@pytest.fixture(autouse=True)
def quiet() -> Iterator[None]:
    sim_runs.quiet()
    yield
    structlog.reset_defaults()


def start(nodes: str = "abc", round_trip_s: float = 0.002) -> tuple[World, Process, list[Process]]:
    """Return a cluster, its leader and its followers."""
    world = World(1, initial=nodes, pool=nodes, limits=Limits(), timing=Timing(slow_transfer_pause_s=20))
    world.chance = replace(world.chance, delay_s=round_trip_s / 2)
    world.run(4)
    leader = world.leader()
    assert leader is not None
    return world, leader, [process for process in world.processes.values() if process is not leader]


def write(world: World, seconds: float, rate: int = 3) -> list[float]:
    """Write at a constant rate, and return the latencies of the writes that succeeded meanwhile."""
    latencies_s: list[float] = []
    for _ in range(round(seconds * rate)):

        def done(outcome: object, began_s: float = world.now_s) -> None:
            if isinstance(outcome, Applied):
                latencies_s.append(world.now_s - began_s)

        if leader := world.leader():
            leader.machine.propose(admit(put(b"k", b"v")), done)
        world.run(1 / rate)
    return latencies_s


@pytest.mark.parametrize("rate", [30, 400])
def test_write_to_a_far_quorum_takes_one_round_trip_and_shares_entries(rate: int) -> None:
    world, leader, followers = start(round_trip_s=ROUND_TRIP_S)
    before = leader.machine.log.last_index
    latencies_s = write(world, 0.5, rate)
    world.run(1)
    assert len(latencies_s) == rate / 2
    assert max(latencies_s) < 1.2 * ROUND_TRIP_S
    assert leader.machine.log.last_index - before <= 0.5 / ROUND_TRIP_S * Limits.groups_per_round_trip + 1
    assert [process.machine.is_far() for process in (leader, *followers)] == [False, True, True]


@pytest.mark.parametrize(("round_trip_s", "entries"), [(0.002, 1), (ROUND_TRIP_S, Limits.groups_pipelined)])
def test_entries_in_flight_are_limited(round_trip_s: float, entries: int) -> None:
    world, leader, followers = start(round_trip_s=round_trip_s)
    world.stuck_disks = {process.node_id for process in followers}
    assert write(world, 0.6, 100) == []
    assert leader.machine.proposals.in_flight == entries


@pytest.mark.parametrize(
    ("delays_s", "estimate_s"), [((0.07, 0.075), 0.07), ((0.03, 0.09), 0.002), ((0.001, 0.09), 0.001)]
)
def test_round_trip_rises_only_with_steady_delays(delays_s: tuple[float, ...], estimate_s: float) -> None:
    round_trip = RoundTrip()
    for step, delay_s in enumerate((0.002,) * 20 + delays_s * 20):
        round_trip.record(step / 10, step / 10 + delay_s, window_s=1)
    assert round_trip.seconds == pytest.approx(estimate_s)


def test_slow_leader_hands_over_and_its_successor_pauses() -> None:
    world, first, _ = start("abcde")
    world.slow_disks = {first.node_id: SLOW_S}
    write(world, 8)
    second = world.leader()
    assert second not in (None, first)
    world.slow_disks = {second.node_id: SLOW_S}
    write(world, 12)
    assert world.leader() is second
    write(world, 14)
    assert world.leader() not in (None, second)


def test_only_fast_voter_is_elected_by_slow_ones() -> None:
    world, leader, (slow, fast) = start()
    world.slow_disks = dict.fromkeys((leader.node_id, slow.node_id), SLOW_S)
    term = leader.machine.term
    write(world, 12)
    assert (world.leader(), fast.machine.term) == (fast, term + 1)


def test_failed_transfer_is_followed_by_a_pause() -> None:
    world, leader, followers = start()
    for follower in followers:
        follower.machine._resumed_s = float("inf")  # it declines, as after a pause
    world.slow_disks = {leader.node_id: SLOW_S}
    write(world, 18)
    assert world.trace.counts["transfer from a slow disk"] == 1


OBSTACLES: dict[str, Callable[[World, Process, Process], object]] = {
    "sealed": lambda _, *followers: [one.machine.set_eligible(eligible=False) for one in followers],
    "low on space": lambda _, *followers: [
        one.machine.set_impaired(Impairment.DISK_LOW, is_impaired=True) for one in followers
    ],
    "not clearly faster": lambda world, *followers: world.slow_disks.update({one.node_id: SLOW_S for one in followers}),
    "not current": lambda world, one, _: world.pause(one.node_id, 60),
    "down": lambda world, one, _: world.crash(one.node_id),
    "disconnected": lambda world, one, other: world.blocked.add((one.node_id, other.node_id)),
}


@pytest.mark.parametrize("obstacle", OBSTACLES)
def test_slow_leader_stays_without_a_suitable_successor(obstacle: str) -> None:
    world, leader, followers = start()
    world.slow_disks = {leader.node_id: SLOW_S}
    OBSTACLES[obstacle](world, *followers)
    assert write(world, 8)
    assert world.leader() is leader
    assert not world.trace.counts["transfer from a slow disk"]


def test_slow_follower_is_reported_and_recovers_while_idle() -> None:
    world, _, (slow, fast) = start()
    world.slow_disks = {slow.node_id: SLOW_S}
    write(world, 5)
    assert [one.machine.has_slower_disk() for one in (slow, fast)] == [True, False]
    assert status_of(slow.machine, world.now_s).slow_disk
    world.slow_disks = {}
    world.run(6)
    assert not status_of(slow.machine, world.now_s).slow_disk


def test_stalled_sync_counts_before_it_ends() -> None:
    world, _, (stuck, _) = start()
    world.stuck_disks = {stuck.node_id}
    write(world, 3)
    assert stuck.machine.has_slower_disk()


def test_sync_time_excludes_the_wait_for_the_event_loop() -> None:
    node = SingleMachine(auto_sync=False, timing=Timing(step_down_s=60))
    node.lead()
    for _ in range(5):
        node.propose(put(b"k", b"v"))
        job, on_done = node.jobs.pop()
        node.now_s += 0.03
        job()
        node.now_s += 0.5
        on_done(None)
    status = status_of(node.machine, node.now_s)
    assert (status.sync_s, status.slow_disk) == (pytest.approx(0.03), False)
