"""Real nodes with the same node IDs and certificates, and the data of different foundings."""

import shutil
import subprocess
import sys
from collections.abc import Iterator, Sequence
from pathlib import Path

import pytest
import yaml
from support.processes.running import (
    Running,
    await_serving,
    configure,
    configured,
    eventually,
    running_cluster,
    write_probe_secret,
)
from support.processes.trimmed import events, last_index, write_until_trimmed
from support.released.clusters import extract_case, start_and_unseal, stopped_cluster

from holdfast.client.local import LocalCluster
from holdfast.client.local.node import LocalNode
from holdfast.server.diagnose.cluster import judge_seal
from holdfast.server.diagnose.node_status import ask

pytestmark = pytest.mark.slow


def history_id(running: Running, node: LocalNode) -> str:
    with running.client(node.api_address) as client:
        return client.raft.replica_state().history_id


@pytest.fixture
def without_id(tmp_path: Path) -> Iterator[Running]:
    """Three stopped voters of release 0.4.0, which stored no history ID. Their snapshot is `before.hfsnap`."""
    extract_case("0.4.0", "voters", tmp_path)
    with stopped_cluster(tmp_path / "cluster") as running:
        yield running


def start(running: Running, nodes: Sequence[LocalNode]) -> LocalCluster:
    part = LocalCluster(running.cluster.directory, nodes)
    part.start()
    part.wait_listening()
    return part


def rebuild(running: Running, nodes: Sequence[LocalNode]) -> LocalCluster:
    for node in nodes:
        node.kill()
        shutil.rmtree(node.data_dir)
    return start(running, nodes)


def replace_disk(running: Running, node: LocalNode) -> None:
    rebuild(running, [node])
    eventually(lambda: running.seal_status(node).initialized, "the new disk catches up")
    running.unseal(node)
    await_serving(running, [node])


def recover(node: LocalNode, cluster_name: str) -> None:
    command = [Path(sys.executable).with_name("holdfast"), "operator", "raft", "recover", "apply"]
    subprocess.run([*command, f"-data-dir={node.data_dir}", f"-confirm={cluster_name}"], check=True, timeout=120)


def await_rejection(running: Running, old: LocalNode, rebuilt: Sequence[LocalNode]) -> None:
    eventually(lambda: running.seal_status(old).foreign_peers, "the old member reports the new leader")
    for node in rebuilt:
        eventually(lambda node=node: running.seal_status(node).foreign_peers == (old.node_id,), "it is reported")


def test_restored_cluster_rejects_an_old_member_until_its_disk_is_replaced(tmp_path: Path) -> None:
    with running_cluster() as running:
        old, *others = running.cluster.nodes
        with running.client() as client:
            client.snapshots.save(tmp_path / "night.hfsnap")
        first_id = history_id(running, old)
        old.kill()
        rebuilt = rebuild(running, others)
        keys = rebuilt.initialize()
        for node in others:
            rebuilt.unseal(node, keys.shares)
        second_id = history_id(running, rebuilt.wait_serving())
        with rebuilt.client(token=keys.root_token) as client:
            client.snapshots.restore(tmp_path / "night.hfsnap", force=True)
        for node in others:
            eventually(lambda node=node: running.seal_status(node).sealed, "the restore seals the node")
            running.unseal(node)
        write_probe_secret(running)

        start(running, [old])
        await_rejection(running, old, others)
        assert "Keep every data directory" in running.seal_status(old).next_step
        assert running.metric(others[0], "holdfast_foreign_peers") == 1
        status = ask(old.api_address, ca_file=running.cluster.ca_file, now_s=float, timeout_s=30)
        assert "separately founded" in judge_seal("self", status).detail
        with running.client(others[0].api_address) as client:
            for share in running.shares[:3]:
                client.sys.unseal_cluster(share)
        assert running.seal_status(old).sealed, "it has the same keys, but is not sent the root key"
        await_serving(running, others)
        assert history_id(running, old) == first_id != second_id

        replace_disk(running, old)
        assert {history_id(running, node) for node in running.cluster.nodes} == {second_id}


@pytest.mark.exhaustive
def test_only_copy_without_an_id_survives_an_empty_cluster_and_is_recovered(without_id: Running) -> None:
    running = without_id
    old, *others = running.cluster.nodes
    rebuild(running, others)
    empty_id = eventually(lambda: history_id(running, others[0]), "the empty majority founds a cluster")
    start(running, [old])
    await_rejection(running, old, others)

    name = running.seal_status(old).cluster_name
    running.cluster.stop()
    recover(old, name)
    start_and_unseal(running, [old])
    await_serving(running, [old])
    start(running, others)
    eventually(lambda: running.seal_status(others[0]).leader_id, "another history's recovery stops no node")
    assert {history_id(running, node) for node in others} == {empty_id}


@pytest.mark.exhaustive
def test_upgraded_cluster_gets_an_id_and_keeps_it_through_a_restore(without_id: Running, tmp_path: Path) -> None:
    running, nodes = without_id, without_id.cluster.nodes
    start_and_unseal(running, nodes)
    await_serving(running, nodes)
    (assigned,) = {eventually(lambda node=node: history_id(running, node), "it has an ID") for node in nodes}

    replace_disk(running, nodes[0])
    with running.client() as client:
        client.snapshots.restore(tmp_path / "before.hfsnap")
    await_serving(running, nodes)
    assert {history_id(running, node) for node in nodes} == {assigned}


@pytest.mark.exhaustive
@pytest.mark.parametrize("by_snapshot", [False, True])
def test_member_that_missed_the_assignment_catches_up(without_id: Running, by_snapshot: bool) -> None:
    running = without_id
    late, *others = running.cluster.nodes
    configured(raft={"log_tail": 100})(running.cluster)
    start_and_unseal(running, others)
    assigned = eventually(lambda: history_id(running, others[0]), "the cluster has an ID")
    if by_snapshot:
        write_until_trimmed(running, eventually(lambda: last_index(running, others[0]), "the log's end is known"))

    start(running, [late])
    eventually(lambda: history_id(running, late) == assigned, "the member catches up")
    running.unseal(late)
    await_serving(running, [late])
    assert bool(events(late, "snapshot_installed")) == by_snapshot


@pytest.mark.exhaustive
def test_quorum_recovery_keeps_the_id_and_the_rebuilt_nodes_rejoin() -> None:
    with running_cluster() as running:
        old, *others = running.cluster.nodes
        write_probe_secret(running)
        await_serving(running, [old])
        first_id = history_id(running, old)
        name = running.seal_status(old).cluster_name
        old.kill()
        rebuild(running, others)
        eventually(lambda: history_id(running, others[0]), "the empty majority founds a cluster")

        running.cluster.stop()
        recover(old, name)
        running.restart([old])
        await_serving(running, [old])
        del running.cluster.nodes[1:]
        for node in others:
            settings = yaml.safe_load(node.config_file.read_text())["cluster"]
            configure(node, cluster=settings | {"initial_members": []})
            shutil.rmtree(node.data_dir)
            running.join(node, by=[old.api_address])
            eventually(lambda node=node: running.seal_status(node).initialized, "the node catches up")
            running.unseal(node)
        await_serving(running, others)
        assert {history_id(running, node) for node in running.cluster.nodes} == {first_id}
