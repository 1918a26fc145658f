"""Mistakes about the machines that nodes and clients run on: clocks, disks that fill or hang, folders that go."""

from mutants.mutant import Mutant, raft, unit

_DISK = "tests/unit/server/test_server_disk.py::test_"
_ONCE = "tests/unit/core/pipeline/test_core_exactly_once.py::test_"

MUTANTS = (
    Mutant(
        "age_without_suspension",
        "a laptop sends a write again after a night, and it overwrites a newer one",
        "common/clock.py",
        "    return time.monotonic() if _BOOTTIME is None else time.clock_gettime(_BOOTTIME)",
        "    return time.monotonic()",
        ("tests/unit/client/test_client_suspension.py::test_a_write_is_not_sent_again_after_a_suspension",),
    ),
    Mutant(
        "leader_without_room_stores_on",
        "the disks of all nodes fill together, and all nodes end at once",
        "server/disk.py",
        "        if self.low:\n",
        "        if self.low and self.available_bytes > 0:\n",
        (_DISK + "leader_with_full_disk_transfers_leadership",),
    ),
    Mutant(
        "leader_looks_at_its_own_disk_only",
        "the followers' disks fill, and a quorum of nodes ends at once",
        "server/disk.py",
        "        if low and 2 * len(low) >= len(voters):\n",
        "        if low and 2 * len(low) > 2 * len(voters):\n",
        (_DISK + "writes_stop_while_majority_has_full_disks",),
    ),
    Mutant(
        "snapshot_without_room_ends_the_node",
        "a voter whose disk has no room for a snapshot ends, and its vote is gone",
        raft("snapshot_receiver"),
        "_RETRYABLE = (NoSpace, StorageFailed)",
        "_RETRYABLE = (NoSpace,)",
        (unit("snapshots", "snapshot_write_failure_is_not_fatal_and_is_retried"),),
    ),
    Mutant(
        "acknowledgements_pile_up",
        "a node whose disk hangs for long ends for want of memory",
        raft("outbox"),
        "        if len(self._waiting) > WAITING_MAX:\n",
        "        if len(self._waiting) < 0:\n",
        (unit("liveness", "hung_disk_does_not_accumulate_responses"),),
    ),
    Mutant(
        "replaced_folder_is_written",
        "a data folder that was removed and made again gets the last writes of the node before, and is damaged",
        "storage/folder.py",
        "        if not same:\n",
        "        if not same and not self._path:\n",
        (_DISK + "replaced_data_directory_is_reported",),
    ),
    Mutant(
        "standstill_goes_unnoticed",
        "a node that was stopped for long takes writes from its sockets that were done and overwritten meanwhile",
        "core/background/suspension.py",
        "        if self._seen_s is not None and now_s - self._seen_s > STOOD_S_MIN:\n",
        "        if self._seen_s is not None and now_s - self._seen_s < 0:\n",
        (_ONCE + "process_pause_is_detected_until_sockets_are_drained",),
    ),
)
