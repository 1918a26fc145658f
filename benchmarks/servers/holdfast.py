"""Holdfast clusters under test: already running, or started from the current code or an older commit.

A started cluster has an audit log on every node.
"""

import contextlib
import dataclasses
import time
from collections.abc import Sequence
from pathlib import Path
from typing import Any

import yaml

from holdfast.benchmarks.servers import checkout
from holdfast.benchmarks.servers.contract import WITH_WORKERS, ServerError
from holdfast.benchmarks.servers.fixtures import prepare
from holdfast.benchmarks.servers.grpc_calls import GrpcCalls
from holdfast.benchmarks.servers.network import Network
from holdfast.benchmarks.servers.plugin import install_plugin
from holdfast.benchmarks.wire.contract import Connection
from holdfast.benchmarks.wire.http2 import Http2Connection
from holdfast.benchmarks.wire.tls import context
from holdfast.client import Client, ClientConfig, errors
from holdfast.client.local import LocalCluster
from holdfast.client.local.node import LocalClusterError
from holdfast.client.results import LogicalResponse

_ELECTED_S = 30.0
_RESTARTED_S = 300.0
_MIB = 1024 * 1024


class Holdfast:
    """The `Server` for a cluster that is already running."""

    def __init__(self, name: str, config: ClientConfig, pids: Sequence[int]) -> None:
        """Prepare the cluster. The token in `config` must be allowed to create policies, auth methods and tokens."""
        self.name = name
        self._pids = pids
        self._tls = context(config.ca_file, "h2")
        try:
            with Client(config) as client:
                access = prepare(_Paths(client))
        except errors.HoldfastError as error:
            raise ServerError(f"{name} cannot be prepared: {error}") from error
        self._config = dataclasses.replace(config, token=access.token)
        self.calls = GrpcCalls(access)

    def pids(self) -> Sequence[int]:
        return self._pids

    def connect(self, count: int, concurrency: int) -> list[Connection]:
        del concurrency  # one connection multiplexes any number of requests
        leader = self._leader()
        return [Http2Connection(leader, self._tls) for _ in range(count)]

    def connect_everywhere(self, count: int) -> list[Connection]:
        nodes = self._config.addresses
        return [Http2Connection(nodes[number % len(nodes)], self._tls) for number in range(max(count, len(nodes)))]

    def sdk(self) -> ClientConfig:
        return dataclasses.replace(self._config, addresses=(self._leader(),))

    def close(self) -> None:
        """Leave the cluster running."""

    def _leader(self) -> str:
        deadline = time.monotonic() + _ELECTED_S
        with Client(self._config) as client:
            while time.monotonic() < deadline:
                with contextlib.suppress(errors.HoldfastError):
                    if address := client.sys.leader().leader_address:
                        return address
                time.sleep(0.05)
        raise ServerError(f"{self.name} had no leader for {_ELECTED_S:.0f} s")


class StartedHoldfast(Holdfast):
    """A loopback cluster that is stopped after the benchmark. `admin` is a client configuration with the root token."""

    def __init__(
        self,
        folder: Path,
        nodes: int,
        ref: str = "",
        *,
        bulk_load: bool = False,
        workers: int = 0,
        python: str = "",
        plugin: Path | None = None,
        vault_mode: bool = False,
        launcher: Sequence[str] = (),
        network: Network | None = None,
        usage_interval_s: int | None = None,
    ) -> None:
        """Start the nodes, from the commit `ref` if it is given.

        bulk_load: the caller calls `finish_setup` later. workers: the number of worker processes of each node.
        python: the interpreter of the nodes, if it is not this one.
        plugin: a binary plugin to install in the plugin directory.
        launcher: the interpreter's first arguments, before those that run a node.
        usage_interval_s: the pause between updates of the usage gauges, if it is not the default.
        """
        name = (f"holdfast@{ref}" if ref else "holdfast") + (WITH_WORKERS if workers else "")
        name += f"+{Path(python).name}" if python else ""
        folder.mkdir(parents=True)
        self.workers = workers
        self._folder = folder
        self.cluster = _create_cluster(folder, nodes, ref)
        self._network = network
        if network is not None:
            network.route(self.cluster)
        for node in self.cluster.nodes:
            node.daemon[:1] = [python or node.daemon[0], *launcher]
        settings: dict[str, object] = {"workers": workers} if workers else {}
        if vault_mode:
            settings["vault_mode"] = True
        if not ref:  # the same mode as 0.9.0 has without these settings
            settings |= {"vault_mode": vault_mode, "strict_rules": False}
        if usage_interval_s is not None:
            settings["telemetry"] = {"usage_interval": usage_interval_s}
        if plugin:
            settings |= {**install_plugin(plugin, folder), "plugin_allow_node_user": True}
        if settings:
            self.configure(settings)
        try:
            self._start()
            keys = self.cluster.initialize(shares=1, threshold=1)
            self.shares, self.root_token = keys.shares, keys.root_token
            self._unseal()
            self.restart()  # a leader wipes freed memory for 30 s after it generates keys
            self.cluster.wait_for_workers()
            self.admin = ClientConfig(
                addresses=self.cluster.addresses, ca_file=self.cluster.ca_file, token=keys.root_token, timeout_s=120
            )
            if not bulk_load:
                self.finish_setup()
            super().__init__(name, self.admin, ())
        except (errors.HoldfastError, LocalClusterError) as error:
            self.close()
            raise ServerError(f"{name} did not start: {error}") from error
        except BaseException:
            self.close()
            raise

    def configure(self, settings: dict[str, object]) -> None:
        """Replace top-level settings of every node, from its next start."""
        for node in self.cluster.nodes:
            node.config_file.write_text(yaml.safe_dump(yaml.safe_load(node.config_file.read_text()) | settings))

    def pids(self) -> Sequence[int]:
        return [node.pid for node in self.cluster.nodes if node.pid is not None]

    def close(self) -> None:
        """Stop the nodes."""
        self.cluster.stop()

    def finish_setup(self) -> None:
        """Enable a file audit device, which would slow down a bulk load."""
        file = {"file_path": f"{self._folder.resolve()}/{{node_id}}-audit.log"}
        with Client(self.admin) as client:
            _Paths(client).write("sys/audit/file", {"type": "file", "options": file})

    def restart(self) -> float:
        """Restart and unseal all nodes. Return the seconds from their start until they serve requests."""
        self.cluster.stop()
        began = time.perf_counter()
        self._start()
        self._unseal()
        return time.perf_counter() - began

    def save_snapshot(self) -> tuple[float, float]:
        """Save a snapshot, and return the elapsed seconds and its size in MiB."""
        file = self._folder / "bench.hfsnap"
        began = time.perf_counter()
        try:
            with Client(self.admin) as client:
                client.snapshots.save(file)
            return time.perf_counter() - began, file.stat().st_size / _MIB
        except errors.HoldfastError as error:
            raise ServerError(f"no snapshot could be saved: {error}") from error
        finally:
            file.unlink(missing_ok=True)

    def disk_mib(self) -> float:
        """Return the disk usage of all nodes' data folders."""
        files = (file for node in self.cluster.nodes for file in node.data_dir.rglob("*"))
        return sum(_allocated(file) for file in files) / _MIB

    def audit_bytes(self) -> int:
        """Return the size of all nodes' audit logs."""
        return sum(file.stat().st_size for file in self._folder.glob("*-audit*.log"))

    def _start(self) -> None:
        for node in self.cluster.nodes:
            node.start()
            if self._network is not None and node.pid is not None:
                self._network.started(node.node_id, node.pid)
        self.cluster.wait_listening(_RESTARTED_S)

    def _unseal(self) -> None:
        for node in self.cluster.nodes:
            self.cluster.unseal(node, self.shares)
        self.cluster.wait_serving(_RESTARTED_S)


class _Paths:
    def __init__(self, client: Client) -> None:
        self._logical = client.logical

    def write(self, path: str, data: dict[str, Any]) -> dict[str, Any]:
        try:
            return _response_dict(self._logical.write(path, data))
        except errors.HoldfastError as error:
            raise ServerError(str(error)) from error

    def read(self, path: str) -> dict[str, Any]:
        return _response_dict(self._logical.read(path))


def _response_dict(response: LogicalResponse) -> dict[str, Any]:
    return {"data": response.data, "auth": response.auth}


def _allocated(file: Path) -> int:
    """Return the bytes allocated to a file, or 0 if the file has been deleted."""
    try:
        return file.stat().st_blocks * 512
    except FileNotFoundError:
        return 0


def _create_cluster(folder: Path, nodes: int, ref: str) -> LocalCluster:
    if not ref:
        return LocalCluster.create(folder / "cluster", nodes)
    source = checkout.check_out(ref, folder / "source")
    checkout.create_cluster(source, folder / "cluster", nodes)
    cluster = LocalCluster.open(folder / "cluster")
    for node in cluster.nodes:
        node.environment["PYTHONPATH"] = str(source)
    return cluster
