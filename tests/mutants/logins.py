"""Bugs in logins."""

from mutants.edit import Edit
from mutants.mutant import Mutant


def _approle(name: str) -> tuple[str, ...]:
    return (f"tests/unit/auth/approle/test_roles.py::test_{name}",)


MUTANTS = (
    Mutant(
        "logins_secret_id_outlives_its_last_use",
        "a secret id for one login lets in whoever finds it later",
        Edit("auth/approle/engine.py", "_use", "await remove(view, role, hashed, secret)", "pass"),
        _approle("concurrent_logins_respect_secret_id_num_uses"),
    ),
    Mutant(
        "logins_uses_are_not_counted",
        "a secret id for three logins never ends",
        Edit("auth/approle/engine.py", "_use", "secret.uses_left - 1", "secret.uses_left"),
        _approle("concurrent_logins_respect_secret_id_num_uses"),
    ),
    Mutant(
        "logins_one_decision_does_for_all_networks",
        "machines log in from where a network rule refuses them, once another one has logged in",
        Edit(
            "core/reads/decision_cache.py",
            "DecisionCache.put",
            "target = admitted.target",
            "target = msgspec.structs.replace(admitted.target, is_guarded=False)",
        ),
        _approle("network_rules_apply_to_each_login"),
    ),
    Mutant(
        "logins_without_groups_keep_memberships",
        "a former member keeps an external group by logging in with a role that reports no groups",
        Edit(
            "core/identity/login.py",
            "entity_of_login",
            "await with_reported_groups(directory, entity, mount_accessor, groups)",
            "await with_reported_groups(directory, entity, mount_accessor, groups) if groups else entity",
        ),
        ("tests/integration/auth/test_jwt_against_vault.py::test_login_without_groups_ends_external_memberships",),
    ),
    Mutant(
        "logins_drop_ldap_groups_without_groupattr",
        "a user reads a secret that the policy of one of the user's groups denies",
        Edit("auth/common/ldap_groups.py", "search_groups", "groups.append(str(entry['dn']))", "pass"),
        ("tests/integration/auth/test_ldap_against_vault.py::test_group_without_groupattr_is_named_by_its_dn",),
    ),
)
