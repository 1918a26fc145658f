"""Assembles the gRPC services of a node's main process."""

from collections.abc import Mapping

from holdfast.cluster.raft.consensus import Consensus
from holdfast.core.core import Core
from holdfast.core.watch import Watches
from holdfast.gateways.common.snapshots import SnapshotStreams
from holdfast.gateways.grpc import services
from holdfast.gateways.grpc.autopilot_service import AutopilotService
from holdfast.gateways.grpc.health import GrpcHealth
from holdfast.gateways.grpc.join_service import JoinService
from holdfast.gateways.grpc.keys_service import KeysService
from holdfast.gateways.grpc.kv_service import KvService
from holdfast.gateways.grpc.logical_service import LogicalService
from holdfast.gateways.grpc.operator_calls import Handle
from holdfast.gateways.grpc.raft_service import RaftService
from holdfast.gateways.grpc.replica_service import ReplicaService
from holdfast.gateways.grpc.rpc import Rpc
from holdfast.gateways.grpc.seal_provider_service import SealProviderService
from holdfast.gateways.grpc.snapshot_service import SnapshotService
from holdfast.gateways.grpc.sys_service import SysService
from holdfast.server.join.service import Joining


def build_grpc_methods(
    handle: Handle,
    *,
    core: Core,
    watches: Watches,
    joining: Joining,
    consensus: Consensus,
    snapshots: SnapshotStreams,
    health: GrpcHealth,
) -> Mapping[str, Rpc]:
    """Return the methods of all services."""
    return services.methods(
        {
            "KvService": KvService(handle, core.authenticate, core.read_all, watches),
            "LogicalService": LogicalService(handle, core.authenticate, core.inspector.resolve),
            "RaftService": RaftService(handle),
            "JoinService": JoinService(handle, joining.api_ca),
            "SnapshotService": SnapshotService(handle, snapshots),
            "SealProviderService": SealProviderService(handle),
            "KeysService": KeysService(handle),
            "AutopilotService": AutopilotService(handle),
            "ReplicaService": ReplicaService(consensus),
            "SysService": SysService(handle),
        },
        health,
    )
