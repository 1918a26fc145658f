"""Bugs in the guarantees of an Azure vault."""

from mutants.edit import Edit
from mutants.mutant import Mutant

_SWEEP = ("tests/property/gateways/test_vault_guarantees.py::test_guarantees_hold_on_the_routes_of_an_object",)
_UNSENT = "tests/unit/cluster/replication/test_replication_unsent.py"
_CONFLICTS = "tests/unit/engines/transit/test_engines_transit_name_conflicts.py"


def _test(name: str) -> tuple[str, ...]:
    return (f"tests/unit/gateways/azure/test_azure_guarantees.py::test_{name}",)


MUTANTS = (
    Mutant(
        "azure_mount_loses_keys_to_unsent_changes",
        "a former primary's purge destroys a protected key",
        Edit(
            "engines/transit/merging.py",
            "_repeat_destruction",
            "if merge.context.after_restore: ...\nelif (await rules(merge.serving)).purge_protection: ...\nelse: ...",
            "if merge.context.after_restore: ...\nelif False: ...\nelse: ...",
        ),
        (f"{_UNSENT}::test_forced_change_keeps_a_protected_key_and_applies_the_rest",),
    ),
    Mutant(
        "azure_mount_setting_is_lifted",
        "an officer turns the guarantees off",
        Edit(
            "core/plugin/helpers/azure_vault.py",
            "change_settings",
            "before.azure_vault and not after.azure_vault",
            "False",
        ),
        _SWEEP,
    ),
    Mutant(
        "azure_mount_is_unmounted",
        "disabling a mount destroys protected objects",
        Edit("core/plugin/helpers/azure_vault.py", "mark_protected", 'view.put(PROTECTED, b"\\x01")', "None"),
        _SWEEP,
    ),
    Mutant(
        "azure_mount_drops_versions",
        "max_versions destroys a protected version",
        Edit("engines/kv/secret.py", "Secret.with_version", "self._make_room(pinned.values())", "dropped"),
        _SWEEP,
    ),
    Mutant(
        "azure_mount_destroys_without_purge_right",
        "a version is destroyed without the purge right",
        Edit(
            "engines/kv/recovery.py",
            "check_may_destroy",
            "(await read_settings(view)).azure_vault and not await _may_purge(ctx)",
            "False",
        ),
        _SWEEP,
    ),
    Mutant(
        "azure_mount_shortens_retention",
        "a deletion chooses a shorter retention",
        Edit("engines/kv/recovery.py", "delete_secret", "max(window_s, mount.recovery_window_s)", "window_s"),
        _test("delete_cannot_choose_a_shorter_retention"),
    ),
    Mutant(
        "azure_mount_exports_keys",
        "a key becomes exportable",
        Edit("engines/transit/store.py", "save", "ways_out(after) - ways_out(kept)", "False"),
        _SWEEP,
    ),
    Mutant(
        "azure_mount_deletes_keys_at_once",
        "Vault's API deletes a key permanently",
        Edit(
            "engines/transit/soft_delete.py", "remove_or_retain", "await _retain(ctx, view, name, key)\nreturn", "pass"
        ),
        _SWEEP,
    ),
    Mutant(
        "azure_mount_trims_without_purge_right",
        "a key is trimmed without the purge right",
        Edit(
            "engines/transit/soft_delete.py",
            "check_may_destroy",
            'not await ctx.allows(Operation.DELETE, f"deleted/{name}")',
            "False",
        ),
        _SWEEP,
    ),
    Mutant(
        "azure_mount_purges_earlier_deletions",
        "an object that was deleted before the protection is purged",
        Edit(
            "core/plugin/helpers/soft_delete.py",
            "Rules.protects",
            "was_protected or (self.azure_vault and self.purge_protection)",
            "was_protected",
        ),
        _test("protection_covers_an_earlier_deletion_until_its_retention_ends"),
    ),
    Mutant(
        "azure_mount_renames_to_any_name",
        "a key is moved out of the reach of its policies",
        Edit(
            "engines/transit/name_conflicts.py",
            "check_repair",
            'not await ctx.allows(Operation.UPDATE, f"keys/{names[0]}")',
            "False",
        ),
        (f"{_CONFLICTS}::test_rename_needs_sudo_a_free_name_and_a_conflict",),
    ),
)
