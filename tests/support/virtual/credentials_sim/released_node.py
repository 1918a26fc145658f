"""`SimulatedNode` for releases 0.6.0 and 0.7.0, whose nodes take no host.

Do not import this module: `releases.py` copies it into a release's package, so `holdfast` here means that release.
Later releases use a copy of `simulated_node.py` instead.
"""

import asyncio
from contextlib import ExitStack
from types import SimpleNamespace
from typing import Any
from unittest import mock

from support.virtual.replication_sim.simulated_node import Unused, create_endpoint, pass_probes

import holdfast
from holdfast.gateways.common.snapshots import SnapshotStreams
from holdfast.server import node, plugins
from holdfast.server.audit_settings import OwnPaths
from holdfast.server.telemetry.metrics import Metrics
from holdfast.server.workers.supervisor import Supervisor

node.overwrite_freed_memory_soon = lambda: None


class SimulatedNode(node.Node):
    """Has the attributes of today's node that the simulations use."""

    def __init__(self, cluster: Any, config: Any, runtime: Any) -> None:
        self._cluster = cluster
        self.endpoint = create_endpoint(cluster, config)
        with (
            mock.patch.object(plugins, "ENGINES", cluster.engines),
            mock.patch.object(node, "raft_timing", cluster.raft_timing),
        ):
            super().__init__(config, runtime)
        self._loops = [loop for loop in self._loops if cluster.runs_job(loop._name)]
        for loop in self._loops:
            loop._rest = cluster.choose_rest(loop._name, loop._rest)
        if not cluster.probes_readiness:
            pass_probes(self._service)
        self.base = SimpleNamespace(
            config=config, data_dir=self._data_dir, metrics=self._metrics, runtime=self._runtime
        )
        self.consensus = SimpleNamespace(
            raft=self._raft,
            instrumented=self._consensus,
            seal=self._seal,
            barrier=self._barrier,
            replication=self._replication,
        )
        self.keys = SimpleNamespace(sealing=self._sealing)
        self.leader = SimpleNamespace(snapshots=self._snapshot_parts, upkeep=self._upkeep)
        self.requests = SimpleNamespace(core=self._core, handle=self._handle, watches=self._watches)
        self.health = SimpleNamespace(node=SimpleNamespace(monitor=self._service, report=self._health))

    async def discard(self) -> None:
        await self._stop_parts()

    def _open_data_folder(self) -> None:
        self._held = ExitStack()
        self._folder = Unused()
        self._journal = self._cluster.journal
        self._home = self._cluster.home

    def _connect_peers(self) -> None:
        self._metrics = Metrics(version=holdfast.__version__)
        self._interceptor = SimpleNamespace(in_flight=0)
        self._certificates = Unused()
        self._peer_certificate = None
        self._workers = Supervisor(self._config, self._runtime, OwnPaths())
        self._network = self.endpoint

    def _open_audit(self) -> None:
        super()._open_audit()
        self._disk = Unused()

    def _wire_gateways(self) -> None:
        self._loop_lag = Unused()
        self._grpc_health = SimpleNamespace(refresh=lambda: None, start=lambda: asyncio.sleep(0))
        self._ports = SimpleNamespace(start=lambda: asyncio.sleep(0))
        self._metrics_server = None
        self._snapshot_parts = self._snapshots
        if hasattr(self, "_restorer"):  # 0.6.0's node holds the parts itself
            self._snapshot_parts = SimpleNamespace(
                maker=self._snapshots, distribution=self._distribution, restorer=self._restorer
            )
        self.snapshots = SnapshotStreams(
            self._config.node_id,
            handle=self._handle,
            allowed=self._core.allowed,
            maker=self._snapshot_parts.maker,
            distribution=self._snapshot_parts.distribution,
        )

    def _on_fatal(self, error: Exception) -> None:
        self._cluster.report_fatal(error)
