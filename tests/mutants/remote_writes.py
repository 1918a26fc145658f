"""Bugs in the writes that a follower or a worker evaluates."""

from mutants.edit import Edit
from mutants.mutant import Mutant


def _unit(name: str) -> tuple[str, ...]:
    return (f"tests/unit/core/pipeline/test_core_remote_writes.py::test_{name}",)


_REMOTE, _SUBMISSION, _COMMITTER = (f"core/pipeline/{name}.py" for name in ("remote", "submission", "committer"))

MUTANTS = (
    Mutant(
        "remote_reads_are_not_validated",
        "a follower or a worker takes a concurrent deletion for damaged data",
        Edit(
            _REMOTE,
            "RemoteCommitter.evaluate_optimistically",
            "self.checked(begun, evaluate(call, begun))",
            "evaluate(call, begun)",
        ),
        ("tests/simulation/test_race_simulation.py::test_torn_reads_outside_the_leader_are_evaluated_again",),
    ),
    Mutant(
        "remote_omits_cached_preconditions",
        "a revoked token writes through a follower that has cached it",
        Edit(_REMOTE, "RemoteCommitter._stable_at", "return None", "return 0"),
        _unit("a_batch_conflicts_with_the_revocation_of_a_cached_token"),
    ),
    Mutant(
        "remote_skips_the_barrier",
        "a login misses a group mapping that was acknowledged before it",
        Edit(
            _REMOTE,
            "RemoteWritePath._first_admission",
            "await self._committer.consensus.read_barrier(timeout_s=min(CATCH_UP_S, call.deadline.remaining_s()))",
            "",
        ),
        _unit("a_follower_catches_up_before_it_evaluates"),
    ),
    Mutant(
        "remote_sender_is_sealed",
        "a sealed member, which has only its certificate, writes records",
        Edit(_SUBMISSION, "verify", "barrier.decrypt_current(_signed_data(sender, body), proof)", ""),
        _unit("the_leader_accepts_a_batch_only_from_a_sender_with_the_active_key"),
    ),
    Mutant(
        "remote_sender_has_an_old_key",
        "a member that was sealed before a rotation writes records",
        Edit(
            _SUBMISSION,
            "verify",
            "_decode(body) if term_of(proof) == barrier.keyring.active_term else None",
            "_decode(body)",
        ),
        _unit("the_leader_accepts_a_batch_only_from_a_sender_with_the_active_key"),
    ),
    Mutant(
        "remote_lacks_the_keyring_fence",
        "a record is stored under a replaced data key",
        Edit(
            _SUBMISSION,
            "BatchReceiver._order",
            "barrier.fence is not None and barrier.fence not in batch.preconditions",
            "False",
        ),
        _unit("the_leader_rejects_a_batch_without_the_revision_of_its_keyring"),
    ),
    Mutant(
        "remote_batch_is_late",
        "a delayed batch is applied after its request id has expired",
        Edit(
            _SUBMISSION,
            "BatchReceiver._order",
            "timeout_s <= 0 or submission.expires_s <= self._runtime.wall_clock()",
            "False",
        ),
        _unit("the_leader_rejects_a_batch_after_its_deadline"),
    ),
    Mutant(
        "remote_batch_reaches_a_secondary",
        "a secondary acknowledges a write that its primary never confirmed",
        Edit(
            _SUBMISSION,
            "BatchReceiver._order",
            "submission.needs_primary or has_shared_key(batch.written)",
            "has_shared_key(batch.written)",
        ),
        _unit("the_leader_of_a_secondary_rejects_a_local_batch_of_a_replicated_engine"),
    ),
    Mutant(
        "remote_batch_changes_replicated_records",
        "a follower's write is sent to the primary without the steps of a secondary",
        Edit(
            _SUBMISSION,
            "BatchReceiver._order",
            "submission.needs_primary or has_shared_key(batch.written)",
            "submission.needs_primary",
        ),
        _unit("a_follower_of_a_secondary_evaluates_only_writes_that_stay_in_its_cluster"),
    ),
    Mutant(
        "remote_batch_reaches_a_closed_secondary",
        "a DR secondary stores a token",
        Edit(_SUBMISSION, "BatchReceiver._order", "role.check_serving()", "pass"),
        _unit("a_leader_that_serves_no_requests_rejects_batches"),
    ),
    Mutant(
        "remote_encryptions_are_not_counted",
        "the data key is used beyond its nonce limit",
        Edit(
            _SUBMISSION,
            "BatchReceiver._order",
            "barrier.count_encryptions(submission.encryptions)",
            "barrier.count_encryptions(len(submission.batch.puts))",
        ),
        _unit("the_leader_counts_every_encryption_of_a_follower"),
    ),
    Mutant(
        "remote_encryptions_are_lost",
        "the encryptions of an undelivered batch are never counted",
        Edit(
            _REMOTE,
            "RemoteCommitter._send",
            "barrier.unreported_encryptions += encryptions",
            "barrier.unreported_encryptions += 0",
        ),
        _unit("the_encryptions_of_an_undelivered_batch_are_reported_with_the_next"),
    ),
    Mutant(
        "remote_batch_token_skips_the_fence",
        "a fenced primary issues tokens",
        Edit(
            _COMMITTER,
            "Committer.order",
            "not proposal.passes_fence",
            "False",
        ),
        _unit("a_batch_token_login_needs_no_log_entry_but_passes_the_fence"),
    ),
    Mutant(
        "remote_batch_token_skips_the_preconditions",
        "a deleted role issues a token",
        Edit(
            _COMMITTER, "Committer.order", "for precondition in batch.preconditions: ...", "for precondition in (): ..."
        ),
        _unit("a_batch_token_login_conflicts_with_the_deletion_of_its_role"),
    ),
    Mutant(
        "remote_batch_token_skips_the_barrier",
        "a deposed leader issues tokens from old data",
        Edit(
            _COMMITTER,
            "Committer.order",
            "if not self.consensus.current(): ...\nif not self.consensus.leads(): ...",
            "if False: ...\nif not self.consensus.leads(): ...",
        ),
        _unit("a_deposed_leader_issues_no_batch_token"),
    ),
    Mutant(
        "remote_login_evades_the_lockout",
        "parallel guesses at followers are not limited",
        Edit(
            _REMOTE,
            "RemoteWritePath._admit",
            "not is_listed(route.endpoint, call.request.operation) or has_user_lockout(admitted)",
            "not is_listed(route.endpoint, call.request.operation)",
        ),
        _unit("logins_with_a_lockout_are_evaluated_and_counted_by_the_leader"),
    ),
    Mutant(
        "remote_mfa_codes_are_checked_anywhere",
        "parallel guesses of an MFA code are not limited",
        Edit("core/pipeline/dispatch.py", "_may_run_remotely", "request.is_retry or request.mfa", "request.is_retry"),
        _unit("use_limits_mfa_codes_and_retries_stay_on_the_leader"),
    ),
    Mutant(
        "remote_route_is_cached_but_not_listed",
        "a follower runs a handler that needs the leader",
        Edit(
            _REMOTE,
            "RemoteWritePath._admit",
            "not is_listed(route.endpoint, call.request.operation) or has_user_lockout(admitted)",
            "has_user_lockout(admitted)",
        ),
        _unit("a_route_that_is_not_listed_is_forwarded_although_its_decision_is_cached"),
    ),
    Mutant(
        "remote_renewal_of_any_method",
        "a worker renews a token without its auth method's check",
        Edit(_REMOTE, "RemoteWritePath._admit", "method is None or method.type not in RENEWAL_METHODS", "False"),
        _unit("the_token_of_an_unlisted_auth_method_is_renewed_by_the_leader"),
    ),
)
