"""Rejects a new node that cannot reach the leader, because the leader advertises a loopback address.

The addresses alone do not decide that: the node may be on the same machine or have a tunnel. So it tries to connect.
"""

from contextlib import suppress

from holdfast.cluster.peer.dialer import DialFailed
from holdfast.cluster.peer.network import PeerNetwork
from holdfast.cluster.raft.consensus import Consensus, Member
from holdfast.proto.errors import FailedPrecondition, HoldfastError
from holdfast.server.config import NodeConfig
from holdfast.server.join.fields import LOOPBACK_REMEDY, has_loopback_host

CALL = "join.reaches"

TIMEOUT_S = 3.0
"""The timeout of the check, which runs during a request to join."""

_UNREACHABLE = b"unreachable"


class LoopbackCheck:
    """The leader's check of a running node, and that node's response."""

    def __init__(self, config: NodeConfig, consensus: Consensus, network: PeerNetwork) -> None:
        self._config = config
        self._consensus = consensus
        self._network = network
        network.serve_joining(CALL, self._dial)

    async def check(self, member: Member) -> None:
        """Raise FailedPrecondition if the node reports that it cannot connect to this node's loopback address."""
        address = self._find_own_address()
        if not has_loopback_host(address) or has_loopback_host(member.cluster_address):
            return
        reply = b""
        with suppress(HoldfastError):  # the node may run an earlier release
            reply = await self._network.call_to_join(
                member.cluster_address, CALL, address.encode(), timeout_s=TIMEOUT_S
            )
        if reply == _UNREACHABLE:
            raise FailedPrecondition(
                f"{member.node_id} cannot reach the leader at the loopback address {address}, so it was not added."
                f" {LOOPBACK_REMEDY}"
            )

    def _find_own_address(self) -> str:
        """Return the address that a new member would dial. Adding it records a sole member's current one."""
        recorded = {peer.member.node_id: peer.member.cluster_address for peer in self._consensus.status().peers}
        if len(recorded) > 1 and self._config.node_id in recorded:
            return recorded[self._config.node_id]
        return self._config.cluster.advertise

    async def _dial(self, node_id: str, payload: bytes) -> bytes:
        address = payload.decode(errors="replace")
        with suppress(DialFailed):
            if has_loopback_host(address) and await self._network.identify(address) == node_id:
                return b""
        return _UNREACHABLE
