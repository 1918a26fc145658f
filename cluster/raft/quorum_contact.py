"""The time of a follower's last confirmed contact with a quorum.

The leader's messages report the age of its own quorum contact, but a follower cannot tell when a message was sent: it
may have been delayed in transit, or in a socket while this process was paused. After a silence, the follower therefore
ignores these reports and sends a ReadIndex request, to which the leader can respond only with a quorum. A session
delivers messages in order, so the messages that follow the response are recent, and their reports are trusted again.

With a very slow leader, every gap between two messages counts as a silence, so the follower has always sent a newer
request by the time a response arrives. The response to an older request is still accepted, as proof of contact at the
time when that request was sent. Without this rule, followers would seal themselves for lack of quorum contact although
their leader is still fast enough to avoid an election.
"""

from collections.abc import Callable

from holdfast.cluster.raft.timing import Timing

PENDING_QUESTIONS_MAX = 8
"""The most ReadIndex requests for proof of quorum contact that may await a response.

A leader needs two iterations of its event loop to reply, and each iteration may cause a new request.
"""


class QuorumContact:
    """Tracks quorum contact, in monotonic seconds. `new_question` returns a unique ReadIndex request id."""

    def __init__(self, now_s: float, timing: Timing, new_question: Callable[[], int]) -> None:
        self._timing = timing
        self._new_question = new_question
        self._proved = False
        self._question = -1
        self._asked_s: dict[int, float] = {}
        self._due_s = now_s
        self.known_s = now_s
        """The time of the last confirmed contact, or of the node's start if there was none."""

    def silence_ended(self, now_s: float) -> None:
        """Require new proof that the leader has a quorum, because its messages after a long silence may be stale."""
        self._proved = False
        self._question = self._new_question()
        self._asked_s[self._question] = self._due_s = now_s
        if len(self._asked_s) > PENDING_QUESTIONS_MAX:
            del self._asked_s[next(iter(self._asked_s))]

    def reported(self, contact_s: float) -> None:
        """Record the leader's reported time of quorum contact, unless its messages may be stale after
        a long silence.
        """
        if self._proved:
            self.known_s = max(self.known_s, contact_s)

    def record_leader_contact(self, contact_s: float) -> None:
        """Record the last quorum contact that this node had as the leader."""
        self.known_s = max(self.known_s, contact_s)

    @property
    def needs_proof(self) -> bool:
        """Whether this follower must still prove that its leader has contact with a quorum."""
        return not self._proved

    def question_due(self, now_s: float) -> int | None:
        """Return the id of the ReadIndex request to send now to verify that the leader has a quorum, or None."""
        return None if self._proved or now_s < self._due_s else self._question

    def record_request(self, now_s: float, *, sent: bool) -> None:
        """Schedule the next ReadIndex request for proof of quorum contact, after one was sent or dropped."""
        self._due_s = now_s + (self._timing.quorum_timeout_s if sent else self._timing.heartbeat_s)

    def owns_request(self, question: int) -> bool:
        """Return whether a ReadIndex request id belongs to a request that verifies quorum contact, rather than to a
        read.
        """
        return question in self._asked_s or question == self._question

    def record_response(self, question: int, index: int | None, now_s: float) -> None:
        """Handle the response to a ReadIndex request that verifies quorum contact. `index` is None
        from a non-leader.
        """
        if index is not None:
            self.known_s = max(self.known_s, self._asked_s.get(question, self.known_s))
        if question != self._question:
            return
        if index is None:
            self._due_s = now_s + self._timing.heartbeat_s
        else:
            self._proved = True
