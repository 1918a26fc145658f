"""Disk, clock and process faults have their intended effect on real nodes, and the cluster survives them."""

import time
from collections.abc import Iterator
from datetime import UTC, datetime

import pytest
from support.processes.chaos_world import loopback_world, put, value
from support.processes.running import eventually, eventually_passes

from holdfast.chaos.nemesis.clocks import drifting_clock, prepare_clocks, wrong_clock
from holdfast.chaos.nemesis.contract import FaultError, Injection
from holdfast.chaos.nemesis.disks import (
    disk_of,
    failing_sync,
    failing_writes,
    lying_sync,
    power_loss,
    prepare_disks,
    slow_sync,
)
from holdfast.chaos.nemesis.processes import caught_up, kill, pause, rolling_restart
from holdfast.chaos.world import World
from holdfast.client import errors

pytestmark = [pytest.mark.slow, pytest.mark.requires("cc")]


@pytest.fixture(scope="module")
def world(tmp_path_factory) -> Iterator[World]:
    with loopback_world(tmp_path_factory.mktemp("chaos"), 3, prepare_disks, prepare_clocks) as made:
        yield made


@pytest.fixture(autouse=True)
def healthy(world: World) -> None:
    """Every test begins with a cluster that serves on each node."""
    for node_id in world.cluster.nodes:
        eventually(lambda node_id=node_id: caught_up(world, node_id), f"{node_id} serves")


@pytest.mark.exhaustive
def test_killed_node_restarts_and_serves(world: World) -> None:
    injection = kill("leader").inject(world)
    (victim,) = injection.targets
    assert not world.cluster.nodes[victim].running
    put(world, "kill", 1)
    injection.heal()
    eventually(lambda: caught_up(world, victim), "the killed node serves")


@pytest.mark.exhaustive
def test_killing_all_nodes_loses_no_acknowledged_write(world: World) -> None:
    put(world, "all", 7)
    injection = kill("all").inject(world)
    assert not any(node.running for node in world.cluster.nodes.values())
    injection.heal()
    assert value(world, "all") == 7


@pytest.mark.exhaustive
def test_paused_node_does_not_respond_until_resumed(world: World) -> None:
    injection = pause("follower").inject(world)
    (victim,) = injection.targets
    assert world.cluster.nodes[victim].running
    assert not caught_up(world, victim)
    injection.heal()
    eventually(lambda: caught_up(world, victim), "the resumed node serves")


@pytest.mark.exhaustive
def test_a_rolling_restart_replaces_every_process_and_loses_nothing(world: World) -> None:
    put(world, "rolling", 3)
    before = {node_id: node.pid for node_id, node in world.cluster.nodes.items()}
    injection = rolling_restart().inject(world)
    assert sorted(injection.targets) == sorted(before)
    assert all(node.pid not in (None, before[node_id]) for node_id, node in world.cluster.nodes.items())
    assert value(world, "rolling") == 3


def test_a_power_loss_of_all_nodes_loses_no_acknowledged_write(world: World) -> None:
    for n in range(50):
        put(world, f"power/{n}", n)
    injection = power_loss("all", torn=True).inject(world)
    injection.heal()
    assert [value(world, f"power/{n}") for n in range(50)] == list(range(50))


def test_fsync_failure_stops_only_its_node(world: World) -> None:
    injection = failing_sync("follower").inject(world)
    (victim,) = injection.targets
    node = world.cluster.nodes[victim]

    def ended() -> bool:
        put(world, "sync", 1)
        return not node.running

    eventually(ended, "the node with the failing sync ends")
    assert node.wait() == 70
    assert disk_of(world, victim).counters()["syncs_failed"] > 0
    injection.heal()
    eventually(lambda: caught_up(world, victim), "the node serves again on a good disk")


def test_write_failure_stops_node_until_restart(world: World) -> None:
    injection = failing_writes("follower").inject(world)
    (victim,) = injection.targets
    node = world.cluster.nodes[victim]

    def ended() -> bool:
        put(world, "space", 1)
        return not node.running

    eventually(ended, "the node on the full disk ends")
    assert node.wait() == 70
    injection.heal()
    eventually(lambda: caught_up(world, victim), "the node serves again")


@pytest.mark.exhaustive
def test_slow_fsync_on_majority_delays_acknowledgements(world: World) -> None:
    injection = slow_sync("majority", 400).inject(world)
    began = time.monotonic()
    put(world, "slow", 1, timeout_s=30.0)
    assert time.monotonic() - began > 0.3, "a write was acknowledged before a majority can have synced it"
    injection.heal()


def test_leader_whose_wall_clock_jumps_hands_over_and_the_time_stays(world: World) -> None:
    def uses_correct_time() -> None:
        put(world, "clock", 1)
        with world.cluster.client() as client:
            assert abs((client.kv.get("clock").created_time - datetime.now(UTC)).total_seconds()) < 100

    eventually(world.cluster.leader, "a node leads")
    injection = wrong_clock("leader", 3600).inject(world)
    try:
        eventually(lambda: world.cluster.leader() not in (None, "", *injection.targets), "another node leads")
        eventually_passes(uses_correct_time, "the cluster has the majority's time")
    finally:
        injection.heal()


@pytest.mark.exhaustive
def test_clock_drift_changes_clock_rate(world: World) -> None:
    def is_ahead() -> None:
        put(world, "drift", 1)
        with world.cluster.client() as client:
            assert (client.kv.get("drift").created_time - datetime.now(UTC)).total_seconds() > 10

    injection = drifting_clock("all", 2_000_000).inject(world)
    eventually_passes(is_ahead, "the node that evaluates the write has the leader's fast time")
    injection.heal()


def test_leader_with_a_slow_disk_reports_it_and_hands_over(world: World) -> None:
    eventually(world.cluster.leader, "a node leads")
    injection = slow_sync("leader", 800).inject(world)
    (victim,) = injection.targets

    def has_handed_over() -> bool:
        put(world, "slow-leader", 1)
        with world.cluster.client(victim) as client:
            status = client.logical.read("sys/seal-status").data
        return "slow_disk" in status and status["leader_id"] not in ("", victim)

    try:
        # An earlier transfer would postpone this one by 30 s.
        eventually(has_handed_over, "the slow node reports its disk and another leader", 120, every_s=0.5)
        assert value(world, "slow-leader", victim) == 1
    finally:
        injection.heal()


@pytest.mark.exhaustive
def test_disks_that_ignore_fsync_lose_acknowledged_writes_on_power_loss(world: World, tmp_path) -> None:
    """The simulated power loss discards acknowledged writes here, which the harness's checkers must detect."""
    with loopback_world(tmp_path, 1, prepare_disks) as alone:
        put(alone, "kept", 1)
        lie: Injection = lying_sync("all").inject(alone)
        put(alone, "lost", 1)
        loss = power_loss("all").inject(alone)
        assert loss.details["writes_lost"]["node-1"] > 0
        lie.heal()
        loss.heal()
        assert value(alone, "kept") == 1
        with alone.cluster.client() as client, pytest.raises(errors.NotFound):
            client.kv.get("lost")


def test_fault_that_was_not_prepared_is_rejected(tmp_path) -> None:
    with loopback_world(tmp_path, 1) as bare:
        with pytest.raises(FaultError, match="prepare_disks"):
            slow_sync("all", 10).inject(bare)
        with pytest.raises(FaultError, match="prepare_clocks"):
            wrong_clock("all", 10).inject(bare)
