"""Bugs on performance secondaries: writes with weaker guarantees than at the primary, and missed watch events."""

from mutants.edit import Edit
from mutants.mutant import Mutant


def _test(file: str, name: str) -> str:
    return f"tests/unit/cluster/replication/test_replication_{file}.py::test_{name}"


MUTANTS = (
    Mutant(
        "watch_position_of_own_log",
        "a watch that resumes on a secondary misses a change, and a cache serves the old secret indefinitely",
        Edit(
            "cluster/replication/watch_positions.py",
            "WatchPositions.at",
            "_tag(current.epoch.id, following.secondary_id, *history) | bookmark.revision",
            "_tag(current.epoch.id, following.secondary_id, *history) | revision",
        ),
        (_test("watches", "a_secondary_with_more_writes_than_its_primary_reports_a_missed_change"),),
    ),
    Mutant(
        "unconfirmed_empty_write",
        "a secondary acknowledges the deletion of a secret that it has not received, and the secret stays",
        Edit(
            "core/pipeline/write_path.py",
            "WritePath._evaluate",
            "await secondary.confirm_result(write, txn, effective, result)",
            "pass",
        ),
        (_test("secondary_writes", "delete_of_unreplicated_record_is_rejected_or_applied"),),
    ),
    Mutant(
        "use_counted_after_the_primary",
        "a single-use token makes several writes through a secondary",
        Edit(
            "core/pipeline/write_path.py",
            "WritePath._evaluate",
            "await secondary.claim_use(write, txn, admitted.token)",
            "pass",
        ),
        (_test("secondary_writes", "write_with_unknown_outcome_consumes_token_use"),),
    ),
    Mutant(
        "local_part_skipped_on_retry",
        "a retried login on a secondary returns a token that was never stored",
        Edit(
            "cluster/replication/shared_writes.py", "SharedWrites._resume", "await self._commit_local_part(batch)", ""
        ),
        (_test("secondary_writes", "a_retried_login_returns_a_token_that_works"),),
    ),
    Mutant(
        "unconfirmed_missing_mount",
        "a secondary rejects a write to a mount that the primary has",
        Edit(
            "core/pipeline/write_path.py",
            "WritePath._first_admission",
            "await self._stages.secondary.confirm_missing_route(write, error)",
            "pass",
        ),
        (_test("secondary_writes", "write_reaches_unreplicated_mount"),),
    ),
    Mutant(
        "forced_restore_reinstates_secondaries",
        "a revoked secondary receives data again after a forced restore",
        Edit(
            "cluster/snapshot/restore.py",
            "Restorer._surviving_revocations",
            "replication_records.encode(without_revoked(earlier, current))",
            "replication_records.encode(earlier)",
        ),
        (_test("restore", "a_forced_restore_undoes_no_revocation_and_no_filter"),),
    ),
    Mutant(
        "own_revisions_follow_the_primary",
        "the tokens of a restored secondary get revision 0, which preconditions take for absent",
        Edit("cluster/replication/own_revisions.py", "rewriting_batches", "batch.puts", "False"),
        (_test("restore", "local_records_of_restored_secondary_keep_revision"),),
    ),
    Mutant(
        "level_lowered_during_a_copy",
        "a rolled-back copy leaves newer data that an older release would open",
        Edit(
            "cluster/replication/receiver.py",
            "Receiver._may_lower_level",
            "bookmark.copying and (not bookmark.usable)",
            "bookmark.copying",
        ),
        (_test("restore", "feature_level_is_lowered_only_after_copy_is_final"),),
    ),
)
