"""The peer call by which a member reports its seal state, its readiness and its version."""

from collections.abc import Callable

import msgspec

from holdfast.cluster.peer.calls import PeerCalls
from holdfast.proto.errors import HoldfastError
from holdfast.server.members.forwarding import call_member
from holdfast.server.service.checks import FailedCheck

STATUS_CALL = "member.status"

_TIMEOUT_S = 1.0


class MemberStatus(msgspec.Struct, frozen=True, kw_only=True):
    """What only a member itself knows: Raft replicates to a sealed node like to any other."""

    sealed: bool
    version: str
    unready_reason: str = ""
    """Empty if the member is ready."""
    settings: dict[str, bytes] = {}
    """The digest of each cluster setting."""
    primary_audited: bool = False
    """On the leader of a secondary: whether the primary is known to have an audit device."""
    failed_checks: tuple[FailedCheck, ...] = ()


class MemberStatuses:
    """Reports this node's status to the other members, and queries theirs. read_local: returns this node's status."""

    def __init__(self, calls: PeerCalls, node_id: str, read_local: Callable[[], MemberStatus]) -> None:
        self._calls = calls
        self._node_id = node_id
        self._read_local = read_local
        calls.serve(STATUS_CALL, self._reply)

    async def query(self, node_id: str) -> MemberStatus | None:
        """Return a member's status, or None if the member is unreachable."""
        if node_id == self._node_id:
            return self._read_local()
        try:
            reply = await call_member(self._calls, node_id, STATUS_CALL, b"", timeout_s=_TIMEOUT_S)
        except HoldfastError:
            return None
        return msgspec.msgpack.decode(reply, type=MemberStatus)

    async def _reply(self, _caller: str, _payload: bytes) -> bytes:
        return msgspec.msgpack.encode(self._read_local())
