"""In-process nodes for front-end tests: the real services, core, seal and KV engine over LocalConsensus.

Calls between nodes stay in memory. Only consensus, TLS and the gRPC transport are left out.
"""

import asyncio
import itertools
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager
from dataclasses import replace
from pathlib import Path
from typing import Any, cast
from unittest import mock

import grpc
from google.rpc import error_details_pb2, status_pb2
from support.node.local_consensus import LocalConsensus
from support.node.seal_managers import stream
from support.node.watches import new_watches

from holdfast.cluster.changes import Changes
from holdfast.cluster.peer.calls import Handler
from holdfast.cluster.peer.dialer import DialFailed
from holdfast.cluster.raft.autopilot import AutopilotState
from holdfast.cluster.raft.consensus import Role
from holdfast.cluster.runtime import Runtime
from holdfast.cluster.seal.seal import SealManager
from holdfast.core.assembly import Guards, Plugins, Settings
from holdfast.core.audit import AuditBroker
from holdfast.core.core import Core
from holdfast.core.mounts.router import SystemMount
from holdfast.core.network.guard import NetworkGuard
from holdfast.core.quotas.leases import LeaseQuotas
from holdfast.engines.kv.engine import KvEngine
from holdfast.engines.kv.sys_paths import kv_mounts
from holdfast.gateways.common.health import HealthReport, state_of
from holdfast.gateways.common.interceptor import Interceptor
from holdfast.gateways.grpc.frames import Encoded
from holdfast.gateways.grpc.gateway import status_of
from holdfast.gateways.grpc.keys_service import KeysService
from holdfast.gateways.grpc.kv_service import KvService
from holdfast.gateways.grpc.logical_service import LogicalService
from holdfast.gateways.grpc.metadata import call_of
from holdfast.gateways.grpc.raft_service import RaftService
from holdfast.gateways.grpc.rpc import entry_of
from holdfast.gateways.grpc.seal_provider_service import SealProviderService
from holdfast.gateways.grpc.sys_service import SysService
from holdfast.proto.errors import Fatal, HoldfastError, Unavailable
from holdfast.proto.v1 import kv_pb2, sys_pb2
from holdfast.server.config import SealSettings
from holdfast.server.members.forwarding import PeerForwarder, serve_forwarded
from holdfast.server.members.member_status import MemberStatus, MemberStatuses
from holdfast.server.seal.sealing import Sealing
from holdfast.server.service.members import MemberHealth
from holdfast.server.snapshots.loaded import LoadedSnapshots
from holdfast.server.sys.keys import KeyPaths
from holdfast.server.sys.leadership import LeadershipPaths
from holdfast.server.sys.metrics import MetricsRenderer, ObservingPaths
from holdfast.server.sys.providers import SealProviderPaths
from holdfast.server.sys.raft import RaftPaths
from holdfast.server.sys.seal import Conditions, Founding, SealPaths
from holdfast.server.sys.snapshots import SnapshotPaths
from holdfast.server.telemetry.metrics import Metrics

_NO_CONDITIONS = Conditions(
    reminder="",
    differing_providers=(),
    differing_settings=(),
    ignored_settings=[],
    import_state="",
    in_drill=False,
    initialization_advice="",
    join_problem="",
    seconds_until_seal=None,
    is_waking=False,
    failed_checks=(),
)


class CallFailed(Exception):
    """The decoded error status of a call."""

    def __init__(self, status: status_pb2.Status) -> None:
        super().__init__(status.message)
        self.code = next(code for code in grpc.StatusCode if code.value[0] == status.code)
        self.reason, self.field, self.retry_ms, self.details = "", "", 0, {}
        for packed in status.details:
            for message in (
                error_details_pb2.ErrorInfo(),
                error_details_pb2.RetryInfo(),
                error_details_pb2.BadRequest(),
            ):
                if packed.Unpack(message):
                    self._take(message)

    def _take(self, message: Any) -> None:
        if isinstance(message, error_details_pb2.ErrorInfo):
            self.reason, self.details = message.reason, dict(message.metadata)
        elif isinstance(message, error_details_pb2.RetryInfo):
            self.retry_ms = message.retry_delay.ToMilliseconds()
        else:
            self.field = message.field_violations[0].field


class Switchboard:
    """PeerCalls of all nodes."""

    def __init__(self) -> None:
        self.handlers: dict[tuple[str, str], Handler] = {}
        self.calls: list[tuple[str, str, str]] = []

    def port(self, node_id: str) -> Port:
        return Port(self, node_id)


class Port:
    """PeerCalls of one node. `down`: members that cannot be reached."""

    def __init__(self, board: Switchboard, node_id: str) -> None:
        self._board = board
        self._node_id = node_id
        self.down: set[str] = set()

    def serve(self, name: str, handler: Handler) -> None:
        self._board.handlers[self._node_id, name] = handler

    async def call(self, node_id: str, name: str, payload: bytes, *, timeout_s: float) -> bytes:
        self._board.calls.append((self._node_id, node_id, name))
        if node_id in self.down:
            raise Unavailable("not delivered")
        return await self._board.handlers[node_id, name](self._node_id, payload)


async def trusts_everybody(_node_id: str) -> bool:
    return True


class FrontEndNode:
    """A node's front end and the layers below it. Construct it in a running loop, then `await load()`."""

    def __init__(self, consensus: LocalConsensus, board: Switchboard, *, in_flight_max: int = 100) -> None:
        self.consensus = consensus
        self.port = board.port(consensus.node_id)
        self._statuses = MemberStatuses(
            self.port, consensus.node_id, lambda: MemberStatus(sealed=self.seal.sealed, version="test")
        )
        self.fatal: list[Fatal] = []
        self.metrics = Metrics(version="test")
        self.runtime = runtime = Runtime(random_bytes=stream(consensus.node_id), on_fatal=self.fatal.append)
        self.seal = SealManager(consensus, runtime=runtime)
        self.sealing = Sealing(
            SealSettings(),
            changes=Changes(),
            node_id=consensus.node_id,
            seal=self.seal,
            consensus=consensus,
            calls=self.port,
            metrics=self.metrics,
            event=lambda _name, **_data: None,
            trusts=trusts_everybody,
            runtime=runtime,
        )
        self.admitted: list[str] = []
        self.events: list[tuple[str, dict[str, Any]]] = []
        self.core = Core(
            node_id=consensus.node_id,
            consensus=consensus,
            barrier=lambda: self.seal.barrier,
            plugins=Plugins(engines={"kv": KvEngine()}, system=self.operator_mounts()),
            forwarder=PeerForwarder(self.port, self.metrics),
            audit=AuditBroker(()),
            settings=Settings(),
            runtime=runtime,
            guards=Guards(
                lease_quotas=LeaseQuotas(consensus, barrier=lambda: self.seal.barrier, runtime=runtime),
                network=NetworkGuard(runtime=runtime),
            ),
        )
        self.watches = new_watches(
            consensus,
            self.core,
            barrier=lambda: self.seal.barrier,
            watches_max=10,
            runtime=runtime,
        )
        serve_forwarded(self.port, self.core.handle, self.core.authorize, self.fatal.append)
        counter = itertools.count(1)
        self.interceptor = Interceptor(
            meter=self.metrics.calls,
            runtime=replace(runtime, random_bytes=lambda size: next(counter).to_bytes(size, "big")),
            in_flight_max=in_flight_max,
        )
        self.kv = KvService(self.core.handle, self.core.authenticate, self.core.read_all, self.watches)
        self.logical = LogicalService(self.core.handle, self.core.authenticate)
        self.raft = RaftService(self.core.handle)
        self.sys = SysService(self.core.handle)
        self.keys = KeysService(self.core.handle)
        self.seal_providers = SealProviderService(self.core.handle)
        self.token = ""
        self.shares: tuple[str, ...] = ()

    def operator_mounts(self) -> list[SystemMount]:
        """Return a node's operator mounts, except snapshots and autopilot, which need real consensus."""
        consensus, runtime, nobody = self.consensus, self.runtime, cast("Any", None)
        no_autopilot = AutopilotState(healthy=True, failure_tolerance=0, leader="", voters=(), servers=())
        members = MemberHealth(consensus, lambda: no_autopilot, self._statuses.query)
        return [
            *SealPaths(
                version="test",
                consensus=consensus,
                seal=self.seal,
                sealing=self.sealing,
                on_quorum_return="manual",
                founding=Founding(
                    warnings=(), bootstrap=lambda txn: self.core.bootstrap(txn), found_cluster=None, wrap_new_key=None
                ),
                read_health=self.read_health,
                read_conditions=lambda: _NO_CONDITIONS,
                runtime=runtime,
            ).mounts(),
            *KeyPaths(
                consensus=consensus,
                seal=self.seal,
                make_token=lambda txn: self.core.create_root_token(txn),
                recover=self.sealing.recover_root_key,
                root_rotation=self.sealing.root_rotation,
                event=lambda name, **facts: self.events.append((name, facts)),
                runtime=runtime,
            ).mounts(),
            *SealProviderPaths(
                consensus.node_id,
                consensus=consensus,
                calls=self.port,
                wraps=self.sealing.wraps,
                manager=self.sealing.providers,
                enrolment=self.sealing.enrolment,
                runtime=runtime,
            ).mounts(),
            *RaftPaths(
                consensus,
                nobody,
                members,
                admitted=self.admit,
                identify=mock.AsyncMock(side_effect=DialFailed("connection_refused")),
                check_reaches_leader=mock.AsyncMock(),
                runtime=runtime,
            ).mounts(),
            *LeadershipPaths(consensus, folder=Path(), runtime=runtime, query_member=self._statuses.query).mounts(),
            *SnapshotPaths(nobody, None).mounts(),
            *kv_mounts(LoadedSnapshots(self.seal, nobody, None, runtime), lambda *_: None),
            *ObservingPaths(
                mock.Mock(node_id="node"),
                MetricsRenderer(self.metrics, runtime),
                runtime,
                lambda: asyncio.sleep(0, self.interceptor.describe_calls()),
            ).mounts(),
        ]

    async def admit(self, node_id: str) -> None:
        self.admitted.append(node_id)

    async def read_health(self) -> HealthReport:
        await asyncio.sleep(0)
        return self.health()

    def health(self) -> HealthReport:
        state = state_of(self.consensus, initialized=self.seal.initialized, sealed=self.seal.sealed)
        return HealthReport(state=state, node_id=self.consensus.node_id, version="test", leader_id="")

    async def call(
        self, method: Callable[[Any, Any], Any], message: Any, *, timeout_s: float | None = 20.0, **metadata: str
    ) -> Any:
        """Call a method of a service, with this node's token unless another one is given. Raises Refused."""
        sent = {"x-holdfast-token": self.token, **{f"x-holdfast-{k.replace('_', '-')}": v for k, v in metadata.items()}}
        headers = [(k.encode(), v.encode()) for k, v in sent.items() if v]
        if timeout_s is not None:
            headers.append((b"grpc-timeout", f"{int(timeout_s * 1000)}m".encode()))
        scope = {"headers": headers, "client": ("127.0.0.1", 5000), "extensions": {}}
        try:
            reply = await self.interceptor.serve(entry_of(method), call_of, scope, method, message)
        except HoldfastError as error:
            raise CallFailed(status_of(error)) from None
        return kv_pb2.BatchGetResponse.FromString(b"".join(reply.parts)) if isinstance(reply, Encoded) else reply


async def one_node(**options: int) -> FrontEndNode:
    """Return an initialized, unsealed leader."""
    node = FrontEndNode(LocalConsensus("node-1"), Switchboard(), **options)
    await node.seal.load()
    await open_all(node)
    return node


async def two_nodes() -> tuple[FrontEndNode, FrontEndNode]:
    """A leader and a follower with the same state, initialised and unsealed."""
    board = Switchboard()
    leading = LocalConsensus("node-1")
    following = LocalConsensus("node-2", role=Role.FOLLOWER, leader_id="node-1")
    leading.attach(following)
    leader, follower = FrontEndNode(leading, board), FrontEndNode(following, board)
    await leader.seal.load()
    await follower.seal.load()
    await open_all(leader, follower)
    return leader, follower


async def open_all(first: FrontEndNode, *others: FrontEndNode) -> None:
    made = await first.call(first.sys.Init, sys_pb2.InitRequest(secret_shares=1))
    for node in (first, *others):
        await node.call(node.sys.Unseal, sys_pb2.UnsealRequest(share=made.shares[0]))
        node.token, node.shares = made.root_token, tuple(made.shares)


@asynccontextmanager
async def serving_node(**options: int) -> AsyncIterator[FrontEndNode]:
    """Like `one_node`, but close the node on exit."""
    node = await one_node(**options)
    try:
        yield node
    finally:
        await node.seal.close()


@asynccontextmanager
async def serving_nodes() -> AsyncIterator[tuple[FrontEndNode, FrontEndNode]]:
    """Like `two_nodes`, but close the nodes on exit."""
    leader, follower = await two_nodes()
    try:
        yield leader, follower
    finally:
        await leader.seal.close()
        await follower.seal.close()
