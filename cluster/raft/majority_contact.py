"""Proof that a majority of the current voters is reachable, which needs neither a leader nor a disk.

It only keeps a node unsealed. DESIGN.md, "Contact without a leader", has the safety argument.
"""

import math
from collections.abc import Callable, Collection
from typing import NamedTuple

from holdfast.cluster.raft.journal import Journal
from holdfast.cluster.raft.leader import Send
from holdfast.cluster.raft.messages import LogReport, Message, ReadIndex, ReadIndexReply, Recovery
from holdfast.cluster.raft.quorum import reached_by_majority
from holdfast.cluster.raft.timing import Timing

CHALLENGES_MAX = 32
"""How many of the latest challenges may still be answered. They span the default grace period."""

_RECENT_CHALLENGES = 4
"""For how many challenge intervals after a proof the status shows the majority as reachable."""


class _Response(NamedTuple):
    sent_s: float
    """When this node sent the challenge."""
    report: LogReport


class MajorityContact:
    """Sends and answers the challenges of the node `self_id`. Times are monotonic seconds.

    new_question: returns a request id that no read, and no earlier process, has used.
    """

    def __init__(
        self, self_id: str, journal: Journal, timing: Timing, *, new_question: Callable[[], int], send: Send
    ) -> None:
        self._self_id = self_id
        self._journal = journal
        self._timing = timing
        self._new_question = new_question
        self._send = send
        self._due_s = -math.inf
        self._sent_s: dict[int, float] = {}
        self._responses: dict[str, _Response] = {}
        self._proved_s = -math.inf
        self.describe_recovery: Callable[[], Recovery | None] = lambda: None
        """Returns the recovery that each response reports."""

    def age_s(self, now_s: float) -> float:
        """Return the age of the latest proof, or infinity. The only voter needs none."""
        if self._journal.configurations.voters == (self._self_id,) and self._journal.log_complete:
            return 0.0
        return now_s - self._proved_s

    def is_recent(self, now_s: float) -> bool:
        """Return whether a majority has answered one of the last few challenges."""
        return self.age_s(now_s) <= _RECENT_CHALLENGES * self._timing.challenge_s

    def have_all_answered(self, since_s: float) -> bool:
        """Return whether every other member has answered a challenge that was sent since a time."""
        answered = {node_id for node_id, response in self._responses.items() if response.sent_s >= since_s}
        return answered >= set(self._journal.configurations.peers) - {self._self_id}

    def expedite(self) -> None:
        """Make the next challenge due immediately."""
        self._due_s = -math.inf

    def challenge(self, peers: Collection[str], now_s: float) -> None:
        """Send a challenge to the peers, if one is due."""
        if now_s < self._due_s or self._self_id not in self._journal.configurations.peers:
            return
        self._due_s = now_s + self._timing.challenge_s
        question = self._new_question()
        self._sent_s[question] = now_s
        if len(self._sent_s) > CHALLENGES_MAX:
            del self._sent_s[next(iter(self._sent_s))]
        self._responses = {node_id: response for node_id, response in self._responses.items() if node_id in peers}
        if (own := self._report_to(self._self_id)) is not None:
            self._responses[self._self_id] = _Response(now_s, own)
        message = ReadIndex(term=self._journal.getCurrentTerm(), question=question, is_challenge=True)
        for node_id in peers:
            self._send(node_id, message)

    def owns(self, message: Message) -> bool:
        """Return whether a message is a challenge, or the response to one of this node's."""
        if isinstance(message, ReadIndex):
            return message.is_challenge
        return isinstance(message, ReadIndexReply) and message.question in self._sent_s

    def receive(self, node_id: str, message: Message) -> None:
        """Handle a message for which `owns` is true, from a node of the same history."""
        if isinstance(message, ReadIndex):
            if (report := self._report_to(node_id)) is not None:
                self._send(
                    node_id,
                    ReadIndexReply(
                        term=self._journal.getCurrentTerm(),
                        question=message.question,
                        index=None,
                        report=report,
                        recovery=self.describe_recovery(),
                    ),
                )
        elif isinstance(message, ReadIndexReply) and message.report is not None:
            self._record(node_id, _Response(self._sent_s[message.question], message.report))

    def _report_to(self, challenger: str) -> LogReport | None:
        """Describe the log in memory. Return None unless it lists both nodes and has all that it ever acknowledged."""
        journal = self._journal
        members = journal.configurations.peers
        if challenger not in members or self._self_id not in members:
            return None
        if not journal.log_complete:
            return None
        return LogReport(
            last_term=journal.last.term, last_index=journal.last.index, voters=journal.configurations.voters
        )

    def _record(self, node_id: str, response: _Response) -> None:
        self._responses[node_id] = response
        for report in {each.report for each in self._responses.values()}:
            self._proved_s = max(self._proved_s, self._confirmed_s(report))

    def _confirmed_s(self, report: LogReport) -> float:
        """Return when a majority of a log's voters last had no newer log, so that its membership was current."""
        sent_s = {
            node_id: response.sent_s
            for node_id, response in self._responses.items()
            if response.report.position <= report.position
        }
        return reached_by_majority([sent_s.get(voter, -math.inf) for voter in report.voters])
