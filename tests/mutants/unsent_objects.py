"""Mistakes with which `unsent apply` omits a restriction or revives access."""

from mutants.edit import Edit
from mutants.mutant import Mutant

_TEST = "tests/unit/core/recovery/merge/test_merge_objects.py::test_"

MUTANTS = (
    Mutant(
        "unsent_resource_policy_is_omitted",
        "a secret's Deny is neither applied nor listed if the new primary has written the secret",
        Edit("engines/kv/merging/combination.py", "Combination._merge_policy", "path in merge.changed", "False"),
        (f"{_TEST}restriction_of_a_secret_that_the_primary_wrote_is_forced",),
    ),
    Mutant(
        "absent_object_is_taken_for_new",
        "an entity or a group that the new primary has deleted returns without -force",
        Edit(
            "core/plugin/internal/merging.py",
            "Merge.are_new",
            "bool(origins) and all(map(self.context.is_new, origins))",
            "True",
        ),
        (f"{_TEST}objects_that_the_primary_deleted_return_only_with_force",),
    ),
    Mutant(
        "rule_bypasses_the_gate",
        "a rule that does not ask whether an object is new revives it without -force",
        Edit("core/recovery/merge/gate.py", "passes", "not merge.is_new(path)", "False"),
        ("tests/unit/core/recovery/merge/test_merge_gate.py::test_rule_that_adopts_everything_adds_only_what_is_new",),
    ),
)
