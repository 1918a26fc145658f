"""Starts a segment of a primary's timeline for each leader and each epoch (`timelines.py`)."""

from holdfast.cluster.raft.node import RaftNode
from holdfast.cluster.replication import timelines
from holdfast.cluster.replication.records import REPLICATION_STATE_KEY, Segment, Timeline
from holdfast.cluster.replication.state_tracker import ReplicationStateTracker
from holdfast.cluster.runtime import Runtime
from holdfast.storage.batch import Batch, Precondition

COMMIT_S = 10.0
IDLE_S = 5.0


class TimelineWriter:
    """Writes this cluster's own timeline on the leader, and caches it on every node."""

    def __init__(self, raft: RaftNode, state_tracker: ReplicationStateTracker, runtime: Runtime) -> None:
        self._raft = raft
        self._state_tracker = state_tracker
        self._runtime = runtime
        self._began: tuple[int, str] | None = None  # the term and the epoch that `_start` belongs to
        self._start = 0
        self._stored: bytes | None = None
        self._timeline: Timeline = ()

    @property
    def timeline(self) -> Timeline:
        """The stored timeline. Raises Corruption."""
        stored = self._raft.state.values([timelines.OWN_KEY])[0]
        if stored != self._stored:
            self._stored, self._timeline = stored, timelines.decode(stored)
        return self._timeline

    @property
    def current_id(self) -> str:
        """The ID of the segment that the last applied entry belongs to; empty if its leader has not recorded one."""
        timeline = self.timeline
        return timelines.open_id(timeline) if timeline and timeline[-1].term == self._raft.state.applied.term else ""

    def note_start(self) -> None:
        """Remember where the next segment starts. Call at each change of the leader or of the replication state.

        Writes that are committed before the segment is stored must not count as part of the previous segment.
        """
        current, term = self._state_tracker.current, self._raft.leader_term()
        began = (term, current.epoch.id) if term and current is not None and current.feeds else None
        if began is not None and began != self._began:
            self._start = self._raft.state.last_revision
        self._began = began

    async def step(self) -> float:
        """Store a new segment if this node leads a primary and has none yet. Return the time until the next step."""
        self.note_start()
        state = self._raft.state
        if self._began is None or self.current_id:
            return IDLE_S
        segment = Segment(self._runtime.random_bytes(8).hex(), self._start, term=self._began[0], ahead=state.ahead)
        timeline = (*timelines.closed(self.timeline, self._start - 1), segment)
        unchanged = tuple(Precondition(key, state.revision(key)) for key in (REPLICATION_STATE_KEY, timelines.OWN_KEY))
        batch = Batch(puts=(timelines.put(timelines.OWN_KEY, timeline),), preconditions=unchanged)
        await self._raft.propose(batch, timeout_s=COMMIT_S)
        return 0.0
