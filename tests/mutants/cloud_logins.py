"""Bugs in what logins take from a cloud provider."""

from mutants.edit import Edit
from mutants.mutant import Mutant

MUTANTS = (
    Mutant(
        "cloud_login_ignores_own_project",
        "another project's account logs in from an instance",
        Edit(
            "auth/gcp/engine.py",
            "_check_identity",
            "if account or IMPORTED not in metadata: _check_own_project(role, project)",
            "pass",
        ),
        ("tests/unit/auth/gcp/test_projects.py::test_foreign_account_on_an_instance_is_rejected",),
    ),
    Mutant(
        "cloud_login_needs_every_project",
        "a lookup in one project locks out those without the permission",
        Edit("auth/gcp/existence.py", "Lookups._run", "isinstance(obstacle, _LacksPermission)", "False"),
        ("tests/unit/auth/gcp/test_projects.py::test_project_without_the_permission_is_skipped_and_stays_listed",),
    ),
    Mutant(
        "cloud_login_needs_the_primary",
        "a secondary fails logins once its signing keys are an hour old",
        Edit(
            "auth/common/observations.py",
            "put",
            "lacks_primary(view)",
            "False",
        ),
        (
            "tests/unit/cluster/replication/test_replication_provider_logins.py::test_signing_keys_and_lookups_are_stored_locally",
        ),
    ),
)
