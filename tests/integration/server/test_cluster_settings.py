"""A node that is added in each documented way behaves like the founder under each leader, or signals name the cause."""

import sys
import time
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest
import yaml
from cryptography.hazmat.primitives.serialization import load_ssh_public_identity
from support.processes.command import Holdfast, holdfastd
from support.processes.running import Running, configure, eventually, running_cluster

from holdfast.client.local import LocalCluster
from holdfast.client.local.node import LocalNode, free_ports
from holdfast.server.diagnose.report import diagnose

pytestmark = pytest.mark.slow

DIFFERING = ["audit.devices", "cluster.join_ids", "max_lease_ttl", "snapshots.target"]


@pytest.fixture
def founded(tmp_path: Path) -> Iterator[Running]:
    def prepare(cluster: LocalCluster) -> None:
        (node,) = cluster.nodes
        configure_peers(node, join_ids=["node-*"])
        configure(
            node,
            audit={"devices": [{"type": "file", "options": {"file_path": f"{tmp_path}/{{node_id}}.log"}}]},
            snapshots={"target": str(tmp_path / "backups"), "interval": "10s"},
            max_lease_ttl="1h",
        )

    with running_cluster(1, prepare) as running:
        with running.client() as client:
            client.logical.write("sys/storage/raft/autopilot/configuration", {"server_stabilization_time": "1s"})
            client.logical.write("sys/mounts/ssh", {"type": "ssh"})
            client.logical.write("ssh/config/ca", {"generate_signing_key": True, "key_type": "ed25519"})
            role = {"key_type": "ca", "allow_user_certificates": True, "default_user": "a", "allowed_users": "a"}
            client.logical.write("ssh/roles/r", role)
        yield running


def configure_peers(node: LocalNode, **settings: object) -> None:
    configure(node, cluster=yaml.safe_load(node.config_file.read_text())["cluster"] | settings)


def start(running: Running, node: LocalNode) -> None:
    node.start()
    running.cluster.nodes.append(node)
    running.cluster.wait_listening()


def by_token(running: Running, node: LocalNode) -> None:
    certs = running.cluster.certs_dir
    Holdfast(running)("operator pki import-ca", f"-cert={certs}/ca.crt", f"-key={certs}/ca.key")
    token = Holdfast(running).run("operator raft join-token create").out.strip()
    joined = holdfastd(
        "join",
        f"--join-token={token}",
        f"--node-id={node.node_id}",
        f"--cluster-address={node.cluster_address}",
        f"--api-address={node.api_address}",
        f"--metrics-bind={node.metrics_address}",
        f"--config-dir={node.directory}",
        f"--data-dir={node.data_dir}",
    )
    assert joined.code == 0, joined.err
    assert "Before you start this node" in joined.err
    start(running, node)


def by_hand(running: Running, node: LocalNode) -> None:
    running.cluster.add_node_files(node, founding=False)
    configure(node, workers=int(sys.platform == "linux"))
    running.join(node, by=running.cluster.addresses)


def by_retry_join(running: Running, node: LocalNode) -> None:
    running.cluster.add_node_files(node, founding=False)
    configure_peers(node, retry_join=[running.cluster.nodes[0].cluster_address])
    start(running, node)


def add_voter(running: Running, add: Callable[[Running, LocalNode], None]) -> LocalNode:
    node = LocalNode("node-2", running.cluster.directory / "node-2", *free_ports(3))
    add(running, node)
    with running.client(running.cluster.addresses[0]) as client:
        eventually(lambda: sum(peer.voter for peer in client.raft.list_peers().peers) == 2, "it votes", every_s=0.5)
    running.unseal(node)
    running.cluster.wait_for_workers()
    return node


def lifetimes_under(running: Running, leader: LocalNode) -> set[int]:
    """Return the hours for which the nodes issue tokens, which are writes, and SSH certificates, which are reads."""
    with running.client() as client:
        eventually(lambda: running.cluster.leader() is leader or not client.sys.step_down(), "it leads", every_s=0.5)
    lifetimes_s = []
    for address in running.cluster.addresses * 2:
        with running.client(address) as client:
            lifetimes_s.append(client.logical.write("auth/token/create", {"policies": ["p"]}).auth["lease_duration"])
            signed = client.logical.write("ssh/issue/r", {"key_type": "ed25519"}).data["signed_key"]
            certificate = load_ssh_public_identity(signed.encode())
            lifetimes_s.append(certificate.valid_before - certificate.valid_after)
    return {lifetime_s // 3600 for lifetime_s in lifetimes_s}


def test_node_that_joins_by_token_behaves_like_the_founder(founded: Running, tmp_path: Path) -> None:
    add_voter(founded, by_token)
    for leader in founded.cluster.nodes:
        assert lifetimes_under(founded, leader) == {1}
        assert "ssh/issue/r" in (tmp_path / f"{leader.node_id}.log").read_text()
    saved = "holdfast_snapshot_last_success_timestamp_seconds"
    eventually(lambda: founded.metric(leader, saved), "the new node saves a snapshot", every_s=1)
    assert founded.metric(leader, "holdfast_snapshot_interval_seconds") == 10
    assert not any(founded.seal_status(node).differing_settings for node in founded.cluster.nodes)


@pytest.mark.parametrize("add", [by_hand, pytest.param(by_retry_join, marks=pytest.mark.exhaustive)])
def test_signals_name_what_a_nodes_own_file_lacks(founded: Running, add) -> None:
    added = add_voter(founded, add)
    founder = founded.cluster.nodes[0]
    for leader, other, hours in ((founder, added, 1), (added, founder, 768)):
        assert lifetimes_under(founded, leader) == {hours}
        eventually(lambda node=leader: founded.seal_status(node).differing_settings, "it has compared", every_s=0.5)
        status = Holdfast(founded, HOLDFAST_ADDR=leader.api_address)("status -ready")
        for key in DIFFERING:
            assert f"{key} (on {other.node_id})" in status
            assert f'holdfast_setting_differs{{member="{other.node_id}",setting="{key}"}} 1' in founded.metrics(leader)
    checks = {finding.check for finding in diagnose(added.config_file, now_s=time.time, timeout_s=30)}
    assert {f"settings.{key}" for key in DIFFERING} <= checks


@pytest.mark.exhaustive
def test_secondary_inherits_file_device(founded: Running) -> None:
    london = Holdfast(founded)
    london("audit enable -path=shared file file_path=stdout")
    london("operator replication enable-primary")
    token = london.run("operator replication secondary-token -performance rome").out.strip()
    with running_cluster(2) as rome:
        enabled = Holdfast(rome).run("operator replication enable-secondary -performance", token)
        assert enabled.code == 0, enabled.err
        assert "has no audit device" not in enabled.err
        for node in rome.cluster.nodes:
            with rome.client(node.api_address) as client:
                client.kv.put(f"through-{node.node_id}", {"key": "value"})
        assert "through-node-2" in "".join(node.log_tail(1000) for node in rome.cluster.nodes)
        Holdfast(rome)("audit disable shared")
        for node in rome.cluster.nodes:
            eventually(lambda node=node: rome.seal_status(node).differing_settings, "it is reported", every_s=0.5)
