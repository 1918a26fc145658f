"""Durability bugs: guarantees that a power loss breaks."""

from mutants.edit import Edit
from mutants.mutant import Mutant, raft, safety, scene, unit

MUTANTS = (
    Mutant(
        "leader_counts_what_it_has_not_synced",
        "an entry is committed that fewer disks than a majority hold",
        Edit(
            raft("leader"),
            "Leadership.committable",
            "if self.commit == self._journal.last_index: ...\n"
            "index = self._majority(self._journal.synced, lambda progress: progress.match)",
            "if self.commit == self._journal.last_index: ...\n"
            "index = self._majority(self._journal.last_index, lambda progress: progress.match)",
        ),
        (scene("paper_5_durable_before_answer"), safety("leader_counts_only_its_synced_entries_toward_commit")),
    ),
    Mutant(
        "acknowledged_before_the_sync",
        "a follower loses entries that the leader counted",
        Edit(raft("raft"), "Raft._on_append", "index <= self.log.synced", "True"),
        (scene("paper_5_durable_before_answer"), safety("acknowledgement_is_sent_only_after_sync")),
    ),
    Mutant(
        "answered_in_a_term_that_is_not_durable",
        "after a loss of power a node takes orders of a term that it had left",
        Edit(raft("raft"), "Raft._reply", "entries_durable and self.log.is_vote_durable", "entries_durable"),
        (safety("term_is_durable_before_any_response"),),
    ),
    Mutant(
        "outbox_does_not_wait_for_the_sync",
        "votes and acknowledgements leave while their sync is still under way",
        Edit(
            raft("outbox"),
            "Outbox._sync",
            "self._run_job(job, lambda error: self._synced(leaving, error))",
            "self._release(leaving)\nself._run_job(job, lambda error: self._synced([], error))",
        ),
        (scene("paper_5_durable_before_answer"), safety("acknowledgement_is_sent_only_after_sync")),
    ),
    Mutant(
        "failed_sync_ignored",
        "what the disk refused is acknowledged",
        Edit(
            raft("outbox"),
            "Outbox._synced",
            "if error is not None:\n    self._failed = True\n    self._on_failure(error)\n    return",
            "if error is None and self._failed:\n    self._failed = True\n    self._on_failure(error)\n    return",
        ),
        (scene("own_failed_sync"), unit("node", "failed_sync_stops_node_and_fails_waiters")),
    ),
    Mutant(
        "promises_of_an_earlier_term_leave_late",
        "an acknowledgement that waited for the disk counts after a later term was adopted",
        Edit(raft("outbox"), "Outbox._release", "message.term >= self._journal.getCurrentTerm()", "message.term >= 0"),
        (safety("pending_acknowledgement_is_dropped_after_term_change"),),
    ),
    Mutant(
        "truncation_leaves_synced_high",
        "entries that replaced a truncated tail count as durable before they are",
        Edit(
            raft("journal"),
            "Journal.truncate",
            "self.synced = min(self.synced, self.last_index)\nif self._in_flight is not None: ...",
            "if self._in_flight is not None: ...",
        ),
        (
            "tests/property/cluster/raft/test_raft_properties.py::test_journal_matches_list_model_and_crash_keeps_synced_entries",
        ),
    ),
    Mutant(
        "truncation_during_a_sync",
        "a sync that was under way makes entries durable that came after a truncation",
        Edit(
            raft("journal"),
            "Journal.truncate",
            "if self._in_flight is not None:\n    self._in_flight = min(self._in_flight, self.last_index)",
            "if self._in_flight is not None:\n    pass",
        ),
        (unit("journal", "truncation_during_sync_lowers_durable_index"),),
    ),
    Mutant(
        "applied_beyond_the_disk",
        "after a loss of power the state is ahead of the log",
        Edit(raft("raft"), "Raft._apply", "until = min(self.commit, self.log.synced)", "until = self.commit"),
        (safety("only_locally_durable_entries_are_applied"), scene("paper_5_durable_before_answer")),
    ),
    Mutant(
        "trimmed_before_the_state_is_durable",
        "a loss of power at all nodes takes state that no log holds any more",
        Edit(
            raft("log_compaction"),
            "LogCompactor.step",
            "self._run_job(self._machine.sync, lambda error: self._state_is_durable(to_index, error))",
            "self._run_job(lambda: None, lambda error: self._state_is_durable(to_index, error))",
        ),
        (scene("fault_b2_trimming_and_power"), scene("paper_7_restart_from_snapshot")),
    ),
    Mutant(
        "trimmed_beyond_what_was_applied",
        "entries are discarded that the state does not hold yet",
        Edit(
            raft("log_compaction"),
            "LogCompactor._floor",
            "min(self._held_by_all, self._machine.applied.index, self._journal.synced)",
            "min(self._held_by_all, self._journal.synced)",
        ),
        (scene("fault_b3_snapshot_over_unverified_tail"),),
    ),
    Mutant(
        "member_added_during_a_trim",
        "a member that was added while a trim ran finds no log and no snapshot that fits",
        Edit(raft("log_compaction"), "LogCompactor._state_is_durable", "to_index = min(to_index, self._floor())", ""),
        (unit("liveness", "member_added_during_compaction_gets_whole_log"),),
    ),
    Mutant(
        "position_apart_from_the_data",
        "after a loss of power between two writes entries are applied twice",
        Edit(
            raft("state_machine"),
            "StateMachine.apply",
            "puts.append((_META, msgspec.msgpack.encode(run.meta)))\nself._store.write(puts, deletes + pruned)",
            "self._store.write(puts, deletes + pruned)\nself._store.write([(_META, msgspec.msgpack.encode(run.meta))])",
        ),
        (unit("statemachine", "chunk_writes_data_and_position_atomically"),),
    ),
    Mutant(
        "a_gap_is_applied",
        "entries are applied twice, or left out, after a restart",
        Edit(raft("state_machine"), "_Run.entry", "entry.index != at.index + 1", "entry.index < 0"),
        (unit("statemachine", "index_gap_is_fatal"),),
    ),
    Mutant(
        "state_that_is_not_on_the_log",
        "files of different nodes or times are mixed and nobody notices",
        Edit(
            raft("snapshot_install"),
            "reconcile",
            "at is None or (at.term, at.digest) != (applied.term, applied.digest)",
            "at is None",
        ),
        (safety("state_that_mismatches_log_raises_corruption"),),
    ),
    Mutant(
        "damaged_log_is_loaded",
        "a flipped bit in the log is applied and replicated",
        Edit(raft("journal"), "_decode_after", "not follows(previous, entry)", "entry.index != index"),
        (unit("journal", "altered_entry_is_corruption"),),
    ),
    Mutant(
        "log_and_header_are_two_writes",
        "log and header are two writes, and a loss of power between them leaves a hole",
        Edit(
            raft("journal"),
            "Journal.begin_sync",
            "self._store.write(list(self._puts.items()), list(self._deletes))",
            "self._store.write([], list(self._deletes))\nself._store.write(list(self._puts.items()))",
        ),
        (unit("journal", "truncate_append_term_vote_and_trim_are_one_write"),),
    ),
    Mutant(
        "failed_node_goes_on_talking",
        "a node whose disk refused its log still tells others what it has",
        Edit(
            raft("raft"),
            "Raft._send",
            "if self.failed is not None: ...\nreturn self._links_transport.send_to(node_id, message)",
            "if self.failed is not None and (not node_id): ...\nreturn self._links_transport.send_to(node_id, message)",
        ),
        (unit("snapshots", "node_with_failed_disk_stops_acknowledging_chunks"),),
    ),
)
