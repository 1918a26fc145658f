"""Bugs that leave access in a cloud, which `make mutants-cloud-histories` must also find from random seeds."""

from mutants.edit import Edit
from mutants.mutant import Mutant

_UNMOUNT = "tests/integration/engines/test_gcp_unmount.py::test_"

SKIPPED_REMOVALS = Mutant(
    "clouds_unmount_skips_pending_removals",
    "a deleted roleset still has its roles when its mount is disabled",
    Edit("core/leases/deletions.py", "find_deletions", "return deletions", "return []"),
    (f"{_UNMOUNT}removal_finishes_the_queued_deletions",),
)

DISCARDED_OBLIGATIONS = Mutant(
    "clouds_obligations_are_deleted_with_their_mount",
    "an unfinished removal is never repeated after its mount is disabled",
    Edit("core/leases/obligations.py", "hand_over", "obligation is None", "True"),
    (f"{_UNMOUNT}obligations_and_credentials_outlive_the_mount",),
)

UNCHECKED_RENEWAL = Mutant(
    "clouds_renewal_skips_the_lookup",
    "a deleted Google instance or service account keeps renewing its token",
    Edit(
        "auth/gcp/engine.py",
        "GcpMethod.login_of_holder",
        "await _check_identity(ctx, view, await load_config(view), role, metadata)",
        "None",
    ),
    ("tests/unit/auth/gcp/test_existence.py::test_another_instance_of_the_same_name_is_rejected",),
)

MUTANTS = (SKIPPED_REMOVALS, DISCARDED_OBLIGATIONS, UNCHECKED_RENEWAL)
