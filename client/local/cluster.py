"""A cluster of real node processes on this machine, for the demo, benchmarks, the chaos harness and tests.

Each node is a `holdfastd` process with its own configuration file, data directory, TLS certificate and ports. The nodes
exit when the process that started them does, even if it is killed (see `parent_watch.py`).
"""

import contextlib
import http.client
import json
import os
import shutil
import signal
import socket
import ssl
import time
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import Any

import yaml

from holdfast.client import Client, ClientConfig, errors
from holdfast.client.local.node import LocalClusterError, LocalNode, PortTaken, _run_daemon, free_ports
from holdfast.client.operator_results import InitResult
from holdfast.client.system import signals
from holdfast.common.file_kinds import exists
from holdfast.common.files import replace_file
from holdfast.common.tls import client_context

MANIFEST = "cluster.json"

START_S = 180.0
"""How long a node may take to listen, in seconds. A first start compiles the source, which alone can take over half a
minute on a busy machine. A node that exits ends the wait immediately."""

READY_S = 30.0
"""How long a new cluster may take to elect a leader and to replicate its keys, in seconds."""

WORKERS_VARIABLE = "HOLDFAST_LOCAL_WORKERS"
"""The environment variable that gives every node of a new local cluster this many worker processes."""

WORKERS_READY_S = 120.0


class LocalCluster:
    """The nodes node-1 to node-N in one directory, with their own CA.

    Use it as a context manager to stop the processes on exit.
    """

    def __init__(self, directory: Path, nodes: Sequence[LocalNode]) -> None:
        self.directory = directory
        self.nodes = list(nodes)
        self.ready_s = READY_S
        """How long the initialization, and the unsealing of each node, may take."""

    @classmethod
    def create(cls, directory: Path, count: int, *, ports: Sequence[int] = ()) -> LocalCluster:
        """Create directories, certificates and configurations for `count` nodes.

        ports: three per node (client, cluster, metrics). If empty, free ports are chosen.
        """
        directory.mkdir(parents=True, exist_ok=True)
        directory.chmod(0o700)
        chosen = list(ports) or free_ports(3 * count)
        assert len(chosen) == 3 * count
        nodes = []
        for number, (api, peer, metrics) in enumerate(zip(chosen[::3], chosen[1::3], chosen[2::3], strict=True), 1):
            nodes.append(LocalNode(f"node-{number}", directory / f"node-{number}", api, peer, metrics))
        cluster = cls.found(directory, nodes)
        cluster.write_manifest()
        return cluster

    @classmethod
    def found(cls, directory: Path, nodes: Sequence[LocalNode]) -> LocalCluster:
        """Create a CA, and certificates and configurations for the given founding nodes."""
        cluster = cls(directory, nodes)
        _run_daemon(["certs", "create-ca", str(cluster.certs_dir)], *map(cluster._issue, nodes))
        for node in nodes:
            cluster._configure(node, founding=True)
        return cluster

    @classmethod
    def open(cls, directory: Path) -> LocalCluster:
        """Open the cluster that `create` set up in this directory."""
        manifest: list[dict[str, Any]] = json.loads((directory / MANIFEST).read_text())["nodes"]
        return cls(
            directory,
            [
                LocalNode(m["node_id"], directory / m["node_id"], m["api_port"], m["cluster_port"], m["metrics_port"])
                for m in manifest
            ],
        )

    @staticmethod
    def exists(directory: Path) -> bool:
        """Return whether `create` completed in this directory."""
        return exists(directory / MANIFEST)

    @property
    def certs_dir(self) -> Path:
        """The directory of the cluster CA and the nodes' certificates."""
        return self.directory / "certs"

    @property
    def ca_file(self) -> Path:
        """The CA certificate that clients trust."""
        return self.certs_dir / "ca.crt"

    @property
    def addresses(self) -> list[str]:
        """The API address of every node."""
        return [node.api_address for node in self.nodes]

    def __getitem__(self, node_id: str) -> LocalNode:
        return next(node for node in self.nodes if node.node_id == node_id)

    def __enter__(self) -> LocalCluster:
        return self

    def __exit__(self, *exc: object) -> None:
        self.stop()

    def add_node_files(self, node: LocalNode, *, founding: bool = True) -> None:
        """Issue a node's certificate and write its configuration. A non-founding node waits to be joined."""
        _run_daemon(self._issue(node))
        self._configure(node, founding=founding)

    def _issue(self, node: LocalNode) -> list[str]:
        names = [argument for name in node.dns_names for argument in ("--dns", name)]
        return ["certs", "issue", str(self.certs_dir), node.node_id, *names, "--ip", node.host]

    def _configure(self, node: LocalNode, *, founding: bool) -> None:
        node.directory.mkdir(mode=0o700, exist_ok=True)
        tls = {
            "cert_file": str(self.certs_dir.resolve() / f"{node.node_id}.crt"),
            "key_file": str(self.certs_dir.resolve() / f"{node.node_id}.key"),
            "ca_file": str(self.ca_file.resolve()),
        }
        members = [
            {"node_id": n.node_id, "cluster_address": n.cluster_address, "api_address": n.api_address}
            for n in self.nodes
        ]
        config: dict[str, Any] = {
            "node_id": node.node_id,
            "cluster_name": "local",
            "data_dir": str(node.data_dir.resolve()),
            "api": {"bind": node.api_bind, "advertise": node.api_address, "tls": tls},
            "cluster": {
                "bind": node.cluster_bind,
                "advertise": node.cluster_address,
                "tls": tls,
                "initial_members": members if founding else [],
            },
            "metrics": {"bind": node.metrics_address},
            "log": {"level": "info", "format": "json"},
        }
        if workers := int(os.environ.get(WORKERS_VARIABLE) or 0):
            config["workers"] = workers
        node.config_file.write_text(yaml.safe_dump(config, sort_keys=False))

    def start(self) -> None:
        """Start every node that is not running."""
        for node in self.nodes:
            if not node.running:
                node.start()

    def stop(self) -> None:
        """Stop all nodes gracefully and concurrently."""
        for node in self.nodes:
            node.signal(signals.named("SIGCONT"))
            node.signal(signal.SIGTERM)
        for node in self.nodes:
            node.stop()

    def destroy(self) -> None:
        """Stop the nodes and remove the directory."""
        self.stop()
        shutil.rmtree(self.directory)

    def wait_listening(self, timeout_s: float = START_S, *, metrics: bool = False) -> None:
        """Wait until every node listens on its client port and, with `metrics`, on its metrics port, which opens last.

        Raises PortTaken if a port is in use. Raises LocalClusterError, with the node's last log lines, on timeout or if
        a node exits for another reason.
        """
        context = client_context(cafile=self.ca_file)
        context.check_hostname = False
        ports = [(node, port) for node in self.nodes for port in (node.api_port, node.metrics_port)[: 1 + metrics]]
        for node, port in ports:
            deadline = time.monotonic() + timeout_s
            while not _is_listening(node.host, port, context):
                if not node.running:
                    if (taken := node.taken_port()) is not None:
                        raise PortTaken(f"{node.node_id} cannot start: port {taken} is in use")
                    raise LocalClusterError(f"{node.node_id} exited at startup:\n{node.log_tail()}")
                if time.monotonic() > deadline:
                    raise _timeout_error(node, "is not listening", timeout_s)
                time.sleep(0.02)

    def client(self, *addresses: str, token: str = "", timeout_s: float = 30.0) -> Client:
        """Return a client for these addresses, by default those of all nodes. The caller must close it."""
        return Client(
            ClientConfig(addresses=addresses or self.addresses, ca_file=self.ca_file, token=token, timeout_s=timeout_s)
        )

    def initialize(self, *, shares: int = 5, threshold: int = 3) -> InitResult:
        """Initialize the cluster as soon as it has a leader."""
        with self.client(timeout_s=self.ready_s) as client:
            return _once_available(lambda: client.sys.init(shares=shares, threshold=threshold), self.ready_s)

    def unseal(self, node: LocalNode, shares: Sequence[str]) -> None:
        """Wait until the node knows that the cluster is initialized, then submit shares until it is unsealed."""
        with self.client(node.api_address, timeout_s=self.ready_s) as client:
            status = client.sys.seal_status()
            deadline = time.monotonic() + self.ready_s
            while not status.initialized:
                if time.monotonic() > deadline:
                    raise _timeout_error(node, "has not learned of the initialization", self.ready_s)
                time.sleep(0.05)
                status = client.sys.seal_status()
            for share in shares:  # a node that was down may not know the current threshold yet
                if status.sealed:
                    status = client.sys.unseal(share)
        if status.sealed:
            raise LocalClusterError(f"{node.node_id} is still sealed: {status.progress} of {status.threshold} shares")

    def wait_serving(self, timeout_s: float = 30.0) -> LocalNode:
        """Wait for an unsealed leader and return it."""
        deadline = time.monotonic() + timeout_s
        while time.monotonic() < deadline:
            if (leader := self.leader()) is not None:
                with self.client(leader.api_address, timeout_s=2) as c, contextlib.suppress(errors.HoldfastError):
                    if not c.sys.seal_status().sealed:
                        return leader
            time.sleep(0.05)
        logs = "\n".join(f"{node.node_id}:\n{node.log_tail(5)}" for node in self.nodes)
        raise LocalClusterError(f"no unsealed leader after {timeout_s:.0f} s; the nodes' last log lines:\n{logs}")

    def wait_for_workers(self) -> None:
        """Wait until all configured workers of every running node serve clients. The nodes must be unsealed."""
        deadline, context = time.monotonic() + WORKERS_READY_S, client_context(cafile=self.ca_file)
        for node in self.nodes:
            workers = yaml.safe_load(node.config_file.read_text()).get("workers", 0)
            while workers and node.running:
                with contextlib.closing(http.client.HTTPSConnection(node.metrics_address, context=context)) as scrape:
                    scrape.request("GET", "/metrics")
                    if f"\nholdfast_workers {workers}.0\n".encode() in scrape.getresponse().read():
                        break
                if time.monotonic() > deadline:
                    raise LocalClusterError(f"the workers of {node.node_id} did not start:\n{node.log_tail()}")
                time.sleep(0.5)  # a scrape takes CPU time from the starting workers

    def leader(self) -> LocalNode | None:
        """Return the node that reports being the leader, or None."""
        for node in self.nodes:
            if node.running:
                with self.client(node.api_address, timeout_s=1) as c, contextlib.suppress(errors.HoldfastError):
                    if c.sys.leader().is_self:
                        return node
        return None

    def write_manifest(self) -> None:
        """Write the manifest that `open` reads. Every node must listen on loopback."""
        nodes = [
            {
                "node_id": n.node_id,
                "api_port": n.api_port,
                "cluster_port": n.cluster_port,
                "metrics_port": n.metrics_port,
            }
            for n in self.nodes
        ]
        replace_file(self.directory / MANIFEST, json.dumps({"nodes": nodes}, indent=2).encode())


def _timeout_error(node: LocalNode, problem: str, timeout_s: float) -> LocalClusterError:
    reason = node.log_tail() or "it is running but has logged nothing, so the machine may be overloaded: try again"
    return LocalClusterError(f"{node.node_id} {problem} after {timeout_s:.0f} s:\n{reason}")


def _once_available[T](call: Callable[[], T], timeout_s: float) -> T:
    """Return the result of `call`, retrying while the cluster elects its first leader."""
    deadline = time.monotonic() + timeout_s
    while True:
        try:
            return call()
        except errors.Unavailable:
            if time.monotonic() > deadline:
                raise
            time.sleep(0.05)


def _is_listening(host: str, port: int, context: ssl.SSLContext) -> bool:
    """Return whether a node of this cluster, rather than another program, listens on the port."""
    try:
        with socket.create_connection((host, port), timeout=1) as plain, context.wrap_socket(plain):
            return True
    except OSError:
        return False
