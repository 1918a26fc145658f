"""Sealing on quorum loss.

The minority seals itself and reports why, and the majority is unaffected. A paused node serves no stale data, and nodes
unseal by the configured method.
"""

import threading
import time
import urllib.error
import urllib.request
from collections.abc import Sequence
from signal import SIGCONT, SIGSTOP

import pytest
from support.processes.fork_server import extend_election_timeouts
from support.processes.partition import partitionable_cluster
from support.processes.running import (
    Running,
    assert_nothing_lost,
    await_serving,
    configured,
    eventually,
    running_cluster,
    write_probe_secret,
)

from holdfast.client import errors
from holdfast.client.local.node import LocalNode

GRACE_S = 6
"""A busy machine can stall a majority of the nodes for over two seconds."""


def contact_age_s(running: Running, node: LocalNode) -> float:
    age_s = running.metric(node, "holdfast_quorum_contact_age_seconds")
    assert age_s is not None
    return age_s


def in_contact(running: Running, node: LocalNode) -> bool:
    try:
        return "holdfast_leader_known 1.0" in running.metrics(node) and contact_age_s(running, node) < 0.5
    except urllib.error.URLError:
        return False  # the metrics' port opens after the API's


def handovers(running: Running, node: LocalNode, why: str, outcome: str) -> int:
    name = f'holdfast_root_key_handovers_total{{outcome="{outcome}",why="{why}"}} '
    lines = [line for line in running.metrics(node).splitlines() if line.startswith(name)]
    return sum(int(float(line[len(name) :])) for line in lines)


def followers(running: Running) -> list[LocalNode]:
    leader = running.cluster.wait_serving()
    return [node for node in running.cluster.nodes if node is not leader]


def await_sealed(running: Running, nodes: Sequence[LocalNode]) -> None:
    for node in nodes:
        eventually(lambda node=node: running.seal_status(node).sealed, f"{node.node_id} seals itself")


def assert_sealed_for_want_of_quorum(running: Running, node: LocalNode) -> None:
    found = running.seal_status(node)
    assert f"contact with a quorum was lost for {GRACE_S} s" in found.last_seal_reason
    assert found.last_seal_time is not None
    assert "holdfast_quorum_loss_seals_total 1.0" in running.metrics(node)
    assert '"sealed_on_quorum_loss"' in node.log_file.read_text()
    with running.client(node.api_address, timeout_s=5) as client, pytest.raises(errors.Sealed):
        client.kv.get("kept", stale=True)


def await_contact(running: Running, nodes: Sequence[LocalNode]) -> None:
    for node in nodes:
        eventually(lambda node=node: in_contact(running, node), f"{node.node_id} is in contact")


@pytest.mark.slow
@pytest.mark.exhaustive
def test_partitioned_minority_seals_and_majority_keeps_serving() -> None:
    seal = {"quorum_loss_grace": f"{GRACE_S}s", "on_quorum_return": "manual"}
    with partitionable_cluster(5, seal) as (running, partition):
        write_probe_secret(running)
        minority = followers(running)[:2]
        majority = [node for node in running.cluster.nodes if node not in minority]
        [writer] = running.writers("split", nodes=majority, timeout_s=30)
        partition.isolate(minority)
        await_sealed(running, minority)
        for node in minority:
            assert_sealed_for_want_of_quorum(running, node)
        partition.heal()
        await_contact(running, minority)
        assert all(running.seal_status(node).sealed for node in minority), "manual waits for people"
        for node in minority:
            running.unseal(node)
        await_serving(running, minority)
        writer.stop()
        assert not writer.failures
        assert not any(running.seal_status(node).last_seal_reason for node in majority)
        # A busy machine may cause an election. thesis_9_6_pre_vote.txt shows that rejoining does not.
        assert assert_nothing_lost(running, [writer]) > 0


def test_isolated_leader_seals_and_full_partition_seals_every_node() -> None:
    with partitionable_cluster(3, {"quorum_loss_grace": GRACE_S}) as (running, partition):
        write_probe_secret(running)
        leader = running.cluster.wait_serving()
        partition.isolate([leader])
        await_sealed(running, [leader])
        assert_sealed_for_want_of_quorum(running, leader)
        others = [node for node in running.cluster.nodes if node is not leader]
        for node in others:
            running.unseal(node)  # on a busy machine their election may last longer than the grace
        await_serving(running, others)
        partition.isolate(running.cluster.nodes)
        await_sealed(running, others)
        partition.heal()
        await_contact(running, running.cluster.nodes)
        for node in running.cluster.nodes:
            running.unseal(node)
        await_serving(running, running.cluster.nodes)


class Reader(threading.Thread):
    """Sends stale reads to one node in a loop. `answers` holds the data or the error classes."""

    def __init__(self, running: Running, node: LocalNode, count: int) -> None:
        super().__init__(daemon=True)
        self.answers: list[object] = []
        self.warm, self.go, self.asking = threading.Event(), threading.Event(), threading.Event()
        self._running, self._node, self._count = running, node, count

    def run(self) -> None:
        with self._running.client(self._node.api_address, timeout_s=60, max_retries=0) as client:
            assert client.kv.get("kept", stale=True).data == {"value": "kept"}
            self.warm.set()
            self.go.wait()
            self.asking.set()
            for _ in range(self._count):
                try:
                    self.answers.append(client.kv.get("kept", stale=True).data)
                except errors.HoldfastError as error:
                    self.answers.append(type(error))


@pytest.mark.slow
def test_node_paused_beyond_grace_period_keeps_its_keys_and_serves_no_outdated_read() -> None:
    with running_cluster(3, prepare=configured(seal={"quorum_loss_grace": GRACE_S})) as running:
        write_probe_secret(running)
        await_serving(running, running.cluster.nodes)  # a stale read finds it, too
        for sleeper in [followers(running)[0], running.cluster.wait_serving()]:
            reader = Reader(running, sleeper, 20)
            reader.start()
            assert reader.warm.wait(60)
            sleeper.signal(SIGSTOP)
            reader.go.set()
            reader.asking.wait()  # its first read is in the paused node's socket buffer
            time.sleep(GRACE_S + 1)
            written = {"while": f"{sleeper.node_id} was paused"}
            awake = next(node for node in running.cluster.nodes if node is not sleeper)
            with running.client(awake.api_address) as client:
                client.kv.put("kept", written)
            sleeper.signal(SIGCONT)
            reader.join()
            assert all(answer in (errors.NoLeader, written) for answer in reader.answers)
            with running.client(sleeper.api_address) as client:
                client.kv.put("kept", {"value": "kept"})
                client.kv.get("kept")  # waits until the node has applied that write
            await_serving(running, [sleeper])
            assert not running.seal_status(sleeper).last_seal_reason


@pytest.mark.exhaustive
def test_node_keeps_keys_when_seal_on_quorum_loss_is_disabled() -> None:
    seal = {"quorum_loss_grace": 1, "seal_on_quorum_loss": False}
    with running_cluster(3, prepare=configured(seal=seal)) as running:
        write_probe_secret(running)
        await_serving(running, running.cluster.nodes)  # a stale read finds it, too
        survivor, *victims = running.cluster.nodes
        for node in victims:
            node.kill()
        eventually(lambda: contact_age_s(running, survivor) > 3, "contact is lost for three times the grace")
        with running.client(survivor.api_address) as client:
            assert client.kv.get("kept", stale=True).data == {"value": "kept"}
        assert not running.seal_status(survivor).sealed


@pytest.mark.slow
def test_peer_unseal_recovers_minority_and_restarted_node() -> None:
    seal = {"quorum_loss_grace": GRACE_S, "on_quorum_return": "peers"}
    with partitionable_cluster(5, seal) as (running, partition):
        write_probe_secret(running)
        minority = followers(running)[:2]
        partition.isolate(minority)
        await_sealed(running, minority)
        for node in minority:
            assert_sealed_for_want_of_quorum(running, node)
        partition.heal()
        await_serving(running, minority)
        victim = minority[0]
        victim.kill()
        victim.start()
        await_serving(running, [victim])
        given = sum(handovers(running, node, "asked", "given") for node in running.cluster.nodes if node is not victim)
        assert given >= 2
        with running.client(victim.api_address) as client:
            client.sys.seal()
        time.sleep(1)
        assert running.seal_status(victim).sealed, "what an operator sealed stays sealed"


@pytest.mark.slow
@pytest.mark.exhaustive
def test_manual_unseal_reaches_every_connected_node() -> None:
    seal = {"quorum_loss_grace": GRACE_S, "on_quorum_return": "manual"}
    with partitionable_cluster(5, seal, lambda cluster: extend_election_timeouts(cluster.nodes)) as (
        running,
        partition,
    ):
        write_probe_secret(running)
        first, second = followers(running)[:2]
        partition.isolate([first, second])
        await_sealed(running, [first, second])
        partition.heal()
        await_contact(running, [first, second])
        others = [node for node in running.cluster.nodes if node is not first]
        already = {node.node_id: not running.seal_status(node).sealed for node in others}
        assert not already[second.node_id]
        with running.client(first.api_address) as client:
            for share in running.shares[:3]:
                ceremony = client.sys.unseal_cluster(share)
        assert ceremony.done
        assert not ceremony.status.sealed
        assert all(member.unsealed for member in ceremony.members)
        assert {member.node_id: member.already for member in ceremony.members} == already
        await_serving(running, [first, second])
        assert handovers(running, first, "ceremony", "given") == list(already.values()).count(False)
        assert '"root_key_handed_over"' in first.log_file.read_text()

        second.kill()
        with running.client(first.api_address) as client:  # an unsealed node accepts shares too
            for share in running.shares[2:]:
                ceremony = client.sys.unseal_cluster(share)
        (missing,) = [member for member in ceremony.members if not member.unsealed]
        assert missing.node_id == second.node_id
        assert missing.reason


def test_single_unseal_ceremony_unseals_cluster_after_full_restart() -> None:
    with running_cluster(
        3, lambda cluster: extend_election_timeouts(cluster.nodes)
    ) as running:  # a ceremony skips unreachable nodes
        write_probe_secret(running)
        running.kill_and_start()
        await_contact(running, running.cluster.nodes)
        with running.client(running.cluster.nodes[0].api_address) as client:
            for share in running.shares[:3]:
                ceremony = client.sys.unseal_cluster(share)
        assert [member.unsealed for member in ceremony.members] == [True, True], ceremony.members
        await_serving(running, running.cluster.nodes)


def test_single_node_never_seals_on_quorum_loss() -> None:
    with running_cluster(1, prepare=configured(seal={"quorum_loss_grace": 1})) as running:
        write_probe_secret(running)
        time.sleep(3)
        await_serving(running, running.cluster.nodes)
        assert not running.seal_status(running.cluster.nodes[0]).last_seal_reason
