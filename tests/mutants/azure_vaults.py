"""Bugs in creating and adopting an Azure vault."""

from mutants.edit import Edit
from mutants.mutant import Mutant

MUTANTS = (
    Mutant(
        "role_configures_any_key_setting",
        "a Crypto Officer makes a key exportable",
        Edit("server/azure_vault/roles.py", "_to_policy", "pattern == _KEY_CONFIG", "False"),
        ("tests/unit/server/azure_vault/test_roles.py::test_no_role_exports_keys_or_changes_the_vault",),
    ),
    Mutant(
        "network_rule_covers_one_mount",
        "an excluded address signs, and reads the private keys of certificates",
        Edit(
            "client/cli/azure_vault/plan.py",
            "_plan_networks",
            "_write_rule(state, mount, cidrs, 'enforced')",
            "_write_rule(state, state.mounts[0], cidrs, 'enforced')",
        ),
        ("tests/unit/server/azure_vault/test_plans.py::test_excluded_operator_suspends_and_restores_the_rules",),
    ),
    Mutant(
        "vault_adopted_without_consent",
        "a script irreversibly changes mounts that other clients use",
        Edit("client/cli/azure_vault/commands.py", "_confirm", "not app.interactive", "False"),
        ("tests/integration/gateways/azure/test_azure_deployment.py::test_adoption_is_previewed_and_needs_consent",),
    ),
)
