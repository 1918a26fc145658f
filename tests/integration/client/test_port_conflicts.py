"""Port conflicts after port selection: a new demo cluster retries with other ports, and others report the port."""

import socket
from pathlib import Path

import pytest

from holdfast.client.demo import new_cluster
from holdfast.client.local import LocalCluster
from holdfast.client.local.node import LOOPBACK, PortTaken, free_ports


@pytest.mark.parametrize("which", [0, 5])
def test_new_cluster_retries_with_other_ports(tmp_path: Path, which: int) -> None:
    ports = free_ports(6)
    with socket.create_server((LOOPBACK, ports[which])), new_cluster(tmp_path / "demo", 2, ports) as cluster:
        assert all(node.running for node in cluster.nodes)
        assert not {node.api_port for node in cluster.nodes} & set(ports)


def test_error_names_only_the_port_in_use(tmp_path: Path) -> None:
    with LocalCluster.create(tmp_path / "local", 2) as cluster:
        port = cluster.nodes[1].metrics_port
        with socket.create_server((LOOPBACK, port)):
            cluster.start()
            with pytest.raises(PortTaken, match=f"^node-2 cannot start: port {port} is in use$"):
                cluster.wait_listening(metrics=True)
