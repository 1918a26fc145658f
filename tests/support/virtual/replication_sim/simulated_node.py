"""The product's node on a simulated host: disks in memory, a simulated network, and no gateways.

A copy of this module runs the last release (`credentials_sim/releases.py`), so it imports only what that release has.
"""

import atexit
import shutil
import tempfile
from collections.abc import Sequence
from contextlib import ExitStack
from functools import cache
from pathlib import Path
from typing import TYPE_CHECKING, Any
from unittest import mock

from support.virtual.replication_sim.network import Endpoint

from holdfast.cluster.leader_loop import Job
from holdfast.cluster.raft.timing import Timing
from holdfast.cluster.runtime import Runtime
from holdfast.gateways.common.snapshots import SnapshotStreams
from holdfast.server import plugins
from holdfast.server.assembly.host import Host, Stores
from holdfast.server.certificates.pki import create_ca, issue_node
from holdfast.server.config import NodeConfig, TlsFiles
from holdfast.server.node import Node
from holdfast.server.service.monitor import ServiceMonitor

if TYPE_CHECKING:
    from support.virtual.replication_sim.cluster import Cluster


@cache
def create_certificates(name: str) -> TlsFiles:
    folder = Path(tempfile.mkdtemp(prefix="holdfast-simulation-"))
    atexit.register(shutil.rmtree, folder, ignore_errors=True)
    create_ca(folder, name)
    files = issue_node(folder, name, [name])
    return TlsFiles(cert_file=str(files.cert_file), key_file=str(files.key_file), ca_file=str(folder / "ca.crt"))


def create_endpoint(cluster: Cluster, config: NodeConfig) -> Endpoint:
    return Endpoint(cluster.network, cluster.name, Path(config.cluster.tls.ca_file).read_text())


def pass_probes(monitor: ServiceMonitor) -> None:
    """Count the readiness probes as passed, for a node that does not run them."""
    for probe in monitor.probes.values():
        probe.reason = None
    monitor.probes.clear()


class Unused:
    """Replaces a component that needs sockets, threads or real time, and has no part in replication."""

    def start(self) -> None:
        pass

    def on_reload(self, _listener: object) -> None:
        pass

    def failures(self) -> list[object]:
        return []

    def reminder(self) -> str:
        return ""

    stop = step = check = check_here = reload_if_changed = note_request = start
    collect = failures
    available_bytes = 0


class _NoGateways:
    async def start(self) -> None:
        pass

    async def stop_health_service(self) -> None:
        pass

    async def close_to_clients(self, drain_s: float) -> None:
        pass

    def refresh_health(self) -> None:
        pass

    def set_keep_alive(self, is_enabled: bool) -> None:
        pass


class SimulatedHost(Host):
    """The disks, the network and the choices of a `Cluster`."""

    def __init__(self, cluster: Cluster) -> None:
        self._cluster = cluster

    def load_plugins(self, config: NodeConfig, hsm: Any, plugin_host: Any) -> Any:
        with mock.patch.object(plugins, "ENGINES", self._cluster.engines):
            return plugins.load(config.plugins, hsm, plugin_host, config.aws.arn_of_path)

    def open_stores(self, config: NodeConfig, runtime: Runtime) -> Stores:
        cluster = self._cluster
        return Stores(
            held=ExitStack(), folder=Unused(), peer_certificate=None, journal=cluster.journal, home=cluster.home
        )

    def load_certificates(self, *_arguments: object) -> Any:
        return Unused()

    def connect_peers(self, config: NodeConfig, later: object) -> Any:
        return create_endpoint(self._cluster, config)

    def choose_raft_timing(self, config: NodeConfig) -> Timing:
        return self._cluster.raft_timing(config)

    def watch_disk(self, *_arguments: object) -> Any:
        return Unused()

    def watch_event_loop(self, *_arguments: object) -> Any:
        return Unused()

    def open_gateways(self, *_parts: object) -> Any:
        return _NoGateways()

    def select_jobs(self, jobs: Sequence[Job]) -> Sequence[Job]:
        cluster = self._cluster
        return [
            job._replace(rest=cluster.choose_rest(job.name, job.rest)) for job in jobs if cluster.runs_job(job.name)
        ]

    def overwrite_freed_memory(self) -> None:
        pass


class SimulatedNode(Node):
    """A node on a `SimulatedHost`.

    endpoint: its end of the simulated network.
    snapshots: saves and restores snapshots, as a gateway would.
    """

    def __init__(self, cluster: Cluster, config: NodeConfig, runtime: Runtime) -> None:
        super().__init__(config, runtime, host=SimulatedHost(cluster))
        self.fatal.add_done_callback(lambda fatal: cluster.report_fatal(fatal.result()))
        self.endpoint: Endpoint = self.base.network
        self.snapshots = SnapshotStreams(
            config.node_id,
            handle=self.requests.handle,
            allowed=self.requests.core.allowed,
            maker=self.leader.snapshots.maker,
            distribution=self.leader.snapshots.distribution,
        )
        if not cluster.probes_readiness:
            pass_probes(self.health.node.monitor)
