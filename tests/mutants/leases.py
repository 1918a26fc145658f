"""Leader lease bugs: a deposed leader serves stale reads."""

from mutants.edit import Edit
from mutants.mutant import Mutant, raft, scene, unit

MUTANTS = (
    Mutant(
        "lease_outlives_its_time",
        "where one clock is slow and another fast, a new leader is elected while the old one still answers reads",
        Edit(raft("lease"), "lease_s", "votes_held_s * (1.0 - CLOCK_ERROR) / (1.0 + CLOCK_ERROR)", "votes_held_s"),
        (unit("lease", "lease_expires_before_any_vote_within_clock_drift_bound"),),
    ),
    Mutant(
        "vote_given_too_early",
        "a voter forgets what its leader counts on as soon as it hears of a later term",
        Edit(
            raft("raft"),
            "Raft._holds_votes",
            "self.role is Role.LEADER or now_s < self._votes_held_until_s",
            "self._leader_is_alive(now_s)",
        ),
        (unit("lease", "voter_withholds_votes_during_leader_lease"),),
    ),
    Mutant(
        "restarted_voter_votes_at_once",
        "a voter that heard a leader just before it ended elects another while the first still answers reads",
        Edit(raft("raft"), "Raft.__init__", "clock() + timing.election_min_s", "clock()"),
        (unit("lease", "voter_withholds_votes_after_restart"),),
    ),
    Mutant(
        "lease_in_the_term_of_a_transfer",
        "the old leader answers reads after its successor was elected, for which voters did not wait",
        Edit(
            raft("leader"),
            "Leadership.drive_transfer",
            "self.end_lease()\nif self._send(self.transfer_target, TimeoutNow(term=self._term)): ...",
            "if self._send(self.transfer_target, TimeoutNow(term=self._term)): ...",
        ),
        (
            unit("lease", "no_lease_for_rest_of_term_after_leadership_transfer"),
            scene("thesis_6_4_1_no_lease_after_transfer"),
        ),
    ),
    Mutant(
        "commit_index_not_awaited",
        "a read at the leader misses what a follower has shown already",
        Edit(
            raft("raft"),
            "Raft.current",
            "self.applied >= leadership.commit >= leadership.noop_index",
            "self.applied >= leadership.noop_index",
        ),
        (unit("lease", "lease_read_waits_for_commit_index_to_be_applied"),),
    ),
    Mutant(
        "lease_from_voters_that_did_not_promise",
        "in a cluster that is being upgraded, a voter of the old version votes at once after its restart",
        Edit(raft("leader"), "Leadership.replied", "reply.votes_held_ms / 1000", "self._timing.election_min_s"),
        (unit("lease", "older_voter_without_vote_hold_grants_no_lease"),),
    ),
    Mutant(
        "lease_of_a_leader_that_does_not_vote",
        "the only voter left elects itself at its start, while the leader that removed itself still answers reads",
        Edit(
            raft("leader"),
            "Leadership.holds_lease",
            "not self._may_lease or self._self_id not in voters",
            "not self._may_lease",
        ),
        (unit("lease", "non_voting_leader_has_no_lease"),),
    ),
)
