"""Bugs in the choice of a successor: a leadership that never settles, or that goes to a node which cannot use it."""

from mutants.edit import Edit
from mutants.mutant import Mutant, raft, unit

_SUCCESSION = raft("succession")

RANK_IGNORES_FITNESS = Edit(
    _SUCCESSION,
    "Succession.rank",
    "(not progress.eligible, not self._has_caught_up(leadership, progress, now_s), progress.impairments,"
    " round_trip_s if round_trip_s >= self._timing.far_s else 0.0)",
    "(not progress.eligible, not self._has_caught_up(leadership, progress, now_s),"
    " round_trip_s if round_trip_s >= self._timing.far_s else 0.0)",
)
ANY_VOTER_IS_FITTER = Edit(
    _SUCCESSION, "Succession._find_advantage", "if theirs < ours: ...", "if ours:\n    return list_impairments(ours)[0]"
)

MUTANTS = (
    Mutant(
        "succession_ignores_fitness",
        "a step-down makes a node the leader that rejects every write",
        RANK_IGNORES_FITNESS,
        (unit("succession", "voters_are_ranked_by_their_worst_impairment"),),
    ),
    Mutant(
        "succession_needs_no_fitter_voter",
        "impaired nodes pass the leadership back and forth",
        ANY_VOTER_IS_FITTER,
        (unit("succession", "leadership_moves_only_to_a_strictly_fitter_voter"),),
    ),
    Mutant(
        "succession_trusts_a_recent_recovery",
        "the leadership flaps with an impairment",
        Edit(
            _SUCCESSION,
            "Succession._find_advantage",
            "progress.impairments | progress.fitness.recent",
            "progress.impairments",
        ),
        (unit("succession", "impairments_that_alternate_stop_moving_the_leadership"),),
    ),
    Mutant(
        "succession_chooses_a_silent_voter",
        "writes pause, and the leader gives up its lease, for a transfer that cannot succeed",
        Edit(
            _SUCCESSION,
            "Succession._find_advantage",
            "progress.eligible and self._has_caught_up(leadership, progress, now_s)",
            "progress.eligible",
        ),
        (unit("succession", "leadership_does_not_move_to_a_voter_that_has_not_caught_up"),),
    ),
    Mutant(
        "succession_skips_the_audit_test",
        "the leadership moves to a node that cannot audit",
        Edit(_SUCCESSION, "Succession._find_advantage", "not progress.can_audit", "False"),
        (unit("succession", "successor_of_a_leader_that_cannot_audit_must_pass_an_audit_test"),),
    ),
)
