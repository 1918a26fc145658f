"""Checks this member's Raft session and its calls to every other member."""

import asyncio
from typing import NamedTuple

import structlog

from holdfast.cluster.peer.calls import PeerCalls
from holdfast.cluster.raft.consensus import Consensus, ConsensusStatus, PeerProgress
from holdfast.proto.errors import HoldfastError, Overloaded
from holdfast.server.members.member_status import STATUS_CALL
from holdfast.server.service.checks import Cause, Check, FailedCheck

EVERY_S = 5.0
RETRY_S = 1.0
TIMEOUT_S = 5.0

FAILURES_MIN = 2
"""How many consecutive failures are reported. A single one may be a stall of this process."""

log = structlog.stdlib.get_logger(__name__)


class _Streak(NamedTuple):
    """Consecutive failures of one check."""

    check: Check
    length: int


def _deciding_check(peer: PeerProgress) -> Check:
    return Check.CALLS if peer.connected else Check.LINK


def _find_cause(node_id: str, status: ConsensusStatus) -> str:
    if node_id in status.recovered_apart:
        return Cause.RECOVERED_APART
    return Cause.OUTDATED if node_id in status.outdated_peers else ""


class LinkMonitor:
    """Calls the members on the sessions that forward writes, which also keeps those open for a failover."""

    def __init__(self, consensus: Consensus, calls: PeerCalls) -> None:
        self._consensus = consensus
        self._calls = calls
        self._streaks: dict[str, _Streak] = {}

    def failures(self) -> list[FailedCheck]:
        """Return the confirmed failures. That of a Raft session ends as soon as the session is back."""
        if not self._streaks:
            return []
        status = self._consensus.status()
        return [
            FailedCheck(_deciding_check(peer), node_id, _find_cause(node_id, status))
            for node_id, peer in self._other_members().items()
            if self._count_failures(peer) >= FAILURES_MIN
        ]

    def reaches_leader(self) -> bool:
        """Return False if writes cannot be forwarded."""
        return all(failure.member != self._consensus.leader_id() for failure in self.failures())

    async def step(self) -> float:
        """Check every other member. Return the pause before the next check."""
        peers = self._other_members()
        self._streaks = {node_id: streak for node_id, streak in self._streaks.items() if node_id in peers}
        await asyncio.gather(*map(self._check, peers.values()))
        return RETRY_S if self._streaks else EVERY_S

    def _other_members(self) -> dict[str, PeerProgress]:
        status = self._consensus.status()
        peers = {peer.member.node_id: peer for peer in status.peers}
        is_member = peers.pop(status.node_id, None) is not None
        return peers if is_member else {}

    def _count_failures(self, peer: PeerProgress) -> int:
        streak = self._streaks.get(peer.member.node_id)
        if streak is None or (streak.check is Check.LINK and peer.connected):
            return 0
        return streak.length

    async def _check(self, peer: PeerProgress) -> None:
        if not peer.connected:  # Raft is already redialling
            self._note_failure(peer, "no Raft session")
            return
        try:
            await self._calls.call(peer.member.node_id, STATUS_CALL, b"", timeout_s=TIMEOUT_S)
        except Overloaded:
            return  # the previous result stands
        except HoldfastError as error:  # also a Fatal, which is the other member's
            self._note_failure(peer, error.message)
            return
        self._streaks.pop(peer.member.node_id, None)

    def _note_failure(self, peer: PeerProgress, cause: str) -> None:
        streak = _Streak(_deciding_check(peer), self._count_failures(peer) + 1)
        self._streaks[peer.member.node_id] = streak
        if streak == (Check.CALLS, FAILURES_MIN):
            log.warning("member_check_failed", about=peer.member.node_id, cause=cause)
