"""Queries a node's status through the unauthenticated API calls."""

import json
from collections.abc import Callable, Mapping
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

import grpc
import msgspec

from holdfast.proto.v1 import logical_pb2, sys_pb2
from holdfast.proto.v1.logical_pb2_grpc import LogicalServiceStub
from holdfast.proto.v1.sys_pb2_grpc import SysServiceStub
from holdfast.server.service.checks import FailedCheck

_WELL = ("healthy", "unchecked")


@dataclass(frozen=True)
class NodeStatus:
    """The status that a node reports.

    problem: why the query failed; empty on success.
    clock_ahead_s: how far the node's clock is ahead of this host's.
    uncertainty_s: the error bound of `clock_ahead_s`, half the round-trip time.
    providers: the unhealthy auto-unseal providers, with the reasons.
    differing_providers: those that the node's file declares differently, with the names of the settings.
    replication: the response of `sys/replication/status`; empty without a leader.
    import_state: the phase of a snapshot import, or "deactivated"; otherwise empty.
    foreign_peers: the peers that the node rejects because they have another history.
    ready, reason: whether the node does what its role requires, and why it does not serve every request.
    members: whether the node has a Raft session to each member that it knows, including itself.
    """

    problem: str = ""
    node_id: str = ""
    initialized: bool = False
    sealed: bool = True
    leader_id: str = ""
    clock_ahead_s: float = 0.0
    uncertainty_s: float = 0.0
    providers: tuple[str, ...] = ()
    differing_providers: tuple[str, ...] = ()
    replication: Mapping[str, Any] = field(default_factory=dict)
    import_state: str = ""
    drill: bool = False
    foreign_peers: tuple[str, ...] = ()
    is_outdated: bool = False
    is_recovered_apart: bool = False
    ready: bool = False
    reason: str = ""
    next_step: str = ""
    is_self_initializing: bool = False
    differing_settings: tuple[str, ...] = ()
    members: Mapping[str, bool] = field(default_factory=dict)
    failed_checks: tuple[FailedCheck, ...] = ()


def ask(
    address: str, *, ca_file: Path | None, now_s: Callable[[], float], timeout_s: float, server_name: str = ""
) -> NodeStatus:
    """Query Health and SealStatus of the node at host:port. ca_file: None for a listener without TLS.

    server_name: the name to verify, if `address` is this host's own.
    """
    try:
        credentials = None if ca_file is None else grpc.ssl_channel_credentials(ca_file.read_bytes())
    except OSError as error:
        return NodeStatus(problem=f"the CA {ca_file} cannot be read: {error.strerror}")
    options: list[tuple[str, Any]] = [("grpc.enable_http_proxy", 0)]  # nodes never reach each other through a proxy
    if server_name:
        options.append(("grpc.ssl_target_name_override", server_name))
    with (
        grpc.insecure_channel(address, options)
        if credentials is None
        else grpc.secure_channel(address, credentials, options) as channel
    ):
        stub = SysServiceStub(channel)
        try:
            seal = stub.SealStatus(sys_pb2.SealStatusRequest(), timeout=timeout_s, wait_for_ready=True)
            before_s = now_s()
            health = stub.Health(sys_pb2.HealthRequest(), timeout=timeout_s)
            after_s = now_s()
        except grpc.RpcError as error:
            return NodeStatus(problem=_problem(error.code()))
        replication = _read(channel, "sys/replication/status", timeout_s) if seal.leader_id else {}
        details = _read(channel, "sys/seal-status", timeout_s)
    half_s = (after_s - before_s) / 2
    return NodeStatus(
        node_id=health.node_id,
        initialized=seal.initialized,
        sealed=seal.sealed,
        leader_id=seal.leader_id,
        clock_ahead_s=health.server_time.ToMicroseconds() / 1e6 - before_s - half_s,
        uncertainty_s=half_s,
        replication=replication,
        import_state=seal.import_state,
        drill=seal.drill,
        ready=seal.ready,
        reason=seal.reason,
        next_step=seal.next_step,
        is_self_initializing=bool(details.get("self_initializing")),
        differing_settings=tuple(seal.differing_settings),
        members={peer["node_id"]: peer["connected"] for peer in details.get("peers", ())},
        failed_checks=msgspec.convert(details.get("failed_checks", ()), tuple[FailedCheck, ...]),
        foreign_peers=tuple(seal.foreign_peers),
        is_outdated="outdated" in details,
        is_recovered_apart="recovered_apart" in details or "abandoned" in details,
        providers=tuple(f"{p.name} ({p.health})" for p in seal.seal_providers if p.health not in _WELL),
        differing_providers=tuple(details.get("differing_seal_providers", ())),
    )


def _read(channel: grpc.Channel, path: str, timeout_s: float) -> Mapping[str, Any]:
    request = logical_pb2.ExecuteRequest(operation=logical_pb2.OPERATION_READ, path=path)
    try:
        response = LogicalServiceStub(channel).Execute(request, timeout=timeout_s)
    except grpc.RpcError:  # an older version, or no quorum, which other findings report
        return {}
    status: Mapping[str, Any] = json.loads(response.data)
    return status


def _problem(code: grpc.StatusCode) -> str:
    if code is grpc.StatusCode.DEADLINE_EXCEEDED:
        return "the node does not respond, or its certificate does not match the address"
    return f"the node returns {code.name.lower()}"
