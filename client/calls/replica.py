"""The calls of ReplicaService: one node's copy of the state."""

from holdfast.client.calls.call import Call, Service, result
from holdfast.client.operator_results import ReplicaState
from holdfast.client.retry import Effect
from holdfast.proto.v1 import replica_pb2 as pb

_SERVICE = Service("ReplicaService", pb)


def state() -> Call[ReplicaState]:
    """Build the call that reads the first node's state digests."""
    return _SERVICE.call("ReplicaState", _state, Effect.READ, pinned=True)


def _state(response: pb.ReplicaStateResponse) -> ReplicaState:
    return result(
        ReplicaState, response, state_digest=response.state_digest.hex(), log_digest=response.log_digest.hex()
    )
