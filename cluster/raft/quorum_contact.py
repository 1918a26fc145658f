"""When a node that does not lead last knew itself to be in contact with a quorum.

A leader's messages report the age of its own contact. But a follower cannot see when a message was sent: it may have
waited on the way, or in a socket while this process was stopped. So after a silence nothing counts until a ReadIndex
question that was asked since has been answered, which takes a quorum; what a session brings after that answer was sent
after it.

A slow leader is silent between any two messages, so its reply always arrives after a newer question was asked. Such a
reply still proves contact at the time of its own question. Without that, the followers of a leader that the election
timeout tolerates would seal themselves.
"""

from __future__ import annotations

from collections.abc import Callable

from holdfast.cluster.raft.timing import Timing

PENDING_QUESTIONS_MAX = 8
"""A leader needs two turns of its event loop to reply, and each turn may cause a new question."""


class QuorumContact:
    """All times are seconds of one monotonic clock. new_question: a number that no other question of this node has."""

    def __init__(self, now_s: float, timing: Timing, new_question: Callable[[], int]) -> None:
        self._timing = timing
        self._new_question = new_question
        self._proved = False
        self._question = -1
        self._asked_s: dict[int, float] = {}
        self._due_s = now_s
        self.known_s = now_s
        """The latest contact that is certain; the node's start while there was none."""

    def silence_ended(self, now_s: float) -> None:
        """A leader sends again after a silence: its messages may be old."""
        self._proved = False
        self._question = self._new_question()
        self._asked_s[self._question] = self._due_s = now_s
        if len(self._asked_s) > PENDING_QUESTIONS_MAX:
            del self._asked_s[next(iter(self._asked_s))]

    def reported(self, contact_s: float) -> None:
        """The leader says that it was in contact at this time."""
        if self._proved:
            self.known_s = max(self.known_s, contact_s)

    def had_while_leading(self, contact_s: float) -> None:
        """This node led, and was in contact at this time."""
        self.known_s = max(self.known_s, contact_s)

    @property
    def asks(self) -> bool:
        """Whether contact is still to be proved."""
        return not self._proved

    def question_due(self, now_s: float) -> int | None:
        """The question to put to the leader now; None when none is due."""
        return None if self._proved or now_s < self._due_s else self._question

    def asked(self, now_s: float, *, sent: bool) -> None:
        """The question was sent, or could not be."""
        self._due_s = now_s + (self._timing.quorum_timeout_s if sent else self._timing.heartbeat_s)

    def is_asked_by(self, question: int) -> bool:
        """Whether a question is one of those that prove contact."""
        return question in self._asked_s or question == self._question

    def answered(self, question: int, index: int | None, now_s: float) -> None:
        """Record the reply to a question. index: None from a node that is not the leader."""
        if index is not None:
            self.known_s = max(self.known_s, self._asked_s.get(question, self.known_s))
        if question != self._question:
            return
        if index is None:
            self._due_s = now_s + self._timing.heartbeat_s
        else:
            self._proved = True
