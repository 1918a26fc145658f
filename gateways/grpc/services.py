"""The table of a node's gRPC services. The composition root provides their implementations."""

from collections.abc import Mapping, Sequence
from typing import Any

from holdfast.gateways.grpc import health
from holdfast.gateways.grpc.reflection import Reflection
from holdfast.gateways.grpc.rpc import Rpc, methods_of
from holdfast.proto.v1 import (
    autopilot_pb2,
    join_pb2,
    keys_pb2,
    kv_pb2,
    logical_pb2,
    raft_pb2,
    replica_pb2,
    seal_provider_pb2,
    snapshot_pb2,
    sys_pb2,
)

_FILES = (
    kv_pb2,
    sys_pb2,
    raft_pb2,
    logical_pb2,
    snapshot_pb2,
    seal_provider_pb2,
    keys_pb2,
    join_pb2,
    replica_pb2,
    autopilot_pb2,
)

_SERVICES: Mapping[str, Any] = {
    name: service for file in _FILES for name, service in file.DESCRIPTOR.services_by_name.items()
}

NAMES: Sequence[str] = [service.full_name for service in _SERVICES.values()]
"""The full service names, such as "holdfast.v1.KvService"."""


def methods(servicers: Mapping[str, object], grpc_health: health.GrpcHealth) -> Mapping[str, Rpc]:
    """Return all methods by path, including health and reflection. servicers: one per service, by short name."""
    assert servicers.keys() == _SERVICES.keys(), "every service is served"
    by_path = {**methods_of(health.SERVICE, grpc_health), **Reflection((*NAMES, health.SERVICE.full_name)).methods}
    for name, servicer in servicers.items():
        by_path.update(methods_of(_SERVICES[name], servicer))
    return by_path
