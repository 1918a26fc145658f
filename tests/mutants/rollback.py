"""Bugs in the rollback to Vault. Their tests need Vault: `make system-deps`."""

from mutants.edit import Edit
from mutants.mutant import Mutant


def _test(file: str, name: str) -> tuple[str, ...]:
    return (f"tests/integration/server/rollback/{file}.py::test_{name}",)


MUTANTS = (
    Mutant(
        "rollback_restores_spent_token_uses",
        "a token regains the uses that it spent in Holdfast",
        Edit("server/rollback/tokens.py", "_carry_token", 'current["num_uses"] > ours.num_uses', "False"),
        _test("test_rollback", "spent_uses_and_deleted_mfa_secrets_are_not_restored"),
    ),
    Mutant(
        "rollback_restores_spent_secret_ids",
        "a used or destroyed secret ID logs in again",
        Edit("server/rollback/secret_ids.py", "_apply_uses", "ours is not None and not ours.uses_left", "True"),
        _test("test_rollback", "spent_uses_and_deleted_mfa_secrets_are_not_restored"),
    ),
    Mutant(
        "rollback_drops_network_rules",
        "Vault serves restricted paths to every network",
        Edit("server/rollback/network.py", "deny_network_rules", "rule.allowed is None", "True"),
        _test("test_rollback", "restrictions_that_vault_lacks_disable_their_objects"),
    ),
    Mutant(
        "rollback_accepts_snapshot_of_secondary",
        "whatever the secondary lacks is deleted from Vault",
        Edit("server/rollback/target.py", "verify_target", "if snapshot.is_of_secondary: ...", "pass"),
        _test("test_rollback", "a_snapshot_of_a_secondary_is_rejected"),
    ),
    Mutant(
        "rollback_accepts_older_vault",
        "credentials that were revoked before the import work again",
        Edit("server/rollback/target.py", "verify_target", "index and index < manifest.source_index", "False"),
        _test("test_rollback_late_writes", "an_older_data_directory_is_rejected"),
    ),
)
