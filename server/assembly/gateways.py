"""The last part of a node: its client ports, its workers and its metrics port."""

import asyncio
from functools import partial

from holdfast.gateways.asgi import App
from holdfast.gateways.batched_reads import BatchedReads
from holdfast.gateways.common.snapshots import SnapshotStreams
from holdfast.gateways.grpc import services
from holdfast.gateways.grpc.gateway import GrpcGateway
from holdfast.gateways.grpc.health import GrpcHealth
from holdfast.gateways.vault.events import EventStreams
from holdfast.server.assembly.audit import AuditParts
from holdfast.server.assembly.base import BaseParts
from holdfast.server.assembly.client_app import build_client_app
from holdfast.server.assembly.client_ports import ClientPorts
from holdfast.server.assembly.consensus import ConsensusParts
from holdfast.server.assembly.grpc_methods import build_grpc_methods
from holdfast.server.assembly.health import HealthParts
from holdfast.server.assembly.keys import KeyParts
from holdfast.server.assembly.leader import LeaderParts
from holdfast.server.assembly.requests import RequestParts
from holdfast.server.assembly.workers import collect_worker_parts
from holdfast.server.config import (
    ConfigError,
    parse_address,
)
from holdfast.server.members.addresses import find_remote_leader
from holdfast.server.sys.metrics import PublicMetrics
from holdfast.server.telemetry.http import MetricsServer


class Gateways:
    """Creates the gateways of all protocols, and opens and closes their ports."""

    def __init__(
        self,
        base: BaseParts,
        consensus: ConsensusParts,
        audit: AuditParts,
        keys: KeyParts,
        leader: LeaderParts,
        requests: RequestParts,
        health: HealthParts,
    ) -> None:
        self._base = base
        self._grpc_health = GrpcHealth(services=services.NAMES, state=lambda: health.node.report().state)
        core = requests.core
        app = _build_app(base, consensus, keys, leader, requests, self._grpc_health)
        reads = BatchedReads(core.read_batch, core.inspector, base.interceptor, requests.loop_lag.note_request)
        self._ports = ClientPorts(base.config, app, base.metrics.limits, reads, base.metrics.process.statuses)
        base.certificates.on_reload(self._ports.reload_certificates)
        base.certificates.on_reload(base.workers.reload_certificates)
        self._worker_parts = collect_worker_parts(base, consensus, audit, leader, requests, app)
        self._metrics_server = _build_metrics_server(base, health)

    async def start(self) -> None:
        """Open the ports and start the workers. Raises ConfigError if a port cannot be bound."""
        await self._grpc_health.start()
        await self._ports.start()
        if self._base.config.workers:
            self._base.metrics.limits.add(self._worker_parts.unauthenticated.limit)
            self._base.workers.start(self._worker_parts, self._ports)
        if self._metrics_server is not None:
            try:
                await self._metrics_server.start()
            except OSError as error:
                raise ConfigError(f"metrics.bind: cannot be bound: {error.strerror or error}") from error

    def refresh_health(self) -> None:
        """Tell the watchers of gRPC's health service about a change."""
        self._grpc_health.refresh()

    def set_keep_alive(self, is_enabled: bool) -> None:  # noqa: FBT001 - a setter
        """Choose whether the main process keeps its clients' connections open."""
        self._ports.set_keep_alive(is_enabled)

    async def stop_health_service(self) -> None:
        """Have gRPC's health service report that the node no longer serves."""
        await self._grpc_health.stop()

    async def close_to_clients(self, drain_s: float) -> None:
        """Reject new clients, let the requests in flight finish for at most `drain_s`, and close the client ports."""
        self._ports.close()
        await asyncio.gather(self._base.interceptor.drain(drain_s), self._base.workers.stop(drain_s))
        await self._ports.stop()

    async def close_metrics_port(self) -> None:
        """Stop serving metrics."""
        if self._metrics_server is not None:
            await self._metrics_server.stop()


def _build_app(
    base: BaseParts,
    consensus: ConsensusParts,
    keys: KeyParts,
    leader: LeaderParts,
    requests: RequestParts,
    grpc_health: GrpcHealth,
) -> App:
    config = base.config
    core = requests.core
    snapshots = SnapshotStreams(
        config.node_id,
        handle=requests.handle,
        allowed=core.allowed,
        maker=leader.snapshots.maker,
        distribution=leader.snapshots.distribution,
    )
    methods = build_grpc_methods(
        requests.handle,
        core=core,
        watches=requests.watches,
        joining=keys.joining,
        consensus=consensus.instrumented,
        snapshots=snapshots,
        health=grpc_health,
    )
    return build_client_app(
        config,
        base.runtime,
        base.interceptor,
        base.metrics,
        handle=requests.handle,
        authenticate=core.authenticate,
        signer=core.signer,
        inspector=core.inspector,
        grpc=GrpcGateway(base.interceptor, methods),
        snapshots=snapshots,
        leader_address=partial(find_remote_leader, config, consensus.instrumented),
        events=EventStreams(requests.watches, config.node_id),
        is_secondary=consensus.replication.is_secondary,
        public_metrics=PublicMetrics(leader.metrics_renderer),
        overdue=consensus.raft.overdue,
        on_request=requests.loop_lag.note_request,
    )


def _build_metrics_server(base: BaseParts, health: HealthParts) -> MetricsServer | None:
    config = base.config
    if config.metrics is None:
        return None
    server = MetricsServer(
        address=parse_address(config.metrics.bind), tls=config.api.tls, metrics=base.metrics, health=health.node.report
    )
    base.certificates.on_reload(server.reload_certificate)
    return server
