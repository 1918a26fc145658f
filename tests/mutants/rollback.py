"""Bugs in the rollback to Vault. Their tests need Vault: `make system-deps`."""

from mutants.edit import Edit
from mutants.mutant import Mutant

_LEASES = "tests/unit/core/imports/test_leases_after_rollback.py"


def _test(file: str, name: str) -> tuple[str, ...]:
    return (f"tests/integration/server/rollback/{file}.py::test_{name}",)


MUTANTS = (
    Mutant(
        "rollback_drops_added_restrictions",
        "a role allows in Vault what Holdfast had forbidden",
        Edit("server/rollback/copiers/parameters.py", "is_affected", "return name in changed", "return False"),
        _test("test_rollback_aged", "only_restrictions_that_were_added_fail_closed"),
    ),
    Mutant(
        "rollback_resets_unchanged_fields",
        "a restriction that was added in Vault is lost",
        Edit("server/rollback/copiers/objects.py", "_Merge._merge", "not is_absent", "False"),
        _test("test_rollback_aged", "changed_fields_are_merged_into_vaults_object"),
    ),
    Mutant(
        "rollback_keeps_values_of_older_copy",
        "a policy from before the import's snapshot applies again",
        Edit("server/rollback/area.py", "Area.keeps_vault_value", "self.run.is_older_copy", "False"),
        _test("test_rollback_late_writes", "differences_of_an_older_copy_are_not_kept"),
    ),
    Mutant(
        "preflight_shows_secret_values",
        "a credential is printed",
        Edit("client/migration/verification/values.py", "_format", "_SECRET_NAME.search(name)", "False"),
        ("tests/unit/client/migration/test_difference_values.py::test_no_parameter_that_is_declared_secret_is_shown",),
    ),
    Mutant(
        "rollback_restores_spent_token_uses",
        "a token regains the uses that it spent in Holdfast",
        Edit("server/rollback/copiers/tokens.py", "_carry_token", 'current["num_uses"] > ours.num_uses', "False"),
        _test("test_rollback", "spent_uses_and_deleted_mfa_secrets_are_not_restored"),
    ),
    Mutant(
        "rollback_restores_spent_secret_ids",
        "a used or destroyed secret ID logs in again",
        Edit("server/rollback/copiers/secret_ids.py", "_apply_uses", "ours is not None and not ours.uses_left", "True"),
        _test("test_rollback", "spent_uses_and_deleted_mfa_secrets_are_not_restored"),
    ),
    Mutant(
        "rollback_drops_network_rules",
        "Vault serves restricted paths to every network",
        Edit("server/rollback/copiers/network.py", "deny_network_rules", "rule.allowed is None", "True"),
        _test("test_rollback", "restrictions_that_vault_lacks_disable_their_objects"),
    ),
    Mutant(
        "rollback_accepts_snapshot_of_secondary",
        "whatever the secondary lacks is deleted from Vault",
        Edit("server/rollback/target.py", "check_snapshot", "if snapshot.is_of_secondary: ...", "pass"),
        _test("test_rollback", "a_snapshot_of_a_secondary_is_rejected"),
    ),
    Mutant(
        "rollback_accepts_older_vault",
        "credentials that were revoked before the import work again",
        Edit("server/rollback/target.py", "verify_target", "index and index < manifest.source_index", "False"),
        _test("test_rollback_late_writes", "an_older_data_directory_is_rejected"),
    ),
    Mutant(
        "rollback_rewrites_untouched_policies",
        "requests that Vault allowed before the cutover are denied",
        Edit(
            "server/rollback/copiers/policies.py",
            "_find_new_bypasses",
            "closed & new, remaining & new",
            "closed, remaining & new",
        ),
        _test("test_rollback_records", "only_new_policy_rules_gain_denials"),
    ),
    Mutant(
        "rollback_writes_records_of_any_version",
        "an untested Vault receives records that it may misread",
        Edit(
            "server/rollback/raw_storage.py",
            "find_version_obstacle",
            "version.is_among(TESTED_ROLLBACKS)",
            "True",
        ),
        _test("test_rollback_records", "records_are_not_written_to_an_untested_version"),
    ),
    Mutant(
        "rollback_writes_records_without_backup",
        "a damaged record cannot be restored",
        Edit("server/rollback/raw_storage.py", "RawStorage._change", "await run.backup.save()", "None"),
        _test("test_rollback_records", "records_are_not_written_without_a_backup"),
    ),
    Mutant(
        "rollback_accepts_truncated_backup",
        "the backup cannot be restored",
        Edit("server/rollback/backup.py", "_is_complete", "return False", "return True"),
        _test("test_rollback_records", "records_are_not_written_without_a_backup"),
    ),
    Mutant(
        "rollback_trusts_written_secret_ids",
        "a secret ID logs in without its restrictions",
        Edit("server/rollback/copiers/secret_ids.py", "_Records.verify", "self._area.run.report.dry_run", "True"),
        _test("test_rollback_records", "secret_ids_log_in_within_their_restrictions"),
    ),
    Mutant(
        "rollback_recreates_destroyed_secret_ids",
        "a secret ID that Vault destroyed logs in again",
        Edit("server/rollback/copiers/secret_ids.py", "carry_secret_ids", "accessor not in imported", "True"),
        _test("test_rollback_records", "secret_ids_log_in_within_their_restrictions"),
    ),
    Mutant(
        "rollback_ignores_withdrawn_signing_keys",
        "verifiers accept tokens of a withdrawn key",
        Edit(
            "server/rollback/copiers/signing_keys.py", "compare_key_sets", "sorted(published.keys() & withdrawn)", "[]"
        ),
        _test("test_rollback_records", "a_published_withdrawn_key_leaves_the_rollback_incomplete"),
    ),
    Mutant(
        "rollback_overwrites_plugin_records_unasked",
        "what the plugin wrote in Vault is lost",
        Edit(
            "server/rollback/copiers/plugin_records.py",
            "PluginRecords._carry_record",
            "not self._is_imported(key, theirs)",
            "False",
        ),
        _test("test_rollback_records", "plugin_records_are_copied_back_and_conflicts_need_acceptance"),
    ),
    Mutant(
        "rollback_ignores_ocsp_responses",
        "Vault vouches for a revoked certificate",
        Edit(
            "server/rollback/copiers/ocsp_responses.py",
            "compare_ocsp",
            "status is not (_REVOKED if certificate.revoked else _GOOD)",
            "False",
        ),
        _test("test_rollback_crls", "rollback_completes_only_when_the_crls_list_all_revocations"),
    ),
    Mutant(
        "recovery_needs_no_backup",
        "Vault's leases are rewritten without a backup",
        Edit("server/rollback/recovery.py", "store_renewals", "run.backup.exists", "True"),
        _test("test_rollback_lifetimes", "recovery_step_checks_its_preconditions"),
    ),
    Mutant(
        "recovery_writes_to_any_version",
        "an untested Vault's leases are rewritten",
        Edit("server/rollback/recovery.py", "_check_version", "raw_storage.find_version_obstacle(version)", "None"),
        _test("test_rollback_lifetimes", "recovery_step_checks_its_preconditions"),
    ),
    Mutant(
        "recovery_cancels_revocations",
        "a lease that Vault was revoking is valid again",
        Edit("server/rollback/recovery.py", "_Storage.renew", "_is_being_revoked(record)", "False"),
        _test("test_rollback_lifetimes", "queued_revocation_is_not_cancelled"),
    ),
    Mutant(
        "rollback_drops_quota_of_replaced_mount",
        "a mount loses its rate limit",
        Edit("server/rollback/copiers/objects.py", "_Merge.apply", "self._changed.add(kind.mount_parameter)", "pass"),
        _test("test_rollback_side_effects", "quota_of_a_replaced_mount_still_applies"),
    ),
    Mutant(
        "rollback_restarts_periods",
        "a periodic token outlives what Holdfast granted",
        Edit("server/rollback/copiers/tokens.py", "_renew_token", 'period_s > current["ttl"]', "False"),
        _test("test_rollback_lifetimes", "periodic_token_is_not_renewed_through_the_api"),
    ),
    Mutant(
        "rollback_cleanup_revokes_imported_leases",
        "a credential that Vault manages again is removed",
        Edit("core/leases/after_rollback.py", "_select_issued", "entry.issued >= finished", "True"),
        (f"{_LEASES}::test_imported_leases_are_not_revoked",),
    ),
    Mutant(
        "rollback_cleanup_trusts_vaults_clock",
        "an imported lease with a late issue time is revoked",
        Edit("core/leases/after_rollback.py", "_select_issued", "not is_imported(entry)", "True"),
        (f"{_LEASES}::test_imported_leases_are_not_revoked",),
    ),
    Mutant(
        "rollback_cleanup_needs_no_deactivation",
        "a cluster that was never deactivated uses the exception",
        Edit("core/leases/after_rollback.py", "_check_request", "not (await import_state(tree)).deactivated", "False"),
        (f"{_LEASES}::test_revocation_needs_a_root_token_and_a_deactivated_cluster",),
    ),
)
