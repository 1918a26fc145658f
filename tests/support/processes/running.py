"""An initialized, unsealed cluster of real processes for integration tests, and writers that generate load."""

import contextlib
import ssl
import tempfile
import threading
import time
import urllib.request
from collections.abc import Callable, Iterable, Iterator, Sequence
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

import pytest
import yaml
from support.pytest_plugins import modes

from holdfast.client import Client, ClientConfig, errors
from holdfast.client.local import LocalCluster
from holdfast.client.local.node import LocalNode
from holdfast.client.operator_results import SealStatus

DEADLINE_S = 60.0


def configure(node: LocalNode, **sections: Any) -> None:
    """Put these sections into a node's configuration, for its next start."""
    config = yaml.safe_load(node.config_file.read_text())
    node.config_file.write_text(yaml.safe_dump(config | sections))


def configured(**sections: Any) -> Callable[[LocalCluster], None]:
    """For `running_cluster(prepare=…)`: every node has these sections."""

    def prepare(cluster: LocalCluster) -> None:
        for node in cluster.nodes:
            configure(node, **sections)

    return prepare


with_leases = configured(plugins=["holdfast.core.plugin.conformance.leasing:LeaseEngine"])
"""The nodes load the engine "leasing", whose secrets come with leases."""


def configure_test_mode(cluster: LocalCluster) -> None:
    """For a cluster that a client initializes: it starts in the test's mode."""
    configured(vault_mode=modes.is_vault_mode())(cluster)


@dataclass
class Running:
    """A cluster with its key shares and root token."""

    cluster: LocalCluster
    shares: Sequence[str]
    token: str

    def config(self, *addresses: str, **settings: Any) -> ClientConfig:
        """Return a client configuration, by default with every node's address and the root token."""
        reached = {"addresses": addresses or self.cluster.addresses, "ca_file": self.cluster.ca_file}
        return ClientConfig(**{**reached, "token": self.token, **settings})

    def client(self, *addresses: str, **settings: Any) -> Client:
        return Client(self.config(*addresses, **settings))

    def writers(
        self, name: str, count: int = 1, *, nodes: Sequence[LocalNode] = (), timeout_s: float = 60
    ) -> list[Writer]:
        """Start writers against the given nodes, or against all."""
        config = self.config(*(node.api_address for node in nodes), timeout_s=timeout_s)
        writers = [Writer(config, f"{name}-{number}") for number in range(count)]
        for writer in writers:
            writer.start()
        return writers

    def unseal(self, node: LocalNode) -> None:
        self.cluster.unseal(node, self.shares)

    def set_vault_mode(self, *, enabled: bool) -> None:
        with self.client() as client:
            client.logical.write(modes.SETTING, {"enabled": enabled})

    def seal_status(self, node: LocalNode) -> SealStatus:
        with self.client(node.api_address, timeout_s=5) as client:
            return client.sys.seal_status()

    def metrics(self, node: LocalNode) -> str:
        """Scrape a node's metrics."""
        trusted = ssl.create_default_context(cafile=str(self.cluster.ca_file))
        with urllib.request.urlopen(f"https://{node.metrics_address}/metrics", context=trusted, timeout=30) as answer:
            return str(answer.read().decode())

    def metric(self, node: LocalNode, name: str) -> float | None:
        """Return a metric's value, or None if it is absent. The name includes the labels."""
        lines = self.metrics(node).splitlines()
        return next((float(line.rpartition(" ")[2]) for line in lines if line.startswith(f"{name} ")), None)

    def kill_and_start(self, *nodes: LocalNode) -> None:
        """Kill these nodes, or all, and then restart them. They stay sealed unless they unseal automatically."""
        for node in nodes or self.cluster.nodes:
            node.kill()
        for node in nodes or self.cluster.nodes:
            node.start()
        self.cluster.wait_listening()

    def join(self, node: LocalNode, *, by: Sequence[str] = ()) -> None:
        """Start a node and add it to the cluster, still sealed. by: the addresses that receive the request."""
        node.start()
        self.cluster.nodes.append(node)
        self.cluster.wait_listening()
        at = {"cluster_address": node.cluster_address, "api_address": node.api_address}

        def joined() -> bool:
            with contextlib.suppress(errors.AlreadyExists):  # by an attempt whose outcome was unknown
                client.raft.join(node.node_id, **at)
            return True

        with self.client(*by) as client:
            eventually(joined, f"{node.node_id} joins")

    def restart(self, nodes: Sequence[LocalNode]) -> None:
        for node in nodes:
            node.start()
        LocalCluster(self.cluster.directory, nodes).wait_listening()  # others may be down on purpose
        for node in nodes:
            self.unseal(node)


@contextlib.contextmanager
def started_cluster(count: int = 3, prepare=lambda _cluster: None) -> Iterator[LocalCluster]:
    """Yield an uninitialized cluster in a temporary folder. `prepare` may change its files before it starts.

    Unless it does, the cluster is initialized without Vault mode and `strict_rules`.
    """
    with (
        tempfile.TemporaryDirectory(prefix="holdfast-test-") as folder,
        LocalCluster.create(Path(folder), count) as cluster,
    ):
        configured(vault_mode=False, strict_rules=False)(cluster)
        prepare(cluster)
        cluster.start()
        cluster.wait_listening()
        yield cluster


@contextlib.contextmanager
def running_cluster(count: int = 3, prepare=lambda _cluster: None) -> Iterator[Running]:
    """Yield an initialized and unsealed cluster. See `started_cluster`."""
    with started_cluster(count, prepare) as cluster:
        made = cluster.initialize()
        running = Running(cluster, made.shares, made.root_token)
        for node in cluster.nodes:
            running.unseal(node)
        cluster.wait_serving()
        cluster.wait_for_workers()
        try:
            if modes.is_vault_mode():
                running.set_vault_mode(enabled=True)
            yield running
        finally:
            for node in cluster.nodes:
                node.kill()  # a graceful shutdown takes seconds, and the cluster is discarded


def own_cluster(count: int = 3, prepare=lambda _cluster: None) -> Any:
    """A fixture for a module that needs a dedicated cluster."""

    @pytest.fixture(scope="module")
    def running() -> Iterator[Running]:
        with running_cluster(count, prepare) as cluster:
            yield cluster

    return running


def reset_cluster(running: Running) -> None:
    """Reset the cluster's data and configuration, except for tokens and node settings."""
    with running.client() as client:

        def names(path: str) -> list[str]:
            try:
                return list(client.logical.list(path).data["keys"])
            except errors.NotFound:
                return []

        def read(path: str) -> list[str]:
            return list(client.logical.read(path).data or {})

        gone = [f"sys/audit/{device}" for device in read("sys/audit")]
        gone += [f"sys/network-rules/rule/{rule}" for rule in client.logical.read("sys/network-rules").data["rules"]]
        for kind in ("rate-limit", "lease-count"):
            gone += [f"sys/quotas/{kind}/{name}" for name in names(f"sys/quotas/{kind}")]
        for kind in ("entity", "group"):
            gone += [f"identity/{kind}/id/{key}" for key in names(f"identity/{kind}/id")]
        gone += [f"sys/auth/{mount}" for mount in read("sys/auth") if mount != "token/"]
        gone += [f"sys/mounts/{mount}" for mount in read("sys/mounts") if mount != "sys/"]
        gone += [f"sys/policies/acl/{name}" for name in names("sys/policies/acl") if name not in ("default", "root")]
        below = (
            client.logical.list("sys/namespaces", {"recursive": True}).data["keys"] if names("sys/namespaces") else []
        )
        gone += [f"sys/namespaces/{name}" for name in sorted(below, key=len, reverse=True)]
        for path in gone:
            client.logical.delete(path.rstrip("/"))
        client.logical.write("sys/mounts/secret", {"type": "kv", "options": {"version": "2"}})


def eventually(condition, what: str, deadline_s: float = DEADLINE_S, *, every_s: float | None = None):
    """Wait until `condition()` is truthy, and return its value. Cluster errors are retried.

    Without `every_s`, the pauses grow, because polling takes CPU time from whatever the test waits for.
    """
    began = time.monotonic()
    end = began + deadline_s
    last: Exception | None = None
    while time.monotonic() < end:
        try:
            if value := condition():
                return value
        except errors.HoldfastError as problem:
            last = problem
        time.sleep(min(0.05 + (time.monotonic() - began) / 5, 0.3) if every_s is None else every_s)
    raise AssertionError(f"{what}: not within {deadline_s:.0f} s (last error: {last!r})")


def eventually_passes(check: Callable[[], object], what: str) -> None:
    """Retry `check` until its assertions pass.

    Use it to compare several responses, because a busy machine may elect another leader between them.
    """
    failed: list[AssertionError] = []

    def passes() -> bool:
        try:
            check()
        except AssertionError as problem:
            failed[:] = [problem]
            return False
        return True

    try:
        eventually(passes, what)
    except AssertionError as late:
        raise late from (failed[0] if failed else None)


def read_files(folder: Path, pattern: str = "*") -> dict[str, bytes]:
    """Return the content of the files below a folder of running nodes, by path."""

    def read_all() -> list[dict[str, bytes]]:
        with contextlib.suppress(FileNotFoundError):  # RocksDB has replaced a listed file: list again
            return [{str(file): file.read_bytes() for file in folder.rglob(pattern) if file.is_file()}]
        return []

    return eventually(read_all, f"the files in {folder} are read")[0]


def remove_peer(client: Client, node_id: str) -> None:
    """Remove a member, with retries: a new leader rejects the removal until it has reached the others."""

    def gone() -> bool:
        if any(peer.node_id == node_id for peer in client.raft.list_peers().peers):
            client.raft.remove_peer(node_id)
        return True

    eventually(gone, f"{node_id} is removed")


def write_probe_secret(running: Running) -> None:
    """Write the secret that `await_serving` reads."""
    with running.client() as client:
        client.kv.put("kept", {"value": "kept"})


def await_serving(running: Running, nodes: Iterable[LocalNode]) -> None:
    """Wait until each of these nodes serves the secret that `write_probe_secret` wrote."""
    for node in nodes:
        with running.client(node.api_address) as client:
            got = eventually(lambda client=client: client.kv.get("kept"), f"{node.node_id} serves")
            assert got.data == {"value": "kept"}


@dataclass
class Writer(threading.Thread):
    """Puts new versions of its own secrets, one after the other, with the client's retries, until it is stopped.

    acknowledged: for each path, the values in the order of their acknowledged versions.
    failures: errors that reached the application. latencies_s: how long each put took.
    pause_s: between two puts. Without it, a test that only waits for a node would keep all processors busy.
    """

    config: ClientConfig
    name_: str
    paths: int = 5
    pause_s: float = 0.05
    acknowledged: dict[str, list[tuple[int, int]]] = field(default_factory=dict)
    unknown: dict[str, list[int]] = field(default_factory=dict)
    failures: list[errors.HoldfastError] = field(default_factory=list)
    latencies_s: list[float] = field(default_factory=list)

    def __post_init__(self) -> None:
        super().__init__(daemon=True)
        self._stopped = threading.Event()

    __hash__ = threading.Thread.__hash__

    def run(self) -> None:
        value = 0
        with Client(self.config) as client:
            while not self._stopped.is_set():
                path = f"load/{self.name_}-{value % self.paths}"
                began = time.monotonic()
                try:
                    written = client.kv.put(path, {"value": value})
                    self.acknowledged.setdefault(path, []).append((written.version, value))
                except errors.HoldfastError as problem:
                    self.failures.append(problem)
                    self.unknown.setdefault(path, []).append(value)
                self.latencies_s.append(time.monotonic() - began)
                value += 1
                self._stopped.wait(self.pause_s)

    def stop(self) -> None:
        self._stopped.set()
        self.join(timeout=90)
        assert not self.is_alive()


def assert_nothing_lost(running: Running, writers: Sequence[Writer]) -> int:
    """Stop the writers, and assert that every acknowledged write has its version and that versions have no gaps.

    Returns the number of compared writes.
    """
    for writer in writers:
        writer.stop()
    with running.client() as client:
        return sum(_compared(client, writer) for writer in writers)


def _compared(client: Client, writer: Writer) -> int:
    checked = 0
    for path, writes in writer.acknowledged.items():
        metadata = client.kv.get_metadata(path)
        versions = [version for version, _ in writes]
        possible = len(writer.unknown.get(path, []))
        assert versions == sorted(set(versions)), f"a version was given twice: {versions}"
        assert len(writes) <= metadata.current_version <= len(writes) + possible, (path, metadata.current_version)
        if not possible:
            assert versions == list(range(1, len(versions) + 1)), f"versions are not contiguous: {versions}"
        kept = {version.version for version in metadata.versions}
        assert kept == set(range(max(1, metadata.oldest_version), metadata.current_version + 1))
        for version, value in writes:
            if version in kept:
                assert client.kv.get(path, version=version).data == {"value": value}, (path, version)
                checked += 1
    return checked
