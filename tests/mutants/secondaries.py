"""Mistakes on performance secondaries: writes that mean less than at the primary, and watches that miss changes."""

from mutants.mutant import Mutant


def _test(file: str, name: str) -> str:
    return f"tests/unit/replication/test_replication_{file}.py::test_{name}"


MUTANTS = (
    Mutant(
        "watch_position_of_own_log",
        "a watch that resumes on a secondary misses a change, and a cache serves the old secret indefinitely",
        "cluster/replication/watch_positions.py",
        "*history) | bookmark.revision",
        "*history) | revision",
        (_test("watches", "a_secondary_with_more_writes_than_its_primary_reports_a_missed_change"),),
    ),
    Mutant(
        "unconfirmed_empty_write",
        "a secondary acknowledges the deletion of a secret that it has not received, and the secret stays",
        "core/pipeline/write_path.py",
        "await self.secondary.confirm_result(call, txn, effective, result)",
        "pass",
        (_test("secondary_writes", "a_delete_of_what_the_copy_lacks_is_rejected_or_takes_effect"),),
    ),
    Mutant(
        "use_counted_after_the_primary",
        "a single-use token makes several writes through a secondary",
        "core/pipeline/write_path.py",
        "await self.secondary.claim_use(call, txn, admitted.known)",
        "pass",
        (_test("secondary_writes", "a_write_with_an_unknown_outcome_spends_a_use"),),
    ),
    Mutant(
        "local_part_skipped_on_retry",
        "a retried login on a secondary returns a token that was never stored",
        "cluster/replication/shared_writes.py",
        "        await self._commit_local_part(batch)\n",
        "",
        (_test("secondary_writes", "a_retried_login_returns_a_token_that_works"),),
    ),
)
