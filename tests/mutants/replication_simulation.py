"""The mutants that the replication simulation must find from random seeds, and a way to load them without a copy."""

from __future__ import annotations

from importlib.machinery import SourceFileLoader
from pathlib import Path
from types import CodeType

from mutants.catalogue import MUTANTS

ROOT = Path(__file__).resolve().parents[2]

SEEDS_MAX = 300

EXPECTED_VIOLATIONS = {
    "replaced_keyring_is_discarded": ("keys", "health"),
    "promotion_ignores_the_filter": ("promotion",),
    "term_number_identifies_a_key": ("keys", "health"),
    "no_operation_token_during_a_copy": ("recovery",),
    "watch_position_of_own_log": ("watches",),
    "unconfirmed_empty_write": ("writes", "secondary reads"),
    "use_counted_after_the_primary": ("secondary writes",),
    "local_part_skipped_on_retry": ("secondary writes",),
    "periodic_work_is_not_fenced": ("fencing",),
}
"""For each mutant, the invariants whose violation counts as finding it."""


def install(name: str) -> None:
    """Apply a mutant to its module when this process imports it. Call this before importing the product."""
    mutant = next(mutant for mutant in MUTANTS if mutant.name == name)
    source = mutant.source(ROOT)
    code, get_code = compile(mutant.applied(source.read_text()), source, "exec"), SourceFileLoader.get_code

    def get_mutated_code(loader: SourceFileLoader, module: str) -> CodeType | None:
        return code if Path(loader.path).resolve() == source else get_code(loader, module)

    SourceFileLoader.get_code = get_mutated_code  # type: ignore[method-assign, assignment]
