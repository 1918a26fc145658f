"""Seal bugs: a node that stays unsealed without a quorum, or a key that is used for too long."""

from mutants.edit import Edit
from mutants.mutant import Mutant

_PROPERTIES = "tests/property/cluster/seal/test_seal_quorum_watch_properties.py::test_"
_GUARD = "tests/unit/cluster/seal/test_seal_quorum_guard.py::test_"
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
            "if lost: ...\nreturn WatchResult.HOLD",
            "if lost and gap_s < 0: ...\nreturn WatchResult.HOLD",
        ),
        (
            _GUARD + "quorum_loss_past_grace_period_seals_once_with_reason",
            _PROPERTIES + "lost_contact_seals_once_at_first_check_after_grace_period",
        ),
    ),
    Mutant(
        "watch_ignores_a_pause",
        "a node that was suspended serves once more on messages of long ago",
        Edit("cluster/seal/quorum_guard.py", "QuorumWatch.observe", "gap_s > self.grace_s", "gap_s < 0"),
        (
            _GUARD + "first_request_after_long_suspension_finds_node_sealed",
            _PROPERTIES + "message_buffered_during_pause_does_not_prevent_seal",
        ),
    ),
    Mutant(
        "watch_believes_what_it_sees_on_waking",
        "the first message after a sleep arms the watch anew as if it were fresh",
        Edit("cluster/seal/quorum_guard.py", "QuorumWatch.observe", "fresh and (not slept)", "fresh"),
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
        (_GUARD + "first_request_after_long_suspension_finds_node_sealed",),
    ),
    Mutant(
        "the_timer_does_not_ask_the_watch",
        "a node without requests keeps its keys for ever",
        Edit(
            "cluster/seal/quorum_guard.py",
            "QuorumGuard._on_timer",
            "self._timer = self._call_later(self._interval_s, self._on_timer)\nself.check()",
            "self._timer = self._call_later(self._interval_s, self._on_timer)",
        ),
        (_GUARD + "the_timer_seals_without_any_request",),
    ),
)
