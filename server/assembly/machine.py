"""The host of a node that runs as `holdfastd`: RocksDB, TLS connections and real disks."""

from collections.abc import Sequence
from contextlib import ExitStack
from functools import partial
from pathlib import Path

from holdfast.cluster.hsm.processes import Hsm
from holdfast.cluster.leader_loop import Job
from holdfast.cluster.peer.greeter import Greeter
from holdfast.cluster.peer.history_check import HistoryCheck
from holdfast.cluster.peer.network import PeerNetwork
from holdfast.cluster.peer.tls import Kind, PeerTls
from holdfast.cluster.raft.consensus import Consensus
from holdfast.cluster.raft.timing import Timing
from holdfast.cluster.runtime import Runtime
from holdfast.core.core import Core
from holdfast.core.plugin.internal.catalog import Plugin
from holdfast.core.plugin_host.plugin_host import PluginHost
from holdfast.server import plugins
from holdfast.server.assembly.audit import AuditParts
from holdfast.server.assembly.base import BaseParts
from holdfast.server.assembly.consensus import ConsensusParts
from holdfast.server.assembly.gateways import Gateways
from holdfast.server.assembly.health import HealthParts
from holdfast.server.assembly.host import Host, Stores
from holdfast.server.assembly.keys import KeyParts
from holdfast.server.assembly.later import Later
from holdfast.server.assembly.leader import LeaderParts
from holdfast.server.assembly.requests import RequestParts
from holdfast.server.audit.auditing import Auditing
from holdfast.server.certificates.peer import PeerCertificate
from holdfast.server.certificates.reload import Certificates
from holdfast.server.config import (
    NodeConfig,
    disk_reserve_bytes,
    raft_timing,
)
from holdfast.server.process import identity, upgrade_copy
from holdfast.server.process.disk import DiskWatch
from holdfast.server.process.memory import overwrite_freed_memory_soon
from holdfast.server.process.setup import DataFolder
from holdfast.server.telemetry.loop_lag import LoopLagMonitor
from holdfast.server.telemetry.metrics import Metrics
from holdfast.storage.rocksdb import RocksStore
from holdfast.storage.rocksdb_home import RocksHome


class Machine(Host):
    """Implements `Host`, which describes the methods."""

    def load_plugins(self, config: NodeConfig, hsm: Hsm | None, plugin_host: PluginHost) -> Sequence[Plugin]:
        return plugins.load(config.plugins, hsm, plugin_host, config.aws.arn_of_path)

    def open_stores(self, config: NodeConfig, runtime: Runtime) -> Stores:
        data_dir = Path(config.data_dir)
        with ExitStack() as held:
            folder = held.enter_context(DataFolder(data_dir))
            upgrade_copy.save_if_below_floor(data_dir)
            identity.claim(
                data_dir, node_id=config.node_id, cluster_name=config.cluster_name, throwaway=config.chaos.throwaway
            )
            peer_certificate = PeerCertificate(config, now=runtime.now) if config.cluster.secret_file else None
            journal = RocksStore.open(data_dir / "journal")
            held.callback(journal.close)
            home = RocksHome.open(data_dir / "state")
            held.callback(home.close)
            return Stores(
                held=held.pop_all(), folder=folder, peer_certificate=peer_certificate, journal=journal, home=home
            )

    def load_certificates(self, config: NodeConfig, runtime: Runtime) -> Certificates:
        return Certificates(config, runtime=runtime)

    def connect_peers(self, config: NodeConfig, later: Later) -> PeerNetwork:
        tls = config.cluster.tls
        return PeerNetwork(
            node_id=config.node_id,
            bind=config.cluster.bind,
            tls=PeerTls(cert_file=Path(tls.cert_file), key_file=Path(tls.key_file), ca_file=Path(tls.ca_file)),
            allow=partial(_accepts, later),
            lineage=lambda: later.consensus.raft.opening(),
            judge=lambda peer, opening: later.consensus.raft.judge(peer, opening),
            greeter=Greeter(
                own=lambda: later.consensus.raft.greeting(),
                receive=lambda peer, greeting: later.consensus.raft.greeted(peer, greeting),
            ),
            history=HistoryCheck(
                own=lambda: later.consensus.raft.history_header(),
                admits=lambda header: later.consensus.raft.admits_history(header),
            ),
        )

    def choose_raft_timing(self, config: NodeConfig) -> Timing:
        return raft_timing(config)

    def watch_disk(self, config: NodeConfig, stores: Stores, auditing: Auditing, consensus: Consensus) -> DiskWatch:
        return DiskWatch(
            stores.folder,
            disk_reserve_bytes(config),
            node_id=config.node_id,
            folders=auditing.devices.folders,
            consensus=consensus,
        )

    def watch_event_loop(self, metrics: Metrics, core: Core, runtime: Runtime) -> LoopLagMonitor:
        return LoopLagMonitor(
            on_lag=metrics.loop_lag, on_stall=metrics.loop_stalled, route=core.inspector.route, clock=runtime.monotonic
        )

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
        return Gateways(base, consensus, audit, keys, leader, requests, health)

    def select_jobs(self, jobs: Sequence[Job]) -> Sequence[Job]:
        return jobs

    def overwrite_freed_memory(self) -> None:
        overwrite_freed_memory_soon()


def _accepts(later: Later, node_id: str, kind: Kind) -> bool:
    """Return whether to accept a message from a node that is not a known member.

    A node without leader contact (it is joining, or membership changed while it was down) accepts Raft messages
    from any node with a certificate from the cluster CA, because that node may be the leader. RPCs are accepted
    only from members.
    """
    later.leader.survey.contacts.note(node_id)
    return kind is Kind.RAFT and later.consensus.raft.accepts_unknown_peers()
