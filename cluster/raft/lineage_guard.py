"""Applies the rules of `lineage.py` to the peers that a node meets, and remembers the recoveries that excluded it."""

import math
from collections.abc import Callable

import structlog

from holdfast.cluster.raft.journal import Journal
from holdfast.cluster.raft.lease import CLOCK_ERROR
from holdfast.cluster.raft.lineage import LineageRelation, PeerDecision, compare_lineages, judge
from holdfast.cluster.raft.messages import Recovery
from holdfast.cluster.raft.recent_peers import RecentPeers

_PAGE = "docs/operations/quorum-recovery.md#two-clusters"

ABANDONED_ADVICE = (
    "While this node stood still, its cluster was recovered from a lost quorum without it, so it does not unseal"
    " itself. Stop it and rejoin it to the recovered cluster. Unseal it only if the recovery was a mistake."
    f" See {_PAGE}"
)

_log = structlog.get_logger(__name__)


def describe_recovered_apart(node_ids: tuple[str, ...]) -> str:
    """Return what the operator must know about peers on the other side of a recovery."""
    return (
        f"A recovery from a lost quorum has separated this node from {', '.join(node_ids)}, so there are two clusters."
        f" Keep one, stop the other's nodes, and keep their data directories. See {_PAGE}"
    )


class LineageGuard:
    """Decides which dialled peers this node talks to. All peers that it is told of have the same history."""

    def __init__(self, journal: Journal, clock: Callable[[], float]) -> None:
        self._journal = journal
        self._clock = clock
        self._known = (self._lineage, clock())
        """This node's lineage, and a time at which it already had it."""
        self._recovered_by_s: dict[bytes, float] = {}
        """For each lineage that excludes this node, the latest time at which that recovery can have happened."""
        self.peers = RecentPeers(clock)
        """The peers that a recovery has separated from this node."""

    @property
    def _lineage(self) -> bytes:
        return self._journal.configurations.current.lineage

    def describe_own(self) -> Recovery:
        """Return this node's lineage, and for how long this process has had it."""
        if self._known[0] != self._lineage:
            self._known = (self._lineage, self._clock())
        return self._describe(*self._known)

    def describe_excluding(self) -> Recovery | None:
        """Return the recovery that has abandoned this node, for members that wake with it and cannot reach that."""
        if not (self._recovered_by_s and self._journal.is_abandoned):
            return None
        return self._describe(*max(self._recovered_by_s.items(), key=lambda recovery: recovery[1]))

    def _describe(self, lineage: bytes, since_s: float) -> Recovery:
        return Recovery(lineage=lineage, age_ms=max(0, int((self._clock() - since_s) * 1000)))

    @property
    def recovery_age_s(self) -> float:
        """A lower bound of the age of the latest recovery that excluded this node; infinite if none is known."""
        return self._clock() - max(self._recovered_by_s.values(), default=-math.inf)

    def note_recovery(self, recovery: Recovery) -> None:
        """Record a peer's recovery if it excluded this node. The two clocks may differ in speed."""
        if self._journal.log_complete and compare_lineages(self._lineage, recovery.lineage) is LineageRelation.AHEAD:
            age_s = recovery.age_ms / 1000 * (1 - CLOCK_ERROR) / (1 + CLOCK_ERROR)
            known_s = self._recovered_by_s.get(recovery.lineage, math.inf)
            self._recovered_by_s[recovery.lineage] = min(known_s, self._clock() - age_s)

    def compare(self, peer: str, recovery: Recovery, *, is_log_complete: bool) -> None:
        """Handle the lineage in a peer's greeting. Between incomplete logs, a difference only means catching up."""
        self.note_recovery(recovery)
        if recovery.lineage != self._lineage and is_log_complete and self._journal.log_complete:
            self._note_peer(peer)
        else:
            self.peers.discard(peer)

    def judge(self, peer: str, lineage: bytes, *, has_led_or_heard: bool) -> PeerDecision:
        """Decide how to treat a dialled peer, as `lineage.judge` describes."""
        verdict = judge(
            self._lineage, lineage, log_complete=self._journal.log_complete, has_led_or_heard=has_led_or_heard
        )
        if verdict is PeerDecision.FOUNDED:
            self._journal.note_founded()
        elif verdict is PeerDecision.REJECT:
            self.note_recovery(Recovery(lineage=lineage, age_ms=0))
            self._note_peer(peer)
        return verdict

    def _note_peer(self, peer: str) -> None:
        if self.peers.add(peer):
            _log.error("cluster_recovered_apart", peer=peer, advice=describe_recovered_apart((peer,)))
