"""The leader's view of one follower's log (Progress in etcd's raft).

PROBE: the match index is unknown; the leader searches for it with one empty AppendEntries at a time.
PIPELINE: the match index is known; entries are sent ahead of the acknowledgements, within a window.
"""

from __future__ import annotations

import enum
from collections import deque
from dataclasses import dataclass, field


class Mode(enum.Enum):
    """How the leader sends entries to a follower: probing for the match index, or pipelined."""

    PROBE = "probe"
    PIPELINE = "pipeline"


@dataclass
class Progress:
    """A follower's progress in the leader's current term.

    match: the highest index known to be durable on the follower and to match the leader's log. It decreases only if the
        follower's disk loses entries.
    next: the next index to send; always greater than `match`.
    stamp: the latest round that the follower acknowledged.
    contact_s: when that round was sent, on the leader's clock.
    lease_until_s: until when, on the leader's clock, the follower votes for no other node.
    lost_entries: the follower lacks entries that it acknowledged, because its disk was replaced or rolled back. It
        receives no entries until it has recorded that it must not vote.
    owed: the index up to which it had acknowledged entries before that loss.
    forgot_stamp: the round that revealed the loss; acknowledgements of earlier rounds are ignored.
    needs_snapshot: the follower needs entries that the leader has compacted.
    round_end, round_began_s: the leader's commit index (None before the first round) and the time at the start of a
        learner's catch-up round (Raft thesis 4.2.1).
    """

    next: int
    match: int = 0
    mode: Mode = Mode.PROBE
    stamp: int = 0
    contact_s: float = float("-inf")
    lease_until_s: float = float("-inf")
    eligible: bool = False
    low_on_disk: bool = False
    connected: bool = False
    lost_entries: bool = False
    owed: int = 0
    forgot_stamp: int = -1
    needs_snapshot: bool = False
    round_end: int | None = None
    round_began_s: float = 0.0
    _match_stamp: int = 0
    _in_flight: deque[tuple[int, int]] = field(default_factory=deque)
    _in_flight_bytes: int = 0

    def is_present(self, index: int, heard_s: float) -> bool:
        """Return whether the follower is in contact and up to date.

        It must have responded since the time `heard_s`, have the log up to `index`, and have lost no acknowledged
        entries.
        """
        return self.connected and self.contact_s >= heard_s and self.match >= index and self.is_whole

    @property
    def is_whole(self) -> bool:
        """Whether the follower has every entry that it acknowledged in this term."""
        return self.match >= self.owed and not self.lost_entries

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

    def acknowledged(self, index: int, latest_stamp: int) -> None:
        """Record that the follower durably has the leader's log up to `index`.

        latest_stamp: the sequence number of the leader's latest AppendEntries broadcast. Any later broadcast is sent
            after `index` became durable on the follower.
        """
        if self.lost_entries and index >= self.owed:
            self.lost_entries = False  # the messages were only reordered
        if index > self.match:
            self._match_stamp = latest_stamp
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

    def rejected(self, index: int, hint: int, stamp: int) -> None:
        """Record that the follower's log does not match at `index`, and retry from `hint`.

        A rejection proves that the follower lost acknowledged entries only if the rejected message was sent after the
        acknowledgement arrived. An earlier message may have overtaken those entries.
        """
        if index <= self.match:
            if stamp > self._match_stamp:
                self.lost_entries, self.forgot_stamp = True, stamp
                self.owed = max(self.owed, self.match)
            return
        self.next = max(self.match + 1, min(hint, index))
        self._restart()

    def gives_no_vote(self, owes: int, hint: int) -> None:
        """Handle the confirmation of a follower whose disk lost entries that it will not vote until it has them again.

        `owes` is the index that its log must reach, or 0 if it has not confirmed. Replication then restarts from
        `hint`, as for a new member.
        """
        if self.lost_entries and owes >= self.owed:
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
