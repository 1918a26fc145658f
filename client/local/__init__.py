"""A cluster of real node processes on this machine, for the demo, benchmarks, the chaos harness, tests and scripts."""

from holdfast.client.local.cluster import MANIFEST, READY_S, WORKERS_READY_S, WORKERS_VARIABLE, LocalCluster
from holdfast.client.local.node import LocalClusterError, LocalNode, PortTaken, free_ports

__all__ = [
    "MANIFEST",
    "READY_S",
    "WORKERS_READY_S",
    "WORKERS_VARIABLE",
    "LocalCluster",
    "LocalClusterError",
    "LocalNode",
    "PortTaken",
    "free_ports",
]
