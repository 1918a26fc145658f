"""What a node does while it leads: it appends, commits, keeps its followers going, and hands over."""

from __future__ import annotations

from collections.abc import Callable

import structlog

from holdfast.cluster.raft import membership, restore
from holdfast.cluster.raft.autopilot_driver import AutopilotDriver
from holdfast.cluster.raft.consensus import Role
from holdfast.cluster.raft.entries import Entry, Kind, follow, join_batches
from holdfast.cluster.raft.follower import FollowerNode
from holdfast.cluster.raft.leader import Leadership
from holdfast.cluster.raft.membership import Configuration
from holdfast.cluster.raft.membership_changes import MemberChanges, OnChangeDone
from holdfast.cluster.raft.messages import (
    AppendReply,
    PreVote,
    SnapshotProgress,
)
from holdfast.cluster.raft.proposals import Proposals, not_leader, outcome_unknown
from holdfast.cluster.raft.restore import Restoration, Restores
from holdfast.cluster.raft.snapshot_sender import SnapshotSender
from holdfast.proto.errors import Conflict

_log = structlog.get_logger(__name__)


class LeaderNode(FollowerNode):
    """A Raft node as far as leading goes. `Raft` makes its parts."""

    proposals: Proposals
    restores: Restores
    piloting: AutopilotDriver
    _changes: MemberChanges
    _sender: SnapshotSender | None
    _transfer_due_s: float
    _appended: bool
    """Whether something was appended since the last broadcast."""

    def _check_usable(self) -> None:
        if self.failed is not None:
            raise self.failed
        self._check_quorum(self._clock())

    def _check_quorum(self, now_s: float) -> None:
        """A leader that is out of contact (or was stopped for a while) must not act as one, not even once."""
        leadership = self.leadership
        if leadership is None:
            return
        if not leadership.in_contact(now_s):
            _log.warning("quorum_lost", term=self.term)
            self._follow(self.term, "")
        elif self._disk_is_stalled(now_s):
            _log.error("disk_stalled_leader_steps_down", term=self.term)
            self._follow(self.term, "")
            for voter in self._other_voters():  # this node will not campaign, so tell the others not to wait for it
                self._send(voter, PreVote(0, 0, 0))

    @property
    def eligible(self) -> bool:
        """Whether this node can serve as the active node: it was set so, and it waits for no content of a restore."""
        return self._announced_eligible and not self.restores.wanted

    @eligible.setter
    def eligible(self, eligible: bool) -> None:
        self._announced_eligible = eligible

    @property
    def ready(self) -> bool:
        """Whether this node leads and has applied the no-op of its term."""
        return self.leadership is not None and self.applied >= self.leadership.noop_index

    # What only a leader is asked for

    def change_members(
        self, change: Callable[[Configuration], Configuration], on_done: OnChangeDone, *, force: bool = False
    ) -> None:
        """Append a membership change at once. Raises NotLeader, and as `MemberChanges.begin`."""
        self._check_usable()
        leadership = self.leadership
        if leadership is None:
            raise not_leader(self.leader_id)
        now_s = self._clock()
        self.piloting.look(leadership, now_s)
        self._changes.begin(leadership, change, on_done, now_s=now_s, force=force)
        self._attend()

    def restore(self, restoration: Restoration, on_done: OnChangeDone) -> None:
        """Append the entry that replaces the state. Nothing else is proposed until it is applied; then this node stops
        leading, so that whoever knows something of the state begins anew. Raises NotLeader or Conflict."""
        self._check_usable()
        leadership = self.leadership
        if leadership is None:
            raise not_leader(self.leader_id)
        if not self.ready or leadership.transferring or self.restores.holds_proposals(self.applied):
            raise Conflict("a restore is under way, or leadership is changing hands; try again in a moment")
        if not self.restores.has(restoration.sha256):
            raise Conflict("another restore took the place of this one while it was prepared; try again")
        index = self._append_own(leadership, Kind.RESTORE, restore.encode(restoration)).index
        self.restores.appended(index, on_done)
        self._attend()

    def transfer(self, target: str) -> None:
        """Begin to hand leadership to a member that `Leadership.successors` names."""
        assert self.leadership is not None, "only a leader hands leadership over"
        self.leadership.begin_transfer(target, self._clock())
        self._attend()

    # The term

    def _leadership_began(self, leadership: Leadership) -> None:
        leadership.follow_members(self._contacts.members(), self._connected, self._votes_sent_s)
        self._receiver.drop()
        self._sender = SnapshotSender(
            term=self.term, home=self._home, machine=self.machine, journal=self.log, timing=self._timing,
            limits=self._limits, rng=self._rng, run_job=self._run_job, send=self._send, wake=self._wake,
            on_failure=self._sync_failed,
        )  # fmt: skip
        self._contacts.forget_sent()

    def _SyncObj__onBecomeLeader(self) -> None:  # noqa: N802
        """In place of pysyncobj's: the same, without its next and match tables and its wall clock."""
        self.leader_id = self.node_id
        self.set_role(Role.LEADER)
        self.log.add(bytes([Kind.NOOP]), self.log.last_index + 1, self.term)
        self._appended = True
        self._wake()

    def _leadership_ended(self, ended: Leadership) -> None:
        self._changes.fail(outcome_unknown)
        self.restores.fail(outcome_unknown)
        self._contact.had_while_leading(ended.quorum_contact_s(self._clock()))
        ended.rounds.abandon()
        if self._sender is not None:
            sender, self._sender = self._sender, None
            sender.end()
        self.proposals.leadership_lost(self.leader_id)

    # The tick

    def _drive_leadership(self, leadership: Leadership, now_s: float, committed: int, *, cares: bool) -> None:
        removed = self._removed()
        if self.proposals.queued and not removed:
            self._append_proposals(leadership)
        if cares:
            self.piloting.step(leadership, now_s)
            self._hand_over_if_ineligible(leadership, now_s)
        leadership.drive_transfer(now_s)
        if self._sender is not None and (cares or self._sender.active):
            self._sender.step(leadership.progress, now_s)
            leadership.held_from = self._sender.holds_from
        if self._appended or leadership.broadcast_due(now_s):
            self._appended = False
            leadership.broadcast(now_s)
        elif self.commit > committed:
            leadership.committed(now_s)
        leadership.send_commit_if_due(now_s)
        leadership.confirm_reads()
        if cares:
            if leadership.compare_due(now_s):
                with self._condemned_if_wrong:
                    leadership.comparison.take(self._mark(self.applied), self.log.configurations.voters)
            self._trimmer.held_by_all(leadership.trim_index())
        # Its own end is applied first, so that whoever asked for it is answered. A disk that hangs ends this wait.
        if removed and self.applied >= self.log.configurations.index:
            _log.info("leader_left_the_cluster", term=self.term)
            leadership.broadcast(now_s)
            self._follow(self.term, "")

    def _removed(self) -> bool:
        """Whether it is committed that this node does not vote."""
        return not self.is_voter and self.commit >= self.log.configurations.index

    def _advance_commit(self, leadership: Leadership) -> None:
        self.commit = leadership.commit = max(self.commit, leadership.committable())

    def _append_proposals(self, leadership: Leadership) -> None:
        appended_bytes = 0
        while (
            self.proposals.due
            and not leadership.transferring
            and not self.restores.holds_proposals(self.applied)
            and self.proposals.uncommitted_bytes < self._limits.uncommitted_bytes
        ):
            if appended_bytes >= self._limits.tick_bytes:
                self._wake()
                return
            group = self.proposals.take_group()
            if group:
                payload = join_batches([proposal.encoded for proposal in group])
                entry = self._append_own(leadership, Kind.BATCHES, payload)
                self.proposals.appended(entry.index, entry.term, group)
                appended_bytes += len(payload)

    def _append_own(self, leadership: Leadership, kind: Kind, payload: bytes) -> Entry:
        time_ms = leadership.cluster_time_ms(self._clock())
        entry = follow(self.log.last, term=self.term, cluster_time_ms=time_ms, kind=kind, payload=payload)
        self.log.append(entry)
        self._appended = True
        return entry

    def _append_members(self, configuration: Configuration) -> int:
        assert self.leadership is not None, "only a leader appends"
        return self._append_own(self.leadership, Kind.MEMBERSHIP, membership.encode(configuration)).index

    def _hand_over_if_ineligible(self, leadership: Leadership, now_s: float) -> None:
        if self.eligible or leadership.transferring or now_s < self._transfer_due_s:
            return
        if not self.ready and not self.restores.wanted:
            return
        successor = next((name for name in leadership.successors() if leadership.progress[name].eligible), "")
        if successor:
            self._transfer_due_s = now_s + self._timing.transfer_timeout_s + self._timing.transfer_backoff_s
            _log.info("ineligible_leader_hands_over", target=successor, term=self.term)
            leadership.begin_transfer(successor, now_s)

    # Answers

    def _on_append_reply(self, node_id: str, message: AppendReply) -> None:
        if message.term > self.term:
            self._follow(message.term, "")
        elif self.leadership is not None and message.term == self.term:
            self.leadership.replied(node_id, message)
            if not message.state.index:
                return
            comparison = self.leadership.comparison
            with self._condemned_if_wrong:
                differs = comparison.reported(node_id, message.state, self.log.configurations.voters)
            if differs:
                self._doubt(message.state.index, node_id)

    def _on_snapshot_progress(self, node_id: str, message: SnapshotProgress) -> None:
        if message.term > self.term:
            self._follow(message.term, "")
        elif self._sender is not None and message.term == self.term:
            self._sender.progressed(node_id, message, self._clock())
