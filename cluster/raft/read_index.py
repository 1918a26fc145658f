"""ReadIndex messaging: sends this node's requests to the leader and, on the leader, responds to other members.

`reads.py` holds the waiting reads.
"""

from collections.abc import Callable

from holdfast.cluster.raft.leader import Leadership, Send
from holdfast.cluster.raft.messages import ReadIndex, ReadIndexReply
from holdfast.cluster.raft.quorum_contact import QuorumContact
from holdfast.cluster.raft.reads import Barriers
from holdfast.cluster.raft.timing import Timing


class ReadIndexQueries:
    """Sends and handles the ReadIndex messages of the node `self_id`.

    leader_id, leadership, term: return the current values.
    send: queues a message on a member's session.
    wake: requests a tick.
    """

    def __init__(
        self,
        self_id: str,
        *,
        barriers: Barriers,
        contact: QuorumContact,
        timing: Timing,
        clock: Callable[[], float],
        leader_id: Callable[[], str],
        leadership: Callable[[], Leadership | None],
        term: Callable[[], int],
        send: Send,
        wake: Callable[[], None],
    ) -> None:
        self._self_id = self_id
        self._barriers = barriers
        self._contact = contact
        self._timing = timing
        self._clock = clock
        self._leader_id = leader_id
        self._leadership = leadership
        self._term = term
        self._send = send
        self._wake = wake
        self._due_s = float("-inf")

    def step(self, now_s: float, applied: int) -> None:
        """Send the ReadIndex requests that are due, and resume the reads that wait for the index `applied` or less."""
        if not self._barriers.count:
            return
        leader_id = self._leader_id()
        if leader_id and now_s >= self._due_s:
            patience_s = self._timing.quorum_timeout_s
            for question in self._barriers.unanswered(leader_id, now_s=now_s, patience_s=patience_s):
                self._ask(question)
            fresh = self._barriers.ask(leader_id, now_s)
            if fresh is not None and not self._ask(fresh):
                self._retry_later(fresh)
        self._barriers.applied(applied)

    def prove_contact(self, now_s: float) -> None:
        """Send a ReadIndex request, if one is due, to verify that the leader still has a quorum after a silence."""
        leader_id = self._leader_id()
        question = self._contact.question_due(now_s) if leader_id else None
        if question is not None:
            sent = self._send(leader_id, ReadIndex(term=self._term(), question=question, round=True))
            self._contact.record_request(now_s, sent=sent)

    def _ask(self, question: int) -> bool:
        """Send the ReadIndex request with id `question` to the leader. Return False if the leader is unreachable."""
        leadership = self._leadership()
        if leadership is None:
            return self._send(self._leader_id(), ReadIndex(term=self._term(), question=question))
        if leadership.read_ready and leadership.holds_lease(self._clock()):
            self._answered(question, leadership.commit)
            return True
        leadership.rounds.ask((self._self_id, question), lambda index: self._answered(question, index))
        self._wake()
        return True

    def _answered(self, question: int, index: int | None) -> None:
        if index is None:
            self._retry_later(question)
        else:
            self._barriers.record_response(question, index)

    def _retry_later(self, question: int) -> None:
        """Requeue the reads of the failed ReadIndex request with the id `question`, and retry after a heartbeat
        interval.
        """
        self._due_s = self._clock() + self._timing.heartbeat_s
        self._barriers.record_response(question, None)

    def on_read_index(self, node_id: str, message: ReadIndex) -> None:
        """Handle a member's ReadIndex request."""
        leadership = self._leadership()
        if leadership is None:
            self._send(node_id, ReadIndexReply(term=self._term(), question=message.question, index=None))
            return

        def answer(index: int | None) -> None:
            leadership.send_commit_first()
            self._send(node_id, ReadIndexReply(term=self._term(), question=message.question, index=index))

        if not message.round and leadership.read_ready and leadership.holds_lease(self._clock()):
            answer(leadership.commit)
            return
        leadership.rounds.ask((node_id, message.question), answer)

    def on_read_index_reply(self, _node_id: str, message: ReadIndexReply) -> None:
        """Handle a ReadIndex response."""
        if self._contact.owns_request(message.question):
            self._contact.record_response(message.question, message.index, self._clock())
        else:
            self._answered(message.question, message.index)
