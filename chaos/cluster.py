"""Manages the processes of the nodes under test: placement on a host, start, kill, pause, wipe and unseal.

`holdfast.client.local` defines how a node is configured and started.
"""

import contextlib
import shutil
import signal
import subprocess
import threading
import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

import yaml

from holdfast.chaos.hosts.contract import Host
from holdfast.client import Client, ClientConfig, errors
from holdfast.client.local import LocalCluster
from holdfast.client.local.node import LocalNode, daemon_command
from holdfast.client.operator_results import Leader

PROBE_TIMEOUT_S = 1.0
"""The timeout of a status request to a node, in seconds."""

START_TIMEOUT_S = 45.0

NodeEventCallback = Callable[[str, str, Mapping[str, Any]], object]
"""A callback for node lifecycle events: (node id, event, details)."""


class ClusterError(Exception):
    """A node could not be started, unsealed or reached. The message names the node and quotes the end of its log."""


class ChaosCluster:
    """Nodes NAME-1 to NAME-N in one folder. Implements `world.Cluster`.

    guest: the host belongs to another cluster, which opens and closes it.
    """

    def __init__(
        self,
        folder: Path,
        host: Host,
        count: int,
        config: Mapping[str, Any],
        *,
        name: str = "node",
        guest: bool = False,
    ) -> None:
        self._host = host
        self._config = config
        self._expected_end: set[str] = set()
        self._lock = threading.Lock()
        self._probes: dict[str, Client] = {}
        self.exit_codes: dict[str, list[int]] = {}
        self.shares: Sequence[str] = ()
        self.token = ""
        self.noted: NodeEventCallback = lambda _node, _what, _details: None
        self._start_second_cluster: list[ChaosCluster] = []
        node_ids = [f"{name}-{number}" for number in range(1, count + 1)]
        self._guest = guest
        if guest:
            for node_id in node_ids:
                host.add(node_id)
        else:
            host.open(node_ids)
        self._local = LocalCluster.found(folder, [self._place(folder, node_id) for node_id in node_ids])
        self.nodes: dict[str, LocalNode] = {node.node_id: node for node in self._local.nodes}
        for node in self.nodes.values():
            self._merge(node)

    @property
    def ca_file(self) -> Path:
        """The certificate that clients trust."""
        return self._local.ca_file

    @property
    def certs_dir(self) -> Path:
        """The cluster CA and the nodes' certificates."""
        return self._local.certs_dir

    def client(self, *node_ids: str, token: str | None = None, timeout_s: float = 5.0, **settings: Any) -> Client:
        """Return a client for the given nodes (default: all), with the root token by default. The caller closes it."""
        nodes = [self.nodes[node_id] for node_id in node_ids or self.nodes]
        return Client(
            ClientConfig(
                addresses=[node.api_address for node in nodes],
                ca_file=self.ca_file,
                token=self.token if token is None else token,
                timeout_s=timeout_s,
                **settings,
            )
        )

    def leader(self) -> str | None:
        """Return the id of the node that reports itself as leader in the highest term, or None."""
        responses = self.query_all(lambda client: client.sys.leader())
        leading = [(response.term, node_id) for node_id, response in responses.items() if response.is_self]
        return max(leading)[1] if leading else None

    def query_all(self, question: Callable[[Client], Any]) -> dict[str, Any]:
        """Query all running nodes concurrently and return the successful responses by node id."""
        running = [node_id for node_id, node in self.nodes.items() if node.running]
        answers: dict[str, Any] = {}

        def ask(node_id: str) -> None:
            with contextlib.suppress(errors.HoldfastError):
                answers[node_id] = question(self.probe(node_id))

        with ThreadPoolExecutor(max_workers=max(1, len(running))) as pool:
            list(pool.map(ask, running))
        return answers

    def probe(self, node_id: str) -> Client:
        """Return a cached client for one node, with a short timeout and no retries. Do not close it."""
        with self._lock:
            if node_id not in self._probes:
                self._probes[node_id] = self.client(node_id, timeout_s=PROBE_TIMEOUT_S, max_retries=0)
            return self._probes[node_id]

    def start(self, node_id: str) -> None:
        """Start the process and wait until its API port accepts connections. Raises ClusterError."""
        self.launch(node_id)
        self.wait_listening([node_id])

    def launch(self, node_id: str) -> None:
        """Start the process without waiting for it."""
        node = self.nodes[node_id]
        self._reap(node_id)
        with self._lock:  # otherwise the previous process's exit could be attributed to this one
            self._expected_end.discard(node_id)
            node.start()
        if node.process is not None:
            self._host.started(node_id, node.process.pid)
        self.noted(node_id, "started", {})

    def wait_listening(self, node_ids: Sequence[str]) -> None:
        """Wait until the nodes' API ports accept connections. Raises ClusterError."""
        try:
            LocalCluster(self._local.directory, [self.nodes[n] for n in node_ids]).wait_listening()
        except Exception as problem:
            raise ClusterError(str(problem)) from problem

    def stop(self, node_id: str) -> None:
        """Send SIGTERM and wait for a graceful shutdown."""
        node = self.nodes[node_id]
        self._reap(node_id)
        self._expected_end.add(node_id)
        node.signal(signal.SIGCONT)
        node.stop()
        self.noted(node_id, "stopped", {})

    def kill(self, *node_ids: str) -> None:
        """Send SIGKILL to all given nodes together and wait until they exit."""
        for node_id in node_ids:
            self._reap(node_id)
            self._expected_end.add(node_id)
        for node_id in node_ids:
            self.nodes[node_id].signal(signal.SIGKILL)
        for node_id in node_ids:
            self.nodes[node_id].wait()
            self.noted(node_id, "killed", {})

    def pause(self, node_id: str) -> None:
        """Send SIGSTOP."""
        self.nodes[node_id].signal(signal.SIGSTOP)
        self.noted(node_id, "paused", {})

    def resume(self, node_id: str) -> None:
        """Send SIGCONT."""
        self.nodes[node_id].signal(signal.SIGCONT)
        self.noted(node_id, "resumed", {})

    def wipe(self, node_id: str) -> None:
        """Remove the data of a node that is not running."""
        node = self.nodes[node_id]
        if node.running:
            raise ClusterError(f"{node_id} is running; kill it before wiping its data")
        shutil.rmtree(node.data_dir, ignore_errors=True)
        self.noted(node_id, "wiped", {})

    def initialize(self, shares: int, threshold: int) -> None:
        """Initialize the cluster as soon as it has a leader."""
        keys = self._local.initialize(shares=shares, threshold=threshold)
        self.shares, self.token = keys.shares, keys.root_token
        for client in self._probes.values():
            client.close()
        self._probes.clear()

    def unseal(self, node_id: str) -> None:
        """Submit key shares until the node is unsealed, if it is sealed. Raises ClusterError."""
        try:
            self._local.unseal(self.nodes[node_id], self.shares)
        except errors.HoldfastError as problem:
            raise ClusterError(f"{node_id} could not be unsealed: {problem}") from problem

    def add(self, node_id: str) -> None:
        """Create and start an additional node, which waits to be joined."""
        self._host.add(node_id)
        node = self._place(self._local.directory, node_id)
        self._local.add_node_files(node, founding=False)
        self._merge(node)
        self.nodes = {**self.nodes, node_id: node}  # other threads may be iterating over the old dict
        self._local.nodes.append(node)
        self.start(node_id)

    def clone(self, node_id: str) -> str:
        """Copy a stopped node, including its identity, and return the id under which the harness tracks the copy."""
        copy_id = f"{node_id}-copy"
        self._host.add(copy_id)
        node, copy = self.nodes[node_id], self._place(self._local.directory, copy_id)
        shutil.copytree(node.directory, copy.directory, ignore=lambda *_: {"node.log", "pid"})
        certs = copy.directory / "certs"
        shutil.copytree(self.certs_dir, certs, ignore=shutil.ignore_patterns("node-*"))
        names = [word for name in copy.dns_names for word in ("--dns", name)]
        issue = ["certs", "issue", str(certs), node_id, *names, "--ip", copy.host]
        issued = subprocess.run([*daemon_command(), *issue], capture_output=True, text=True, check=False)
        if issued.returncode != 0:
            raise ClusterError(f"the copy of {node_id} has no certificate: {issued.stderr.strip()}")
        config = yaml.safe_load(node.config_file.read_text())
        tls = {key: str(certs / Path(file).name) for key, file in config["api"]["tls"].items()}
        here = {
            "data_dir": str(copy.data_dir),
            "api": {"bind": copy.api_bind, "tls": tls},
            "cluster": {"bind": copy.cluster_bind, "tls": tls},
            "metrics": {"bind": copy.metrics_address},
        }
        copy.config_file.write_text(yaml.safe_dump(deep_merge(config, here), sort_keys=False))
        self.nodes = {**self.nodes, copy_id: copy}
        return copy_id

    def machine(self, name: str) -> tuple[str, ...]:
        """Add a network endpoint without a node, and return the command prefix that runs a program there."""
        self._host.add(name)
        return tuple(self._host.command(name))

    def start_second_cluster(self, name: str, count: int) -> ChaosCluster:
        """Start a second cluster in the same network and wait until it serves requests. Raises ClusterError."""
        folder = self._local.directory / name
        folder.mkdir(mode=0o700)
        cluster = ChaosCluster(folder, self._host, count, self._config, name=name, guest=True)
        self._start_second_cluster.append(cluster)
        cluster.noted = self.noted
        for node_id in cluster.nodes:
            cluster.launch(node_id)
        cluster.wait_listening(list(cluster.nodes))
        cluster.initialize(shares=1, threshold=1)
        for node_id in cluster.nodes:
            cluster.unseal(node_id)
        wait_serving(cluster, START_TIMEOUT_S)
        return cluster

    def remove_node(self, node_id: str) -> None:
        """Stop a node and stop tracking it. Its files remain."""
        self.stop(node_id)
        self.nodes = {other: node for other, node in self.nodes.items() if other != node_id}

    def unexpected_exits(self) -> Iterator[tuple[str, int]]:
        """Yield (node id, exit code) once for each unexpected process exit."""
        for node_id in list(self.nodes):
            if (code := self._reap(node_id)) is not None:
                yield node_id, code

    def close(self) -> None:
        """Stop every node and close the host."""
        for other in self._start_second_cluster:
            other.close()
        for client in self._probes.values():
            client.close()
        for node_id, node in self.nodes.items():
            self._expected_end.add(node_id)
            node.signal(signal.SIGCONT)
            node.signal(signal.SIGTERM)
        for node in self.nodes.values():
            node.stop(timeout_s=15)
        if not self._guest:
            self._host.close()

    def _reap(self, node_id: str) -> int | None:
        """Return the exit code if the process exited unexpectedly. Each exit is reported once."""
        node = self.nodes[node_id]
        with self._lock:
            if node.process is None or node_id in self._expected_end or (code := node.process.poll()) is None:
                return None
            self._expected_end.add(node_id)
            self.exit_codes.setdefault(node_id, []).append(code)
            return code

    def _place(self, folder: Path, node_id: str) -> LocalNode:
        where = self._host.endpoint(node_id)
        return LocalNode(
            node_id,
            folder / node_id,
            where.api_port,
            where.cluster_port,
            where.metrics_port,
            host=where.host,
            dialled_api=where.dialled_api,
            dialled_cluster=where.dialled_cluster,
            dns_names=where.dns_names,
            place=tuple(self._host.command(node_id)),
        )

    def _merge(self, node: LocalNode) -> None:
        config = yaml.safe_load(node.config_file.read_text())
        config["cluster_name"] = "chaos"
        node.config_file.write_text(yaml.safe_dump(deep_merge(config, self._config), sort_keys=False))


def deep_merge(base: Mapping[str, Any], extra: Mapping[str, Any]) -> dict[str, Any]:
    """Return `base` with `extra` merged into it recursively."""
    result = dict(base)
    for key, value in extra.items():
        old = result.get(key)
        result[key] = deep_merge(old, value) if isinstance(old, Mapping) and isinstance(value, Mapping) else value
    return result


def wait_serving(cluster: ChaosCluster, timeout_s: float) -> str:
    """Wait until all running nodes agree on an unsealed leader, and return its id. Raises ClusterError."""
    deadline = time.monotonic() + timeout_s
    while time.monotonic() < deadline:
        responses: dict[str, Leader] = cluster.query_all(lambda client: client.sys.leader())
        leaders = {response.leader_id for response in responses.values()}
        if len(leaders) == 1 and len(responses) == sum(node.running for node in cluster.nodes.values()):
            leader = leaders.pop()
            with contextlib.suppress(errors.HoldfastError):
                if leader in cluster.nodes and not cluster.probe(leader).sys.seal_status().sealed:
                    return leader
        time.sleep(0.1)
    tails = "\n".join(f"{node_id}:\n{node.log_tail(3)}" for node_id, node in cluster.nodes.items())
    raise ClusterError(f"no unsealed leader that all nodes know after {timeout_s:.0f} s; the logs end with:\n{tails}")
