"""The calls of SysService: initialization, sealing and health. Most are pinned to one node."""

from datetime import timedelta

from holdfast.client.calls.call import Call, Service, check_unsigned, result, text
from holdfast.client.calls.seal_provider import healths
from holdfast.client.operator_results import (
    ClusterUnseal,
    Health,
    HealthState,
    InitResult,
    Leader,
    MemberUnseal,
    SealStatus,
    ServiceStatus,
)
from holdfast.client.retry import Effect
from holdfast.client.transport.grpc_errors import LocalError
from holdfast.proto.v1 import sys_pb2 as pb

_SERVICE = Service("SysService", pb)


def init(shares: int, threshold: int) -> Call[InitResult]:
    """Build the call that initializes the cluster. It is not retried if it may have been applied, because the keys are
    returned only once.
    """
    request = pb.InitRequest(
        secret_shares=check_unsigned(shares, name="shares", bits=32) or 0,
        secret_threshold=check_unsigned(threshold, name="threshold", bits=32) or 0,
    )
    return _SERVICE.call("Init", _init_result, Effect.ONCE, request)


def seal_status() -> Call[SealStatus]:
    """Build the call that reads the first node's seal status."""
    return _SERVICE.call("SealStatus", _status, Effect.READ, pinned=True)


def unseal(share: str, *, reset: bool) -> Call[SealStatus]:
    """Build the call that submits a share to the first node, or resets its unseal progress."""
    if not reset and not share.strip():
        raise LocalError("an unseal key is required.", field="share")
    request = pb.UnsealRequest(share=text(share, name="share").strip(), reset=reset)
    return _SERVICE.call("Unseal", _unsealed, Effect.ONCE, request, pinned=True)


def unseal_cluster(share: str) -> Call[ClusterUnseal]:
    """Build the call that submits a share to the first node for a cluster-wide unseal."""
    if not share.strip():
        raise LocalError("an unseal key is required.", field="share")
    request = pb.UnsealRequest(share=text(share, name="share").strip(), cluster=True)
    return _SERVICE.call("Unseal", _cluster_unsealed, Effect.ONCE, request, pinned=True)


def seal() -> Call[None]:
    """Build the call that seals the first node."""
    return _SERVICE.call("Seal", _nothing, Effect.ONCE, pinned=True)


def health() -> Call[Health]:
    """Build the call that reads the first node's health."""
    return _SERVICE.call("Health", _health, Effect.READ, pinned=True)


def service_status() -> Call[ServiceStatus]:
    """Build the call that reads whether the first node serves reads and writes."""
    return _SERVICE.call("ServiceStatus", _service_status, Effect.READ, pinned=True)


def leader() -> Call[Leader]:
    """Build the call that asks any node for the leader."""
    return _SERVICE.call("Leader", _leader, Effect.READ)


def step_down() -> Call[str]:
    """Build the call that transfers leadership and returns the new leader's ID."""
    return _SERVICE.call("StepDown", _successor, Effect.ONCE)


def _init_result(response: pb.InitResponse) -> InitResult:
    return InitResult(
        tuple(response.shares),
        response.root_token,
        response.vault_mode if response.HasField("vault_mode") else None,
        tuple(response.warnings),
    )


def _status(response: pb.SealStatusResponse) -> SealStatus:
    return result(
        SealStatus,
        response,
        quorum_contact_age=timedelta(milliseconds=response.quorum_contact_age_ms),
        seal_providers=healths(response.seal_providers),
        ready=response.ready if response.HasField("ready") else None,
    )


def _service_status(response: pb.ServiceStatusResponse) -> ServiceStatus:
    return result(
        ServiceStatus,
        response,
        serves_writes=response.serves_writes if response.HasField("serves_writes") else None,
        failure_tolerance=response.failure_tolerance if response.HasField("failure_tolerance") else None,
    )


def _unsealed(response: pb.UnsealResponse) -> SealStatus:
    return _status(response.status)


def _cluster_unsealed(response: pb.UnsealResponse) -> ClusterUnseal:
    members = tuple(result(MemberUnseal, m) for m in response.members)
    return ClusterUnseal(_status(response.status), response.cluster_done, members)


def _health(response: pb.HealthResponse) -> Health:
    states = {pb.HealthResponse.State.Value(f"STATE_{state.name}"): state for state in HealthState}
    state = states.get(response.state, HealthState.UNSPECIFIED)
    skew_ms = response.clock_skew_ms if response.HasField("clock_skew_ms") else None
    return result(Health, response, state=state, clock_skew_ms=skew_ms)


def _leader(response: pb.LeaderResponse) -> Leader:
    return result(Leader, response)


def _successor(response: pb.StepDownResponse) -> str:
    return response.new_leader_id


def _nothing(_response: object) -> None:
    return None
