"""The work that no request asks for: upkeep, snapshots and self-initialization. Most of it acts only on the leader."""

from collections.abc import Awaitable, Callable
from dataclasses import dataclass
from functools import partial

import holdfast
from holdfast.core.recovery.restore.records import Declarations
from holdfast.core.scheduling.suspension import SuspensionDetector
from holdfast.core.vault_mode_setting import store_vault_mode
from holdfast.server.assembly.audit import AuditParts
from holdfast.server.assembly.base import BaseParts
from holdfast.server.assembly.consensus import ConsensusParts
from holdfast.server.assembly.keys import KeyParts
from holdfast.server.assembly.later import Later
from holdfast.server.assembly.upkeep import Upkeep
from holdfast.server.config import (
    NodeConfig,
    core_settings,
    initial_mode,
)
from holdfast.server.inconsistencies import Inconsistencies
from holdfast.server.initialization.backups import has_lasting_target
from holdfast.server.initialization.lone_founder import LoneFounderMonitor
from holdfast.server.initialization.service import SelfInitialization
from holdfast.server.initialization.survey import Survey
from holdfast.server.members.client_count import ClientCount
from holdfast.server.members.destinations import ClusterDestinations
from holdfast.server.members.version_history import VersionHistory
from holdfast.server.snapshots.node_snapshots import NodeSnapshots
from holdfast.server.sys.metrics import MetricsRenderer
from holdfast.storage.transaction import Transaction


@dataclass(frozen=True, kw_only=True)
class LeaderParts:
    """The components with background work. `jobs.py` schedules it."""

    destinations: ClusterDestinations
    upkeep: Upkeep
    snapshots: NodeSnapshots
    versions: VersionHistory
    suspension: SuspensionDetector
    clients: ClientCount
    inconsistencies: Inconsistencies
    metrics_renderer: MetricsRenderer
    survey: Survey
    lone_founder: LoneFounderMonitor
    bootstrap: Callable[[Transaction], Awaitable[str]]
    """Writes the first records of a new cluster, and returns the root token."""
    initialization: SelfInitialization


def build_leader(
    base: BaseParts, consensus: ConsensusParts, audit: AuditParts, keys: KeyParts, later: Later
) -> LeaderParts:
    """Create the components with background work."""
    config = base.config
    runtime = base.runtime
    instrumented = consensus.instrumented
    destinations = ClusterDestinations(config.node_id, instrumented, base.network, base.workers, runtime.on_fatal)
    upkeep = _build_upkeep(base, consensus, audit, keys, destinations, later)
    snapshots = _build_snapshots(base, consensus, audit, upkeep)
    versions = VersionHistory(holdfast.__version__, instrumented, consensus.barrier, runtime)
    clients = ClientCount(config.node_id, instrumented, base.network, consensus.barrier, runtime)
    tracker = consensus.replication.state_tracker
    inconsistencies = Inconsistencies(
        instrumented, base.network, consensus.barrier, lambda: tracker.whole and not tracker.closed, runtime
    )
    base.metrics.add_collector(inconsistencies)
    consensus.changes.observe(inconsistencies.count_unsent)
    survey = Survey(
        config, raft=consensus.raft, network=base.network, join=keys.automatic_join, target=snapshots.target
    )
    bootstrap = partial(_bootstrap, config, keys, later)
    initialization = SelfInitialization(
        settings=config.initialize,
        has_declared_seal=config.seal.is_declared,
        has_lasting_target=has_lasting_target(config),
        consensus=instrumented,
        seal=consensus.seal,
        barrier=consensus.barrier,
        gate=consensus.initialization_gate,
        survey=survey,
        join=keys.automatic_join,
        enrolment=keys.sealing.enrolment,
        bootstrap=bootstrap,
        handle=lambda request: later.requests.core.handle_declared(request),
        event=audit.auditing.event,
        runtime=runtime,
    )
    return LeaderParts(
        destinations=destinations,
        upkeep=upkeep,
        snapshots=snapshots,
        versions=versions,
        suspension=SuspensionDetector(runtime.monotonic),
        clients=clients,
        inconsistencies=inconsistencies,
        metrics_renderer=MetricsRenderer(base.metrics, runtime, integer_gauges=config.telemetry.integer_gauges),
        survey=survey,
        lone_founder=LoneFounderMonitor(instrumented, survey),
        bootstrap=bootstrap,
        initialization=initialization,
    )


def _build_upkeep(
    base: BaseParts,
    consensus: ConsensusParts,
    audit: AuditParts,
    keys: KeyParts,
    destinations: ClusterDestinations,
    later: Later,
) -> Upkeep:
    return Upkeep(
        base.plugins,
        consensus=consensus.instrumented,
        barrier=consensus.barrier,
        replication=consensus.replication,
        check_awake=keys.sealing.check_awake,
        revocations_per_s=base.config.leases.revocations_per_s,
        usage_interval_s=base.config.telemetry.usage_interval_s,
        metrics=base.metrics,
        event=audit.auditing.event,
        plugin_host=base.plugin_host,
        settings=core_settings(base.config),
        read_fallbacks=destinations.read_fallbacks,
        run_subrequest=lambda *request: later.requests.core.scheduled_requests.run(*request),
        cluster_id=lambda: consensus.seal.status().cluster_id,
        runtime=base.runtime,
    )


def _build_snapshots(base: BaseParts, consensus: ConsensusParts, audit: AuditParts, upkeep: Upkeep) -> NodeSnapshots:
    return NodeSnapshots(
        base.config,
        raft=consensus.raft,
        consensus=consensus.instrumented,
        network=base.network,
        seal=consensus.seal,
        barrier=consensus.barrier,
        replication=consensus.replication,
        declarations=Declarations(upkeep.engines, upkeep.methods),
        disk=audit.disk,
        metrics=base.metrics,
        gate=consensus.initialization_gate,
        requests_waiting=lambda: base.interceptor.in_flight > 0,
        runtime=base.runtime,
        local_runtime=base.local_runtime,
    )


async def _bootstrap(config: NodeConfig, keys: KeyParts, later: Later, txn: Transaction) -> str:
    keys.joining.bootstrap(txn)
    vault_mode, strict_rules = initial_mode(config)
    if vault_mode or strict_rules:
        store_vault_mode(txn, enabled=vault_mode, strict_rules=strict_rules)
    return await later.requests.core.bootstrap(txn)
