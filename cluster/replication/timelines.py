"""Timelines: which log a cluster's data comes from, so that two clusters can tell what one has and the other lacks.

An epoch ends only with a promotion. A primary can also lose writes within an epoch: it is rebuilt from a snapshot, its
disks return to an older image, or it is recovered from a lost quorum. Each of these involves an election, so every
leader of a primary starts a segment with a random ID, and records where the previous segment ended in its own log.
"""

import msgspec
from msgspec.structs import replace

from holdfast.cluster.raft.state_machine import StateMachine
from holdfast.cluster.replication.records import Bookmark, Divergence, Segment, Timeline
from holdfast.storage.batch import Put
from holdfast.storage.decoding import decode_after_format, encode_after_format
from holdfast.storage.keys import cluster_key

OWN_KEY = cluster_key("timeline/own")
"""The timeline of this cluster's log, while it sends data to secondaries."""

RECEIVED_KEY = cluster_key("timeline/primary")
"""A secondary's copy of its primary's timeline. It is valid up to `Bookmark.traced`."""

SEGMENTS_KEPT = 256
"""How many elections at its primary an offline secondary may miss before it needs an operator."""


class _Record(msgspec.Struct, frozen=True):
    segments: Timeline


def decode(stored: bytes | None) -> Timeline:
    """Decode a timeline record; an absent one is empty. Raises Corruption."""
    return () if stored is None else decode_after_format(stored, _Record, "a replication timeline").segments


def read(state: StateMachine, key: bytes) -> Timeline:
    """Return the timeline that is stored under a key. Raises Corruption."""
    return decode(state.values([key])[0])


def put(key: bytes, timeline: Timeline) -> Put:
    """Return the write that stores the latest segments of a timeline."""
    return Put(key, encode_after_format(_Record(timeline[-SEGMENTS_KEPT:])))


def open_id(timeline: Timeline) -> str:
    """Return the ID of the segment that is still being written; empty if there is none."""
    return timeline[-1].id if timeline and timeline[-1].end is None else ""


def closed(timeline: Timeline, revision: int) -> Timeline:
    """Return the timeline with its open segment, if it has one, ended at a revision."""
    return (*timeline[:-1], replace(timeline[-1], end=revision)) if open_id(timeline) else timeline


def own(state: StateMachine) -> Timeline:
    """Return the timeline of this cluster's log up to now."""
    return closed(read(state, OWN_KEY), state.last_revision)


def received(state: StateMachine, bookmark: Bookmark | None) -> Timeline:
    """Return the timeline of the data that a secondary would keep in a promotion; empty if that is unknown."""
    return () if bookmark is None or bookmark.restored_at != state.restored_at else at_bookmark(state, bookmark)


def at_bookmark(state: StateMachine, bookmark: Bookmark) -> Timeline:
    """Return the timeline of the data at a bookmark, also one that a snapshot brought; empty if that is unknown."""
    if not bookmark.traced or bookmark.traced < bookmark.held(bookmark.restored_at).revision:
        return ()
    segments = list(read(state, RECEIVED_KEY))
    while segments and segments[-1].start > bookmark.traced:
        segments.pop()
    if not segments:
        return ()
    last = segments.pop()
    return (*segments, replace(last, end=bookmark.traced if last.end is None else min(last.end, bookmark.traced)))


def promoted(own_log: Timeline, followed: Timeline) -> Timeline:
    """Return the timeline of a promoted cluster, which continues its own log and its primary's. Both must be closed."""
    ends = {segment.id: segment.end or 0 for segment in own_log}
    inherited = {segment.id for segment in followed}
    return (
        *(segment for segment in own_log if segment.id not in inherited),
        *(replace(segment, end=max(segment.end or 0, ends.get(segment.id, 0))) for segment in followed),
    )


def rebuilt(timeline: Timeline, *, snapshot_index: int, marker_id: str) -> Timeline:
    """Return the timeline of a cluster that restores another cluster's snapshot, given the one in the snapshot."""
    ahead = timeline[-1].ahead if timeline else 0
    return (*closed(timeline, snapshot_index + ahead), Segment(marker_id, start=0, end=0, rebuilt=True))


def includes_snapshot(ours: Timeline, saved: Timeline, *, snapshot_index: int) -> bool:
    """Return whether our log has all the writes of a snapshot, given the timeline in it, which must not be empty."""
    last = closed(saved, snapshot_index + saved[-1].ahead)[-1]
    return any(own.id == last.id and (own.end is None or own.end >= (last.end or 0)) for own in ours)


def last_rebuild(timeline: Timeline) -> bytes:
    """Return an ID of the latest rebuild in a timeline; empty if there was none."""
    return next((segment.id.encode() for segment in reversed(timeline) if segment.rebuilt), b"")


def is_behind(ours: Timeline, theirs: Timeline, revision: int) -> bool:
    """Return whether a node at `revision` of the timeline `theirs` may only be lagging behind ours."""
    current = open_id(theirs)
    shared = next((segment for segment in ours if segment.id == current), None)
    return shared is not None and (shared is not ours[-1] or revision < (shared.end or 0))


def compare(ours: Timeline, theirs: Timeline, *, same_epoch: bool) -> Divergence:
    """Return what another cluster lacks of our data. Both timelines must be closed.

    same_epoch: whether both name the same latest promotion. Otherwise timelines without a common segment prove
        nothing, because a cluster that is promoted with data from release 0.3.0 starts a new one.
    """
    if not ours or not theirs:
        return Divergence()
    their_ends = {segment.id: segment.end or 0 for segment in theirs}
    position = next((index for index in reversed(range(len(ours))) if ours[index].id in their_ends), None)
    if position is None:
        return Divergence(after=0 if same_epoch or last_rebuild((*ours, *theirs)) else None)
    common, later = ours[position], ours[position + 1 :]
    end = min(common.end or 0, their_ends[common.id])
    shared, complete = (*ours[:position], replace(common, end=end)), end == common.end
    if complete and not later:
        return Divergence(shared=shared)
    if complete and later[0].rebuilt:  # they have everything in the snapshot that this cluster was rebuilt from
        return Divergence(after=min((segment.start for segment in later[1:]), default=0), shared=shared)
    # Revisions start again after a rebuild, whose marker starts at 0 because the restored records may be missing too.
    return Divergence(after=min((end, *(segment.start for segment in later))), shared=shared)
