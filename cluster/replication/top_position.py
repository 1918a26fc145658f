"""The position in the top primary's log that a performance secondary passes to its DR secondaries.

One of them may replace it, and must then check that the top primary still has the shared data (`forks.py`). The
position is sent with the data and is never older than that data. It is newer while the DR secondary is lagging.

Rejected alternative: taking the newest shared record for a promoted DR secondary's position at the top primary. That
misses later deletions.
"""

from msgspec.structs import replace

from holdfast.cluster.raft.state_machine import StateMachine
from holdfast.cluster.replication import epochs, timelines
from holdfast.cluster.replication.records import (
    BOOKMARK_KEY,
    Bookmark,
    ReplicationState,
    Role,
    TopPosition,
    decode,
    encode,
)
from holdfast.storage.batch import Put
from holdfast.storage.keys import cluster_key

POSITION_KEY = cluster_key("timeline/top-at")
"""The position without its earlier segments, because most commits rewrite it."""

EARLIER_KEY = cluster_key("timeline/top")


def current(state: StateMachine, replication_state: ReplicationState | None) -> TopPosition | None:
    """Return the position of this cluster's shared data; None if it is unknown, or the cluster is not in a chain."""
    if replication_state is None or replication_state.upstream is None:
        return None
    if replication_state.role is Role.SECONDARY:
        position = _stored(state)
        return position and replace(position, earlier=timelines.read(state, EARLIER_KEY))
    if (record := state.get(BOOKMARK_KEY)) is None:
        return None
    bookmark = decode(record.value, Bookmark)
    timeline = timelines.at_bookmark(state, bookmark)
    return TopPosition(bookmark.held(bookmark.restored_at).epoch, timeline[-1], timeline[:-1]) if timeline else None


def stored_segment(state: StateMachine) -> str:
    """Return the ID of the segment that a DR secondary's stored position is in; empty if it has none."""
    position = _stored(state)
    return "" if position is None else position.segment.id


def puts(state: StateMachine, position: TopPosition | None) -> tuple[Put, ...]:
    """Return the writes that store a position at a DR secondary."""
    if position is None:
        return ()
    put = Put(POSITION_KEY, encode(replace(position, earlier=None)))
    if position.earlier is not None:
        return put, timelines.put(EARLIER_KEY, position.earlier)
    return (put,) if position.segment.id == stored_segment(state) else ()


def promotion_puts(state: StateMachine, following: ReplicationState) -> tuple[Put, ...]:
    """Return the bookmark and the timeline with which a promoted DR secondary starts to follow the top primary."""
    position = current(state, following)
    if position is None:
        return ()
    history, traced = following.shared_epochs, position.segment.end or 0
    if any(epoch.id == position.epoch for epoch in history[:-1]):
        traced = min(traced, epochs.began_after(position.epoch, history))  # the rest has been retained
    start = Bookmark(epoch="", usable=True, restored_at=state.restored_at, traced=traced)
    timeline = (*(position.earlier or ()), position.segment)
    return Put(BOOKMARK_KEY, encode(start)), timelines.put(timelines.RECEIVED_KEY, timeline)


def _stored(state: StateMachine) -> TopPosition | None:
    record = state.get(POSITION_KEY)
    return None if record is None else decode(record.value, TopPosition)
