"""Bugs in the import from other versions of Vault."""

from mutants.edit import Edit
from mutants.mutant import Mutant

_TESTS = "tests/unit/client/migration/test_migration_versions.py"

MUTANTS = (
    Mutant(
        "import_drops_legacy_mfa",
        "a password alone logs in where an old Vault required Duo",
        Edit(
            "client/migration/snapshot/translators/auth/common.py",
            "_check_legacy_mfa",
            '"mfa_config" in scope.records',
            "False",
        ),
        (f"{_TESTS}::test_auth_method_is_withheld_while_its_legacy_mfa_applies",),
    ),
    Mutant(
        "import_ignores_upgrade_of_vault",
        "an old SSH role signs without principals, although the upgraded Vault refuses",
        Edit(
            "common/migration/version_table.py",
            "absent_values",
            "field.before is not None and version.predates(field.since, field.backports)",
            "field.before is not None",
        ),
        (f"{_TESTS}::test_ssh_role_signs_without_principals_only_if_the_source_does",),
    ),
)
