"""History ID bugs: nodes of two foundings accept each other, or those of one do not."""

from mutants.edit import Edit
from mutants.mutant import Mutant, raft, unit

_GUARD = raft("history_guard")
_SIMULATION = "tests/simulation/test_raft_rebuild_simulation.py::test_"
_CALLS = "tests/unit/cluster/peer/test_peer_calls.py::test_history_is_checked_for_each_call_and_each_response"

MUTANTS = (
    Mutant(
        "history_not_compared",
        "an old member erases a rebuilt cluster",
        Edit(
            raft("raft"),
            "Raft._SyncObj__onMessageReceived",
            "self.history_guard.admit(node_id, history, message)",
            "message",
        ),
        (f"{_SIMULATION}rebuilt_and_old_machines_keep_their_data",),
    ),
    Mutant(
        "history_id_not_random",
        "all foundings look alike",
        Edit(
            raft("raft"),
            "Raft._founding_id",
            "self._rng.randbytes(ID_BYTES) if is_first else b''",
            "bytes(ID_BYTES) if is_first else b''",
        ),
        (f"{_SIMULATION}rebuilt_and_old_machines_keep_their_data",),
    ),
    Mutant(
        "history_lost_at_restart",
        "after compaction, a restarted node has no ID",
        Edit(raft("journal"), "Journal._load", "self.history = meta.history", "self.history = NO_HISTORY"),
        (f"{_SIMULATION}rebuilt_and_old_machines_keep_their_data",),
    ),
    Mutant(
        "history_data_before_commit",
        "a follower has acknowledged data, and still takes itself for empty",
        Edit(raft("raft"), "Raft._drive_leadership", "not self._is_founding", "True"),
        (unit("history", "first_leader_appends_no_data_until_its_id_is_committed"),),
    ),
    Mutant(
        "history_binds_before_commit",
        "an interrupted founding splits the cluster for good",
        Edit(_GUARD, "HistoryGuard.bind_if_committed", "own.index <= self._commit()", "True"),
        (unit("history", "uncommitted_id_yields_to_another_founding_in_the_same_term"),),
    ),
    Mutant(
        "history_founding_vote_completes_log",
        "a replaced disk votes before it has caught up",
        Edit(_GUARD, "HistoryGuard._admit_while_blank", "journal.mark_log_incomplete()", "pass"),
        (unit("history", "uncommitted_id_yields_to_another_founding_in_the_same_term"),),
    ),
    Mutant(
        "history_led_without_id",
        "a node without the ID replaces an upgraded cluster's data",
        Edit(
            _GUARD,
            "_admit_without_id",
            "missed_assignment and isinstance(message, _FROM_FOLLOWER)",
            "missed_assignment and True",
        ),
        (unit("history", "node_without_the_id_gets_no_vote_and_is_not_followed"),),
    ),
    Mutant(
        "history_not_taken_from_snapshot",
        "a member that missed the assignment rejects its own cluster",
        Edit(raft("raft"), "Raft._install_snapshot", "self.history_guard.bind_for_snapshot(at.index)", "pass"),
        (f"{_SIMULATION}member_that_missed_the_assignment_catches_up_from_a_snapshot",),
    ),
    Mutant(
        "history_ignored_in_lineage",
        "another cluster's recovery stops this node for good",
        Edit(raft("raft"), "Raft.judge", "self.history_guard.is_foreign(history, peer_has_data=True)", "False"),
        (unit("node", "recovery_of_another_history_stops_no_node"),),
    ),
    Mutant(
        "history_ignored_in_calls",
        "a node of another cluster is sent the root key",
        Edit("cluster/peer/call_server.py", "CallServer._admit", "self._history.admits(call.history)", "True"),
        (_CALLS,),
    ),
)
