"""What a node needs from the machine that it runs on. `machine.py` is the real one, and a simulation has its own."""

from collections.abc import Sequence
from contextlib import ExitStack
from dataclasses import dataclass
from typing import TYPE_CHECKING, Protocol

from holdfast.cluster.hsm.processes import Hsm
from holdfast.cluster.leader_loop import Job
from holdfast.cluster.peer.network import PeerNetwork
from holdfast.cluster.raft.consensus import Consensus
from holdfast.cluster.raft.timing import Timing
from holdfast.cluster.runtime import Runtime
from holdfast.core.core import Core
from holdfast.core.plugin.internal.catalog import Plugin
from holdfast.core.plugin_host.plugin_host import PluginHost
from holdfast.server.assembly.later import Later
from holdfast.server.audit.auditing import Auditing
from holdfast.server.certificates.peer import PeerCertificate
from holdfast.server.certificates.reload import Certificates
from holdfast.server.config import (
    NodeConfig,
)
from holdfast.server.process.disk import DiskWatch
from holdfast.server.process.setup import DataFolder
from holdfast.server.telemetry.loop_lag import LoopLagMonitor
from holdfast.server.telemetry.metrics import Metrics
from holdfast.storage.home import StateHome
from holdfast.storage.store import Store

if TYPE_CHECKING:
    from holdfast.server.assembly.audit import AuditParts
    from holdfast.server.assembly.base import BaseParts
    from holdfast.server.assembly.consensus import ConsensusParts
    from holdfast.server.assembly.gateways import Gateways
    from holdfast.server.assembly.health import HealthParts
    from holdfast.server.assembly.keys import KeyParts
    from holdfast.server.assembly.leader import LeaderParts
    from holdfast.server.assembly.requests import RequestParts


@dataclass(frozen=True, kw_only=True)
class Stores:
    """The locked data directory and what is open in it."""

    held: ExitStack
    """Closes the stores and releases the lock."""
    folder: DataFolder
    peer_certificate: PeerCertificate | None
    """The certificate that the node issues itself, if it has the cluster secret."""
    journal: Store
    home: StateHome


class Host(Protocol):
    """Provides the components that use disks, sockets, threads or real time."""

    def load_plugins(self, config: NodeConfig, hsm: Hsm | None, plugin_host: PluginHost) -> Sequence[Plugin]:
        """Return the secrets engines and auth methods. Raises ConfigError."""

    def open_stores(self, config: NodeConfig, runtime: Runtime) -> Stores:
        """Lock the data directory and open its stores. Raises ConfigError, or Fatal if the data is corrupt."""

    def load_certificates(self, config: NodeConfig, runtime: Runtime) -> Certificates:
        """Load the TLS certificates. The stores are open, so the node's own peer certificate exists."""

    def connect_peers(self, config: NodeConfig, later: Later) -> PeerNetwork:
        """Return the network to the other members, not yet started."""

    def choose_raft_timing(self, config: NodeConfig) -> Timing:
        """Return Raft's timeouts."""

    def watch_disk(self, config: NodeConfig, stores: Stores, auditing: Auditing, consensus: Consensus) -> DiskWatch:
        """Return the check of free space, for the data directory and the audit files."""

    def watch_event_loop(self, metrics: Metrics, core: Core, runtime: Runtime) -> LoopLagMonitor:
        """Return the monitor of the event loop's lag, not yet started."""

    def open_gateways(
        self,
        base: BaseParts,
        consensus: ConsensusParts,
        audit: AuditParts,
        keys: KeyParts,
        leader: LeaderParts,
        requests: RequestParts,
        health: HealthParts,
    ) -> Gateways:
        """Return the client ports and the metrics port, not yet started."""

    def select_jobs(self, jobs: Sequence[Job]) -> Sequence[Job]:
        """Return the background jobs that run on this host."""

    def overwrite_freed_memory(self) -> None:
        """Remove the keys that the node has just dropped from the process's memory."""
