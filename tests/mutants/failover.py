"""Mistakes in a failover: data that a promotion destroys, a cluster that cannot be promoted, two active primaries."""

from mutants.mutant import Mutant

MUTANTS = (
    Mutant(
        "promotion_ignores_the_filter",
        "promoting a filtered secondary deletes the filtered data from every cluster",
        "cluster/replication/transitions.py",
        "        if not self.may_have_gaps(mode):\n",
        "        if True:\n",
        (
            (
                "tests/unit/replication/test_replication_promotion.py::"
                "test_a_dr_secondary_retains_filtered_data_even_if_it_could_copy_before_its_next_report"
            ),
        ),
    ),
    Mutant(
        "no_operation_token_during_a_copy",
        "a performance secondary that loses its primary during a copy accepts no recovery command",
        "server/sys/replication.py",
        "if actual is not mode and (mode is not Mode.DR or state_tracker.whole):",
        "if actual is not mode:",
        (
            (
                "tests/integration/test_promotion.py::"
                "test_a_performance_secondary_whose_first_copy_cannot_end_is_operated_with_an_operation_token"
            ),
        ),
    ),
    Mutant(
        "periodic_work_is_not_fenced",
        "a fenced primary sets a database password after another cluster was promoted",
        "core/background/periodic.py",
        "        self._check_side_effects()\n",
        "",
        ("tests/unit/replication/test_replication_fencing.py::test_periodic_work_ends_before_a_promotion_does",),
    ),
)
