"""The mutants that the replication simulation must find from random seeds, and a way to load them without a copy."""

from importlib.machinery import SourceFileLoader
from pathlib import Path
from types import CodeType

from mutants.catalogue import MUTANTS
from mutants.reverted_fixes import REVERTED_FIXES

ROOT = Path(__file__).resolve().parents[2]

SEEDS_MAX = 300

EXPECTED_VIOLATIONS = {
    "faults": {
        "replaced_keyring_is_discarded": ("keys", "health"),
        "promotion_ignores_the_filter": ("promotion",),
        "term_number_identifies_a_key": ("keys", "health"),
        "no_operation_token_during_a_copy": ("recovery",),
        "watch_position_of_own_log": ("watches",),
        "unconfirmed_empty_write": ("writes", "secondary reads"),
        "use_counted_after_the_primary": ("secondary writes",),
        "local_part_skipped_on_retry": ("secondary writes",),
        "periodic_work_is_not_fenced": ("fencing",),
    },
    "mistakes": {
        "fence_needs_a_token": ("recovery",),
        "rebuilt_primary_is_followed": ("loss",),
        "unrelated_primary_needs_no_confirmation": ("consent",),
        "snapshot_replaces_the_identity": ("identity",),
        "demotion_forgets_the_former_primary": ("announcement",),
        "no_safety_copy": ("loss",),
    },
    "clocks": {
        "one_clock_destroys": ("destruction",),
        "wall_clock_of_the_leader_decides": ("removal",),
        "wall_clock_step_stalls_schedules": ("schedules",),
    },
    "ledger": {
        "unsent_resource_policy_is_omitted": ("unlisted",),
        "unsent_keys_are_copied": ("overwritten",),
        "repair_sets_the_newer_password": ("revived",),
        "replaced_state_counts_as_later": ("return", "revived", "lost"),
    },
    "races": {"remote_reads_are_not_validated": ("exit", "internal error")},
    "stalls": {
        "majority_contact_needs_a_leader": ("recovery",),
        "long_pause_always_seals": ("recovery",),
    },
    "members": {
        "outdated_node_is_not_told": ("outdated",),
        "outdated_leader_stops_the_members": ("majority",),
        "outdated_node_forgets_at_restart": ("restart", "retention"),
        "recovery_during_a_pause_is_ignored": ("second cluster",),
        "recovery_seals_a_working_majority": ("majority",),
    },
    "handovers": {"handovers_choose_separately": ("handover",)},
    "credentials": {
        "revocation_loses_its_connection": ("obligation",),
        "revocation_is_left_to_the_background": ("revoked",),
        "revocation_is_not_stored_first": ("agreement",),
        "restore_forgets_later_leases": ("forgotten", "orphan"),
        "revocation_gives_up": ("obligation",),
        "revocation_misses_moved_leases": ("revoked", "obligation"),
    },
}
"""For each scenario and mutant, the invariants whose violation counts as finding it."""


def mutate(name: str) -> dict[Path, str]:
    """Return the mutated text of each file that a mutant changes. Raises DoesNotApply."""
    texts: dict[Path, str] = {}
    for edit in REVERTED_FIXES.get(name) or [next(mutant.edit for mutant in MUTANTS if mutant.name == name)]:
        source = ROOT / edit.file
        texts[source] = edit.applied(texts.get(source) or source.read_text())
    return texts


def install(name: str) -> None:
    """Apply a mutant to its modules when this process imports them. Call this before importing the product."""
    codes = {source: compile(text, source, "exec") for source, text in mutate(name).items()}
    get_code = SourceFileLoader.get_code

    def get_mutated_code(loader: SourceFileLoader, module: str) -> CodeType | None:
        return codes.get(Path(loader.path).resolve()) or get_code(loader, module)

    SourceFileLoader.get_code = get_mutated_code  # type: ignore[method-assign, assignment]
