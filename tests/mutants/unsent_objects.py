"""Mistakes with which `unsent apply` omits a restriction or revives access."""

from mutants.edit import Edit
from mutants.mutant import Mutant

_TEST = "tests/unit/core/recovery/merge/test_merge_objects.py::test_"
_PLAIN = "tests/unit/core/recovery/test_plain_apply.py::test_"

MUTANTS = (
    Mutant(
        "unsent_resource_policy_is_omitted",
        "a secret's Deny is neither applied nor listed if the new primary has written the secret",
        Edit("engines/kv/merging/combination.py", "Combination._merge_policy", "path in merge.changed", "False"),
        (f"{_TEST}restriction_of_a_secret_that_the_primary_wrote_is_forced",),
    ),
    Mutant(
        "unsent_expiry_is_repeated",
        "a plain apply ends a token that only expired at the old primary",
        Edit("core/recovery/unsent/credentials.py", "plan_token", "ending is Ending.EXPIRY", "False"),
        (f"{_PLAIN}expiry_is_never_repeated",),
    ),
    Mutant(
        "secret_does_not_wait_for_access",
        "a plain apply adds a secret that an unsent policy denies",
        Edit("core/recovery/unsent/judge.py", "Judge.plan", "change.path.startswith(prefix)", "False"),
        (f"{_PLAIN}secret_waits_for_an_undecided_change_of_access",),
    ),
)
