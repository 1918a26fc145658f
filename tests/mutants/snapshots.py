"""Snapshot bugs: corrupt or regressed state, and trust in a log that was never compared."""

from mutants.edit import Edit
from mutants.mutant import Mutant, raft, scene, unit

MUTANTS = (
    Mutant(
        "offer_moves_commit",
        "a deposed leader answers success for writes that were never committed",
        Edit(
            raft("raft"),
            "Raft._on_snapshot_offer",
            "if not self._needs_no_snapshot(message.at):\n    self._receiver.offered(node_id, message)",
            "if not self._needs_no_snapshot(message.at):\n"
            "    self.commit = max(self.commit, min(message.at.index, self.log.last_index))\n"
            "    self._receiver.offered(node_id, message)",
        ),
        (
            scene("fault_b3_snapshot_over_unverified_tail"),
            unit("snapshots", "snapshot_does_not_commit_unmatched_log_tail"),
        ),
    ),
    Mutant(
        "snapshot_reached_by_index_alone",
        "a tail of another history counts as what the snapshot holds",
        Edit(
            raft("append_entries"),
            "reaches",
            "if mine is None or mine.term != at.term: ...",
            "if mine is None: ...\nif mine.term != at.term:\n    return True",
        ),
        (unit("snapshots", "snapshot_does_not_commit_unmatched_log_tail"),),
    ),
    Mutant(
        "snapshot_digest_not_compared_with_the_log",
        "two histories that differ go on side by side unnoticed",
        Edit(raft("append_entries"), "reaches", "if mine.digest != at.digest: ...", "if not mine.digest: ..."),
        (unit("snapshots", "same_position_with_another_digest_is_divergence"),),
    ),
    Mutant(
        "snapshot_goes_back",
        "a node goes back to an older state and forgets what it acknowledged",
        Edit(raft("raft"), "Raft._needs_no_snapshot", "if at.index <= self.commit: ...", ""),
        (unit("snapshots", "older_snapshot_is_not_installed"),),
    ),
    Mutant(
        "chunk_checksum_not_compared",
        "what was damaged on the way is written",
        Edit(
            raft("snapshot_receiver"),
            "SnapshotReceiver.received",
            "chunk_checksum(chunk.offset, chunk.data) != chunk.check or last != bool(chunk.digest)",
            "last != bool(chunk.digest)",
        ),
        (scene("fault_b8_damaged_snapshot"), unit("snapshots", "corrupt_chunk_only_closes_session")),
    ),
    Mutant(
        "snapshot_digest_not_compared",
        "a damaged snapshot becomes the state",
        Edit(
            raft("snapshot_receiver"),
            "_verify",
            "current.reception.finish() != digest",
            "not current.reception.finish()",
        ),
        (
            unit("snapshots", "digest_mismatch_aborts_install_and_next_offer_restarts"),
            scene("fault_b8_damaged_snapshot"),
        ),
    ),
    Mutant(
        "snapshot_position_not_compared",
        "the log restarts at a position that differs from the state's",
        Edit(
            raft("snapshot_receiver"), "_verify", "machine.applied != current.restart.at", "machine.applied.index < 0"
        ),
        (unit("snapshots", "snapshot_with_wrong_position_is_not_installed"),),
    ),
    Mutant(
        "snapshot_of_an_earlier_term",
        "a deposed leader's snapshot takes the place of the state",
        Edit(
            raft("raft"),
            "Raft._on_snapshot_offer",
            "if not self._from_leader(node_id, message.term):\n"
            "    self._send(node_id, SnapshotProgress(term=self.term, id=message.id,"
            " attempt=message.attempt, have=0))\n"
            "elif not self._needs_no_snapshot(message.at):\n"
            "    self._receiver.offered(node_id, message)",
            "if message.term < 0:\n"
            "    self._send(node_id, SnapshotProgress(term=self.term, id=message.id,"
            " attempt=message.attempt, have=0))\n"
            "elif not self._needs_no_snapshot(message.at):\n"
            "    self._receiver.offered(node_id, message)",
        ),
        (unit("snapshots", "snapshot_of_an_earlier_term_is_rejected_with_the_term"),),
    ),
    Mutant(
        "install_not_announced_durably",
        "a loss of power in the middle of an install leaves state and log of different times",
        Edit(
            raft("snapshot_install"),
            "install",
            "journal.sync()\nhome.install(ready.reception)",
            "home.install(ready.reception)",
        ),
        (unit("snapshots", "restart_during_install_finds_old_or_new_state"),),
    ),
    Mutant(
        "install_under_a_running_job",
        "the stores are exchanged while the worker writes to them",
        Edit(raft("raft"), "Raft._install_snapshot", "if self._jobs: ...", ""),
        (unit("snapshots", "stores_are_swapped_only_when_idle"),),
    ),
    Mutant(
        "applied_while_the_copy_is_made",
        "a snapshot holds more than its position says, and the receiver applies it again",
        Edit(
            raft("raft"),
            "Raft._apply",
            "self.applied >= until or self._copier.copying or (self._sender is not None and "
            "self._sender.copier.copying)",
            "self.applied >= until",
        ),
        (unit("snapshots", "apply_pauses_during_checkpoint"),),
    ),
    Mutant(
        "trimmed_under_a_snapshot_that_is_sent",
        "the log that a snapshot leads to is gone when it has arrived, again and again",
        Edit(raft("leader"), "Leadership.trim_index", "held.append(self.held_from)", "pass"),
        (unit("snapshots", "log_is_retained_for_receiver_until_it_leaves"),),
    ),
    Mutant(
        "snapshot_holds_the_log_without_limit",
        "one member that is slow to take a snapshot has every node's memory fill with the log",
        Edit(
            raft("leader"),
            "Leadership.trim_index",
            "self.held_from is not None and self._may_be_retained(self.held_from)",
            "self.held_from is not None",
        ),
        (unit("snapshots", "the_log_keeps_its_limits_while_a_member_is_sent_a_snapshot"),),
    ),
    Mutant(
        "answered_offer_is_progress",
        "a member whose disk hangs has the leader keep a copy of the state, and the log, for ever",
        Edit(
            raft("snapshot_sender"),
            "SnapshotSender.progressed",
            "message.have > self._have.get(member, 0) or message.have == snapshot.size",
            "True",
        ),
        (unit("snapshots", "offer_response_does_not_count_as_progress_or_pin_snapshot"),),
    ),
    Mutant(
        "stuck_member_keeps_its_turn",
        "one member that takes nothing keeps all others from being filled",
        Edit(raft("snapshot_sender"), "SnapshotSender._is_stuck", "transfer.acknowledged < transfer.goal", "False"),
        (unit("snapshots", "snapshot_transfers_are_queued_with_voters_first"),),
    ),
)
