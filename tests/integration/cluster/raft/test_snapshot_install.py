"""Snapshot installs on real nodes after log trimming: an offline member, a new member, and a killed receiver."""

import pytest
from support.processes.fork_server import snapshots_incomplete
from support.processes.running import Running, assert_nothing_lost, eventually, own_cluster
from support.processes.trimmed import away_until_trimmed, events, prepare, with_small_tail

from holdfast.client.local.node import LocalNode, free_ports

WRITES = 800
"""Several times the number of log entries that the nodes retain."""


running = own_cluster(prepare=prepare)


def reads_everything(running: Running, node: LocalNode, name: str) -> None:
    with running.client(node.api_address) as client:
        for n in range(WRITES - 400, WRITES):
            assert client.kv.get(f"{name}/{n % 400}").data is not None


@pytest.mark.timeout(600)
@pytest.mark.slow
def test_offline_node_catches_up_by_snapshot_after_log_compaction(running: Running) -> None:
    away = away_until_trimmed(running, "first", writes=WRITES)
    before = len(events(away, "snapshot_installed"))
    running.restart([away])
    eventually(lambda: len(events(away, "snapshot_installed")) > before, "the snapshot is installed")
    reads_everything(running, away, "first")
    eventually(lambda: sorted(p.name for p in away.data_dir.glob("state*")) == ["state"], "the old state is removed")


@pytest.mark.timeout(600)
@pytest.mark.slow
@pytest.mark.exhaustive
def test_a_fourth_node_joins_after_the_log_was_trimmed(running: Running) -> None:
    running.restart([away_until_trimmed(running, "joined", writes=WRITES)])
    joining = LocalNode("node-4", running.cluster.directory / "node-4", *free_ports(3))
    running.cluster.add_node_files(joining, founding=False)
    with_small_tail(joining)
    running.join(joining)
    eventually(lambda: events(joining, "snapshot_installed"), "the snapshot is installed")
    running.unseal(joining)

    def votes() -> bool:
        with running.client() as client:
            return any(peer.voter for peer in client.raft.list_peers().peers if peer.node_id == "node-4")

    eventually(votes, "the node that joined votes")
    reads_everything(running, joining, "joined")


@pytest.mark.slow
@pytest.mark.timeout(600)
@pytest.mark.exhaustive
def test_snapshot_install_recovers_from_receiver_kill_without_data_loss(running: Running) -> None:
    away = away_until_trimmed(running, "second", writes=WRITES // 2, size=48_000)
    [writer] = running.writers("meanwhile", nodes=[node for node in running.cluster.nodes if node is not away])
    installed = len(events(away, "snapshot_installed"))
    with snapshots_incomplete(away):
        for _ in range(3):
            begun = len(events(away, "snapshot_reception_begins"))
            away.start()
            eventually(lambda begun=begun: len(events(away, "snapshot_reception_begins")) > begun, "a reception begins")
            away.kill()
    running.restart([away])
    eventually(lambda: len(events(away, "snapshot_installed")) > installed, "the snapshot is installed")
    writer.stop()
    reads_everything(running, away, "second")
    assert not writer.failures
    assert assert_nothing_lost(running, [writer]) > 0
    leftovers = {p.name for p in away.data_dir.glob("state.*")} - {"state.replaced"}
    assert not leftovers
