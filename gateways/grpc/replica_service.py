"""holdfast.v1.ReplicaService: digests of this node's copy of the state."""
# ruff: noqa: N802 - method names are the protocol's

from holdfast.cluster.raft.consensus import Consensus
from holdfast.gateways.common.call import Call
from holdfast.gateways.grpc.rpc import probe
from holdfast.proto.v1 import replica_pb2 as pb


class ReplicaService:
    """Returns digests of ciphertext for comparing replicas. Like the seal status, they require no token."""

    def __init__(self, consensus: Consensus) -> None:
        self._consensus = consensus

    @probe
    async def ReplicaState(self, message: pb.ReplicaStateRequest, call: Call) -> pb.ReplicaStateResponse:
        status = self._consensus.status()
        return pb.ReplicaStateResponse(
            node_id=status.node_id,
            applied_index=status.applied_index,
            state_digest=bytes.fromhex(status.state_digest),
            log_digest=bytes.fromhex(status.digest),
            compared_index=status.state_compared_index,
            scrubbed_index=status.state_scrubbed_index,
            differing=status.state_differing,
            history_id=status.history_id,
        )
