"""holdfast.v1.RaftService: lists and changes the cluster's membership."""
# ruff: noqa: N802 - method names are the protocol's

from holdfast.core.plugin import Operation
from holdfast.gateways.common.call import Call
from holdfast.gateways.grpc.operator_calls import Handle, ask, to_message
from holdfast.gateways.grpc.rpc import rpc
from holdfast.proto.v1 import raft_pb2 as pb

_PATH = "sys/storage/raft"
_PEER = {name: f"peer.{name}" for name in ("node_id", "cluster_address", "api_address")}


class RaftService:
    """Translates calls to `sys/storage/raft`."""

    def __init__(self, handle: Handle) -> None:
        self._handle = handle

    @rpc
    async def ListPeers(self, message: pb.ListPeersRequest, call: Call) -> pb.ListPeersResponse:
        shown = await ask(self._handle, call, Operation.READ, f"{_PATH}/configuration")
        config = shown.pop("config")
        peers = [to_message(pb.Peer, server, address="cluster_address") for server in config["servers"]]
        return pb.ListPeersResponse(peers=peers, index=config["index"], **shown)

    @rpc
    async def Join(self, message: pb.JoinRequest, call: Call) -> pb.JoinResponse:
        member = {name: getattr(message.peer, name) for name in _PEER}
        data = member | {"force": message.force}
        joined = await ask(self._handle, call, Operation.UPDATE, f"{_PATH}/join", data, **_PEER)
        return pb.JoinResponse(index=joined["index"])

    @rpc
    async def RemovePeer(self, message: pb.RemovePeerRequest, call: Call) -> pb.RemovePeerResponse:
        data = {"server_id": message.node_id, "force": message.force}
        removed = await ask(self._handle, call, Operation.UPDATE, f"{_PATH}/remove-peer", data, server_id="node_id")
        return pb.RemovePeerResponse(index=removed["index"])
