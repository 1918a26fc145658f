"""The composition root: wires a node's components by hand, and starts and stops them.

Constructing a node opens the stores and connects the components; nothing runs until `Node.start`. DESIGN.md explains
the order of starting and stopping.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Sequence
from contextlib import ExitStack
from dataclasses import replace
from functools import partial
from pathlib import Path

import structlog

import holdfast
from holdfast.cluster.clock import ClusterClock
from holdfast.cluster.fail_stop import fail_stop
from holdfast.cluster.hsm.processes import Hsm
from holdfast.cluster.leader_loop import LeaderLoop
from holdfast.cluster.peer.history_check import HistoryCheck
from holdfast.cluster.peer.network import PeerNetwork
from holdfast.cluster.peer.tls import Kind, PeerTls
from holdfast.cluster.raft.consensus import Consensus, Member, Role
from holdfast.cluster.raft.node import RaftNode
from holdfast.cluster.replication.downstream import check_dr_secondaries_current
from holdfast.cluster.replication.removed_mounts import RemovedMounts
from holdfast.cluster.runtime import Runtime
from holdfast.cluster.seal.seal import SealManager
from holdfast.cluster.seal.state import SealStatus
from holdfast.cluster.snapshot.copies import reason_for_sealing
from holdfast.core.assembly import Guards, Plugins
from holdfast.core.audit.engine import audit_mounts
from holdfast.core.background.suspension import SuspensionDetector
from holdfast.core.binary.host.plugin_host import PluginHost
from holdfast.core.core import Core
from holdfast.core.mounts.catalog import catalog_mounts
from holdfast.core.mounts.router import SystemMount
from holdfast.core.outbound.resources import resources
from holdfast.core.pipeline.contention import RecordQueues
from holdfast.core.pipeline.node_operations import not_joined
from holdfast.core.pipeline.role import ClusterRole
from holdfast.core.plugin.internal.contract import ActionContext
from holdfast.core.request import Request, Response
from holdfast.core.restore.records import Declarations
from holdfast.core.shares.limit import LimitState
from holdfast.core.vault_mode.state import store_vault_mode
from holdfast.core.watch import Watches
from holdfast.core.watch.event_source import EventSource
from holdfast.core.watch.publisher import Publisher
from holdfast.engines.kv.stream_events import SecretEvents
from holdfast.engines.kv.sys_paths import kv_mounts
from holdfast.engines.kv.watch_events import WatchedSecrets
from holdfast.gateways.batched_reads import BatchedReads
from holdfast.gateways.common.health import HealthReport
from holdfast.gateways.common.limits import DRAIN_TIMEOUT_S, FATAL_DRAIN_TIMEOUT_S, WATCHES_MAX
from holdfast.gateways.common.snapshots import SnapshotStreams
from holdfast.gateways.grpc import services
from holdfast.gateways.grpc.gateway import GrpcGateway
from holdfast.gateways.grpc.health import GrpcHealth
from holdfast.gateways.grpc.operator_calls import Handle
from holdfast.gateways.vault.events import EventStreams
from holdfast.proto.errors import Fatal, HoldfastError, Uninitialized
from holdfast.server import plugins
from holdfast.server.assembly.client_app import build_client_app, build_interceptor
from holdfast.server.assembly.client_ports import ClientPorts
from holdfast.server.assembly.grpc_methods import build_grpc_methods
from holdfast.server.assembly.request_limits import lease_quotas, network_guard, rate_limiter
from holdfast.server.assembly.upkeep import Upkeep
from holdfast.server.audit.auditing import Auditing
from holdfast.server.audit.settings import device_settings, own_paths
from holdfast.server.azure_vault.engine import AzureVaultEngine
from holdfast.server.certificates.peer import PeerCertificate
from holdfast.server.certificates.reload import Certificates
from holdfast.server.clock.purge_hold import PurgeHold
from holdfast.server.clock.sync import ClockSync
from holdfast.server.config import (
    ConfigError,
    NodeConfig,
    TlsFiles,
    core_settings,
    disk_reserve_bytes,
    parse_address,
    raft_timing,
    shutdown_delay_s,
)
from holdfast.server.configuration import binary_plugins
from holdfast.server.import_status import ImportStatus
from holdfast.server.inconsistencies import Inconsistencies
from holdfast.server.initialization.backups import has_lasting_target
from holdfast.server.initialization.lone_founder import LoneFounderMonitor
from holdfast.server.initialization.progress import InitializationGate
from holdfast.server.initialization.service import SelfInitialization
from holdfast.server.initialization.survey import Survey
from holdfast.server.join.automatic import AutomaticJoin, defers_founding
from holdfast.server.join.service import Joining
from holdfast.server.members.api_address import ApiAddressUpdater
from holdfast.server.members.client_count import ClientCount
from holdfast.server.members.destinations import ClusterDestinations
from holdfast.server.members.feature_level import FeatureLevelManager
from holdfast.server.members.forwarding import PeerForwarder, serve_forwarded, serve_reads, serve_submissions
from holdfast.server.members.member_status import MemberStatus, MemberStatuses
from holdfast.server.members.version_history import VersionHistory
from holdfast.server.plugin_gate import PluginGate
from holdfast.server.process import identity
from holdfast.server.process.disk import DiskWatch
from holdfast.server.process.limits import TRANSFER_TIMEOUT_S
from holdfast.server.process.memory import overwrite_freed_memory_soon
from holdfast.server.process.setup import DataFolder
from holdfast.server.replication.connections import clear_caches_after_restores, watch_positions
from holdfast.server.replication.filters import PathFilters
from holdfast.server.replication.node_replication import NodeReplication
from holdfast.server.requirements.host import Host
from holdfast.server.requirements.members import MemberRequirements
from holdfast.server.requirements.stored import StoredRequirements
from holdfast.server.seal.sealing import Sealing
from holdfast.server.service.members import MemberHealth
from holdfast.server.service.monitor import ServiceMonitor
from holdfast.server.service.node_health import NodeHealth
from holdfast.server.settings.comparison import SettingsComparison
from holdfast.server.settings.copies import export_settings
from holdfast.server.settings.initial import find_ignored
from holdfast.server.settings.scopes import compute_digests
from holdfast.server.snapshots.node_snapshots import NodeSnapshots
from holdfast.server.sys.capacity import capacity_mount
from holdfast.server.sys.drill import DrillPaths
from holdfast.server.sys.import_preflight import PreflightPaths
from holdfast.server.sys.inconsistencies import InconsistencyPaths
from holdfast.server.sys.join import Redemption
from holdfast.server.sys.keys import KeyPaths
from holdfast.server.sys.leadership import LeadershipPaths
from holdfast.server.sys.metrics import MetricsRenderer, ObservingPaths, PublicMetrics
from holdfast.server.sys.providers import SealProviderPaths, name_differences
from holdfast.server.sys.purge_hold import purge_hold_mount
from holdfast.server.sys.raft import RaftPaths
from holdfast.server.sys.seal import SealPaths
from holdfast.server.sys.service_status import ServiceStatusPaths
from holdfast.server.telemetry.cluster_gauges import AutopilotCollector
from holdfast.server.telemetry.cluster_limits import observe_peer_calls, observe_raft_queues
from holdfast.server.telemetry.http import MetricsServer
from holdfast.server.telemetry.instrumented_consensus import InstrumentedConsensus
from holdfast.server.telemetry.loop_lag import LoopLagMonitor
from holdfast.server.telemetry.metrics import Metrics, NodeState
from holdfast.server.workers.service import NodeParts
from holdfast.server.workers.supervisor import Supervisor
from holdfast.storage.barrier import Barrier
from holdfast.storage.batch import Record
from holdfast.storage.inconsistency import Inconsistency
from holdfast.storage.rocksdb import RocksStore
from holdfast.storage.rocksdb_home import RocksHome
from holdfast.storage.transaction import Transaction

log = structlog.stdlib.get_logger(__name__)


class Node:
    """A node of the cluster. Construct it inside a running event loop, `start` it, and `stop` it once."""

    def __init__(self, config: NodeConfig, runtime: Runtime | None = None, *, config_file: Path | None = None) -> None:
        """Open the stores and connect the components. `config_file` is the node.yaml that `config` was read from.

        Raises ConfigError if the data folder or a plug-in cannot be used, and Fatal if the stored data is corrupt.
        """
        self._local_runtime = replace(
            runtime or Runtime(),
            on_fatal=fail_stop(self._on_fatal, self._on_inconsistent),
            on_inconsistent=self._on_inconsistent,
        )
        """Has this machine's wall clock, for what is compared with TLS certificates, files and other machines."""
        self._clock = ClusterClock(self._local_runtime)
        self._runtime: Runtime = replace(
            self._clock.runtime,
            may_purge=lambda: self._clock_sync.may_purge(),  # built later
            explain_purge_hold=lambda: self._clock_sync.explain_hold(),
        )
        self._config = config
        self._config_file = config_file
        self._own_paths = own_paths(config, config_file)
        self._data_dir = Path(config.data_dir)
        memory = self._data_dir / "refused-hsm-pin.json"
        self._hsm = None if config.hsm is None else Hsm(config.hsm, memory=memory)
        self._plugin_host = PluginHost(
            binary_plugins.settings(config),
            read=lambda path: self._plugin_gate.read(path),  # built later
            check=lambda: self._plugin_gate.check(),
        )
        self._plugins = plugins.load(config.plugins, self._hsm, self._plugin_host, config.aws.arn_of_path)
        self.fatal: asyncio.Future[Fatal] = asyncio.get_running_loop().create_future()
        """Resolved when the node must stop immediately (fail-stop)."""
        self._is_stopping = False

        # It reads the journal's dates, which opening the journal changes.
        self._purge_hold = PurgeHold(self._data_dir, self._runtime, self._check_data_folder)
        self._open_data_folder()
        self._connect_peers()
        self._join_consensus()
        self._open_audit()
        self._plan_leader_work()
        self._guard_keys()
        self._prepare_snapshots()
        self._make_leader_loops()
        self._plan_initialization()
        self._watch_members()
        self._compare_settings()
        self._serve_requests()
        self._wire_gateways()

    def _open_data_folder(self) -> None:
        """Lock the data folder and open its stores."""
        config = self._config
        self._held = ExitStack()
        with ExitStack() as undo:
            undo.callback(self._held.close)
            self._folder = self._held.enter_context(DataFolder(self._data_dir))
            identity.claim(
                self._data_dir,
                node_id=config.node_id,
                cluster_name=config.cluster_name,
                throwaway=config.chaos.throwaway,
            )
            self._peer_certificate = (
                PeerCertificate(config, now=self._local_runtime.now) if config.cluster.secret_file else None
            )
            self._journal = RocksStore.open(self._data_dir / "journal")
            self._held.callback(self._journal.close)
            self._home = RocksHome.open(self._data_dir / "state")
            self._held.callback(self._home.close)
            undo.pop_all()

    def _check_data_folder(self) -> None:
        self._folder.check()

    def _connect_peers(self) -> None:
        """Create the metrics, load the certificates and set up the peer network."""
        config, runtime = self._config, self._runtime
        self._metrics = Metrics(version=holdfast.__version__)
        self._metrics.watch_outbound(resources())
        self._workers = Supervisor(config, runtime, self._own_paths)
        self._metrics.add_workers(self._workers.collect_metrics, self._workers.metrics.merge)
        self._interceptor = build_interceptor(config, runtime, self._metrics, self._workers.usage)
        self._certificates = Certificates(config, runtime=self._local_runtime)
        self._metrics.add_collector(self._certificates)
        self._network = PeerNetwork(
            node_id=config.node_id,
            bind=config.cluster.bind,
            tls=_peer_tls(config.cluster.tls),
            allow=self._accepts,
            lineage=lambda: self._raft.opening(),
            judge=lambda peer, opening: self._raft.judge(peer, opening),
            history=HistoryCheck(
                own=lambda: self._raft.history_header(), admits=lambda header: self._raft.admits_history(header)
            ),
        )
        self._certificates.on_reload(self._network.reload_certificates)

    def _join_consensus(self) -> None:
        """Create the Raft log, its state machine and the seal."""
        config, runtime = self._config, self._runtime
        self._raft = RaftNode(
            member=Member(
                node_id=config.node_id,
                cluster_address=config.cluster.advertise,
                api_address=config.api.advertise,
            ),
            initial_members=() if defers_founding(config) else _members(config),
            journal_store=self._journal,
            state=self._home,
            links=self._network,
            runtime=runtime,
            on_left_behind=lambda lineage: identity.leave_behind(self._data_dir, lineage),
            limits=config.raft.limits,
            timing=raft_timing(config),
        )
        self._metrics.limits.add(*observe_raft_queues(self._raft, config.raft.limits))
        self._metrics.limits.add(observe_peer_calls(self._network))
        self._clock_sync = ClockSync(self._clock, config.node_id, self._raft, self._network, self._purge_hold)
        self._metrics.add_collector(self._clock_sync)
        self._proposing = proposing = InstrumentedConsensus(self._raft, self._metrics, runtime, self._clock_sync)
        self._consensus: Consensus = proposing
        self._seal = SealManager(self._consensus, runtime=runtime, cluster_name=config.cluster_name)
        self._initialization_gate = InitializationGate(self._raft, self._seal)
        self._write_queues = RecordQueues(core_settings(config).limits)
        self._requirements = MemberRequirements(
            StoredRequirements(self._plugins),
            Host(self._plugins, self._plugin_host.settings, self._hsm),
            self._raft,
            self._network,
            self._barrier,
            runtime.on_inconsistent,
        )
        self._replication = NodeReplication(
            config,
            self._raft,
            self._network,
            proposing,
            self._barrier,
            self._metrics,
            runtime,
            self._can_audit,
            check_requirements=self._requirements.check_promotion,
            write_queues=self._write_queues,
            on_role_change=self._replication_role_changed,
        )
        self._plugin_gate: PluginGate = PluginGate(self._raft, self._consensus, self._replication, self._barrier)
        self._feature_level = FeatureLevelManager(self._raft, self._network, self._replication, runtime)

    def _plan_leader_work(self) -> None:
        """Create the background jobs that this node runs while it is the leader."""
        self._destinations = ClusterDestinations(
            self._config.node_id, self._consensus, self._network, self._workers, self._runtime.on_fatal
        )
        self._upkeep = Upkeep(
            self._plugins,
            consensus=self._consensus,
            barrier=self._barrier,
            replication=self._replication,
            revocations_per_s=self._config.leases.revocations_per_s,
            usage_interval_s=self._config.telemetry.usage_interval_s,
            metrics=self._metrics,
            event=self._auditing.event,
            plugin_host=self._plugin_host,
            settings=core_settings(self._config),
            read_fallbacks=self._destinations.read_fallbacks,
            run_subrequest=lambda *request: self._core.scheduled_requests.run(*request),  # built later
            cluster_id=lambda: self._seal.status().cluster_id,
            runtime=self._runtime,
        )

    def _open_audit(self) -> None:
        """Set up the audit devices and the disk space checks for them and the data folder."""
        config, runtime = self._config, self._runtime
        self._auditing = Auditing(
            node_id=config.node_id,
            consensus=self._consensus,
            barrier=self._barrier,
            metrics=self._metrics,
            runtime=runtime,
            calls=self._network,
            settings=device_settings(config.audit, config.node_id, self._own_paths, config.data_dir),
        )
        self._disk = DiskWatch(
            self._folder,
            disk_reserve_bytes(config),
            node_id=config.node_id,
            folders=self._auditing.devices.folders,
            consensus=self._consensus,
        )
        self._metrics.watch_disk(lambda: self._disk.available_bytes)

    def _guard_keys(self) -> None:
        """Set up access to the root key: joining, sealing and unsealing."""
        config, runtime = self._config, self._runtime
        self._joining = Joining(config, consensus=self._consensus, barrier=self._barrier, runtime=runtime)
        self._certificates.on_reload(self._joining.reload_certificates)
        self._certificates.on_reload(self._replication.reload_certificates)
        self._automatic_join = AutomaticJoin(
            config, raft=self._raft, network=self._network, admitted=self._joining.admitted, event=self._auditing.event
        )
        self._ignored_settings: list[str] = []
        self._sealing = Sealing(
            config.seal,
            node_id=config.node_id,
            seal=self._seal,
            consensus=self._consensus,
            calls=self._network,
            metrics=self._metrics,
            config_file=self._config_file,
            memory=self._data_dir / "refused-credentials.json",
            event=self._auditing.event,
            trusts=self._joining.trusts,
            check_secondaries=lambda: check_dr_secondaries_current(self._replication, runtime.monotonic()),
            runtime=runtime,
        )

    def _prepare_snapshots(self) -> None:
        """Set up saving, restoring and scheduling snapshots."""
        self._snapshots = NodeSnapshots(
            self._config,
            raft=self._raft,
            consensus=self._consensus,
            network=self._network,
            seal=self._seal,
            barrier=self._barrier,
            replication=self._replication,
            declarations=Declarations(self._upkeep.engines, self._upkeep.methods),
            disk=self._disk,
            metrics=self._metrics,
            gate=self._initialization_gate,
            requests_waiting=lambda: self._interceptor.in_flight > 0,
            runtime=self._runtime,
            local_runtime=self._local_runtime,
        )

    def _make_leader_loops(self) -> None:
        """Create the loops that run the leader's background jobs after `start`."""
        runtime = self._runtime
        self._leader_loop = loop = partial(LeaderLoop, runtime=runtime, on_failure=self._metrics.leader_work_failed)
        self._versions = VersionHistory(holdfast.__version__, self._consensus, self._barrier, runtime)
        self._suspension = SuspensionDetector(runtime.monotonic)
        self._clients = ClientCount(self._config.node_id, self._consensus, self._network, self._barrier, runtime)
        tracker = self._replication.state_tracker
        self._inconsistencies = Inconsistencies(
            self._consensus, self._network, self._barrier, lambda: tracker.whole and not tracker.closed, runtime
        )
        self._metrics.add_collector(self._inconsistencies)
        self._metrics_renderer = MetricsRenderer(
            self._metrics, runtime, integer_gauges=self._config.telemetry.integer_gauges
        )
        self._loops = [
            loop("standstill", self._suspension.step),
            loop("clock", self._clock_sync.step, rest=self._clock_sync.rest),
            loop("purge hold", self._clock_sync.save_hold),
            loop("disk", self._disk.step),
            loop("metrics interval", self._metrics_renderer.summaries.step),
            loop("certificates", self._certificates.step),
            loop("certificate files", self._certificates.reload_if_changed),
            loop("versions", self._replication.unless_secondary(self._versions.step)),
            *self._snapshots.loops(loop),
            loop("feature level", self._feature_level.step),
            loop("API address", ApiAddressUpdater(self._config, self._raft, self._network).step),
            loop("new clients", self._replication.unless_secondary(self._clients.collector.turn, shared=False)),
            loop("client retention", self._replication.unless_secondary(self._clients.recorder.turn, shared=False)),
            loop("inconsistencies", self._inconsistencies.step),
            loop("plugin processes", self._plugin_host.step),
            loop("plugin files", binary_plugins.Manifest(self._data_dir, self._raft, self._barrier).step),
            *self._upkeep.loops(loop),
        ]
        if self._peer_certificate is not None:
            renew = partial(self._peer_certificate.step, self._use_renewed_certificate)
            self._loops.append(loop("peer certificate", renew))
        if self._config.cluster.retry_join:
            self._loops.append(loop("join", self._automatic_join.step))

    def _use_renewed_certificate(self) -> None:
        self._network.reload_certificates()  # even if another file fails the checks of a full reload
        self._certificates.reload()

    def _plan_initialization(self) -> None:
        """Create the loop by which a new cluster initializes itself."""
        join = self._automatic_join
        self._survey = Survey(
            self._config, raft=self._raft, network=self._network, join=join, target=self._snapshots.target
        )
        self._lone_founder = LoneFounderMonitor(self._consensus, self._survey)
        if self._config.initialize is not None:
            self._loops.append(self._leader_loop("join list", self._lone_founder.step))
        self._initialization = SelfInitialization(
            settings=self._config.initialize,
            has_declared_seal=self._config.seal.is_declared,
            has_lasting_target=has_lasting_target(self._config),
            consensus=self._consensus,
            seal=self._seal,
            barrier=self._barrier,
            gate=self._initialization_gate,
            survey=self._survey,
            join=join,
            enrolment=self._sealing.enrolment,
            bootstrap=self._bootstrap,
            handle=lambda request: self._core.handle_declared(request),  # built later
            event=self._auditing.event,
            runtime=self._runtime,
        )
        self._loops.append(self._leader_loop("initialization", self._initialization.step, rest=asyncio.sleep))

    def _serve_requests(self) -> None:
        """Create the request pipeline and the watches."""
        config, runtime = self._config, self._runtime
        self._rate_limiter = rate_limiter(self._metrics, runtime)
        self._import_status = ImportStatus(lambda key: self._raft.state.get(key), self._barrier)
        self._metrics.add_collector(self._import_status)
        has_auth_plugins = any(plugin.kind == "auth" and not plugin.builtin for plugin in self._plugins)
        forwarder = PeerForwarder(self._network, self._metrics, has_auth_plugins=has_auth_plugins)
        guards = Guards(
            rate_limiter=self._rate_limiter,
            write_queues=self._write_queues,
            limits=self._metrics.limits,
            lease_quotas=lease_quotas(self._consensus, self._barrier, self._metrics, runtime),
            network=network_guard(self._metrics, self._auditing.event, runtime),
            role=lambda: self._replication.role,
            check_initialized=self._initialization_gate.check,
            check_leader=self._sealing.check_leader,
            check_disk_space=self._disk.check,
            check_fence=self._replication.fence.check_writes,
            check_side_effects=self._replication.fence.check_side_effects,
            secondaries_need=RemovedMounts(self._replication).still_needed,
            other_clusters=lambda: self._replication.source.lease_queries,
            waited_s=self._suspension.waited_s,
        )
        self._core = Core(
            node_id=config.node_id,
            consensus=self._consensus,
            barrier=self._barrier,
            runtime=runtime,
            audit=self._auditing.devices,
            plugins=Plugins(
                engines=self._upkeep.engines,
                methods=self._upkeep.methods,
                binary=self._upkeep.binary.backends,
                audit_search=self._auditing.search,
                destinations=self._destinations.read,
                fallbacks=self._destinations.read_fallbacks,
                check_members=self._requirements.diagnose,
                system=[
                    *audit_mounts(self._auditing.devices),
                    *catalog_mounts(self._plugins, sorted(self._auditing.devices.types), self._plugin_host.settings),
                    *self._joining.mounts,
                    *self._operator_mounts(),
                ],
            ),
            guards=guards,
            settings=core_settings(config),
            forwarder=forwarder,
            submitter=forwarder,
            on_clear=self._clear_dependent_caches,
            on_authorized=self._clients.collector.note,
            on_acme_order=self._clients.collector.note_acme_order,
        )
        self._clock_sync.share_ttls(self._core.ttls_s, self._core.set_ttls)
        publisher = Publisher(EventSource(SecretEvents(), self._barrier, self._core.transaction, runtime))
        self._raft.on_transitions = publisher.note
        self._watches = Watches(
            self._consensus,
            watches_max=WATCHES_MAX,
            access=self._core.access,
            subject=WatchedSecrets(),
            publisher=publisher,
            barrier=self._barrier,
            runtime=runtime,
            position_at=watch_positions(self._replication, self._raft),
        )
        self._metrics.limits.add(self._watches.limit)
        clear_caches_after_restores(self._raft, self._core)
        self._handle = self._workers.with_seal_wait(self._core.handle)
        self._loop_lag = LoopLagMonitor(
            on_lag=self._metrics.loop_lag,
            on_stall=self._metrics.loop_stalled,
            route=self._core.inspector.route,
            clock=runtime.monotonic,
        )
        serve_reads(self._network, self._core.read_for_follower, runtime.on_fatal)
        serve_forwarded(self._network, self._handle_forwarded, self._core.authorize, runtime.on_fatal)
        serve_submissions(self._network, self._core.leader_link.receiver.receive, runtime.on_fatal)
        self._raft.on_replaced(self._state_replaced)
        self._metrics.watch(self._state)
        self._watch_service(guards)
        if self._config.telemetry.vault_aliases:
            self._metrics.add_vault_aliases(cluster=self._config.cluster_name, node_id=self._config.node_id)

    def _watch_members(self) -> None:
        """Set up the leader's reports on the members' health."""
        self._statuses = MemberStatuses(self._network, self._config.node_id, self._member_status)
        self._member_health = MemberHealth(self._consensus, self._raft.autopilot_state, self._statuses.query)
        self._metrics.before_scrape(self._member_health.refresh)
        self._metrics.add_collector(AutopilotCollector(self._member_health.latest))

    def _compare_settings(self) -> None:
        """Set up the comparison of this node's cluster settings with the other members'."""
        self._digests = compute_digests(self._config)
        self._settings = SettingsComparison(
            self._digests,
            consensus=self._consensus,
            replication=self._replication,
            query=self._statuses.query,
            is_audited=self._auditing.is_audited,
        )
        self._loops.append(self._leader_loop("settings", self._settings.step))
        self._metrics.add_collector(self._settings)

    def _watch_service(self, guards: Guards) -> None:
        """Set up the summary of this node's service."""
        self._node_health: NodeHealth = NodeHealth(
            self._config.node_id,
            consensus=self._consensus,
            network=self._network,
            seal=self._seal,
            sealing=self._sealing,
            replication=self._replication,
            clock_sync=self._clock_sync,
            import_status=self._import_status,
            probe=self._core.probe,
            guards=guards,
            other_checks=(self._certificates.failures, self._snapshots.failures, self._lone_founder.failures),
            confirm_audit_outage=self._auditing.confirm_outage,
            is_stopping=lambda: self._is_stopping,
            set_keep_alive=self._set_keep_alive,
            on_change=self._service_changed,
            runtime=self._runtime,
        )
        self._service: ServiceMonitor = self._node_health.monitor
        self._loops += self._node_health.loops(self._leader_loop)
        self._metrics.add_collector(self._node_health.collector)

    def _service_changed(self) -> None:
        self._grpc_health.refresh()
        self._node_health.keep_alive.refresh()

    def _set_keep_alive(self, is_enabled: bool) -> None:  # noqa: FBT001 - a setter
        self._ports.set_keep_alive(is_enabled)
        self._workers.set_keep_alive(is_enabled)

    def _replication_role_changed(self, before: ClusterRole, role: ClusterRole) -> None:
        if role.check_serving != before.check_serving:
            self._core.clear_caches()
        if role.own_state != before.own_state:
            self._watches.disturbed()

    def _clear_dependent_caches(self) -> None:
        self._clients.collector.clear()
        self._workers.clear_caches()

    def _handle_forwarded(self, request: Request) -> Awaitable[Response]:
        self._loop_lag.note_request()
        return self._handle(request)

    def _operator_mounts(self) -> Sequence[SystemMount]:
        """Return the `sys/` mounts for operating this node and its cluster."""
        consensus, runtime = self._consensus, self._runtime
        drill = DrillPaths(self._raft, self._auditing.event)
        self._metrics.add_collector(drill)
        operation_tokens = self._replication.create_operation_tokens(self._seal, self._auditing)
        return [
            *drill.mounts(),
            *SealPaths(
                version=holdfast.__version__,
                consensus=consensus,
                seal=self._seal,
                unseal_members=self._sealing.unseal_members,
                seal_providers=lambda: self._sealing.providers.statuses,
                on_quorum_return=self._config.seal.on_quorum_return,
                bootstrap=self._bootstrap,
                health=self._health,
                settle=lambda: self._service.settle(),
                reminder=lambda: f"{self._feature_level.reminder()} {self._snapshots.safety_copies.reminder()}".strip(),
                differing_settings=self._settings.list_names,
                differing_providers=lambda: name_differences(self._sealing.providers.differences),
                ignored_settings=lambda: self._ignored_settings,
                import_state=self._import_status.get_state,
                in_drill=self._replication.in_drill,
                found_cluster=self._automatic_join.found_cluster,
                wrap_new_key=self._sealing.enrolment.wrap_new_key if self._config.seal.is_declared else None,
                initialization_advice=self._initialization.advise,
                join_problem=lambda: self._automatic_join.problem,
                seconds_until_seal=self._sealing.seconds_until_seal,
                failed_checks=lambda: self._node_health.failed_checks(),  # built later
                runtime=self._local_runtime,
            ).mounts(),
            *ServiceStatusPaths(
                health=self._health,
                members=self._member_health,
                differing_settings=self._settings.describe,
                is_vault_mode=lambda: self._core.inspector.is_vault_mode(),
                calls=self._network,
                runtime=runtime,
            ).mounts(),
            *KeyPaths(
                consensus=consensus,
                seal=self._seal,
                make_token=lambda txn: self._core.create_root_token(txn),
                recover=self._sealing.recover_root_key,
                root_rotation=self._sealing.root_rotation,
                event=self._auditing.event,
                runtime=runtime,
            ).mounts(),
            *SealProviderPaths(
                self._config.node_id,
                consensus=consensus,
                calls=self._network,
                wraps=self._sealing.wraps,
                manager=self._sealing.providers,
                enrolment=self._sealing.enrolment,
                runtime=runtime,
            ).mounts(),
            *RaftPaths(
                consensus,
                self._raft,
                self._member_health,
                admitted=self._joining.admitted,
                identify=self._network.identify,
                clock_skew_ms=self._clock_sync.skew_ms,
                runtime=runtime,
                like_vault=self._like_vault,
            ).mounts(),
            *LeadershipPaths(
                consensus,
                folder=self._data_dir,
                runtime=runtime,
                api_scheme=self._config.api.scheme,
                query_member=self._statuses.query,
                like_vault=self._like_vault,
                drain_plugins=self._plugin_host.drained,
            ).mounts(),
            *self._snapshots.mounts(),
            *kv_mounts(self._snapshots.loaded, PathFilters(self._replication, consensus, self._barrier).check_transfer),
            *ObservingPaths(
                self._config,
                self._metrics_renderer,
                runtime,
                self._describe_calls,
                self._like_vault,
                self._workers.follow_log,
            ).mounts(),
            *PreflightPaths(
                self._raft,
                self._network,
                self._barrier,
                self._plugins,
                self._plugin_host.settings,
                self._auditing.devices,
                runtime,
            ).mounts(),
            AzureVaultEngine(self._config.azure).mount(),
            capacity_mount(self._config.node_id, self._read_limits),
            purge_hold_mount(self._purge_hold, self._clock_sync, operation_tokens, self._auditing.event),
            *self._versions.mounts(),
            *self._feature_level.mounts(),
            *InconsistencyPaths(
                tokens=operation_tokens,
                consensus=consensus,
                barrier=self._barrier,
                replication=self._replication,
                snapshots=self._snapshots.loaded,
                event=self._auditing.event,
                runtime=runtime,
            ).mounts(),
            *self._replication.mounts(
                operation_tokens,
                self._seal,
                self._snapshots.safety_copies,
                self._auditing,
                Declarations(self._upkeep.engines, self._upkeep.methods),
            ),
            *Redemption(
                consensus,
                lambda request: self._core.serve_unauthenticated(request),
                settings=export_settings(self._config),
                runtime=runtime,
            ).mounts(),
        ]

    def _on_fatal(self, error: Fatal) -> None:
        if not self.fatal.done():
            self.fatal.set_result(error)

    def _on_inconsistent(self, found: Inconsistency) -> None:
        self._inconsistencies.report(found)

    def _accepts(self, node_id: str, kind: Kind) -> bool:
        """Return whether to accept a message from a node that is not a known member.

        A node without leader contact (it is joining, or membership changed while it was down) accepts Raft messages
        from any node with a certificate from the cluster CA, because that node may be the leader. RPCs are accepted
        only from members.
        """
        self._survey.contacts.note(node_id)
        return kind is Kind.RAFT and self._raft.accepts_unknown_peers()

    def _barrier(self) -> Barrier:
        """Return the unsealed barrier. Raises Uninitialized or Sealed."""
        try:
            return self._sealing.barrier
        except Uninitialized:
            if not (self._raft.status().peers or defers_founding(self._config)):
                raise not_joined() from None
            if self._config.initialize is not None:
                raise Uninitialized(
                    "the cluster is not initialized yet: `holdfast status` shows why it waits"
                ) from None
            raise

    async def _can_audit(self) -> bool:
        return await self._auditing.can_audit()

    async def _bootstrap(self, txn: Transaction) -> str:
        self._joining.bootstrap(txn)
        if self._config.vault_mode:
            store_vault_mode(txn, enabled=True)
        return await self._core.bootstrap(txn)

    def _state(self) -> NodeState:
        self._sealing.check()
        return NodeState(
            consensus=self._consensus.status(),
            initialized=self._seal.initialized,
            sealed=self._seal.sealed,
            in_flight=self._interceptor.in_flight,
            watches=len(self._watches),
        )

    def _member_status(self) -> MemberStatus:
        return self._node_health.member_status(self._digests)

    def _health(self) -> HealthReport:
        return self._node_health.report()

    def _state_replaced(self, keys_replaced: bool) -> None:  # noqa: FBT001 - a listener's form
        """Invalidate cached state after a restore or snapshot install, and seal if the keys were replaced."""
        self._core.clear_caches()
        self._plugin_host.end_all()
        self._watches.disturbed()
        if keys_replaced:
            self._seal.seal(reason_for_sealing(self._raft.state))

    def _wire_gateways(self) -> None:
        """Create the client gateways, with their health checks and metrics."""
        self._grpc_health = GrpcHealth(services=services.NAMES, state=lambda: self._health().state)
        snapshots = SnapshotStreams(
            self._config.node_id,
            handle=self._handle,
            allowed=self._core.allowed,
            maker=self._snapshots.maker,
            distribution=self._snapshots.distribution,
            feature_level=lambda: self._raft.state.feature_level,
        )
        methods = build_grpc_methods(
            self._handle,
            core=self._core,
            watches=self._watches,
            joining=self._joining,
            consensus=self._consensus,
            snapshots=snapshots,
            health=self._grpc_health,
        )
        self._app = build_client_app(
            self._config,
            self._runtime,
            self._interceptor,
            self._metrics,
            handle=self._handle,
            authenticate=self._core.authenticate,
            signer=self._core.signer,
            inspector=self._core.inspector,
            grpc=GrpcGateway(self._interceptor, methods),
            snapshots=snapshots,
            leader_address=self._remote_leader_address,
            events=EventStreams(self._watches, self._config.node_id),
            is_secondary=self._replication.is_secondary,
            public_metrics=PublicMetrics(self._metrics_renderer, self._core.inspector.is_vault_mode),
            overdue=self._raft.overdue,
            on_request=self._loop_lag.note_request,
        )
        reads = BatchedReads(
            self._core.read_batch, self._core.inspector, self._interceptor, self._loop_lag.note_request
        )
        self._ports = ClientPorts(self._config, self._app, self._metrics.limits, reads)
        self._certificates.on_reload(self._ports.reload_certificates)
        self._certificates.on_reload(self._workers.reload_certificates)
        self._metrics_server = (
            MetricsServer(
                address=parse_address(self._config.metrics.bind),
                tls=self._config.api.tls,
                metrics=self._metrics,
                health=self._health,
            )
            if self._config.metrics is not None
            else None
        )

        if self._metrics_server is not None:
            self._certificates.on_reload(self._metrics_server.reload_certificate)

    def _parts_for_workers(self) -> NodeParts:
        return NodeParts(
            core=self._core,
            handle=self._handle_forwarded,
            hand_over=self._workers.with_seal_wait(self._core.handle_for_worker),
            consensus=self._consensus,
            read=self._read_record,
            barrier=self._barrier,
            rate_limiter=self._rate_limiter,
            audit=self._auditing.devices,
            role=lambda: self._replication.role,
            clock_offset_s=lambda: self._clock.offset_s,
            explain_purge_hold=self._clock_sync.explain_hold,
            send_clients=self._clients.send,
            leader_address=self._remote_leader_address,
            app=self._app,
        )

    def _read_record(self, key: bytes) -> Record | None:
        if (check_read := self._proposing.check_read) is not None:
            check_read(key)
        return self._raft.state.get(key)

    async def _like_vault(self, ctx: ActionContext) -> bool:
        return ctx.request.lenient and await self._core.inspector.is_vault_mode()

    async def _describe_calls(self) -> list[tuple[str, str, str, float]]:
        return [*self._interceptor.describe_calls(), *await self._workers.calls_in_progress()]

    async def _read_limits(self) -> list[LimitState]:
        return [*self._metrics.limits.states(), *await self._workers.limit_states()]

    def _remote_leader_address(self) -> str:
        """Return the leader's API URL, or an empty string if the leader is unknown or is this node."""
        status = self._consensus.status()
        if status.role is Role.LEADER:
            return ""
        leader = next((peer.member for peer in status.peers if peer.member.node_id == status.leader_id), None)
        return f"{self._config.api.scheme}://{leader.api_address}" if leader else ""

    def reload_certificates(self) -> None:
        """Reload the certificates (SIGHUP)."""
        self._certificates.reload()

    async def start(self, prepare: Callable[[Handle], Awaitable[None]] | None = None) -> None:
        """Start the components, lower layers first, and return once the client port is open and can serve.

        prepare: sends requests to the node before any client can.
        Raises ConfigError if a port cannot be bound, and HoldfastError if a component cannot start.
        """
        await self._network.start()
        await self._raft.start()
        self._replication.start()
        await self._seal.load()
        self._ignored_settings = find_ignored(self._config, initialized=self._seal.initialized)
        self._seal.on_change(self._seal_changed)
        self._sealing.start()
        self._watches.start()
        self._snapshots.start()
        for loop in self._loops:
            loop.start()
        self._loop_lag.start()
        self._consensus.on_role_change(lambda _: self._service_changed())
        self._consensus.on_role_change(lambda _: self._plugin_host.end_stale())
        if prepare is not None:
            await prepare(self._handle)
        await self._grpc_health.start()
        await self._ports.start()
        if self._config.workers:
            parts = self._parts_for_workers()
            self._metrics.limits.add(parts.unauthenticated.limit)
            self._workers.start(parts, self._ports)
        if self._metrics_server is not None:
            await _start_listener("metrics.bind", self._metrics_server.start)

    async def stop(self) -> None:
        """Shut down gracefully: fail health checks, reject new clients, drain requests, transfer leadership, drop the
        keys, close the stores.
        """
        log.info("stopping")
        self._is_stopping = True
        await self._grpc_health.stop()
        await self._wait_for_load_balancers()
        await self._watches.stop()
        await self._close_to_clients(DRAIN_TIMEOUT_S)
        await self._clients.collector.flush()
        await self.hand_over()
        await self._stop_parts()
        if self._metrics_server is not None:
            await self._metrics_server.stop()
        self._held.close()
        log.info("stopped")

    async def discard(self) -> None:
        """Stop the components that were started before `start` failed."""
        await self._close_to_clients(0.0)
        await self._stop_parts()
        self._held.close()

    async def abandon(self) -> None:
        """After a fatal error, send the responses that report it and change nothing else."""
        await self._close_to_clients(FATAL_DRAIN_TIMEOUT_S)

    async def _wait_for_load_balancers(self) -> None:
        """Keep serving for `shutdown_delay`, while load balancers notice the failing health check and clients move."""
        if (delay_s := shutdown_delay_s(self._config)) and not self.sealed:
            self._node_health.keep_alive.refresh()
            await self.hand_over()  # otherwise no node would pass a health check that only the leader passes
            await asyncio.sleep(delay_s)

    async def _close_to_clients(self, drain_s: float) -> None:
        self._ports.close()
        await asyncio.gather(self._interceptor.drain(drain_s), self._workers.stop(drain_s))
        await self._ports.stop()

    async def _stop_parts(self) -> None:
        """Stop the components, upper layers first. Stopping a component that never started does nothing."""
        self._loop_lag.stop()
        await self._watches.stop()
        for loop in self._loops:
            await loop.stop()
        await self._upkeep.stop()
        await self._plugin_host.stop()
        self._snapshots.stop()
        await self._sealing.stop()
        await self._seal.close()
        if self._hsm is not None:
            await self._hsm.stop()
        await self._auditing.stop()
        await self._snapshots.distribution.stop()
        await self._replication.stop()
        await self._raft.stop()
        await self._network.stop()

    async def hand_over(self) -> None:
        """Transfer the leadership, if this node has it and another member can take it. A failure is only logged."""
        try:
            status = self._consensus.status()
            if status.role is not Role.LEADER or len(status.peers) < 2:
                return
            async with self._plugin_host.drained():
                successor = await self._consensus.transfer_leadership(timeout_s=TRANSFER_TIMEOUT_S)
            log.info("handed leadership on", leader_id=successor)
        except HoldfastError as error:  # Unavailable if the node is stopped before it has started
            log.info("leadership was not handed on; the others will elect", reason=error.reason)

    @property
    def version(self) -> str:
        """The version of this node, for display."""
        return holdfast.__version__

    @property
    def sealed(self) -> bool:
        """Whether the node holds no keys, as it does after every start."""
        return self._seal.sealed

    def _seal_changed(self, status: SealStatus) -> None:
        if status.sealed:
            self._workers.sealed(status.last_seal_reason)
            self._core.clear_caches()
            self._upkeep.clear_caches()
            self._inconsistencies.clear()
            self._plugin_host.end_all()
            self._watches.disturbed()
            if self._hsm is not None:
                self._hsm.close()
            if status.last_seal_reason or status.role is Role.LEADER:  # the node held or just generated keys
                overwrite_freed_memory_soon()
            self._auditing.sealed(status.last_seal_reason)
        else:
            if self._hsm is not None:
                self._hsm.open()
            self._auditing.unsealed()
            self._service.restart()
            self._workers.unsealed()
        log.info("seal_state", sealed=status.sealed, initialized=status.initialized, reason=status.last_seal_reason)
        self._service_changed()


async def _start_listener(field: str, start: Callable[[], Awaitable[None]]) -> None:
    try:
        await start()
    except OSError as error:
        raise ConfigError(f"{field}: cannot be bound: {error.strerror or error}") from error


def _peer_tls(tls: TlsFiles) -> PeerTls:
    return PeerTls(cert_file=Path(tls.cert_file), key_file=Path(tls.key_file), ca_file=Path(tls.ca_file))


def _members(config: NodeConfig) -> tuple[Member, ...]:
    return tuple(
        Member(node_id=m.node_id, cluster_address=m.cluster_address, api_address=m.api_address)
        for m in config.cluster.initial_members
    )
