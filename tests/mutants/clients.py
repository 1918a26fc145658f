"""Client-visible bugs: stale reads, duplicate writes and lost updates."""

from mutants.edit import Edit
from mutants.mutant import Mutant, raft, safety, scene, unit

MUTANTS = (
    Mutant(
        "read_without_a_round",
        "a leader that was deposed and does not know it serves old data",
        Edit(
            raft("leader"),
            "Leadership.confirm_reads",
            "self._majority(self._round, lambda progress: progress.round)",
            "self._round",
        ),
        (scene("paper_8_read_at_deposed_leader"), safety("read_requires_later_heartbeat_round")),
    ),
    Mutant(
        "read_on_a_round_that_began_before",
        "a heartbeat that was on its way when the read was asked answers it",
        Edit(
            raft("leader"),
            "Leadership.broadcast",
            "max(self._round + 1, int(now_s * _ROUNDS_PER_S))",
            "max(self._round, int(now_s * _ROUNDS_PER_S))",
        ),
        (scene("paper_8_read_index"),),
    ),
    Mutant(
        "echo_of_a_round_to_come",
        "a damaged or forged echo confirms reads before they were asked",
        Edit(
            raft("leader"),
            "Leadership.replied",
            "reply.round > self._round or (reply.accepted and reply.index > self._journal.last_index)",
            "reply.accepted and reply.index > self._journal.last_index",
        ),
        (safety("acknowledgement_of_unsent_entry_is_malformed"),),
    ),
    Mutant(
        "read_before_the_no_op",
        "a new leader serves a state that lacks what its predecessor acknowledged",
        Edit(
            raft("leader"),
            "Leadership.broadcast",
            "self._commit_due_s = float('inf')\nif self.read_ready: ...",
            "self._commit_due_s = float('inf')\nif self._term: ...",
        ),
        (scene("paper_8_noop"), safety("no_read_before_the_terms_no_op_is_committed")),
    ),
    Mutant(
        "read_before_it_is_applied",
        "a follower serves its own state before it has applied as far as the leader said",
        Edit(raft("reads"), "Barriers.applied", "needed > index", "needed < 0"),
        (
            scene("thesis_6_4_follower_read"),
            safety("follower_read_waits_for_read_index"),
        ),
    ),
    Mutant(
        "anyone_answers_reads",
        "a node that does not lead any more answers a member's question",
        Edit(
            raft("read_index"),
            "ReadIndexQueries.on_read_index",
            "ReadIndexReply(term=self._term(), question=message.question, index=None)",
            "ReadIndexReply(term=self._term(), question=message.question, index=0)",
        ),
        (safety("non_leader_rejects_read_index_request"),),
    ),
    Mutant(
        "old_heartbeats_are_contact",
        "a follower that was stopped takes heartbeats of long ago for contact, and its seal holds",
        Edit(raft("quorum_contact"), "QuorumContact.reported", "if self._proved: ...", "if self._timing: ..."),
        (
            scene("own_follower_was_stopped"),
            unit("liveness", "heartbeats_buffered_during_pause_do_not_count_as_contact"),
        ),
    ),
    Mutant(
        "request_record_not_looked_at",
        "a retry after an unknown outcome takes effect a second time",
        Edit(
            raft("state_machine"),
            "_Run._batch",
            "if response is not None:\n    return Duplicate(response)",
            "if response is None and batch.preconditions is None:\n    return Duplicate(b'')",
        ),
        (scene("paper_8_exactly_once"), safety("duplicate_request_is_applied_once")),
    ),
    Mutant(
        "request_record_forgotten_early",
        "a retry some seconds later takes effect a second time",
        Edit(
            raft("state_machine"),
            "StateMachine.has_expired",
            "now_ms - recorded_ms > self.request_window_ms",
            "now_ms - recorded_ms > 0",
        ),
        (scene("paper_8_exactly_once"), unit("statemachine", "idempotency_window_applies_within_chunk")),
    ),
    Mutant(
        "cluster_time_stands_still",
        "no request record ever expires, and the state grows for ever",
        Edit(
            raft("leader"),
            "Leadership.cluster_time_ms",
            "max(self._began_cluster_ms + since_ms, self._journal.last.cluster_time_ms)",
            "self._journal.last.cluster_time_ms",
        ),
        (safety("cluster_time_is_time_spent_leading_and_continues_from_the_log"),),
    ),
    Mutant(
        "cluster_time_of_the_leaders_clock",
        "a new leader's clock makes requests forgotten at once, and a retry takes effect twice",
        Edit(raft("leader"), "Leadership.cluster_time_ms", "now_s - self.began_s", "now_s"),
        (safety("cluster_time_is_time_spent_leading_and_continues_from_the_log"), scene("paper_8_exactly_once")),
    ),
    Mutant(
        "conflicted_request_remembered",
        "a write that changed nothing counts as done when it is sent again",
        Edit(
            raft("state_machine"),
            "_Run._batch",
            "if batch.request is not None:\n"
            "    response = self._remembered(batch.request.key, entry.cluster_time_ms)\n"
            "    if response is not None:\n"
            "        return Duplicate(response)\n"
            "for precondition in batch.preconditions:\n"
            "    if self._revision(precondition.key) != precondition.revision:\n"
            "        return Conflicted(precondition.key)",
            "if batch.request is not None:\n"
            "    response = self._remembered(batch.request.key, entry.cluster_time_ms)\n"
            "    if response is not None:\n"
            "        return Duplicate(response)\n"
            "for precondition in batch.preconditions:\n"
            "    if self._revision(precondition.key) != precondition.revision:\n"
            "        if batch.request is not None:\n"
            "            self.requests[batch.request.key] = (entry.cluster_time_ms, batch.request.response)\n"
            "        return Conflicted(precondition.key)",
        ),
        (unit("statemachine", "conflicted_request_id_is_not_recorded"),),
    ),
    Mutant(
        "precondition_not_checked",
        "a write overwrites what somebody else wrote in between",
        Edit(
            raft("state_machine"),
            "_Run._batch",
            "self._revision(precondition.key) != precondition.revision",
            "self._revision(precondition.key) < 0",
        ),
        (
            scene("paper_8_exactly_once"),
            safety("preconditions_see_earlier_batches_of_same_entry_and_chunk"),
        ),
    ),
    Mutant(
        "precondition_blind_within_a_chunk",
        "whether a precondition holds depends on how entries fall into chunks, and replicas differ",
        Edit(raft("state_machine"), "_Run._stored", "key in self.records", "key in self.requests"),
        (
            safety("preconditions_see_earlier_batches_of_same_entry_and_chunk"),
            "tests/property/cluster/raft/test_raft_properties.py::test_the_outcomes_do_not_depend_on_chunks_or_crashes",
        ),
    ),
    Mutant(
        "lost_leadership_called_failure",
        "a client is told that nothing happened to a write that may still take effect",
        Edit(
            raft("proposals"),
            "Proposals.leadership_lost",
            "self.fail(queued=lambda: not_leader(leader_id), appended=outcome_unknown)",
            "self.fail(queued=lambda: not_leader(leader_id), appended=lambda: not_leader(leader_id))",
        ),
        (
            unit("components", "leadership_loss_distinguishes_queued_from_appended_proposals"),
            scene("thesis_6_2_check_quorum"),
        ),
    ),
)
