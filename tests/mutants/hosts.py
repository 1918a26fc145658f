"""Bugs in handling host faults: clocks, full or stalled disks, and missing folders."""

from mutants.edit import Edit
from mutants.mutant import Mutant, raft, unit

_DISK = "tests/unit/server/process/test_disk.py::test_"
_ONCE = "tests/unit/core/pipeline/test_core_exactly_once.py::test_"

MUTANTS = (
    Mutant(
        "age_without_suspension",
        "a laptop sends a write again after a night, and it overwrites a newer one",
        Edit(
            "common/clock.py",
            "elapsed_s",
            "time.monotonic() if _BOOTTIME is None else time.clock_gettime(_BOOTTIME)",
            "time.monotonic()",
        ),
        ("tests/unit/client/test_client_suspension.py::test_write_is_not_retried_after_suspension",),
    ),
    Mutant(
        "leader_without_room_stores_on",
        "the disks of all nodes fill together, and all nodes end at once",
        Edit(
            "server/process/disk.py",
            "DiskRoom.check_here",
            "if self.low: ...",
            "if self.low and self.available_bytes > 0: ...",
        ),
        (_DISK + "leader_with_full_disk_rejects_writes_and_reports_it",),
    ),
    Mutant(
        "leader_looks_at_its_own_disk_only",
        "the followers' disks fill, and a quorum of nodes ends at once",
        Edit(
            "server/process/disk.py", "DiskRoom.check", "2 * len(low) >= len(voters)", "2 * len(low) > 2 * len(voters)"
        ),
        (_DISK + "writes_stop_while_majority_has_full_disks",),
    ),
    Mutant(
        "snapshot_without_room_ends_the_node",
        "a voter whose disk has no room for a snapshot ends, and its vote is gone",
        Edit(raft("snapshot_receiver"), "", "(NoSpace, StorageFailed)", "(NoSpace,)"),
        (unit("snapshots", "snapshot_write_failure_is_not_fatal_and_is_retried"),),
    ),
    Mutant(
        "acknowledgements_pile_up",
        "a node whose disk hangs for long ends for want of memory",
        Edit(raft("outbox"), "Outbox.post", "len(self._waiting) > WAITING_MAX", "len(self._waiting) < 0"),
        (unit("liveness", "hung_disk_does_not_accumulate_responses"),),
    ),
    Mutant(
        "replaced_folder_is_written",
        "a data folder that was removed and made again gets the last writes of the node before, and is damaged",
        Edit(
            "storage/folder.py",
            "DirectoryIdentity.check",
            "try: ...\nexcept OSError: ...\nif not same: ...",
            "try: ...\nexcept OSError: ...\nif not same and (not self._path): ...",
        ),
        (_DISK + "replaced_data_directory_is_reported",),
    ),
    Mutant(
        "standstill_goes_unnoticed",
        "a node that was stopped for long takes writes from its sockets that were done and overwritten meanwhile",
        Edit(
            "core/scheduling/suspension.py",
            "SuspensionDetector.poll",
            "now_s - self._seen_s > STOOD_S_MIN",
            "now_s - self._seen_s < 0",
        ),
        (_ONCE + "process_pause_is_detected_until_sockets_are_drained",),
    ),
)
