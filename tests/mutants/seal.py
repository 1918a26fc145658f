"""Seal bugs: a node that stays unsealed without a quorum, or a key that is used for too long."""

from mutants.edit import Edit
from mutants.mutant import Mutant

_PROPERTIES = "tests/property/cluster/seal/test_seal_quorum_watch_properties.py::test_"
_GUARD = "tests/unit/cluster/seal/test_seal_quorum_guard.py::test_"
_WAKING = "tests/unit/cluster/raft/test_raft_waking.py::test_"
_STALLS = "tests/simulation/test_stall_simulation.py::test_"
_ENROLMENT = "tests/unit/server/seal/test_provider_enrolment.py::test_"
_KEY_MANAGER = "tests/unit/cluster/seal/test_seal_key_manager.py::test_"

MUTANTS = (
    Mutant(
        "old_wrap_is_dropped_unverified",
        "a member that cannot use the new seal key stays sealed",
        Edit(
            "server/seal/provider_enrolment.py",
            "ProviderEnrolment._follow_members",
            "report.verified.get(name) == record.wrap",
            "record.wrap",
        ),
        (_ENROLMENT + "move_waits_until_every_member_declares_and_verifies_the_key",),
    ),
    Mutant(
        "unchanged_file_undoes_a_command",
        "a seal provider that an operator removed returns",
        Edit("server/seal/provider_enrolment.py", "ProviderEnrolment._follow_files", "baseline != UNKNOWN", "baseline"),
        (_ENROLMENT + "only_a_changed_file_overrides_a_command",),
    ),
    Mutant(
        "restored_count_of_encryptions_is_believed",
        "after a restore of a snapshot from the cluster's first second a key encrypts more than its nonces allow",
        Edit(
            "cluster/seal/usage.py",
            "count_was_rolled_back",
            "count is None or count.revision == restored",
            "count is not None and count.revision == restored",
        ),
        (_KEY_MANAGER + "key_rotates_after_restore_rolls_back_encryption_count",),
    ),
    Mutant(
        "watch_never_seals",
        "a node that was stolen or cut off keeps its keys for ever",
        Edit(
            "cluster/seal/quorum_guard.py",
            "QuorumWatch.observe",
            "WatchResult.LOST if lost else WatchResult.HOLD",
            "WatchResult.HOLD",
        ),
        (
            _GUARD + "quorum_loss_past_grace_period_seals_once_with_reason",
            _PROPERTIES + "lost_contact_seals_once_at_first_check_after_grace_period",
        ),
    ),
    Mutant(
        "watch_ignores_a_pause",
        "a node that was suspended serves once more on messages of long ago",
        Edit("cluster/seal/quorum_guard.py", "QuorumWatch.observe", "slept or self._has_woken_idle", "False"),
        (
            _GUARD + "node_serves_after_a_pause_once_answered_and_current",
            _PROPERTIES + "message_buffered_during_pause_does_not_prevent_seal",
        ),
    ),
    Mutant(
        "watch_believes_what_it_sees_on_waking",
        "a node that is paused before a check has seen its first contact serves without asking",
        Edit(
            "cluster/seal/quorum_guard.py",
            "QuorumWatch.observe",
            "slept or self._has_woken_idle",
            "self._armed and slept",
        ),
        (_PROPERTIES + "verdict_matches_contact_history",),
    ),
    Mutant(
        "watch_is_never_armed",
        "no contact is ever seen, so none can be lost",
        Edit(
            "cluster/seal/quorum_guard.py", "QuorumWatch.observe", "contact_age_s <= self.grace_s", "contact_age_s < 0"
        ),
        (_GUARD + "quorum_loss_past_grace_period_seals_once_with_reason",),
    ),
    Mutant(
        "requests_do_not_ask_the_watch",
        "a request that comes before the timer uses keys that should be gone",
        Edit(
            "cluster/seal/quorum_guard.py",
            "QuorumGuard.barrier",
            "self.check()\nreturn self._seal.barrier",
            "return self._seal.barrier",
        ),
        (_GUARD + "first_request_after_the_time_for_an_answer_finds_node_sealed",),
    ),
    Mutant(
        "the_timer_does_not_ask_the_watch",
        "a node without requests keeps its keys for ever",
        Edit(
            "cluster/seal/quorum_guard.py",
            "QuorumGuard._on_timer",
            "self._call_later(interval_s, self._on_timer)",
            "self._call_later(interval_s, lambda: None)",
        ),
        (_GUARD + "the_timer_seals_without_any_request",),
    ),
    Mutant(
        "waking_needs_no_answer",
        "heartbeats that waited in a socket keep a stolen node unsealed",
        Edit(
            "cluster/seal/quorum_guard.py",
            "QuorumWatch.observe",
            "self.answer_by_s is not None and (not is_answered)",
            "self.answer_by_s is not None and (not fresh)",
        ),
        (_PROPERTIES + "message_buffered_during_pause_does_not_prevent_seal",),
    ),
    Mutant(
        "waking_is_extended_by_another_pause",
        "whoever pauses a stolen node repeatedly keeps its keys in memory",
        Edit("cluster/seal/quorum_guard.py", "QuorumWatch.observe", "self.answer_by_s is None", "True"),
        (_GUARD + "repeated_pauses_do_not_extend_the_time_for_an_answer",),
    ),
    Mutant(
        "waking_serves_before_it_has_caught_up",
        "a token that was revoked during a pause reads secrets after it",
        Edit(
            "cluster/seal/quorum_guard.py",
            "QuorumGuard.check",
            "self.is_waking and watch.answer_by_s is None and contact.is_current",
            "self.is_waking and watch.answer_by_s is None",
        ),
        (_GUARD + "node_serves_after_a_pause_once_answered_and_current",),
    ),
    Mutant(
        "waking_ends_with_any_change_of_the_seal",
        "a key rotation that a waking node applies lets it keep its keys without an answer",
        Edit("cluster/seal/quorum_guard.py", "QuorumGuard._changed", "status.sealed == self._was_sealed", "False"),
        (_GUARD + "notification_of_an_unsealed_node_does_not_end_its_waking",),
    ),
    Mutant(
        "waking_accepts_an_earlier_challenge",
        "an answer that waited in a socket keeps a removed node unsealed",
        Edit("cluster/raft/waking.py", "Waking.begin", "self._began_s = now_s", "self._began_s = 0.0"),
        (_WAKING + "only_a_challenge_sent_after_the_pause_counts",),
    ),
    Mutant(
        "waking_needs_no_leader",
        "a node serves its state from before a pause",
        Edit("cluster/raft/waking.py", "Waking.begin", "self.is_current = False", "pass"),
        (_WAKING + "node_is_current_once_it_has_applied_a_newly_confirmed_index",),
    ),
    Mutant(
        "waking_leaves_the_last_voter_running",
        "storage that blocks the writes of all nodes seals the one that had nothing to write",
        Edit("cluster/raft/outbox.py", "Outbox.probe", "now_s >= self._expected_s", "False"),
        (_STALLS + "woken_node_keeps_its_keys_only_if_a_majority_answers",),
    ),
    Mutant(
        "waking_node_runs_node_operations",
        "a node that may have been removed forwards an operator's requests",
        Edit("core/pipeline/node_operations.py", "NodeOperations._dispatch", "not is_status_or_seal", "False"),
        (_STALLS + "waking_node_serves_only_its_status_and_the_seal",),
    ),
    Mutant(
        "waking_node_relays_writes_of_workers",
        "the workers of a node that may have been removed serve writes",
        Edit("server/workers/service.py", "WorkerService._submit", "self._parts.check_awake()", "pass"),
        (_STALLS + "waking_node_serves_only_its_status_and_the_seal",),
    ),
    Mutant(
        "waking_node_hands_over_the_root_key",
        "a node that may have been removed unseals others",
        Edit(
            "server/seal/sealing.py",
            "Sealing.__init__",
            "KeySender(seal, consensus, calls, node_id=node_id, share_with_peers=settings.shares_with_peers,"
            " runtime=runtime, check=self._guard.check_awake, trusts=trusts, on_handover=handed_over)",
            "KeySender(seal, consensus, calls, node_id=node_id, share_with_peers=settings.shares_with_peers,"
            " runtime=runtime, check=self._guard.check, trusts=trusts, on_handover=handed_over)",
        ),
        (_STALLS + "waking_node_serves_only_its_status_and_the_seal",),
    ),
)
