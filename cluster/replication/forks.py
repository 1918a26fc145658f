"""A secondary's checks that its primary still has everything that the secondary received from it.

The secondary checks before each copy, and stores the stop in its bookmark, because the primary's log soon grows past
the fork. It then reports no position and ignores the primary's settings. A node that may only be lagging is waited for.

Data from release 0.3.0 has no timeline. A secondary then still stops if the leader's log is shorter than its position,
or if the primary's restore precedes it.
"""

from holdfast.cluster.raft.state_machine import StateMachine
from holdfast.cluster.replication import timelines, wire
from holdfast.cluster.replication.records import BOOKMARK_KEY, Bookmark, ReplicationState
from holdfast.cluster.replication.remote_primary import PrimaryError, RemotePrimary
from holdfast.proto.errors import Unavailable

STOPPED = (
    "the primary may lack acknowledged writes that this secondary has, because it was rebuilt from a snapshot, started"
    " from older disks or recovered from a lost quorum. Replication has stopped, and nothing was changed here. To keep"
    " this cluster's data, run `holdfast operator replication promote` here. To follow the primary instead, run"
    " `revoke-secondary` and `secondary-token` there and `update-primary` here, which retains the difference as unsent"
    " changes"
)


class Forked(Exception):
    """The primary's history does not contain this secondary's position."""


def is_restored(state: StateMachine, bookmark: Bookmark) -> bool:
    """Return whether a restore of this secondary has replaced its data since the bookmark was first written."""
    # This cluster and its primary may have been restored at the same revision.
    return bookmark.restored_at != state.restored_at or state.revision(BOOKMARK_KEY) <= state.restored_at


def check_feed(bookmark: Bookmark, pulled: wire.Pulled) -> None:
    """Raise Forked if a primary that cannot resume from the bookmark has lost that position, and not merely evicted it.

    Only a leader answers for a position beyond its log. If that leader was deposed, the next one resumes the feed.
    """
    if bookmark.forked or pulled.at.lineage != bookmark.lineage or (bookmark.whole and pulled.head < bookmark.index):
        raise Forked


def check_copy(
    state: StateMachine, following: ReplicationState, bookmark: Bookmark, primary: RemotePrimary, first: wire.Compared
) -> None:
    """Check the first response of a full copy, before anything is replaced.

    Raise Forked if the primary lacks data that this secondary has, and PrimaryError if the node may only be lagging.
    A secondary that was rebuilt from its snapshot is checked at the snapshot's position.
    """
    held, at = bookmark.held(bookmark.restored_at), first.at
    ours, theirs = timelines.at_bookmark(state, bookmark), first.timeline
    same_epoch, lagging = held.epoch == following.epoch.id, timelines.is_behind(ours, theirs, at.revision)
    divergence = timelines.compare(ours, timelines.closed(theirs, at.revision), same_epoch=same_epoch)
    if divergence.after is not None and not lagging:
        raise Forked
    if lagging or (same_epoch and at.revision < held.revision and not divergence.shared):
        node = primary.node
        primary.turn()
        raise PrimaryError(node, Unavailable("this node of the primary is behind this secondary: waiting for it"))
    # Without timelines: a restore in the log that this secondary follows comes after the secondary's position.
    restored_earlier = at.restored_at != held.restored_at and at.restored_at <= held.revision
    if restored_earlier and same_epoch and not divergence.shared and following.upstream is None:
        raise Forked
