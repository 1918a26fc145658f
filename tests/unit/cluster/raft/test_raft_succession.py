"""One ranking chooses the target of every leadership transfer, and impairments that come and go move nothing."""

from collections.abc import Iterator

import pytest
import structlog
from structlog.testing import LogCapture
from support.virtual.raft_machine import SingleMachine
from support.virtual.raft_world import Process, World
from support.virtual.sim import runs as sim_runs

from holdfast.cluster.raft.fitness import Impairment, ImpairmentHistory
from holdfast.cluster.raft.messages import TimeoutNow
from holdfast.cluster.raft.timing import Limits, Timing

CLOCK, SPACE = Impairment.CLOCK_SKEWED, Impairment.DISK_LOW


@pytest.fixture(autouse=True)
def quiet() -> Iterator[None]:
    sim_runs.quiet()
    yield
    structlog.reset_defaults()


def start(nodes: str = "abc") -> tuple[World, Process, list[Process]]:
    """Return a cluster, its leader and its followers in the order of their IDs."""
    world = World(1, initial=nodes, pool=nodes, limits=Limits(), timing=Timing())
    world.run(4)
    leader = world.leader()
    assert leader is not None
    return world, leader, [world.processes[name] for name in nodes if name != leader.node_id]


def impair(process: Process, impairment: Impairment, *, is_impaired: bool = True) -> None:
    process.machine.set_impaired(impairment, is_impaired=is_impaired)


def rank(leader: Process) -> list[str]:
    return leader.machine.succession.rank(leader.machine.leadership, leader.clock())


def test_voters_are_ranked_by_their_worst_impairment() -> None:
    world, leader, (sealed, full, skewed, healthy) = start("abcde")
    sealed.machine.set_eligible(eligible=False)
    impair(full, SPACE)
    impair(skewed, CLOCK)
    world.run(0.5)
    assert rank(leader) == [process.node_id for process in (healthy, skewed, full, sealed)]


def test_silent_voter_is_ranked_behind_an_impaired_one() -> None:
    world, leader, (silent, skewed) = start()
    impair(skewed, CLOCK)
    world.pause(silent.node_id, 60)
    world.run(1.5)
    assert rank(leader) == [skewed.node_id, silent.node_id]


@pytest.mark.parametrize(("of_followers", "moves"), [(CLOCK, True), (SPACE, False), (Impairment.AUDIT_FAILED, False)])
def test_leadership_moves_only_to_a_strictly_fitter_voter(of_followers: Impairment, moves: bool) -> None:
    world, leader, followers = start()
    term = leader.machine.term
    impair(leader, SPACE)
    world.run(0.5)  # disks of equal size fill up within the same second
    for follower in followers:
        impair(follower, of_followers)
    world.run(15)
    assert world.leader().machine.term == term + moves


def test_leadership_does_not_move_to_a_voter_that_has_not_caught_up() -> None:
    world, leader, (silent, full) = start()
    impair(full, SPACE)
    world.pause(silent.node_id, 60)
    world.run(1)
    impair(leader, CLOCK)
    world.run(3)
    assert not leader.machine.leadership.successor_notified


@pytest.mark.parametrize("period_s", [3, 25])
def test_impairments_that_alternate_stop_moving_the_leadership(period_s: float) -> None:
    world, leader, (other, sealed) = start()
    sealed.machine.set_eligible(eligible=False)
    terms = []
    for turn in range(8):
        impair(leader, CLOCK, is_impaired=turn % 2 == 0)
        impair(other, CLOCK, is_impaired=turn % 2 == 1)
        world.run(period_s)
        terms.append(world.leader().machine.term)
    assert terms[4] == terms[-1]


def test_hold_doubles_with_each_relapse_up_to_a_limit_and_is_then_forgotten() -> None:
    history = ImpairmentHistory(Timing())
    for now_s, hold_s in zip((0, 300, 600, 900, 1200, 1500, 1900), (10, 20, 40, 80, 160, 160, 10), strict=True):
        history.record(CLOCK, now_s, is_impaired=True)
        history.record(CLOCK, now_s + 5, is_impaired=False)
        assert (history.recent(now_s + 4 + hold_s), history.recent(now_s + 5 + hold_s)) == (CLOCK, 0)


def test_removed_leader_appoints_the_fittest_voter() -> None:
    world, leader, (*impaired, fittest) = start("abcd")
    for process in impaired:
        impair(process, SPACE)
    impair(fittest, CLOCK)
    world.run(0.5)
    leader.machine.change_members(lambda members: members.without(leader.node_id), lambda _result: None)
    world.run(0.25)  # less than an election timeout
    assert world.leader() is fittest


@pytest.mark.parametrize(
    ("impairment", "is_delivered", "expected"),
    [
        (SPACE, True, [("leader_without_room", True)]),
        (SPACE, False, []),
        (Impairment.AUDIT_FAILED, True, [("leader_cannot_audit", True)]),
        (Impairment.AUDIT_FAILED, False, [("leader_cannot_audit", False)]),
        (CLOCK, True, [("ineligible_leader_hands_over", False)]),
    ],
)
def test_outcome_of_a_transfer_is_logged(
    impairment: Impairment, is_delivered: bool, expected: list[tuple[str, bool]]
) -> None:
    world, leader, _ = start()
    leader.machine.succession._test_audit = lambda names, on_tested: on_tested(dict.fromkeys(names, True))
    leadership = leader.machine.leadership
    send = leadership._send
    if not is_delivered:
        leadership._send = lambda node_id, message: isinstance(message, TimeoutNow) or send(node_id, message)
    log = LogCapture()
    structlog.reset_defaults()
    structlog.configure(processors=[log])
    impair(leader, impairment)
    world.run(4)
    assert (world.leader() is not leader) == is_delivered
    assert expected == [
        (entry["event"], entry.get("handed_leadership_to") == world.leader().node_id)
        for entry in log.entries
        if entry["event"] in ("leader_without_room", "leader_cannot_audit", "ineligible_leader_hands_over")
    ]


def test_successor_of_a_leader_that_cannot_audit_must_pass_an_audit_test() -> None:
    node = SingleMachine()
    node.lead()
    tests = []
    node.machine.succession._test_audit = lambda names, on_tested: tests.append((names, on_tested))
    node.machine.set_impaired(Impairment.AUDIT_FAILED, is_impaired=True)

    def is_appointed() -> bool:
        for _ in range(15):
            node.now_s += 0.1
            node.acknowledge("b")
            node.tick()
        return bool(node.take(TimeoutNow, "b"))

    assert not is_appointed()
    ((names, on_tested),) = tests
    assert "b" in names
    on_tested({"b": False})
    assert not is_appointed()
    on_tested({"b": True})
    assert is_appointed()
