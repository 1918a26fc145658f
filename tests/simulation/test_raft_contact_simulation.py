"""Which nodes stay unsealed without a leader, under partitions and after membership changes."""

import itertools
import random
from collections.abc import Callable, Iterator

import pytest
import structlog
from support.virtual.raft_machine import put
from support.virtual.raft_world import Process, World
from support.virtual.sim import runs as sim_runs
from support.virtual.sim.front import Front

from holdfast.cluster.raft.admission import admit
from holdfast.cluster.raft.membership import Configuration
from holdfast.cluster.raft.timing import Limits, Timing
from holdfast.proto.errors import NoLeader

GRACE_S = 3.0


@pytest.fixture(autouse=True)
def quiet() -> Iterator[None]:
    sim_runs.quiet()
    yield
    structlog.reset_defaults()


class Cluster:
    """Unsealed nodes that "a" leads. They have no removal guard, so only the loss of contact seals them."""

    def __init__(self, names: str) -> None:
        self.fronts: dict[str, Front] = {}
        timing = Timing(disk_stall_s=0.5)
        self.world = World(0, initial=names, pool=names, limits=Limits(), timing=timing, on_start=self._started)
        self.world.run(3)
        for front in self.fronts.values():
            front.unseal()
            self.world.run(0.5)
        self.leader = self.world.processes["a"].machine
        assert self.leader.ready

    def _started(self, world: World, process: Process) -> None:
        self.fronts[process.node_id] = Front(world, process, grace_s=GRACE_S)

    def change(self, change: Callable[[Configuration], Configuration]) -> None:
        results: list[object] = []
        self.leader.change_members(change, results.append, force=True)
        self.world.run(0.1)
        assert results == [self.leader.log.configurations.index]

    def remove(self, name: str) -> None:
        self.change(lambda configuration: configuration.without(name))

    def stall(self) -> None:
        """Stall all disks during a write, so that no node can lead."""
        self.world.stuck_disks.update(self.world.pool)
        self.leader.propose(admit(put(b"key", b"value")), lambda _outcome: None)
        self.world.run(1)
        assert self.world.leader() is None

    def find_unsealed_after_grace(self) -> str:
        self.world.run(GRACE_S + 1)
        return "".join(name for name, front in self.fronts.items() if not front.keys.sealed)


@pytest.mark.parametrize("seed", range(12))
def test_only_direct_two_way_links_to_a_majority_keep_a_node_unsealed(seed: int) -> None:
    names = "abcde"[: 3 + seed % 3]
    cluster = Cluster(names)
    cluster.stall()
    rng = random.Random(seed)
    blocked = {link for link in itertools.permutations(names, 2) if rng.random() < 0.3}
    cluster.world.blocked = blocked

    def reaches_majority(name: str) -> bool:
        return 2 * sum(not {(name, other), (other, name)} & blocked for other in names) > len(names)

    assert cluster.find_unsealed_after_grace() == "".join(filter(reaches_majority, names))


def test_contact_is_not_relayed() -> None:
    cluster = Cluster("abcde")
    cluster.stall()
    cluster.world.blocked = set(itertools.permutations("abde", 2))
    assert cluster.find_unsealed_after_grace() == "c"


@pytest.mark.parametrize("blocked", [{("a", "c"), ("b", "c")}, {("c", "a"), ("c", "b")}], ids=["inbound", "outbound"])
def test_one_way_partition_seals(blocked: set[tuple[str, str]]) -> None:
    cluster = Cluster("abc")
    cluster.stall()
    cluster.world.blocked = blocked
    assert cluster.find_unsealed_after_grace() == "ab"


def test_follower_cut_off_from_only_the_leader_keeps_its_keys_and_serves_nothing() -> None:
    cluster = Cluster("abc")
    cluster.world.network.bridge("b")
    assert cluster.find_unsealed_after_grace() == "abc"
    results: list[object] = []
    cluster.fronts["c"].read_stale([b"key"], lambda found, _index: results.append(type(found)))
    assert results == [NoLeader]


@pytest.mark.parametrize(("side", "unsealed"), [("", "abcde"), ("cde", "ab"), ("bcd", "bcd")])
def test_non_voters_get_contact_and_give_none(side: str, unsealed: str) -> None:
    cluster = Cluster("abcde")
    cluster.change(lambda configuration: configuration.with_vote("d", voter=False))
    cluster.change(lambda configuration: configuration.with_vote("e", voter=False))
    cluster.stall()
    cluster.world.network.separate(side)
    assert cluster.find_unsealed_after_grace() == unsealed


@pytest.mark.parametrize("is_healed", [False, True])
def test_nodes_that_were_removed_together_seal(is_healed: bool) -> None:
    """None of the three learns of its own removal, and they are a majority of the voters that "c" and "e" know."""
    cluster = Cluster("abcde")
    network = cluster.world.network
    network.separate("ce")
    cluster.remove("e")
    network.heal()
    network.separate("cde")
    cluster.remove("d")
    cluster.remove("c")
    cluster.stall()
    if is_healed:
        network.heal()
    assert cluster.find_unsealed_after_grace() == "ab"


@pytest.mark.parametrize("stays", [False, True], ids=["removal", "demotion"])
def test_leader_of_two_completes_its_own_removal_after_a_partition(stays: bool) -> None:
    """Only "a" has the change, so it neither is a voter in its own log nor votes for "b"."""
    cluster = Cluster("ab")
    world = cluster.world
    world.network.separate("a")
    cluster.leader.change_members(
        lambda members: members.with_vote("a", voter=False) if stays else members.without("a"), lambda _result: None
    )
    world.run(2)
    assert world.leader() is None
    world.network.heal()
    remaining = world.processes["b"].machine
    assert world.run(5, until=lambda: remaining.ready)
    assert remaining.log.configurations.voters == ("b",)


def test_member_that_missed_a_removal_counts_the_current_voters() -> None:
    cluster = Cluster("abcd")
    network = cluster.world.network
    network.separate("c")
    cluster.remove("d")
    cluster.stall()
    network.heal()
    network.separate("bc")
    assert cluster.find_unsealed_after_grace() == "bc"
