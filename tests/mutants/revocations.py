"""Revocation bugs: a credential keeps working after its lease has ended."""

from mutants.edit import Edit
from mutants.mutant import Mutant

_OBLIGATIONS = "tests/unit/core/leases/test_revocation_obligations.py::test_"
_CONNECTIONS = "tests/unit/core/leases/test_deleted_connections.py::test_"

MUTANTS = (
    Mutant(
        "revocation_loses_its_connection",
        "the users of a deleted connection can never be dropped",
        Edit("core/plugin/helpers/deleted_connections.py", "retain", "await view.get(path)", "None"),
        (f"{_CONNECTIONS}teardown_in_terraforms_order_drops_the_user",),
    ),
    Mutant(
        "revocation_not_awaited_by_unmount",
        "an unmount succeeds while the mount's credentials still work",
        Edit("core/leases/unmounting.py", "Unmounter.remove", "await _has_leases(txn, mount)", "False"),
        (f"{_OBLIGATIONS}removal_succeeds_only_when_the_credentials_are_gone",),
    ),
    Mutant(
        "revocation_is_left_to_the_background",
        "an unmount with a performance secondary succeeds while the mount's credentials still work",
        Edit(
            "core/leases/unmounting.py",
            "Unmounter.remove",
            "return Response(follow_up=finish, warnings=hsm_warnings)",
            "await write_removal(txn)\nreturn Response()",
        ),
        (f"{_OBLIGATIONS}removal_succeeds_only_when_the_credentials_are_gone",),
    ),
    Mutant(
        "revocation_is_not_stored_first",
        "an interrupted revocation is forgotten, and leaves a valid lease whose credential may be gone",
        Edit("core/leases/synchronous.py", "claim", "entry.state is LeaseState.HELD", "False"),
        (f"{_OBLIGATIONS}leader_finishes_an_interrupted_revocation",),
    ),
    Mutant(
        "revocation_gives_up",
        "a credential that expires during a long outage stays valid forever",
        Edit("core/leases/irrevocable.py", "IrrevocableScan.next_due", "overdue(entry.due, now)", "False"),
        (f"{_OBLIGATIONS}revocation_resumes_after_a_long_outage",),
    ),
    Mutant(
        "revocation_misses_moved_leases",
        "a revocation by prefix succeeds, and the credentials from before a move still work",
        Edit("core/leases/prefixes.py", "mounts_under", "path.startswith(folder) or folder.startswith(path)", "False"),
        (f"{_OBLIGATIONS}prefix_covers_leases_from_before_a_move",),
    ),
    Mutant(
        "revocation_misses_a_concurrent_lease",
        "a lease that is stored while its slot is listed does not expire under this leader",
        Edit(
            "core/leases/slot_reader.py",
            "SlotReader.children",
            "not page and not after and changes == self._changes",
            "not page and not after",
        ),
        ("tests/property/core/test_core_background_caches.py::test_slot_reader_hides_no_lease",),
    ),
)
