"""The peer call by which a member reports the highest feature level that it supports."""

from holdfast.cluster.peer.calls import PeerCalls
from holdfast.server.members.forwarding import call_member
from holdfast.storage.feature_level import NEWEST_LEVEL

_CALL = "replication.knows"
"""The peer call for a member's feature level."""


def serve_supported_level(calls: PeerCalls) -> None:
    """Reply to other members with this build's highest level."""

    async def reply(_caller: str, _payload: bytes) -> bytes:
        return bytes((NEWEST_LEVEL,))

    calls.serve(_CALL, reply)


async def query_supported_level(calls: PeerCalls, node_id: str, *, timeout_s: float) -> int:
    """Return a member's highest level. Raises HoldfastError if it is unreachable."""
    reply = await call_member(calls, node_id, _CALL, b"", timeout_s=timeout_s)
    return reply[0]
