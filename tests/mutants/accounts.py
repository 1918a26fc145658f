"""Reverted fixes that let access outlive its source. The generated histories of accounts must find each."""

from mutants.edit import Edit
from mutants.mutant import Mutant

_HISTORY = ("tests/simulation/test_account_histories.py::test_sample_history",)

MUTANTS = (
    Mutant(
        "account_deleted_user_keeps_tokens",
        "a deleted user reads secrets until their token expires",
        Edit("core/tokens/store.py", "effective_expiration", "await _is_of_deleted_user(view, entry)", "False"),
        _HISTORY,
    ),
    Mutant(
        "account_later_user_inherits_the_entity",
        "the next user of a name gets the former one's groups and policies",
        Edit("core/logins/token_issue.py", "resolve_entity", "has_users(at.mount)", "False"),
        _HISTORY,
    ),
    Mutant(
        "account_enabling_the_entity_undoes_a_removal",
        "the next `terraform apply` lets a removed person back in",
        Edit(
            "core/identity/entities.py",
            "_write",
            "warnings = (return_attempts.note(ctx, view, entity.id, return_attempts.Write.ENTITY),)",
            "await __import__('holdfast.core.identity.removed_people', fromlist=['_']).restore("
            "entities._view, entity.id, ctx.now)",
        ),
        _HISTORY,
    ),
)
