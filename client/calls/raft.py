"""The calls of RaftService: the cluster's members."""

from holdfast.client.calls.call import Call, Service, result, text
from holdfast.client.operator_results import Peer, PeerList
from holdfast.client.retry import Effect
from holdfast.proto.v1 import raft_pb2 as pb

_SERVICE = Service("RaftService", pb)


def join(node_id: str, cluster_address: str, api_address: str, *, force: bool = False) -> Call[int]:
    """Build the call that adds a node and returns the log index of the change."""
    peer = pb.Peer(
        node_id=text(node_id, name="node_id"),
        cluster_address=text(cluster_address, name="cluster_address"),
        api_address=text(api_address, name="api_address"),
    )
    return _SERVICE.call("Join", _index, Effect.ONCE, pb.JoinRequest(peer=peer, force=force))


def list_peers() -> Call[PeerList]:
    """Build the call that lists the members."""
    return _SERVICE.call("ListPeers", _peers, Effect.READ)


def remove_peer(node_id: str, *, force: bool = False) -> Call[int]:
    """Build the call that removes a node and returns the log index of the change."""
    request = pb.RemovePeerRequest(node_id=text(node_id, name="node_id"), force=force)
    return _SERVICE.call("RemovePeer", _index, Effect.ONCE, request)


def _index(response: pb.JoinResponse | pb.RemovePeerResponse) -> int:
    return response.index


def _peers(response: pb.ListPeersResponse) -> PeerList:
    return result(PeerList, response, peers=tuple(map(_peer, response.peers)))


def _peer(peer: pb.Peer) -> Peer:
    return result(Peer, peer, sealed=peer.sealed if peer.HasField("sealed") else None)
