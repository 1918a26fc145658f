"""Mistakes with which a restore forgets an external system."""

from mutants.edit import Edit
from mutants.mutant import Mutant

_COMPARISON = "core/recovery/restore/comparison.py"
_TEST = "tests/unit/core/recovery/restore/test_restore_repair.py::test_"
_LEDGER = "tests/simulation/test_ledger_simulation.py::test_seed_keeps_the_ledger"

MUTANTS = (
    Mutant(
        "unsent_keys_are_copied",
        "a forced change overwrites a key version with which the new primary has encrypted",
        Edit(
            "core/recovery/unsent/catalog.py",
            "Catalog._rules",
            "list(hooks.merge_rules)",
            "[] if self._mount_type(name) == 'transit' else list(hooks.merge_rules)",
        ),
        (
            "tests/unit/core/recovery/merge/test_merge_after_failover.py::test_rotation_between_two_batches_is_not_overwritten",
            _LEDGER,
        ),
    ),
    Mutant(
        "replaced_state_counts_as_later",
        "after a return to the safety copy, the repair brings back deleted keys and disables current ones",
        Edit("core/recovery/restore/lineage.py", "relate", "snapshot.branch == replaced.branch", "True"),
        ("tests/unit/core/recovery/restore/test_second_restore.py::test_return_lists_no_deletion_backwards", _LEDGER),
    ),
    Mutant(
        "repair_sets_the_newer_password",
        "the repair sets a password that an administrator has replaced in the database",
        Edit(
            "core/plugin/helpers/credentials/static_roles.py",
            "StaticRoles._test_login",
            "self._log_in(await self._system(view, role), role, until)",
            "self._set(await self._system(view, role), role, role.password, until, again=ctx.now)",
        ),
        (_LEDGER,),
    ),
    Mutant(
        "restore_forgets_unfinished_removals",
        "a secondary can never revoke the credentials of a mount that was enabled and disabled after the snapshot",
        Edit(_COMPARISON, "Comparison._keep_removals", "self._removed_mounts(self._replaced())", "paced(())"),
        (f"{_TEST}unfinished_removal_of_a_later_mount_survives_restores",),
    ),
    Mutant(
        "restore_forgets_later_leases",
        "a credential that was issued after the snapshot works forever",
        Edit(_COMPARISON, "Comparison.run", "await self._keep_lease(lease_id)", "None"),
        (f"{_TEST}later_credential_is_reported_until_it_is_revoked",),
    ),
    Mutant(
        "restore_revokes_at_another_server",
        "a revocation succeeds at the snapshot's server, and the credential still works",
        Edit(
            _COMPARISON,
            "Comparison._snapshot_can_revoke",
            "server = await find_server(context, self._replaced().view(mount.prefix))",
            "server = None",
        ),
        (f"{_TEST}later_credential_is_reported_until_it_is_revoked",),
    ),
    Mutant(
        "restore_forgets_earlier_findings",
        "a second restore takes an outdated password for the current one",
        Edit(
            _COMPARISON,
            "Comparison._compare_passwords",
            "known |= await self._open_changes(self._replaced)",
            "pass",
        ),
        (f"{_TEST}return_to_the_safety_copy_leaves_nothing_to_repair",),
    ),
)
