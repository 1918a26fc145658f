"""Simulations that stress the leader lease.

They use maximum clock drift, members that are cut off from the leader, voter restarts at that moment, unacknowledged
leadership transfers, slow or paused leaders, and old versions.

No node may hold a lease when a leader is elected, and a lease read must see every commit (`sim/checks.py`).
"""

from collections.abc import Callable, Iterator
from typing import Any

import msgspec
import pytest
import structlog
from support.virtual.raft_machine import put
from support.virtual.raft_simulation import SMALL
from support.virtual.raft_world import CLOCK_SPREAD, Process, Violation, World
from support.virtual.sim import runs as sim_runs

from holdfast.cluster.raft import leader
from holdfast.cluster.raft.admission import admit
from holdfast.cluster.raft.leader import Leadership
from holdfast.cluster.raft.messages import AppendReply
from holdfast.cluster.raft.raft import Raft
from holdfast.proto.errors import HoldfastError

LIVES = 24
ROUNDS = 4
MIXED_TOLERANCES_S = (0.0, 0.0, 0.7, 1.7, 9.7)


@pytest.fixture(autouse=True)
def quiet() -> Iterator[None]:
    sim_runs.quiet()
    yield
    structlog.reset_defaults()


class Life:
    """One seeded run. reads: the number of reads served under a lease."""

    def __init__(self, seed: int, tolerances_s: tuple[float, ...] = ()) -> None:
        self.reads = 0
        self._writes = True
        self.world = World(
            seed,
            initial="abc",
            pool="abc",
            limits=SMALL,
            clock_spread=CLOCK_SPREAD,
            on_start=self._started,
            tolerances_s=tolerances_s,
        )
        self._random = self.world.random
        self.world.after(0.0, self._use)

    def _started(self, world: World, process: Process) -> None:
        process.clock.drift(1.0 + world.random.choice((-1, 1)) * CLOCK_SPREAD)

    def _use(self) -> None:
        """Send client requests to all nodes continuously."""
        for process in list(self.world.processes.values()):
            self.world.guard(process, lambda process=process: self._use_one(process))  # type: ignore[misc]
        self.world.after(0.008, self._use)

    def _use_one(self, process: Process) -> None:
        if process.machine.current():
            self.world.checks.reads_under_lease(process)
            self.reads += 1
        if self._writes and process.machine.leadership is not None:
            try:
                process.machine.propose(admit(put(b"k", b"v")), lambda _: None)
            except HoldfastError:
                return

    def play(self) -> None:
        """Raises Violation."""
        for _ in range(ROUNDS):
            leader = self._settled()
            deaf, other = self._random.sample([node_id for node_id in "abc" if node_id != leader.node_id], 2)
            self._random.choice((self._restart, self._hand_over, self._cut_off, self._stop))(leader, deaf, other)
            self.world.run(0.5)
            self.world.network.heal()
            self.world.slow_disks.clear()

    def _settled(self) -> Process:
        def settled() -> bool:
            found = self.world.leader()
            return found is not None and found.machine.ready and len(self.world.processes) == 3

        assert self.world.run(20.0, until=settled)
        self.world.run(0.2)
        leader = self.world.leader()
        return leader if leader is not None else self._settled()

    def _restart(self, leader: Process, deaf: str, other: str) -> None:
        """Just before a follower that is cut off from the leader campaigns, restart the other one, also cut off.

        There are no writes, so either may win.
        """
        self._writes = False
        self.world.run(0.1)
        self.world.blocked.add((leader.node_id, deaf))
        self.world.run(0.25 + 0.35 * self._random.random())
        if other in self.world.processes:
            self.world.crash(other)
            self.world.blocked.add((leader.node_id, other))
            self.world.start(other)
        self.world.run(0.3)
        self._writes = True

    def _hand_over(self, leader: Process, deaf: str, other: str) -> None:
        """Transfer leadership from a leader that has a slow disk and does not learn of its successor."""
        self.world.slow_disks[leader.node_id] = 0.03
        self.world.run(0.1)
        leads = leader.machine.leadership
        if leads is not None and deaf in leads.successors():
            self.world.guard(leader, lambda: leader.machine.transfer(deaf))
            self.world.run(0.1, until=lambda: leads.successor_notified)
        self.world.blocked |= {(deaf, leader.node_id), (other, leader.node_id)}

    def _cut_off(self, leader: Process, deaf: str, other: str) -> None:
        self.world.network.separate({leader.node_id})

    def _stop(self, leader: Process, deaf: str, other: str) -> None:
        if leader.alive:
            self.world.pause(leader.node_id, 0.1 + 0.5 * self._random.random())


@pytest.mark.slow
def test_no_election_during_leader_lease() -> None:
    reads = 0
    for seed in range(LIVES):
        life = Life(seed)
        life.play()
        reads += life.reads
    assert reads > 10 * LIVES


@pytest.mark.slow
@pytest.mark.exhaustive
def test_no_election_during_leader_lease_with_mixed_timeouts() -> None:
    """Every start draws another timeout."""
    reads = elections = 0
    for seed in range(LIVES // 2):
        life = Life(seed, MIXED_TOLERANCES_S)
        life.play()
        reads += life.reads
        elections += len(life.world.leaders) - 1
    assert reads > 5 * LIVES
    assert elections > LIVES // 2


@pytest.mark.exhaustive
def test_a_lease_as_long_as_the_configured_timeout_is_detected(monkeypatch: pytest.MonkeyPatch) -> None:
    judged = Raft._append_reply

    def promise_the_timeout(machine: Raft, *arguments: Any, **options: Any) -> AppendReply:
        held_ms = int((machine._timing.election_min_s + machine._timing.silence_tolerance_s) * 1000)
        return msgspec.structs.replace(judged(machine, *arguments, **options), votes_held_ms=held_ms)

    monkeypatch.setattr(Raft, "_append_reply", promise_the_timeout)
    with pytest.raises(Violation):  # noqa: PT012 - any seed may detect it
        for seed in range(0, LIVES, 2):
            Life(seed, MIXED_TOLERANCES_S).play()


def leases_outlive_their_time(patch: pytest.MonkeyPatch) -> None:
    patch.setattr(leader, "lease_s", lambda votes_held_s: 1.2 * votes_held_s)


def restarted_voters_vote_at_once(patch: pytest.MonkeyPatch) -> None:
    holds = Raft._holds_votes
    patch.setattr(
        Raft, "_holds_votes", lambda node, now_s: node.leader_contact_s > float("-inf") and holds(node, now_s)
    )


def a_leader_keeps_its_lease_when_it_asks_a_successor_to_stand(patch: pytest.MonkeyPatch) -> None:
    patch.setattr(Leadership, "end_lease", lambda leadership: None)


def reads_see_what_happens_to_be_applied(patch: pytest.MonkeyPatch) -> None:
    def current(machine: Raft) -> bool:
        return machine.ready and machine.leadership is not None and machine.leadership.holds_lease(machine._clock())

    patch.setattr(Raft, "current", current)


@pytest.mark.parametrize(
    "broken",
    [
        leases_outlive_their_time,
        restarted_voters_vote_at_once,
        reads_see_what_happens_to_be_applied,
        a_leader_keeps_its_lease_when_it_asks_a_successor_to_stand,
    ],
)
@pytest.mark.exhaustive
def test_leader_lease_violation_is_detected(
    broken: Callable[[pytest.MonkeyPatch], None], monkeypatch: pytest.MonkeyPatch
) -> None:
    broken(monkeypatch)
    with pytest.raises(Violation):  # noqa: PT012 - which seed sees it is open
        for seed in range(LIVES):
            Life(seed).play()
