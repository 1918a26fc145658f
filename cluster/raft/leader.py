"""The leader's volatile state: follower progress, read rounds, cluster time and any leadership transfer.

It is created when an election is won and dropped when leadership ends, so that nothing leaks between terms.
"""

import enum
from collections.abc import Callable, Iterable
from operator import attrgetter

import msgspec
import structlog

from holdfast.cluster.raft.autopilot import Autopilot
from holdfast.cluster.raft.divergence import Comparison
from holdfast.cluster.raft.entries import Entry, Position
from holdfast.cluster.raft.journal import Journal
from holdfast.cluster.raft.lease import lease_s
from holdfast.cluster.raft.log_compaction import lag
from holdfast.cluster.raft.membership_report import MembershipReport
from holdfast.cluster.raft.messages import Append, AppendReply, Commit, MalformedMessage, Message, TimeoutNow
from holdfast.cluster.raft.progress import Mode, Progress
from holdfast.cluster.raft.quorum import reached_by_majority
from holdfast.cluster.raft.reads import ReadRounds
from holdfast.cluster.raft.timing import Limits, Timing

Send = Callable[[str, Message], bool]

_log = structlog.get_logger(__name__)
_ROUNDS_PER_S = 1_000_000


_NEEDS_SNAPSHOT = attrgetter("needs_snapshot")


class Transfer(enum.Enum):
    """The phase of a leadership transfer."""

    NONE = "none"
    CATCHING_UP = "catching up"
    ASKED = "asked"


class Leadership:
    """The leader's state for one term.

    noop_index: the first entry of the term; once it is committed, so are all earlier entries.
    send: queues a message on a member's session; returns False if the message was dropped.
    """

    def __init__(
        self, *, self_id: str, term: int, journal: Journal, timing: Timing, limits: Limits, now_s: float, send: Send
    ) -> None:
        self._self_id = self_id
        self._term = term
        self._journal = journal
        self._timing = timing
        self._limits = limits
        self._send = send
        self.began_s = now_s
        self._began_cluster_ms = journal.last.cluster_time_ms
        self._round = 0
        self._age_ms = 0
        self.heartbeat_due_s = now_s
        self._in_use = True
        """Whether a read has relied on the leader lease since the last heartbeat broadcast."""
        self._broadcast_index = 0
        self._commit_due_s = float("inf")
        self._in_contact_until_s = float("-inf")
        self._shared: tuple[tuple[int, ...], Append] | None = None
        self._transfer = Transfer.NONE
        self._transfer_deadline_s = 0.0
        self.transfer_target = ""
        self.successor_notified = False
        """Whether the latest leadership transfer told its target to start an election (TimeoutNow).

        If so, the target may campaign even after the transfer is aborted.
        """
        self.noop_index = journal.last_index + 1
        self.commit = 0
        self.progress: dict[str, Progress] = {}
        self.rounds = ReadRounds()
        self.comparison = Comparison(self_id)
        self.autopilot = Autopilot(self_id, now_s)
        self._compare_due_s = now_s
        self.held_from: int | None = None
        """Entries above this index are retained for a snapshot that is being sent."""
        self._round_s = now_s
        self._far: tuple[str, ...] = ()
        self.pipeline_interval_s = float("inf")
        """The time between entries that do not wait for the previous one's commit; infinite if the quorum is near."""
        self.slow_sync_ms = 0
        """How long this node's syncs take if its disk is slow, otherwise 0."""
        self.audit_test_due_s = float("-inf")
        """When this leader may have the members' audit devices tested again."""
        self.report_memberships: Callable[[], MembershipReport | None] = lambda: None
        """Returns the report that each probe carries."""
        self._may_lease = timing.leader_lease
        self._lease_until_s = float("-inf")

    def cluster_time_ms(self, now_s: float) -> int:
        """Return the cluster time for an entry appended now. It never decreases and is independent of wall clocks."""
        since_ms = int((now_s - self.began_s) * 1000)
        return max(self._began_cluster_ms + since_ms, self._journal.last.cluster_time_ms)

    def follow_members(self, node_ids: set[str], connected: set[str], contact_s: float) -> None:
        """Track the progress of exactly these members, except this node. `contact_s` is the initial contact time of
        newly tracked members.
        """
        self._lease_until_s = self._in_contact_until_s = float("-inf")
        for gone in self.progress.keys() - node_ids:
            del self.progress[gone]
        for node_id in sorted(node_ids - self.progress.keys() - {self._self_id}):
            progress = Progress(next=self._journal.last_index + 1, contact_s=contact_s)
            progress.connected = node_id in connected
            self.progress[node_id] = progress

    # Quorum calculations

    def _majority(self, own: int, of: Callable[[Progress], int]) -> int:
        values = [
            own if node_id == self._self_id else of(self.progress[node_id])
            for node_id in self._journal.configurations.voters
        ]
        return reached_by_majority(values)

    def absent(self, node_ids: Iterable[str], now_s: float) -> list[str]:
        """Return the members that cannot count towards a quorum: those out of contact, and those not known to have an
        entry of this term (a new disk does not vote until it has one).
        """
        heard_s = now_s - self._timing.quorum_timeout_s
        return [
            node_id
            for node_id in node_ids
            if node_id != self._self_id and not self.progress[node_id].is_present(self.noop_index, heard_s)
        ]

    def committable(self) -> int:
        """Return the highest index that is durable on a majority, counting this node only up to its synced index.

        Only an entry of the current term is committed by counting replicas (Raft paper, section 5.4.2 and figure 8);
        otherwise return `self.commit`.
        """
        if self.commit == self._journal.last_index:
            return self.commit
        index = self._majority(self._journal.synced, lambda progress: progress.match)
        if index > self.commit and self._journal.entry(index).term == self._term:
            return index
        return self.commit

    def quorum_contact_s(self, now_s: float) -> float:
        """Return the time of the last confirmed contact with a quorum, on this node's clock."""
        contacts = [
            now_s if node_id == self._self_id else self.progress[node_id].contact_s
            for node_id in self._journal.configurations.voters
        ]
        return reached_by_majority(contacts)

    def in_contact(self, now_s: float) -> bool:
        """Return whether the last quorum contact, or the start of the term, was within `step_down_s`.

        While sessions to a quorum are open, `silence_tolerance_s` is added. Recomputed only when the cached result has
        expired.
        """
        if now_s > self._in_contact_until_s:
            contact_s = max(self.quorum_contact_s(now_s), self.began_s)
            self._in_contact_until_s = contact_s + self._timing.step_down_s
        if now_s <= self._in_contact_until_s:
            return True
        tolerated = now_s <= self._in_contact_until_s + self._timing.silence_tolerance_s
        return tolerated and bool(self._majority(1, lambda progress: int(progress.connected)))

    def confirm_reads(self) -> None:
        """Respond to the ReadIndex requests for which a quorum has since acknowledged a heartbeat, confirming
        leadership.
        """
        if not self.rounds.waits:
            return
        self.rounds.echoed(self._majority(self._round, lambda progress: progress.round))

    def holds_lease(self, now_s: float) -> bool:
        """Return whether the lease is valid, so that no other leader can exist. Recomputed only after it expires."""
        self._in_use = True
        if now_s < self._lease_until_s:
            return True
        voters = self._journal.configurations.voters
        if not self._may_lease or self._self_id not in voters:
            return False
        self._lease_until_s = reached_by_majority(
            [float("inf") if voter == self._self_id else self.progress[voter].lease_until_s for voter in voters]
        )
        return now_s < self._lease_until_s

    def end_lease(self) -> None:
        """Give up the lease for the rest of the term, because a successor may campaign or this node is stopping."""
        self._may_lease = False
        self._lease_until_s = float("-inf")

    def trim_index(self) -> int:
        """Return the limit for log compaction: the highest index that is durable on every member that keeps up.

        Members that are out of contact or too far behind are not counted, and will need a snapshot.
        """
        last = self._journal.last_index
        held = [p.match for p in self.progress.values() if p.match < last and self._keeps_up(p)]
        if self.held_from is not None and self._may_be_retained(self.held_from):
            held.append(self.held_from)
        return min([self._journal.synced, *held])

    def _keeps_up(self, progress: Progress) -> bool:
        """Return whether to retain the log for a member: it is new or had recent contact, and is not too far behind."""
        if progress.needs_snapshot or progress.contact_s < self._round_s - self._timing.away_s:
            return False
        return self._may_be_retained(progress.match or self._journal.base.index)  # 0: not known yet

    def _may_be_retained(self, index: int) -> bool:
        """Return whether the log has all entries after `index`, and they are within the lag limit for one member."""
        if index == self._journal.last_index:
            return True
        return index >= self._journal.base.index and lag(self._journal, self._limits, index) <= 1

    # Replication

    @property
    def read_ready(self) -> bool:
        """Whether this term's no-op is committed, so that the commit index is current."""
        return self.commit >= self.noop_index

    @property
    def due_s(self) -> float:
        """When the next heartbeat or Commit message is due."""
        return min(self.heartbeat_due_s, self._commit_due_s)

    @property
    def has_news(self) -> bool:
        """Whether the leader has work: entries to commit, reads to confirm or a leadership transfer to advance."""
        return self.rounds.waits or self.transferring or self.committable() > self.commit

    def broadcast_due(self, now_s: float) -> bool:
        """Return whether AppendEntries must be sent to all members now, as a heartbeat or to confirm leadership for
        reads.
        """
        return now_s >= self.heartbeat_due_s or (self.rounds.has_open and self.read_ready)

    def broadcast(self, now_s: float) -> None:
        """Send every connected member its missing entries, or a heartbeat, under a new sequence number (a round)."""
        self._round_s = now_s
        self._round = max(self._round + 1, int(now_s * _ROUNDS_PER_S))
        used = self._in_use or self._journal.last_index != self._broadcast_index
        self.heartbeat_due_s = now_s + (self._timing.heartbeat_s if used else self._timing.idle_heartbeat_s)
        self._in_use, self._broadcast_index = False, self._journal.last_index
        self._commit_due_s = float("inf")
        if self.read_ready:
            self.rounds.begin(self._round, self.commit)
        self._age_ms = max(0, int((now_s - self.quorum_contact_s(now_s)) * 1000))
        for node_id, progress in self.progress.items():
            if progress.connected:
                self._replicate(node_id, progress, heartbeat=True)

    def committed(self, now_s: float, *, is_busy: bool) -> None:
        """Schedule a message that tells the followers the new commit index, because no heartbeat is due to carry it."""
        lag_s = self._timing.busy_commit_lag_s if is_busy else self._timing.commit_lag_s
        self._commit_due_s = min(self._commit_due_s, now_s + lag_s)

    def send_commit_if_due(self, now_s: float) -> None:
        """Announce the commit index if the scheduled Commit message is due."""
        if now_s >= self._commit_due_s:
            self.send_commit()

    def send_commit_first(self) -> None:
        """Announce a pending commit index before a ReadIndex response, whose recipient must apply up to that index."""
        if self._commit_due_s < float("inf"):
            self.send_commit()

    def send_commit(self) -> None:
        """Announce the commit index to the followers without waiting for the next round."""
        self._commit_due_s = float("inf")
        entry = self._journal.at(self.commit)
        assert entry is not None, "what is being committed is in the log"
        for node_id, progress in self.progress.items():
            if progress.connected and progress.mode is Mode.PIPELINE:
                self._send(node_id, Commit(term=self._term, index=self.commit, index_term=entry.term))

    def _replicate(self, node_id: str, progress: Progress, *, heartbeat: bool) -> None:
        while True:
            message = self._append_for(node_id, progress)
            if progress.acknowledged_before_loss and not progress.has_acknowledged_entries:
                message = msgspec.structs.replace(message, acknowledged_before_loss=progress.acknowledged_before_loss)
            if not (message.entries or heartbeat) or not self._send(node_id, message):
                return
            if not message.entries:
                return
            progress.sent(message.entries[-1].index, sum(len(entry.payload) for entry in message.entries))
            heartbeat = False

    def _append_for(self, node_id: str, progress: Progress) -> Append:
        previous = self._journal.at(progress.next - 1)
        if previous is None:
            return self._append(self._without_log(node_id), (), probe=True)
        room = progress.window_is_open(
            window_bytes=self._limits.window_bytes, window_messages=self._limits.window_messages
        )
        probe = progress.mode is Mode.PROBE
        # Followers at the same position share one message, which is encoded only once.
        states = (self.comparison.sample.index, self.comparison.agreed.index)
        key = (self._round, self.commit, progress.next, self._journal.last_index, int(room), int(probe), *states)
        if self._shared is None or self._shared[0] != key:
            entries: tuple[Entry, ...] = ()
            if room and progress.next <= self._journal.last_index:
                entries = self._journal.between(progress.next, count=1024, bytes_max=self._limits.append_bytes)
            self._shared = (key, self._append(previous, entries, probe=probe))
        return self._shared[1]

    def _append(self, previous: Entry | Position, entries: tuple[Entry, ...], *, probe: bool) -> Append:
        return Append(
            term=self._term,
            prev_index=previous.index,
            prev_term=previous.term,
            prev_digest=previous.digest,
            commit=self.commit,
            round=self._round,
            trim=self.trim_index(),
            quorum_age_ms=self._age_ms,
            entries=entries,
            contacts=self._journal.configurations.current.contacts if probe else (),
            sample=self.comparison.sample,
            agreed=self.comparison.agreed,
            far=self._far,
            slow_sync_ms=self.slow_sync_ms,
            memberships=self.report_memberships() if probe else None,
        )

    def _without_log(self, node_id: str) -> Entry | Position:
        """Mark a member as needing a snapshot (`snapshot_sender.py`), because the entries it needs were compacted.

        Return the leader's last log position, for use as the previous entry in AppendEntries. The member does not have
        that entry and rejects the message, which therefore only serves as a heartbeat until the snapshot arrives.
        """
        progress = self.progress[node_id]
        if not progress.needs_snapshot:
            progress.needs_snapshot = True
            _log.info(
                "member_needs_snapshot",
                member=node_id,
                needs_index=progress.next,
                first_index=self._journal.base.index + 1,
            )
        return self._journal.last

    def replied(self, node_id: str, reply: AppendReply, now_s: float) -> None:
        """Handle a follower's AppendEntries response of this term."""
        progress = self.progress.get(node_id)
        if progress is None:
            return
        if reply.round > self._round or (reply.accepted and reply.index > self._journal.last_index):
            raise MalformedMessage("the peer acknowledged a heartbeat or a log entry that this leader never sent")
        progress.eligible, progress.low_on_disk = reply.eligible, reply.low_on_disk
        progress.report = reply.report
        progress.fitness = reply.fitness
        if reply.round > progress.round:
            progress.round, sent_s = reply.round, reply.round / _ROUNDS_PER_S
            progress.contact_s = max(progress.contact_s, sent_s)
            progress.lease_until_s = max(progress.lease_until_s, sent_s + lease_s(reply.votes_held_ms / 1000))
            if progress.round_trip.record(sent_s, now_s, window_s=self._timing.round_trip_window_s):
                self._update_distances(now_s)
        if reply.accepted and reply.round > progress.loss_round:
            progress.acknowledged(reply.index, self._round)
        before = progress.next
        if not reply.accepted:
            self._rejected(node_id, progress, reply)
        if progress.connected and progress.next <= self._journal.last_index:
            # Probe a new index immediately; a repeated probe waits for the next round.
            self._replicate(node_id, progress, heartbeat=progress.next != before)

    def _update_distances(self, now_s: float) -> None:
        """Determine the far members, and whether the nearest quorum that responds includes one."""
        far_s = self._timing.far_s
        heard_s = now_s - self._timing.step_down_s
        round_trips_s = {name: at.round_trip.seconds for name, at in self.progress.items() if at.contact_s >= heard_s}
        round_trips_s[self._self_id] = 0.0
        configurations = self._journal.configurations
        self._far = tuple(name for name in configurations.peers if round_trips_s.get(name, 0.0) >= far_s)
        quorum_s = -reached_by_majority([-round_trips_s.get(name, float("inf")) for name in configurations.voters])
        self.pipeline_interval_s = quorum_s / self._limits.groups_per_round_trip if quorum_s >= far_s else float("inf")

    def _rejected(self, node_id: str, progress: Progress, reply: AppendReply) -> None:
        knew = progress.lost_entries
        progress.gives_no_vote(reply.owes, reply.index)
        progress.rejected(reply.rejected, reply.index, reply.round)
        if progress.lost_entries and not knew:
            _log.error(
                "member_lost_acknowledged_entries",
                member=node_id,
                match_index=progress.match,
                advice="the member's disk was replaced or restored to an earlier state: it does not vote until it"
                " has caught up, which happens automatically",
            )

    # Comparing state digests

    def compare_due(self, now_s: float) -> bool:
        """Return True once per interval, when the replicas' states are due to be compared."""
        if now_s < self._compare_due_s:
            return False
        self._compare_due_s = now_s + self._timing.state_compare_s
        return True

    # Leadership transfer

    def begin_transfer(self, target: str, now_s: float) -> None:
        """Start a leadership transfer: pause proposals until `target` has the whole log, then tell it to campaign."""
        self.transfer_target = target
        self.successor_notified = False
        self._transfer = Transfer.CATCHING_UP
        self._transfer_deadline_s = now_s + self._timing.transfer_timeout_s

    @property
    def transferring(self) -> bool:
        """Whether proposals are paused for a leadership transfer."""
        return self._transfer is not Transfer.NONE

    def drive_transfer(self, now_s: float) -> None:
        """Tell the target of a leadership transfer to campaign once it has caught up, or abort the
        transfer on timeout.
        """
        if self._transfer is Transfer.NONE:
            return
        progress = self.progress.get(self.transfer_target)
        if progress is None or now_s >= self._transfer_deadline_s:
            _log.warning("leadership_transfer_gave_up", target=self.transfer_target)
            self._transfer, self.transfer_target = Transfer.NONE, ""
        elif self._transfer is Transfer.CATCHING_UP and progress.match == self._journal.last_index:
            self.end_lease()
            if self._send(self.transfer_target, TimeoutNow(term=self._term)):
                self._transfer = Transfer.ASKED
                self.successor_notified = True

    @property
    def needs_snapshots(self) -> bool:
        """Whether any member needs entries that were compacted."""
        return any(map(_NEEDS_SNAPSHOT, self.progress.values()))

    def low_on_disk(self) -> frozenset[str]:
        """Return the connected members that report free disk space below their reserve."""
        return frozenset(name for name, at in self.progress.items() if at.low_on_disk and at.connected)

    def successors(self) -> list[str]:
        """Return the voters that could become leader: connected and keeping up, the most up to date first."""
        fit = [
            (-progress.match, node_id)
            for node_id, progress in self.progress.items()
            if node_id in self._journal.configurations.voters
            and progress.connected
            and progress.mode is Mode.PIPELINE
            and progress.has_acknowledged_entries
        ]
        return [node_id for _, node_id in sorted(fit)]

    def discard_audit_tests(self) -> None:
        """Forget the results of the members' audit tests, so that they are repeated as soon as they matter."""
        if self.audit_test_due_s > float("-inf"):
            self.audit_test_due_s = float("-inf")
            for progress in self.progress.values():
                progress.can_audit = None

    def appoint(self, successor: str) -> None:
        """Tell a voter to campaign immediately, because this leader is leaving the cluster."""
        self.end_lease()
        self._send(successor, TimeoutNow(term=self._term))
