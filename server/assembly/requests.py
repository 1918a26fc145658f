"""The request pipeline and the watches, and the calls by which other members send requests."""

from collections.abc import Awaitable, Sequence
from dataclasses import dataclass

from holdfast.cluster.replication.removed_mounts import RemovedMounts
from holdfast.core.assembly import Guards, Plugins
from holdfast.core.audit.engine import audit_mounts
from holdfast.core.core import Core
from holdfast.core.mounts.router import SystemMount
from holdfast.core.notifications.engine import NotificationsEngine
from holdfast.core.notifications.notifier import Notifier
from holdfast.core.quotas.limiter import RateLimiter
from holdfast.core.request import Request, Response
from holdfast.core.sys.catalog import catalog_mounts
from holdfast.core.watch import Watches
from holdfast.core.watch.event_source import EventSource
from holdfast.core.watch.publisher import Publisher
from holdfast.engines.kv.watch_events import WatchedSecrets
from holdfast.gateways.common.limits import WATCHES_MAX
from holdfast.gateways.grpc.operator_calls import Handle
from holdfast.server.assembly.audit import AuditParts
from holdfast.server.assembly.base import BaseParts
from holdfast.server.assembly.consensus import ConsensusParts
from holdfast.server.assembly.events import DESCRIBERS, EVENT_TYPES
from holdfast.server.assembly.host import Host
from holdfast.server.assembly.keys import KeyParts
from holdfast.server.assembly.later import Later
from holdfast.server.assembly.leader import LeaderParts
from holdfast.server.assembly.members import MemberParts
from holdfast.server.assembly.notifications import build_notifier
from holdfast.server.assembly.operator_mounts import build_operator_mounts
from holdfast.server.assembly.request_limits import lease_quotas, network_guard, rate_limiter
from holdfast.server.config import (
    core_settings,
)
from holdfast.server.import_status import ImportStatus
from holdfast.server.members.forwarding import PeerForwarder, serve_forwarded, serve_reads, serve_submissions
from holdfast.server.replication.connections import clear_caches_after_restores, watch_positions
from holdfast.server.telemetry.loop_lag import LoopLagMonitor


@dataclass(frozen=True, kw_only=True)
class RequestParts:
    """The components that serve requests, whatever their protocol."""

    import_status: ImportStatus
    rate_limiter: RateLimiter
    guards: Guards
    core: Core
    watches: Watches
    notifier: Notifier
    loop_lag: LoopLagMonitor
    handle: Handle
    """Serves a request of a client of this process."""
    handle_forwarded: Handle
    """Serves a request that another member or a worker has passed on."""


def build_requests(
    base: BaseParts,
    consensus: ConsensusParts,
    audit: AuditParts,
    keys: KeyParts,
    leader: LeaderParts,
    members: MemberParts,
    host: Host,
    later: Later,
) -> RequestParts:
    """Create the core with all of its mounts, and serve the other members' requests."""
    runtime = base.runtime
    limiter = rate_limiter(base.metrics, runtime)
    import_status = ImportStatus(lambda key: consensus.raft.state.get(key), consensus.barrier)
    base.metrics.add_collector(import_status)
    guards = _build_guards(base, consensus, audit, keys, leader, limiter)
    devices = audit.auditing.devices
    notifications = NotificationsEngine(
        EVENT_TYPES,
        lambda txn: later.requests.notifier.prepare_subscription(txn),
        guards.check_side_effects,
        lambda: later.requests.notifier.rights,
        runtime,
        base.config.cluster_name,
    )
    mounts = [
        *audit_mounts(devices),
        *catalog_mounts(base.plugins, sorted(devices.types), base.plugin_host.settings),
        *keys.joining.mounts,
        *notifications.mounts(),
        *build_operator_mounts(base, consensus, audit, keys, leader, members, import_status, later),
    ]
    core = _build_core(base, consensus, audit, leader, guards, mounts)
    consensus.clock_sync.share_ttls(core.ttls_s, core.set_ttls)
    source = EventSource(DESCRIBERS, consensus.barrier, core.transaction, runtime)
    watches = _build_watches(base, consensus, core, source)
    notifier = build_notifier(base, consensus, leader, core, source)
    clear_caches_after_restores(consensus.raft, core)
    handle = base.workers.with_seal_wait(core.handle)
    loop_lag = host.watch_event_loop(base.metrics, core, runtime)

    def handle_forwarded(request: Request) -> Awaitable[Response]:
        loop_lag.note_request()
        return handle(request)

    serve_reads(base.network, core.read_for_follower, runtime.on_fatal)
    serve_forwarded(base.network, handle_forwarded, core.authorize, runtime.on_fatal)
    serve_submissions(base.network, core.leader_link.receiver.receive, runtime.on_fatal)
    return RequestParts(
        import_status=import_status,
        rate_limiter=limiter,
        guards=guards,
        core=core,
        watches=watches,
        notifier=notifier,
        loop_lag=loop_lag,
        handle=handle,
        handle_forwarded=handle_forwarded,
    )


def _build_guards(
    base: BaseParts,
    consensus: ConsensusParts,
    audit: AuditParts,
    keys: KeyParts,
    leader: LeaderParts,
    limiter: RateLimiter,
) -> Guards:
    replication = consensus.replication
    return Guards(
        rate_limiter=limiter,
        write_queues=consensus.write_queues,
        limits=base.metrics.limits,
        lease_quotas=lease_quotas(consensus.instrumented, consensus.barrier, base.metrics, base.runtime),
        network=network_guard(base.metrics, audit.auditing.event, base.runtime),
        role=lambda: replication.role,
        check_initialized=consensus.initialization_gate.check,
        check_leader=keys.sealing.check_leader,
        check_awake=keys.sealing.check_awake,
        check_disk_space=audit.disk.check,
        check_fence=replication.fence.check_writes,
        check_side_effects=replication.fence.check_side_effects,
        secondaries_need=RemovedMounts(replication).still_needed,
        other_clusters=lambda: replication.source.lease_queries,
        waited_s=leader.suspension.waited_s,
    )


def _build_core(
    base: BaseParts,
    consensus: ConsensusParts,
    audit: AuditParts,
    leader: LeaderParts,
    guards: Guards,
    mounts: Sequence[SystemMount],
) -> Core:
    forwarder = PeerForwarder(base.network, base.metrics)
    clients = leader.clients.collector

    def clear_dependent_caches() -> None:
        clients.clear()
        base.workers.clear_caches()

    return Core(
        node_id=base.config.node_id,
        consensus=consensus.instrumented,
        barrier=consensus.barrier,
        runtime=base.runtime,
        audit=audit.auditing.devices,
        plugins=Plugins(
            engines=leader.upkeep.engines,
            methods=leader.upkeep.methods,
            binary=leader.upkeep.binary.backends,
            audit_search=audit.auditing.search,
            destinations=leader.destinations.read,
            fallbacks=leader.destinations.read_fallbacks,
            check_members=consensus.requirements.diagnose,
            hsm=base.hsm,
            system=mounts,
        ),
        guards=guards,
        settings=core_settings(base.config),
        forwarder=forwarder,
        submitter=forwarder,
        measurements=base.metrics.process.core,
        on_clear=clear_dependent_caches,
        on_authorized=clients.note,
        on_acme_order=clients.note_acme_order,
    )


def _build_watches(base: BaseParts, consensus: ConsensusParts, core: Core, source: EventSource) -> Watches:
    publisher = Publisher(source)
    consensus.raft.on_transitions = publisher.note
    watches = Watches(
        consensus.instrumented,
        watches_max=WATCHES_MAX,
        access=core.access,
        subject=WatchedSecrets(),
        publisher=publisher,
        barrier=consensus.barrier,
        runtime=base.runtime,
        position_at=watch_positions(consensus.replication, consensus.raft),
    )
    base.metrics.limits.add(watches.limit)
    return watches
