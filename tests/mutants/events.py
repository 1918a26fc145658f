"""Faults of the event stream: an event for a caller who may not see it, or a change that goes unnoticed."""

from mutants.edit import Edit
from mutants.mutant import Mutant

_UNIT = "tests/unit/core/watch/test_core_subscriptions.py::test_"
_CACHE = "tests/property/engines/test_engines_kv_events.py::test_cache_that_follows_events_is_never_stale"
_GUARD = "core/reads/subscription_authorization.py", "EventGuard._decide"

MUTANTS = (
    Mutant(
        "watches_ignore_keys",
        "a cache keeps serving a secret whose transit key is disabled",
        Edit("core/reads/read_check.py", "_try_handler", "if subrequests.was_called: raise", "pass"),
        ("tests/unit/core/watch/test_core_watch_inputs.py::test_a_watch_ends_when_its_secret_cannot_be_decrypted",),
    ),
    Mutant(
        "events_need_no_subscribe",
        "a token that may only list a secret receives its events",
        Edit(
            "core/policy/subscriptions.py",
            "_require_subscribe",
            "Capability.SUBSCRIBE not in rule.capabilities",
            "False",
        ),
        (f"{_UNIT}event_needs_list_subscribe_and_its_type_on_its_path",),
    ),
    Mutant(
        "events_ignore_network_rules",
        "a client outside the allowed networks learns the names of secrets",
        Edit(*_GUARD, "await self.admission.network.allows(target, event.path, objects)", "True"),
        (f"{_UNIT}network_rule_hides_events",),
    ),
    Mutant(
        "events_outlive_the_quorum",
        "a node without a quorum keeps a silent stream open",
        Edit("core/watch/watches.py", "Watches._pulse", "isinstance(error, Unavailable)", "False"),
        (f"{_UNIT}lost_quorum_interrupts_the_stream",),
    ),
    Mutant(
        "events_omit_a_disabled_mount",
        "a cache keeps serving the secrets of a disabled mount",
        Edit("core/watch/publisher.py", "Publisher.publish", "self._report_gap(item)", "pass"),
        (f"{_UNIT}change_of_a_whole_mount_interrupts_its_subscribers",),
    ),
    Mutant(
        "events_omit_pruned_versions",
        "a cache keeps serving a version that no longer exists",
        Edit(
            "engines/kv/stream_events.py",
            "_Change._describe_versions",
            "changed['destroy'].append(number)",
            "new and changed['destroy'].append(number)",
        ),
        (_CACHE,),
    ),
)
