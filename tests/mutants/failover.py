"""Failover bugs: data that a promotion destroys, a cluster that cannot be promoted, two active primaries."""

from mutants.edit import Edit
from mutants.mutant import Mutant

MUTANTS = (
    Mutant(
        "promotion_ignores_the_filter",
        "promoting a filtered secondary deletes the filtered data from every cluster",
        Edit("cluster/replication/transitions.py", "Transitions._gaps", "not self.may_have_gaps(mode)", "True"),
        (
            (
                "tests/unit/cluster/replication/test_replication_promotion.py::"
                "test_a_dr_secondary_retains_filtered_data_even_if_it_could_copy_before_its_next_report"
            ),
        ),
    ),
    Mutant(
        "no_operation_token_during_a_copy",
        "a performance secondary that loses its primary during a copy accepts no recovery command",
        Edit(
            "server/sys/replication.py",
            "ReplicationPaths._check_operation",
            "actual is not mode and (mode is not Mode.DR or state_tracker.whole)",
            "actual is not mode",
        ),
        (
            (
                "tests/integration/cluster/replication/test_promotion.py::"
                "test_operation_token_works_on_performance_secondary_with_stalled_initial_sync"
            ),
        ),
    ),
    Mutant(
        "periodic_work_is_not_fenced",
        "a fenced primary sets a database password after another cluster was promoted",
        Edit(
            "core/background/periodic.py",
            "PeriodicWork.step",
            "if due is None: ...\nself._check_side_effects()",
            "if due is None: ...",
        ),
        (
            "tests/unit/cluster/replication/test_replication_fencing.py::test_periodic_work_ends_before_a_promotion_does",
        ),
    ),
    Mutant(
        "operation_token_is_not_verified",
        "anyone can lift a fence or promote a secondary",
        Edit("server/replication/operation_token.py", "OperationTokens._run_recorded", "await self._check(token)", ""),
        (
            (
                "tests/unit/cluster/replication/test_operation_token.py::"
                "test_a_token_authorizes_only_the_recovery_routes_and_reads_no_secret"
            ),
        ),
    ),
    Mutant(
        "leadership_moves_to_a_node_that_cannot_audit",
        "the leader changes faster than the key holders can generate an operation token",
        Edit(
            "server/audit/fitness.py",
            "AuditFitness._serve_can_audit",
            "b'yes' if await self._devices.can_record(txn) else b''",
            "b'yes'",
        ),
        (
            (
                "tests/integration/cluster/replication/test_failover.py::"
                "test_failover_through_a_follower_with_workers_after_the_audit_receiver_was_lost"
            ),
        ),
    ),
    Mutant(
        "last_step_of_a_promotion_is_not_reevaluated",
        "a promotion fails because the leader stores a report at the same time",
        Edit(
            "cluster/replication/transitions.py",
            "Transitions",
            "@reevaluated\nasync def _become_primary(self, synced_ms: int | None=None) -> ReplicationState: ...",
            "async def _become_primary(self, synced_ms: int | None=None) -> ReplicationState: ...",
        ),
        (
            (
                "tests/unit/cluster/replication/test_promotion_in_progress.py::"
                "test_a_report_that_is_stored_just_before_a_write_of_a_promotion_does_not_fail_it"
            ),
        ),
    ),
)
