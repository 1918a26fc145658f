"""Bugs in handling wrong wall clocks."""

from mutants.edit import Edit
from mutants.mutant import Mutant

_TEST = "tests/simulation/test_clock_simulation.py::test_"

TRUST_OWN_CLOCK = Edit(
    "server/clock/agreement.py",
    "ClockAgreement.decide",
    "find_confirmed([one for one in offsets_s if one is not None], len(voters))",
    "[own_s]",
)
NEVER_HOLD = Edit(
    "server/clock/sync.py",
    "ClockSync.list_unconfirmed_steps",
    "self._hold.list_unconfirmed_s() if self.agreement is Agreement.MAJORITY else None",
    "[]",
)

MUTANTS = (
    Mutant(
        "wall_clock_of_the_leader_decides",
        "one fast clock revokes every lease",
        TRUST_OWN_CLOCK,
        (_TEST + "a_seed_violates_no_invariant", _TEST + "node_with_a_wrong_clock_leads_only_if_no_other_can"),
    ),
    Mutant(
        "wall_clock_step_holds_nothing",
        "a single node's fast clock purges protected keys and deletes the backups",
        NEVER_HOLD,
        (_TEST + "single_node_destroys_nothing_and_resumes_its_schedules",),
    ),
    Mutant(
        "wall_clock_step_stalls_schedules",
        "after a fast clock is corrected, passwords and keys no longer rotate",
        Edit("common/clock.py", "is_ahead", "stored_s > latest_s + skew_s", "False"),
        (_TEST + "single_node_destroys_nothing_and_resumes_its_schedules",),
    ),
    Mutant(
        "wall_clock_is_used_before_reports",
        "a node that starts with a fast clock and is elected acts on that clock",
        Edit("server/clock/sync.py", "ClockSync.has_time", "bool(self._checked_leader)", "True"),
        (_TEST + "restarted_leader_waits_for_the_other_clocks",),
    ),
    Mutant(
        "wall_clock_hold_ignored_by_writes",
        "while the clock is ahead, a write destroys the protected secret that has its path",
        Edit(
            "engines/kv/records.py",
            "remove_overdue",
            "if reason := ctx.explain_purge_hold(): ...\nawait remove(view, path, secret, ctx.now)",
            "await remove(view, path, secret, ctx.now)",
        ),
        (_TEST + "only_an_explicit_purge_frees_the_path_of_a_held_secret",),
    ),
    Mutant(
        "wall_clock_hold_lost_in_an_election",
        "a leader that was down during a step of the time purges at once",
        Edit("server/clock/sync.py", "ClockSync._serve", "query.hold is not None and not self.has_time()", "False"),
        (
            (
                "tests/unit/server/clock/test_estimate.py"
                "::test_leader_that_was_down_takes_over_the_hold_of_its_followers_and_can_end_it"
            ),
        ),
    ),
)
