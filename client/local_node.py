"""The earlier import path of `local/node.py`, which scripts use."""

from holdfast.client.local.node import (
    LOOPBACK,
    PORTS,
    LocalClusterError,
    LocalNode,
    PortTaken,
    daemon_command,
    free_ports,
)

__all__ = ["LOOPBACK", "PORTS", "LocalClusterError", "LocalNode", "PortTaken", "daemon_command", "free_ports"]
