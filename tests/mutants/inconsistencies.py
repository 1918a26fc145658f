"""Bugs in judging, reporting and repairing a stored record that cannot be used."""

from mutants.edit import Edit
from mutants.mutant import Mutant

_CORE = "tests/unit/core/test_core_inconsistent_records.py"
_SERVER = "tests/unit/server/test_server_inconsistencies.py"

MUTANTS = (
    Mutant(
        "bad_record_stops_the_node",
        "a client's retries stop every node in turn",
        Edit("cluster/fail_stop.py", "is_local_damage", "not isinstance(error, BadRecord)", "True"),
        (f"{_SERVER}::test_bad_record_outside_any_evaluation_does_not_stop_the_node",),
    ),
    Mutant(
        "bad_record_assumed_for_local_damage",
        "a node with a damaged disk keeps serving",
        Edit("storage/inconsistency.py", "_judge", "if not is_from_plugin: return None", "if False: return None"),
        (f"{_CORE}::test_local_damage_that_a_second_read_does_not_meet_is_fatal",),
    ),
    Mutant(
        "bad_record_assumed_for_a_torn_read",
        "a race fails a valid request and reports an intact record",
        Edit(
            "storage/inconsistency.py",
            "_judge",
            "not is_certain and not await txn.unchanged()",
            "False and not await txn.unchanged()",
        ),
        (f"{_CORE}::test_error_of_a_plugin_is_judged_by_its_reads",),
    ),
    Mutant(
        "bad_record_of_a_newer_format_is_deleted",
        "an operator deletes data that a later version can read",
        Edit(
            "core/inconsistencies/repairs.py",
            "obstacle_to_deletion",
            "if found.is_newer: return _NEWER",
            "if False: return _NEWER",
        ),
        (f"{_SERVER}::test_record_of_a_newer_format_is_never_replaced",),
    ),
    Mutant(
        "bad_record_is_deleted_without_a_copy",
        "a deletion cannot be undone",
        Edit("core/inconsistencies/repairs.py", "save_copy", "await txn.get(path)", "await txn.get(path) and None"),
        (f"{_SERVER}::test_deletion_is_audited_and_can_be_undone",),
    ),
    Mutant(
        "bad_record_replaces_a_later_write",
        "undoing a repair loses an acknowledged write",
        Edit("core/inconsistencies/repairs.py", "undo", "digest_of(await txn.get(copy.path))", "copy.replacement"),
        (f"{_SERVER}::test_undo_never_replaces_a_later_write",),
    ),
    Mutant(
        "bad_record_is_shown_to_another_namespace",
        "a tenant learns the names of another tenant's secrets",
        Edit(
            "core/sys/diagnostics.py",
            "_describe",
            "ctx.scope.contains(scope) and _selected(ctx, scope, mount)",
            "True and _selected(ctx, scope, mount)",
        ),
        (f"{_SERVER}::test_namespace_sees_only_its_own_reports_and_its_mount_table_is_never_deleted",),
    ),
    Mutant(
        "bad_record_escapes_revocation",
        "a repaired lease outlives the revocation of its prefix",
        Edit(
            "core/leases/expiration.py",
            "mark",
            "if item.is_skipped: _postpone(txn, f'entry/{lease_id}')",
            "if False: _postpone(txn, f'entry/{lease_id}')",
        ),
        (f"{_CORE}::test_unusable_lease_delays_no_other_and_is_revoked_after_its_repair",),
    ),
)
