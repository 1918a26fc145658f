"""The lineage of a configuration: the recoveries it descends from. It tells excluded nodes from members.

A recovery from quorum loss (`recovery.py`) creates a new configuration from one survivor, outside the rules of Raft:
the excluded nodes may be a majority of the old configuration. A lineage is the concatenation of the recovery ids. It is
a field of the configuration, so it survives log compaction and is included in snapshots. This module does no I/O.
"""

from __future__ import annotations

import enum

ID_BYTES = 8
"""The length of a recovery id. Ids are random, so that two recoveries of the same cluster differ."""

RECOVERIES_MAX = 128
"""How many recoveries a lineage can hold."""


class LineageRelation(enum.Enum):
    """The relation of a peer's lineage to this node's."""

    SAME = "same"
    BEHIND = "behind"
    """The peer has not seen one of this node's recoveries: it is joining, or it was excluded."""
    AHEAD = "ahead"
    """The peer descends from a recovery that this node has not seen."""
    FOREIGN = "foreign"
    """Two survivors were recovered separately, into two clusters."""


def compare_lineages(own: bytes, other: bytes) -> LineageRelation:
    """Return the relation of `other` to `own`."""
    if own == other:
        return LineageRelation.SAME
    if own.startswith(other):
        return LineageRelation.BEHIND
    return LineageRelation.AHEAD if other.startswith(own) else LineageRelation.FOREIGN


class PeerDecision(enum.Enum):
    """How a node treats a peer that it has dialled."""

    SPEAK = "speak"
    FOUNDED = "founded"
    """Accept the peer, and record that the cluster already exists, so that this node does not bootstrap another."""
    REFUSE = "refuse"
    LEFT_BEHIND = "left behind"
    """A recovery excluded this node: it must stop permanently."""


def judge(own: bytes, peer: bytes, *, log_complete: bool, has_led_or_heard: bool) -> PeerDecision:
    """Decide how to treat a peer, from its lineage (DESIGN.md, "Recovery from quorum loss").

    log_complete: `Journal.log_complete`. A node without it does not vote and is catching up, so it may be behind.
    has_led_or_heard: since this process started, it has been the leader or followed a leader other than this peer. Its
        cluster is then still working and the recovery was a mistake, which an operator must resolve.
    """
    match compare_lineages(own, peer):
        case LineageRelation.SAME | LineageRelation.BEHIND:
            return PeerDecision.SPEAK
        case LineageRelation.AHEAD if not log_complete:
            return PeerDecision.FOUNDED
        case LineageRelation.AHEAD if not has_led_or_heard:
            return PeerDecision.LEFT_BEHIND
        case _:
            return PeerDecision.REFUSE
