"""Bugs in periodic work and in the versions of managed certificates."""

from mutants.edit import Edit
from mutants.mutant import Mutant

_VERSIONS = "tests/unit/engines/pki/test_engines_pki_managed_versions.py::test_"
_FAILURES = "tests/unit/core/test_core_periodic_failures.py::test_"
_YEARS = "tests/unit/gateways/azure/test_azure_lifecycles.py::test_"

MUTANTS = (
    Mutant(
        "failed_item_commits",
        "half of a failed renewal is committed",
        Edit("core/background/item_failures.py", "StepItems.attempt", "txn.roll_back(savepoint)", "pass"),
        (_FAILURES + "failed_item_leaves_no_write_or_audit_event",),
    ),
    Mutant(
        "exportable_key_reused",
        "the key of a non-exportable version can be read from an earlier version",
        Edit("engines/pki/managed/model.py", "ManagedCertificate.reuses_key", "not self.current.exportable", "True"),
        (_VERSIONS + "exportable_key_is_not_reused_for_a_non_exportable_version",),
    ),
    Mutant(
        "outdated_version_copy",
        "a version that was disabled during its move is enabled again",
        Edit(
            "engines/pki/managed/store.py",
            "_copy_versions",
            "await view.get(_version_path(managed, number)) != record",
            "await view.get(_version_path(managed, number)) is None",
        ),
        (_VERSIONS + "migration_preserves_updates_between_any_steps_and_across_leaders",),
    ),
    Mutant(
        "unauthorized_imported_names",
        "a role signs the names of an imported certificate, for which nobody was authorized",
        Edit("engines/pki/managed/derived_policy.py", "with_renewal_policy", "managed.policy.issuer != SELF", "False"),
        (_VERSIONS + "role_signs_the_names_of_an_old_import_once_they_are_authorized",),
    ),
    Mutant(
        "renewal_loop",
        "a certificate that is shorter than its trigger is renewed without end",
        Edit(
            "engines/pki/managed/model.py",
            "Version.renews_at",
            "return start + lifetime * RENEWED_AT_PERCENT / 100",
            "return self.not_after - lead",
        ),
        (_YEARS + "generated_policies_for_three_years",),
    ),
)
