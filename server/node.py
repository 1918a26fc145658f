"""One node: its parts (`parts.py`), what speaks to clients above them, and its life. The order of starting and
stopping, and why, is in DESIGN.md."""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from functools import partial
from pathlib import Path

import structlog

import holdfast
from holdfast.cluster.raft.consensus import Role
from holdfast.cluster.runtime import Runtime
from holdfast.cluster.seal.state import SealStatus
from holdfast.gateways.asgi import App
from holdfast.gateways.aws.gateway import AwsGateway, token_of_access_key
from holdfast.gateways.azure.gateway import AzureGateway
from holdfast.gateways.common.limits import DRAIN_TIMEOUT_S, FATAL_DRAIN_TIMEOUT_S
from holdfast.gateways.common.shedding import UNAUTHENTICATED_IN_FLIGHT_MAX, Credentials, LoadShedder
from holdfast.gateways.common.snapshots import SnapshotStreams
from holdfast.gateways.grpc import services
from holdfast.gateways.grpc.autopilot_service import AutopilotService
from holdfast.gateways.grpc.gateway import GrpcGateway
from holdfast.gateways.grpc.health import GrpcHealth
from holdfast.gateways.grpc.join_service import JoinService
from holdfast.gateways.grpc.keys_service import KeysService
from holdfast.gateways.grpc.kv_service import KvService
from holdfast.gateways.grpc.logical_service import LogicalService
from holdfast.gateways.grpc.raft_service import RaftService
from holdfast.gateways.grpc.replica_service import ReplicaService
from holdfast.gateways.grpc.seal_provider_service import SealProviderService
from holdfast.gateways.grpc.snapshot_service import SnapshotService
from holdfast.gateways.grpc.sys_service import SysService
from holdfast.gateways.listener import Gateways, Listener
from holdfast.gateways.vault.gateway import VaultGateway
from holdfast.proto.errors import HoldfastError
from holdfast.server import plugins
from holdfast.server.client_trust import ClientTrust
from holdfast.server.config import ConfigError, NodeConfig, binds, parse_address
from holdfast.server.limits import TRANSFER_TIMEOUT_S
from holdfast.server.memory import overwrite_freed_memory_soon
from holdfast.server.parts import Parts
from holdfast.server.telemetry.http import MetricsServer

log = structlog.stdlib.get_logger(__name__)


class Node(Parts):
    """A node of the cluster. Construct it inside a running event loop, `start` it, `stop` it once."""

    def __init__(self, config: NodeConfig, runtime: Runtime | None = None, *, config_file: Path | None = None) -> None:
        super().__init__(config, runtime, config_file=config_file)
        self._wire_gateways()

    def _wire_gateways(self) -> None:
        """What speaks to clients, over the layers below, and the health and metrics that describe them."""
        self._grpc_health = GrpcHealth(services=services.NAMES, state=lambda: self._health().state)
        snapshots = SnapshotStreams(
            self._config.node_id,
            handle=self._handle,
            allowed=self._core.allowed,
            maker=self._snapshots,
            distribution=self._distribution,
        )
        methods = services.methods(
            {
                "KvService": KvService(self._handle, self._core.read_all, self._watches),
                "LogicalService": LogicalService(self._handle),
                "RaftService": RaftService(self._handle),
                "JoinService": JoinService(self._handle, self._joining.api_ca),
                "SnapshotService": SnapshotService(self._handle, snapshots),
                "SealProviderService": SealProviderService(self._handle),
                "KeysService": KeysService(self._handle),
                "AutopilotService": AutopilotService(self._handle),
                "ReplicaService": ReplicaService(self._consensus),
                "SysService": SysService(self._handle),
            },
            self._grpc_health,
        )
        gateways = Gateways(
            grpc=GrpcGateway(self._interceptor, methods),
            vault=VaultGateway(self._interceptor, self._handle, snapshots, self._leader_elsewhere),
            azure=AzureGateway(self._interceptor, self._handle, self._config.azure),
            aws=AwsGateway(self._interceptor, self._handle, self._core.signer, self._config.aws, now=self._runtime.now),
        )
        app = self._shed_load(gateways)
        files = {"cert_file": Path(self._config.api.tls.cert_file), "key_file": Path(self._config.api.tls.key_file)}
        self._listeners = {
            field: Listener(app, address=parse_address(bind), **files)
            for field, bind in binds(self._config).items()
            if field.startswith("api.")
        }
        for listener in self._listeners.values():
            self._certificates.on_reload(listener.reload_certificate)
        asks = self._listeners.get("api.certificate_bind", self._listeners["api.bind"])
        self._client_trust = ClientTrust(
            self._consensus,
            barrier=self._barrier,
            methods=plugins.served(self._plugins, "auth"),
            trust=asks.trust,
            takes=asks.takes,
            clock=self._runtime.monotonic,
        )
        self._raft.on_replaced(lambda _: self._client_trust.replaced())
        self._loops.append(
            self._leader_loop(
                "client trust",
                self._replication.unless_secondary(self._client_trust.step, shared=False),
                rest=self._client_trust.rest,
            )
        )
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

    def _shed_load(self, gateways: App) -> App:
        inspector, clock = self._core.inspector, self._runtime.monotonic
        signing_token = partial(token_of_access_key, self._core.signer, self._runtime.now)
        return LoadShedder(
            gateways,
            Credentials(knows_token=inspector.knows_token, signing_token=signing_token, clock=clock),
            overdue=self._raft.overdue,
            has_room=lambda: self._interceptor.in_flight < UNAUTHENTICATED_IN_FLIGHT_MAX,
            on_request=self._loop_lag.note_request,
            on_shed=self._metrics.request_shed,
            clock=clock,
        )

    def _leader_elsewhere(self) -> str:
        """Where clients reach the node that leads; empty when none is known, or this one does."""
        status = self._consensus.status()
        if status.role is Role.LEADER:
            return ""
        return next((p.member.api_address for p in status.peers if p.member.node_id == status.leader_id), "")

    def reload_certificates(self) -> None:
        """Read the certificates again (SIGHUP)."""
        self._certificates.reload()

    async def start(self) -> None:
        """Start everything, lower layers first: who listens can serve. Returns when the client port is open.

        Raises ConfigError when a port cannot be bound, HoldfastError when a part cannot start."""
        await self._network.start()
        await self._raft.start()
        self._replication.start()
        await self._seal.load()
        self._seal.on_change(self._seal_changed)
        self._sealing.start()
        self._watches.start()
        self._distribution.start()
        if self._schedule is not None:
            self._schedule.start()
        for loop in self._loops:
            loop.start()
        self._loop_lag.start()
        self._consensus.on_role_change(lambda _: self._grpc_health.refresh())
        await self._grpc_health.start()
        for field, listener in self._listeners.items():
            await _bound(field, listener.start)
        if self._metrics_server is not None:
            await _bound("metrics.bind", self._metrics_server.start)

    async def stop(self) -> None:
        """Leave in order: turn clients away, let calls end, hand leadership on, drop the keys, close the books."""
        log.info("stopping")
        await self._grpc_health.stop()
        await self._watches.stop()
        await self._close_to_clients(DRAIN_TIMEOUT_S)
        await self._hand_over()
        await self._stop_parts()
        if self._metrics_server is not None:
            await self._metrics_server.stop()
        self._held.close()
        log.info("stopped")

    async def discard(self) -> None:
        """After a start that failed: end what has begun."""
        await self._close_to_clients(0.0)
        await self._stop_parts()
        self._held.close()

    async def abandon(self) -> None:
        """After a fatal error: let the answers out that report it, and touch nothing else."""
        await self._close_to_clients(FATAL_DRAIN_TIMEOUT_S)

    async def _close_to_clients(self, drain_s: float) -> None:
        for listener in self._listeners.values():
            listener.close()
        await self._interceptor.drain(drain_s)
        for listener in self._listeners.values():
            await listener.stop()

    async def _stop_parts(self) -> None:
        """Those above first; who has not begun has nothing to end."""
        self._loop_lag.stop()
        await self._watches.stop()
        for loop in self._loops:
            await loop.stop()
        await self._upkeep.leases.stop()
        if self._schedule is not None:
            self._schedule.stop()
        await self._sealing.stop()
        await self._seal.close()
        if self._hsm is not None:
            await self._hsm.stop()
        await self._auditing.stop()
        await self._distribution.stop()
        await self._replication.stop()
        await self._raft.stop()
        await self._network.stop()

    async def _hand_over(self) -> None:
        try:
            status = self._consensus.status()
            if status.role is not Role.LEADER or len(status.peers) < 2:
                return
            successor = await self._consensus.transfer_leadership(timeout_s=TRANSFER_TIMEOUT_S)
            log.info("handed leadership on", leader_id=successor)
        except HoldfastError as error:  # Unavailable from a node that was asked to stop before it had started
            log.info("leadership was not handed on; the others will elect", reason=error.reason)

    @property
    def version(self) -> str:
        """What runs here, as it is shown."""
        return holdfast.__version__

    @property
    def sealed(self) -> bool:
        """Whether the node holds no keys, as it does after every start."""
        return self._seal.sealed

    def _seal_changed(self, status: SealStatus) -> None:
        if status.sealed:
            self._core.forget()
            self._watches.disturbed()
            if self._hsm is not None:
                self._hsm.close()
            if status.last_seal_reason or status.role is Role.LEADER:  # it held keys, or has just made them
                overwrite_freed_memory_soon()
            self._auditing.sealed(status.last_seal_reason)
        else:
            if self._hsm is not None:
                self._hsm.open()
            self._auditing.event("unsealed")
        log.info("seal_state", sealed=status.sealed, initialized=status.initialized, reason=status.last_seal_reason)
        self._grpc_health.refresh()


async def _bound(field: str, start: Callable[[], Awaitable[None]]) -> None:
    try:
        await start()
    except OSError as error:
        raise ConfigError(f"{field}: cannot be bound: {error.strerror or error}") from error
