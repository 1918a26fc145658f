"""The ports that local clusters choose."""

import socket

import pytest

from holdfast.client.local import node as local_node
from holdfast.client.local.node import LOOPBACK, LocalClusterError, free_ports


def test_a_port_is_not_returned_again_before_its_caller_has_bound_it():
    ports = [free_ports(1)[0] for _ in range(min(400, len(local_node.PORTS) // 2))]
    assert len(set(ports)) == len(ports)


def test_a_range_without_a_free_port_is_an_error(monkeypatch):
    with socket.create_server((LOOPBACK, 0)) as taken:
        port = taken.getsockname()[1]
        monkeypatch.setattr(local_node, "PORTS", range(port, port + 1))
        with pytest.raises(LocalClusterError, match=f"fewer than 1 ports from {port}"):
            free_ports(1)
