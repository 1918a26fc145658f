"""The leader's view of one follower's log (Progress in etcd's raft).

PROBE: the match index is unknown; the leader searches for it with one empty AppendEntries at a time.
PIPELINE: the match index is known; entries are sent ahead of the acknowledgements, within a window.
"""

import enum
from collections import deque
from dataclasses import dataclass, field

from holdfast.cluster.raft.fitness import Impairment
from holdfast.cluster.raft.messages import FitnessReport, SuccessorReport
from holdfast.cluster.raft.round_trip import RoundTrip


class Mode(enum.Enum):
    """How the leader sends entries to a follower: probing for the match index, or pipelined."""

    PROBE = "probe"
    PIPELINE = "pipeline"


@dataclass
class Progress:
    """A follower's progress in the leader's current term."""

    next: int
    """The next index to send; always greater than `match`."""
    match: int = 0
    """The highest index known to be durable on the follower and to match the leader's log. It decreases only if the
    follower's disk loses entries."""
    mode: Mode = Mode.PROBE
    round: int = 0
    """The latest round of AppendEntries that the follower acknowledged."""
    contact_s: float = float("-inf")
    """When that round was sent, on the leader's clock."""
    lease_until_s: float = float("-inf")
    """Until when, on the leader's clock, the follower votes for no other node."""
    eligible: bool = False
    """The follower reported that it may become the leader."""
    low_on_disk: bool = False
    """The follower reported that its disk is nearly full."""
    report: SuccessorReport | None = None
    """From its latest response. None while the leader's disk is fast."""
    fitness: FitnessReport = field(default_factory=FitnessReport)
    """From its latest response."""
    can_audit: bool | None = None
    """The result of the latest test of its audit devices; None unless this leader is impaired and had them tested."""
    round_trip: RoundTrip = field(default_factory=RoundTrip)
    connected: bool = False
    """A session with the follower is open."""
    lost_entries: bool = False
    """The follower lacks entries that it acknowledged, because its disk was replaced or rolled back. It receives no
    entries until it has recorded that it must not vote."""
    acknowledged_before_loss: int = 0
    """The index up to which it had acknowledged entries."""
    loss_round: int = -1
    """The round that revealed the loss; acknowledgements of earlier rounds are ignored."""
    needs_snapshot: bool = False
    """The follower needs entries that the leader has compacted."""
    round_end: int | None = None
    """The leader's commit index at the start of a learner's catch-up round (Raft thesis 4.2.1), if one has begun."""
    round_began_s: float = 0.0
    """When that catch-up round began."""
    _match_round: int = 0
    _in_flight: deque[tuple[int, int]] = field(default_factory=deque)
    _in_flight_bytes: int = 0

    def is_present(self, index: int, heard_s: float) -> bool:
        """Return whether the follower is in contact and up to date.

        It must have responded since the time `heard_s`, have the log up to `index`, and have lost no acknowledged
        entries.
        """
        return self.connected and self.contact_s >= heard_s and self.match >= index and self.has_acknowledged_entries

    @property
    def impairments(self) -> int:
        """Why the follower should not lead, as far as this leader knows."""
        tested = Impairment.AUDIT_FAILED if self.can_audit is False else 0
        return self.fitness.current | tested

    @property
    def has_acknowledged_entries(self) -> bool:
        """Whether the follower has every entry that it acknowledged in this term."""
        return self.match >= self.acknowledged_before_loss and not self.lost_entries

    def window_is_open(self, *, window_bytes: int, window_messages: int) -> bool:
        """Return whether flow control allows the leader to send this follower more entries now."""
        return (
            self.mode is Mode.PIPELINE
            and self._in_flight_bytes < window_bytes
            and len(self._in_flight) < window_messages
        )

    def sent(self, last_index: int, size_bytes: int) -> None:
        """Record that entries up to `last_index` were sent."""
        assert self.mode is Mode.PIPELINE, "entries are sent only when the match point is known"
        self.next = last_index + 1
        self._in_flight.append((last_index, size_bytes))
        self._in_flight_bytes += size_bytes

    def acknowledged(self, index: int, latest_round: int) -> None:
        """Record that the follower durably has the leader's log up to `index`.

        latest_round: the sequence number of the leader's latest AppendEntries broadcast. Any later broadcast is sent
            after `index` became durable on the follower.
        """
        if self.lost_entries and index >= self.acknowledged_before_loss:
            self.lost_entries = False  # the messages were only reordered
        if index > self.match:
            self._match_round = latest_round
        self.match = max(self.match, index)
        self.next = max(self.next, self.match + 1)
        self.mode = Mode.PIPELINE
        self.needs_snapshot = False
        while self._in_flight and self._in_flight[0][0] <= self.match:
            self._in_flight_bytes -= self._in_flight.popleft()[1]

    def finished_round_in_time(self, commit: int, now_s: float, *, within_s: float) -> bool:
        """Return whether a learner has just finished a catch-up round (Raft thesis 4.2.1) in at most `within_s`.

        A round ends when the learner reaches the commit index of the round's start. Rounds are consecutive, and the
        first call starts the first. The learner does not have to reach the current commit index: under steady load, a
        member that is slower than the quorum never does.
        """
        if self.round_end is None:
            self.round_end, self.round_began_s = commit, now_s
        if self.match < self.round_end:
            return False
        quick = now_s - self.round_began_s <= within_s
        self.round_end, self.round_began_s = commit, now_s
        return quick

    def rejected(self, index: int, hint: int, round_number: int) -> None:
        """Record that the follower's log does not match at `index`, and retry from `hint`.

        A rejection proves that the follower lost acknowledged entries only if the rejected message was sent after the
        acknowledgement arrived. An earlier message may have overtaken those entries.
        """
        if index <= self.match:
            if round_number > self._match_round:
                self.lost_entries, self.loss_round = True, round_number
                self.acknowledged_before_loss = max(self.acknowledged_before_loss, self.match)
            return
        self.next = max(self.match + 1, min(hint, index))
        self._restart()

    def gives_no_vote(self, owes: int, hint: int) -> None:
        """Handle the confirmation of a follower whose disk lost entries that it will not vote until it has them again.

        `owes` is the index that its log must reach, or 0 if it has not confirmed. Replication then restarts from
        `hint`, as for a new member.
        """
        if self.lost_entries and owes >= self.acknowledged_before_loss:
            self.lost_entries = False
            self.match, self.next = 0, max(1, min(hint, self.next))
            self._restart()

    def reset(self) -> None:
        """Return to probing after a session opened or closed, because messages in flight may be lost."""
        self.next = self.match + 1 if self.match else self.next
        self._restart()

    def _restart(self) -> None:
        self.mode = Mode.PROBE
        self._in_flight.clear()
        self._in_flight_bytes = 0
