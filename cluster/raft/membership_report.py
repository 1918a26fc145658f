"""What a node tells its peers about the memberships in its log, and how two reports are compared. No I/O.

DESIGN.md, "Outdated nodes", has the safety argument.
"""

from collections.abc import Sequence

import msgspec

from holdfast.cluster.raft.entries import Count
from holdfast.cluster.raft.membership import Configuration, Mark, Marks


class MembershipReport(msgspec.Struct, frozen=True, kw_only=True, array_like=True):
    """The memberships in one node's log."""

    marks: Marks
    """The latest membership entries, committed or not, in log order and without a gap."""
    commit: Count
    """The node's commit index."""
    configuration: Configuration
    """The configuration at that index."""
    is_working: bool
    """Whether the node is in a working majority that has several voters."""

    @property
    def committed(self) -> list[Mark]:
        """The marks of the committed memberships."""
        return [mark for mark in self.marks if mark.index <= self.commit]

    def lacks(self, mark: Mark) -> bool:
        """Return whether the log is known to lack a membership. Nothing is known before its first mark."""
        return mark not in self.marks and (not self.marks or mark.index >= self.marks[0].index)

    def lacks_committed(self, other: MembershipReport) -> bool:
        """Return whether the log is known to lack the committed membership of another node."""
        return any(map(self.lacks, other.committed[-1:]))

    def has_committed(self, other: MembershipReport) -> bool:
        """Return whether the log is known to have the committed membership of another node."""
        return all(mark in self.marks for mark in other.committed[-1:])


def is_newer(peer: MembershipReport, own: MembershipReport, *, self_id: str) -> bool:
    """Return whether this node's log lacks a peer's committed membership, and the peer's log descends from its own.

    A sole voter's changes need no peer, so a restored one may have made some since. Only the membership that made it
    the sole voter must then be common: every later one came from its own disk.
    """
    if not own.lacks_committed(peer):
        return False
    common = _first_as_sole_voter(own.marks, self_id)
    return not (peer.lacks_committed(own) if common is None else peer.lacks(common))


def _first_as_sole_voter(marks: Sequence[Mark], node_id: str) -> Mark | None:
    """Return the membership since which the node has been the only voter, or None if it is not."""
    first = None
    for mark in reversed(marks):
        if mark.sole_voter != node_id:
            break
        first = mark
    return first
