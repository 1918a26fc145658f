"""Chaos faults on members: replacement, lag, old disk images, corrupt files, resource limits and rekeying."""

import resource
from collections.abc import Iterator

import pytest
from support.processes.chaos_world import loopback_world, put, value
from support.processes.running import eventually, eventually_passes

from holdfast.chaos.nemesis.contract import FaultError
from holdfast.chaos.nemesis.corruption import flipped_bits
from holdfast.chaos.nemesis.dns import lying_names
from holdfast.chaos.nemesis.membership import (
    add_member,
    clone,
    demote_others,
    leave_behind,
    replace_member,
    replace_paused_member,
    restore_image,
    step_down,
    take_image,
)
from holdfast.chaos.nemesis.processes import caught_up
from holdfast.chaos.nemesis.rekey import rekey
from holdfast.chaos.nemesis.resource_limits import few_files, little_memory
from holdfast.chaos.world import World

pytestmark = [pytest.mark.slow, pytest.mark.exhaustive]

TAIL = {"raft": {"log_tail": 100}}


@pytest.fixture(scope="module")
def world(tmp_path_factory) -> Iterator[World]:
    with loopback_world(tmp_path_factory.mktemp("chaos"), 3, config=TAIL) as made:
        yield made


@pytest.fixture(autouse=True)
def healthy(world: World) -> None:
    for node_id, node in world.cluster.nodes.items():
        if node.running:
            eventually(lambda node_id=node_id: caught_up(world, node_id), f"{node_id} serves")


def list_voters(world: World) -> set[str]:
    with world.cluster.client() as client:
        return {peer.node_id for peer in client.raft.list_peers().peers if peer.voter}


def test_a_leader_that_steps_down_names_its_successor(world: World) -> None:
    def steps_down() -> None:
        injection = step_down().inject(world)
        (old,) = injection.targets
        assert injection.details["successor"] not in ("", old), injection.details
        eventually(lambda: world.cluster.leader() not in (None, old), "another node leads")

    eventually_passes(steps_down, "a node can take over")


def test_node_survives_file_descriptor_exhaustion(world: World) -> None:
    put(world, "files", 1)
    injection = few_files("follower").inject(world)
    (victim,) = injection.targets
    pid = world.cluster.nodes[victim].pid
    before = resource.prlimit(pid, resource.RLIMIT_NOFILE)
    assert before[0] == injection.details["limits"][victim] < before[1]
    for _ in range(5):
        put(world, "files", 2)
    injection.heal()
    assert resource.prlimit(pid, resource.RLIMIT_NOFILE)[0] > before[0]
    eventually(lambda: caught_up(world, victim), "the node serves")
    assert value(world, "files", victim) == 2


def test_node_survives_memory_pressure(world: World) -> None:
    injection = little_memory("follower").inject(world)
    (victim,) = injection.targets
    for n in range(20):
        put(world, f"memory/{n}", n)
    injection.heal()
    eventually(lambda: caught_up(world, victim), "the node serves")


def test_restarted_node_unseals_with_new_keys_after_rekey(world: World) -> None:
    before = list(world.cluster.shares)
    rekey().inject(world)
    assert set(before).isdisjoint(world.cluster.shares)
    victim = sorted(world.cluster.nodes)[0]
    world.cluster.kill(victim)
    world.cluster.start(victim)
    world.cluster.unseal(victim)
    eventually(lambda: caught_up(world, victim), "the node serves with the new shares")


@pytest.mark.exhaustive
def test_lagging_node_receives_snapshot(world: World) -> None:
    injection = leave_behind().inject(world)
    (victim,) = injection.targets
    assert injection.details["writes"] > 100
    injection.heal()
    eventually(lambda: caught_up(world, victim), "the node serves")
    assert '"snapshot_installed"' in world.cluster.nodes[victim].log_file.read_text()


@pytest.mark.parametrize("where", ["log", "data"])
def test_node_with_flipped_bits_serves_no_corrupt_data(world: World, where: str) -> None:
    for n in range(20):
        put(world, f"bits/{n}", n)
    injection = flipped_bits("follower", where, bits=8).inject(world)
    (victim,) = injection.targets
    assert len(injection.details["flipped"][victim]) == 8
    assert not world.cluster.nodes[victim].running
    injection.heal()
    eventually(lambda: caught_up(world, victim), "the node serves, with its files or new ones")
    assert [value(world, f"bits/{n}", victim) for n in range(20)] == list(range(20))


def test_a_node_restored_from_an_old_image_catches_up(world: World) -> None:
    victim = next(node_id for node_id in sorted(world.cluster.nodes) if node_id != world.cluster.leader())
    with pytest.raises(FaultError, match="call take_image first"):
        restore_image(victim).inject(world)
    put(world, "image", 1)
    take_image(victim).inject(world)
    put(world, "image", 2)
    injection = restore_image(victim).inject(world)
    injection.heal()
    eventually(lambda: caught_up(world, victim), "the node serves")
    assert value(world, "image", victim) == 2


def test_node_restored_from_an_image_as_the_only_voter_catches_up(world: World) -> None:
    victim = sorted(world.cluster.nodes)[0]
    put(world, "voter", 1)
    demotion = demote_others(victim).inject(world)
    assert list_voters(world) == {victim}
    take_image(victim).inject(world)
    demotion.heal()
    put(world, "voter", 2)
    restore_image(victim, sealed_s=3.0).inject(world).heal()
    eventually(lambda: caught_up(world, victim), "the node serves")
    assert [value(world, "voter", node_id) for node_id in world.cluster.nodes] == [2, 2, 2]


@pytest.mark.exhaustive
def test_cloned_node_runs_until_fault_is_healed(world: World) -> None:
    injection = clone("follower").inject(world)
    original, copy = injection.targets
    with world.cluster.client(copy) as client:
        assert client.raft.replica_state().node_id == original
    node = world.cluster.nodes[original]
    assert node.running, node.log_file.read_text()[-4000:]
    injection.heal()
    assert copy not in world.cluster.nodes
    eventually(lambda: caught_up(world, original), "the node serves")


def test_dns_fault_skips_node_without_own_hosts_file(world: World) -> None:
    with pytest.raises(FaultError, match="no /etc/hosts of its own"):
        lying_names("one").inject(world)


@pytest.mark.exhaustive
def test_replacement_member_becomes_voter(world: World) -> None:
    """This test and the following ones must run last, because they change the cluster's membership."""
    put(world, "members", 1)
    injection = replace_member("follower").inject(world)
    old, new = injection.targets
    with world.cluster.client(new) as client:
        members = {peer.node_id: peer.voter for peer in client.raft.list_peers().peers}
    assert old not in members
    assert members[new]
    assert value(world, "members", new) == 1


def test_paused_member_is_replaced(world: World) -> None:
    before = list_voters(world)
    old, new = replace_paused_member("leader").inject(world).targets
    assert list_voters(world) == before - {old} | {new}


def test_added_member_becomes_voter(world: World) -> None:
    before = list_voters(world)
    (new,) = add_member().inject(world).targets
    assert list_voters(world) == before | {new}
