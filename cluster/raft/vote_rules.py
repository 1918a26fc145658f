"""Election rules: pre-vote, votes and leader stickiness (Raft thesis 3.4, 4.2.3, 9.6). This module does no I/O."""

import enum
from collections.abc import Collection

from holdfast.cluster.raft.quorum import is_majority


class Phase(enum.Enum):
    """The phase of a node's election campaign."""

    IDLE = "idle"
    PRE_VOTE = "pre-vote"
    VOTE = "vote"


def log_is_up_to_date(*, candidate_term: int, candidate_index: int, last_term: int, last_index: int) -> bool:
    """Return whether a candidate's log is at least as up to date as the local log (Raft paper, section 5.4.1)."""
    return (candidate_term, candidate_index) >= (last_term, last_index)


def grants_pre_vote(*, asked_term: int, own_term: int, up_to_date: bool, votes_held: bool) -> bool:
    """Return whether this node grants a pre-vote, that is, whether it would vote for the candidate.

    asked_term: the term in the candidate's request.
    up_to_date: the candidate's log is at least as up to date as the local log.
    votes_held: this node currently grants no votes, for example because it recently heard from a leader.
    """
    return asked_term > own_term and up_to_date and not votes_held


def grants_vote(*, asked_term: int, own_term: int, voted_for: str | None, candidate: str, up_to_date: bool) -> bool:
    """Return whether this node votes for the candidate. The caller has already adopted a higher term."""
    return asked_term == own_term and voted_for in (None, candidate) and up_to_date


def may_vote(*, log_complete: bool, founded: bool, last_index: int, founding: bool) -> bool:
    """Return whether this node may vote at all.

    A node with a new or replaced disk (`log_complete` is false) may have forgotten earlier votes and acknowledgements.
    It votes only to bootstrap a cluster, for a candidate that also knows of no committed entry (`founding`). A joining
    node, whose log is empty, never votes.
    """
    return log_complete or (founding and not founded and last_index > 0)


def may_campaign(*, log_complete: bool, founded: bool, last_index: int) -> bool:
    """Return whether this node may start an election.

    Its log must reflect all its earlier votes and acknowledgements (`log_complete`), or hold only the initial entry.
    """
    return log_complete or (not founded and last_index == 1)


class Campaign:
    """The votes this node has collected."""

    def __init__(self) -> None:
        self.phase = Phase.IDLE
        self._term = 0
        self._granted: set[str] = set()

    def begin(self, phase: Phase, term: int) -> None:
        """Start collecting votes for `term`."""
        self.phase, self._term = phase, term
        self._granted = set()

    def end(self) -> None:
        """End the campaign, whether it was won, lost or abandoned."""
        self.begin(Phase.IDLE, 0)

    def granted(self, phase: Phase, term: int, node_id: str, voters: Collection[str]) -> bool:
        """Count a vote, and return True if a majority is reached. Late, duplicate and non-voter votes are ignored."""
        if phase is not self.phase or term != self._term or node_id not in voters or node_id in self._granted:
            return False
        self._granted.add(node_id)
        return is_majority(sum(voter in self._granted for voter in voters), len(voters))
