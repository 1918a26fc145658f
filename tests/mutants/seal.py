"""Mistakes about keys: a node that holds them without a quorum, a key that is used for too long."""

from mutants.mutant import Mutant

_PROPERTIES = "tests/property/cluster/seal/test_seal_quorum_watch_properties.py::test_"
_GUARD = "tests/unit/cluster/seal/test_seal_quorum_guard.py::test_"
_KEY_MANAGER = "tests/unit/cluster/seal/test_seal_key_manager.py::test_"

MUTANTS = (
    Mutant(
        "restored_count_of_encryptions_is_believed",
        "after a restore of a snapshot from the cluster's first second a key encrypts more than its nonces allow",
        "cluster/seal/usage.py",
        "and (count is None or count.revision == restored)",
        "and (count is not None and count.revision == restored)",
        (_KEY_MANAGER + "a_term_is_replaced_after_a_restore_since_its_count_went_back",),
    ),
    Mutant(
        "watch_never_seals",
        "a node that was stolen or cut off keeps its keys for ever",
        "cluster/seal/quorum_guard.py",
        "        if lost:\n",
        "        if lost and gap_s < 0:\n",
        (
            _GUARD + "contact_lost_for_the_grace_seals_with_a_reason_and_is_counted_once",
            _PROPERTIES + "lost_contact_seals_once_at_first_check_after_grace_period",
        ),
    ),
    Mutant(
        "watch_ignores_a_pause",
        "a node that was suspended serves once more on messages of long ago",
        "cluster/seal/quorum_guard.py",
        "        slept = gap_s > self.grace_s and not alone",
        "        slept = gap_s < 0 and not alone",
        (
            _GUARD + "first_request_after_long_suspension_finds_node_sealed",
            _PROPERTIES + "message_buffered_during_pause_does_not_prevent_seal",
        ),
    ),
    Mutant(
        "watch_believes_what_it_sees_on_waking",
        "the first message after a sleep arms the watch anew as if it were fresh",
        "cluster/seal/quorum_guard.py",
        "        self._armed = fresh and not slept",
        "        self._armed = fresh",
        (_PROPERTIES + "verdict_matches_contact_history",),
    ),
    Mutant(
        "watch_is_never_armed",
        "no contact is ever seen, so none can be lost",
        "cluster/seal/quorum_guard.py",
        "        fresh = contact_age_s <= self.grace_s and now_s - contact_age_s > self._start_s",
        "        fresh = contact_age_s < 0 and now_s - contact_age_s > self._start_s",
        (_GUARD + "contact_lost_for_the_grace_seals_with_a_reason_and_is_counted_once",),
    ),
    Mutant(
        "requests_do_not_ask_the_watch",
        "a request that comes before the timer uses keys that should be gone",
        "cluster/seal/quorum_guard.py",
        "        self.check()\n        return self._seal.barrier",
        "        return self._seal.barrier",
        (_GUARD + "first_request_after_long_suspension_finds_node_sealed",),
    ),
    Mutant(
        "the_timer_does_not_ask_the_watch",
        "a node without requests keeps its keys for ever",
        "cluster/seal/quorum_guard.py",
        "call_later(self._interval_s, self._on_timer)\n        self.check()",
        "call_later(self._interval_s, self._on_timer)",
        (_GUARD + "the_timer_seals_without_any_request",),
    ),
)
