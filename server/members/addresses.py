"""Keeps a member's addresses in the Raft configuration equal to those that it advertises, which a restart may change.

Any member can change its API address, but only a cluster's sole member its cluster address. See ../join/DESIGN.md.
"""

import contextlib

import structlog

from holdfast.cluster.changes import IdlePause
from holdfast.cluster.peer.network import PeerNetwork
from holdfast.cluster.raft.consensus import Consensus, Role
from holdfast.cluster.raft.node import RaftNode
from holdfast.proto.errors import FailedPrecondition, NotFound
from holdfast.server.config import NodeConfig
from holdfast.server.join.fields import address_of

CALL = "member.api_address"

INTERVAL_S = 1.0
"""The pause between checks, in seconds."""

TIMEOUT_S = 5.0
"""The timeout of one update."""

log = structlog.stdlib.get_logger(__name__)


def find_remote_leader(config: NodeConfig, consensus: Consensus) -> str:
    """Return the leader's API URL, or an empty string if the leader is unknown or is this node."""
    status = consensus.status()
    if status.role is Role.LEADER:
        return ""
    leader = next((peer.member for peer in status.peers if peer.member.node_id == status.leader_id), None)
    return f"{config.api.scheme}://{leader.api_address}" if leader else ""


class AddressUpdater:
    """Reports this node's addresses to the leader and, on the leader, records the members' reports.

    The node id comes from the caller's certificate, so a member can change only its own address.
    """

    def __init__(self, config: NodeConfig, raft: RaftNode, network: PeerNetwork) -> None:
        self._node_id = config.node_id
        self._address = config.api.advertise
        self._cluster_address = config.cluster.advertise
        self._raft = raft
        self._network = network
        network.serve(CALL, self._record)

    async def step(self) -> float:
        """Report this node's address if the cluster has another on record. Return the seconds until the next check."""
        status = self._raft.status()
        own = next((peer.member for peer in status.peers if peer.member.node_id == self._node_id), None)
        if own is None or not status.leader_id:
            return IdlePause(INTERVAL_S)
        if len(status.peers) == 1 and own.cluster_address != self._cluster_address:
            if status.ready:
                await self._raft.update_sole_member(timeout_s=TIMEOUT_S)
                log.info("member_cluster_address_changed", member=self._node_id, address=self._cluster_address)
            return INTERVAL_S
        if own.api_address == self._address:
            return IdlePause(INTERVAL_S)
        # Retried later: the leader lacks a quorum, or has just removed this node.
        with contextlib.suppress(FailedPrecondition, NotFound):
            if status.leader_id == self._node_id:
                await self._record(self._node_id, self._address.encode())
            else:
                await self._network.call(status.leader_id, CALL, self._address.encode(), timeout_s=TIMEOUT_S)
        return INTERVAL_S

    async def _record(self, node_id: str, payload: bytes) -> bytes:
        address = payload.decode(errors="replace")
        address_of({"api_address": address}, "api_address")
        recorded = {peer.member.node_id: peer.member.api_address for peer in self._raft.status().peers}
        if recorded.get(node_id) != address:  # a follower that is catching up repeats its report
            await self._raft.set_api_address(node_id, address, timeout_s=TIMEOUT_S)
            log.info("member_api_address_changed", member=node_id, address=address)
        return b""
