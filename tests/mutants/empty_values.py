"""Bugs that let a blank list widen a request."""

from mutants.edit import Edit
from mutants.mutant import Mutant

_SAMPLE = ("tests/integration/differential/test_empty_values.py::test_sample_of_empty_values_widens_nothing",)

MUTANTS = (
    Mutant(
        "blank_policies_are_inherited",
        "an unset variable creates a token with all of its creator's policies",
        Edit(
            "core/tokens/grants.py",
            "_policies",
            "set(listed) - set(BLANK) if listed else None",
            "set(listed) - set(BLANK) or None",
        ),
        _SAMPLE,
    ),
    Mutant(
        "blank_networks_allow_every_address",
        "an unset variable removes a role's network restriction",
        Edit(
            "core/plugin/forms.py",
            "Networks",
            "if_empty: IfEmpty | None = IfEmpty.EVERYTHING",
            "if_empty: IfEmpty | None = IfEmpty.NOTHING",
        ),
        _SAMPLE,
    ),
    Mutant(
        "blank_constraint_is_dropped",
        "two unset variables let a role accept every certificate of its CA",
        Edit("auth/common/roles.py", "Constraints", "IfEmpty.EVERYTHING", "IfEmpty.NOTHING"),
        _SAMPLE,
    ),
)
