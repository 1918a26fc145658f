"""The lineage of a configuration: the recoveries it descends from. It tells excluded nodes from members.

A recovery from quorum loss (`recovery.py`) creates a new configuration from one survivor, outside the rules of Raft:
the excluded nodes may be a majority of the old configuration. A lineage is the concatenation of the recovery ids. It is
a field of the configuration, so it survives log compaction and is included in snapshots. This module does no I/O.

A node checks the lineage of a peer that it dials before it sends a byte:
- If the peer's lineage is equal to its own or a prefix of it, the node proceeds. A joining node is behind until it has
  caught up.
- If the peer's lineage extends its own, this node was excluded. It marks its data directory
  (`server/process/identity.py`), stops with a Fatal, and never starts with this data again, whether or not a peer is
  reachable. Excluded nodes dial all members of their own configuration, including the recovered one, as soon as they
  start and before they can elect a leader. See the exceptions below.
- If neither lineage is a prefix of the other, two survivors were recovered separately. The session is rejected, and the
  node logs `cluster_recovered_apart`.

In four cases, a node does not stop for a longer lineage:
- The peer has another history ID, so its recoveries are those of another cluster. `history_guard.py` rejects it.
- A node whose log is not complete proceeds, because it is catching up and does not vote. It also sets founded, so that
  emptied nodes do not bootstrap a second cluster next to the recovered one.
- A node that has been leader since it started, or has heard from a leader other than this peer, keeps running, rejects
  the session and logs `cluster_recovered_apart`. Its cluster is alive, so an operator must have recovered a survivor
  behind a network partition. If the live majority stopped for that, one mistaken command on a minority could destroy a
  working cluster.
- A node that is waking from a pause, or that a recovery has abandoned, does the same. Its seal's guard decides whether
  it serves (DESIGN.md, "A recovery during a standstill").
"""

import enum

from holdfast.cluster.raft.history import HEADER_BYTES, NO_HISTORY, History, encode_header, split_header

ID_BYTES = 8
"""The length of a recovery id. Ids are random, so that two recoveries of the same cluster differ."""

RECOVERIES_MAX = 128
"""The maximum number of recoveries from quorum loss that a cluster's recovery history (its lineage) can hold."""


def encode_opening(lineage: bytes, history: History) -> bytes:
    """Return what a node sends to a peer that connects: its lineage, and the history to which that belongs.

    An empty lineage stays empty, because a release without history IDs would take the ID for a recovery, and stop.
    """
    return lineage + encode_header(history) if lineage else b""


def decode_opening(opening: bytes) -> tuple[bytes, History]:
    """Reverse `encode_opening`. The length shows whether there is a history: HEADER_BYTES is no multiple of an id's."""
    if len(opening) % ID_BYTES == 0:
        return opening, NO_HISTORY
    history, _ = split_header(opening[-HEADER_BYTES:])
    return opening[:-HEADER_BYTES], history


class LineageRelation(enum.Enum):
    """How a peer's history of recoveries from quorum loss (its lineage) relates to this node's."""

    SAME = "same"
    BEHIND = "behind"
    """The peer has not seen one of this node's recoveries from quorum loss: it is joining, or the recovery excluded it.
    """
    AHEAD = "ahead"
    """The peer's cluster went through a recovery from quorum loss that this node has not seen."""
    FOREIGN = "foreign"
    """After a quorum loss, two surviving nodes were recovered separately, into two clusters."""


def compare_lineages(own: bytes, other: bytes) -> LineageRelation:
    """Compare a peer's history of recoveries from quorum loss (`other`) with this node's (`own`)."""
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
    REJECT = "refuse"
    LEFT_BEHIND = "left behind"
    """The cluster was recovered from quorum loss without this node, which must stop permanently."""


def judge(own: bytes, peer: bytes, *, log_complete: bool, has_led_or_heard: bool) -> PeerDecision:
    """Decide how to treat a peer, from its history of recoveries from quorum loss (its lineage; see DESIGN.md).

    log_complete: whether this node's log reflects all its votes and acknowledgements. If not, the node does not vote
        and is catching up, so it may not know of a recovery yet.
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
            return PeerDecision.REJECT
