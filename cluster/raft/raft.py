"""The Raft algorithm for one node: pysyncobj's SyncObj with every safety-relevant step replaced.

The inputs are calls, messages and the time; the outputs go to the transport, the journal, the state machine and
callbacks. The class has no thread or timer, and does no I/O except through its stores. A driver (`node.py` or the
simulator) calls `doTick` soon after `wake` is called, and at `due_s` at the latest. After a Fatal the instance is
unusable, and the driver stops the node.

The sections of `Raft` are: inputs, status, the tick, membership, sessions, sending, elections, follower, leader, and
applying committed entries.
"""

import random  # noqa: TID251 - for the type; the generator is passed in
from collections.abc import Callable, Iterable, Sequence
from typing import Any

import structlog
from pysyncobj.node import Node

from holdfast.cluster.raft import membership, messages, restore
from holdfast.cluster.raft.append_entries import accept, compare_until, reaches
from holdfast.cluster.raft.autopilot_driver import AutopilotDriver
from holdfast.cluster.raft.chassis import Chassis
from holdfast.cluster.raft.consensus import Contact, Outcome, Outdated, Role, TransitionListener
from holdfast.cluster.raft.contacts import Contacts
from holdfast.cluster.raft.disk_speed import CLEARLY_FASTER, DiskSpeed
from holdfast.cluster.raft.divergence import FollowerComparison, StateMark
from holdfast.cluster.raft.entries import Entry, Kind, Position, follow, join_batches
from holdfast.cluster.raft.fitness import CANNOT_SERVE, Impairment, ImpairmentHistory
from holdfast.cluster.raft.history import FOUNDING_INDEX, ID_BYTES, History
from holdfast.cluster.raft.history_guard import HistoryGuard
from holdfast.cluster.raft.journal import Journal
from holdfast.cluster.raft.leader import Leadership
from holdfast.cluster.raft.lineage import PeerDecision, decode_opening, encode_opening
from holdfast.cluster.raft.lineage_guard import LineageGuard
from holdfast.cluster.raft.log_compaction import LogCompactor
from holdfast.cluster.raft.majority_contact import MajorityContact
from holdfast.cluster.raft.membership import Configuration, Mark
from holdfast.cluster.raft.membership_changes import MemberChanges, OnChangeDone
from holdfast.cluster.raft.membership_report import MembershipReport
from holdfast.cluster.raft.messages import (
    Append,
    AppendReply,
    Commit,
    FitnessReport,
    Greeting,
    Message,
    PreVote,
    PreVoteReply,
    ReadIndex,
    ReadIndexReply,
    SnapshotChunk,
    SnapshotOffer,
    SnapshotProgress,
    SuccessorReport,
    TimeoutNow,
    Vote,
    VoteReply,
)
from holdfast.cluster.raft.outbox import Job, OnJobDone, Outbox, RunJob
from holdfast.cluster.raft.outdated import OutdatedGuard
from holdfast.cluster.raft.proposals import OnDone, Proposal, Proposals, not_leader, outcome_unknown
from holdfast.cluster.raft.quorum_contact import QuorumContact
from holdfast.cluster.raft.read_index import ReadIndexQueries
from holdfast.cluster.raft.reads import Barrier, Barriers, OnBarrier
from holdfast.cluster.raft.restore import Restoration, Restores
from holdfast.cluster.raft.scrub import Scrub
from holdfast.cluster.raft.snapshot_install import install, reconcile
from holdfast.cluster.raft.snapshot_receiver import IncomingSnapshot, SnapshotReceiver
from holdfast.cluster.raft.snapshot_sender import SnapshotSender
from holdfast.cluster.raft.state_copy import Copier, OnCopied
from holdfast.cluster.raft.state_machine import StateMachine
from holdfast.cluster.raft.succession import AuditTester, Succession
from holdfast.cluster.raft.timing import Limits, Timing
from holdfast.cluster.raft.transport import LinksTransport
from holdfast.cluster.raft.vote_rules import (
    Campaign,
    Phase,
    grants_pre_vote,
    grants_vote,
    log_is_up_to_date,
    may_campaign,
    may_vote,
)
from holdfast.cluster.raft.waking import Waking
from holdfast.proto.errors import Conflict, Corruption, Diverged, Fatal, HoldfastError, NoLeader, StorageFailed
from holdfast.storage.feature_level import SEAL_KEY
from holdfast.storage.home import Reception, StateHome

OnApplied = Callable[[int, Sequence[bytes]], None]
"""Called with the applied index and the changed keys."""

EntryListener = Callable[[Sequence[Entry], Sequence[Sequence[Outcome]]], None]
"""Called with the applied entries and the outcomes of each entry's batches."""

_FREQUENT = frozenset({Append, AppendReply, Commit, ReadIndex, ReadIndexReply})
"""Frequent messages, which trigger a tick only if it has work to do."""

_log = structlog.get_logger(__name__)


class _CondemnOnCorruption:
    """A context manager that marks the journal as corrupt if its block raises Corruption or Diverged.

    The mark is permanent: the node refuses to start with this journal again.
    """

    def __init__(self, journal: Journal) -> None:
        self._journal = journal

    def __enter__(self) -> None:
        """Do nothing."""

    def __exit__(self, _kind: object, error: BaseException | None, _trace: object) -> None:
        if isinstance(error, Corruption | Diverged):
            self._journal.mark_corrupt()


class Raft(Chassis):
    """One Raft node. Any method may call `wake`. Raises Corruption if the journal and the state disagree.

    clock: returns monotonic seconds.
    rng: the source of election timeouts and of request, snapshot and history ids.
    run_job: runs syncs and other blocking jobs in the worker.
    wake: requests a tick.
    address: the configured cluster address.
    """

    def __init__(
        self,
        node_id: str,
        *,
        journal: Journal,
        machine: StateMachine,
        home: StateHome,
        transport: LinksTransport,
        clock: Callable[[], float],
        rng: random.Random,
        run_job: RunJob,
        wake: Callable[[], None],
        on_applied: OnApplied,
        timing: Timing,
        limits: Limits,
        on_content_wanted: Callable[[bytes], None] = lambda _sha256: None,
        on_replaced: Callable[[bool], None] = lambda _keys_replaced: None,
        on_transitions: TransitionListener = lambda _transitions: None,
        test_audit: AuditTester = lambda _node_ids, _on_tested: None,
        address: str = "",
    ) -> None:
        self.restores = Restores(on_content_wanted)
        self._sender: SnapshotSender | None = None
        self._on_applied = on_applied
        self._on_transitions = on_transitions
        self.started_s = clock()
        self.succession = Succession(journal, timing, test_audit)
        self._impairments = ImpairmentHistory(timing)
        self.fitness = FitnessReport(current=Impairment.SEALED)
        """This node's impairments, as of the last maintenance."""
        self._group_appended_s = clock()
        self.disk = DiskSpeed(timing)
        self._leader_slow_sync_ms = 0
        self._awaits_slow_votes = False
        """Whether a leader with a slow disk has asked this node to campaign, and no leader was elected since."""
        self._is_far = False
        self._members_announced: tuple[tuple[str, ...], tuple[str, ...]] | None = None
        self._appended = False
        """Whether an entry was appended since the last broadcast."""
        self._maintenance_active = False
        self._idle_at = -1
        """The last log index at which no maintenance work remained; -1 while some does."""
        self.proposals = Proposals(
            queue_count=limits.queue_count,
            queue_bytes=limits.queue_bytes,
            group_count=limits.group_count,
            group_bytes=limits.group_bytes,
            groups_in_flight=limits.groups_in_flight,
        )
        self.barriers = Barriers(count_max=limits.reads, first_question=rng.getrandbits(62))
        self.on_entries: EntryListener | None = None
        self.machine = machine
        self._home = home
        self._jobs = 0
        self._run_uncounted = run_job
        self._contact = QuorumContact(clock(), timing, self.barriers.new_question)
        self.majority = MajorityContact(
            node_id, journal, timing, new_question=self.barriers.new_question, send=self._send
        )
        self._waking = Waking(self.majority, self.barriers, meeting_s=timing.meeting_s)
        self._mismatched_peers: set[str] = set()
        self._condemn_on_corruption = _CondemnOnCorruption(journal)
        self.node_id = node_id
        self.failed: Fatal | None = None
        self.leadership: Leadership | None = None
        self._announced_eligible = False
        self._timing = timing
        self._limits = limits
        self._clock = clock
        self._rng = rng
        self._wake = wake
        self._maintenance_due_s = float("-inf")
        self._campaign = Campaign()
        self.leader_contact_s = float("-inf")
        self._votes_held_until_s = clock() + timing.election_min_s  # it may have followed a leader before a restart
        self._votes_sent_s = float("-inf")
        self._has_led = False
        self._leader_commit = 0
        self._leader_marks: Sequence[Mark] = ()
        """The commit index in the leader's last message, and the memberships in its last probe."""
        self._leader_gone = False
        """Whether, since the leader's last message, its connection opened or closed or it stepped down."""
        self._stepped_s = clock()
        self._resumed_s = float("-inf")
        self._connected: set[str] = set()
        self._new_disk_announced = False
        self._contacts = Contacts(
            node_id, journal.configurations, commit=lambda: self.commit, on_change=self._members_changed
        )
        self._outbox = Outbox(
            journal,
            disk=self.disk,
            run_job=self._run_job,
            clock=clock,
            deliver=self._deliver,
            on_synced=self._synced,
            on_failure=self._sync_failed,
        )
        super().__init__(node_id, journal=journal, transport=transport, timing=timing)
        self._reset_election_timer(clock())
        self._compactor = LogCompactor(journal, machine, limits, run_job=self._run_job, on_failure=self._sync_failed)
        self._receiver = SnapshotReceiver(
            home=home,
            run_job=self._run_job,
            send=self._send,
            term=lambda: self.term,
            wake=wake,
            on_failure=self._sync_failed,
        )
        self.commit = self.applied = reconcile(journal, machine)
        self.commit = max(self.commit, journal.committed_membership_index)
        self.history_guard = HistoryGuard(journal, commit=lambda: self.commit, clock=clock, on_reset=self._start_over)
        self.history_guard.bind_if_committed()
        transport.history = lambda: journal.history
        self.lineages = LineageGuard(journal, clock)
        self.majority.describe_recovery = self.lineages.describe_excluding
        self.outdated = OutdatedGuard(
            node_id,
            journal,
            address=address,
            commit=lambda: self.commit,
            is_working=self._is_in_working_majority,
            clock=clock,
            on_change=self._outdated_changed,
        )
        self._reporting = FollowerComparison()
        self.scrub = Scrub(machine, timing, clock())
        self._changes = MemberChanges(journal, timing, self._append_members)
        self.autopilot = AutopilotDriver(node_id, journal, self._changes, timing, clock)
        self._on_replaced = on_replaced
        self._keys_replaced_at = machine.keys_replaced_at
        self._copier = Copier(home, machine, self._run_job, purpose="backup", on_failure=self._sync_failed)
        self._read_index = ReadIndexQueries(
            node_id,
            barriers=self.barriers,
            contact=self._contact,
            timing=timing,
            clock=clock,
            leader_id=lambda: self.leader_id,
            leadership=lambda: self.leadership,
            term=lambda: self.term,
            send=self._send,
            wake=wake,
        )
        self._handlers: dict[type[Message], Callable[[str, Any], None]] = {
            PreVote: self._on_pre_vote,
            PreVoteReply: self._on_pre_vote_reply,
            Vote: self._on_vote,
            VoteReply: self._on_vote_reply,
            Append: self._on_append,
            AppendReply: self._on_append_reply,
            Commit: self._on_commit,
            TimeoutNow: self._on_timeout_now,
            ReadIndex: self._read_index.on_read_index,
            ReadIndexReply: self._read_index.on_read_index_reply,
            SnapshotOffer: self._on_snapshot_offer,
            SnapshotChunk: self._on_snapshot_chunk,
            SnapshotProgress: self._on_snapshot_progress,
        }
        journal.configurations.on_change(self._members_changed)
        self._members_changed()
        if journal.configurations.voters == (node_id,):
            self.election_deadline_s = clock()  # a single voter campaigns immediately

    # Inputs

    def propose(
        self, encoded: bytes, on_done: OnDone, writes: Sequence[bytes] = (), *, may_wait: bool = False
    ) -> Proposal:
        """Queue an encoded batch. `writes` must list every key that it writes (see `stable_position`).

        Raises NotLeader, Overloaded, or the Fatal that stopped this node.
        """
        self._check_usable()
        if self.role is not Role.LEADER:
            raise not_leader(self.leader_id)
        proposal = self.proposals.add(encoded, on_done, writes, may_wait=may_wait)
        due_s = self._append_due_s
        needs_timer = self.proposals.queued == 1 and due_s < float("inf")
        if needs_timer or due_s <= self._clock():
            self._wake()
        return proposal

    @property
    def moment(self) -> int:
        """A counter that changes whenever anything is proposed or applied."""
        return self.applied + self.proposals.added

    def stable_position(self, keys: Iterable[bytes]) -> int | None:
        """Return a marker of the current log position if no pending proposal writes any of the keys, otherwise None.

        A batch that is proposed immediately then needs no preconditions on those keys. Once the leader has applied its
        term's first entry, only its own pending proposals can precede a new batch.
        """
        return self.moment if self.ready and not self.proposals.write_any(keys) else None

    def read(self, on_done: OnBarrier) -> Barrier:
        """Register a linearizable read, which waits until the local state holds every acknowledged write.

        Raises Overloaded, or the Fatal that stopped this node.
        """
        self._check_usable()
        leadership = self.leadership
        if leadership is not None and leadership.read_ready and leadership.holds_lease(self._clock()):
            barrier = self.barriers.confirmed(leadership.commit, on_done)
            self.barriers.applied(self.applied)
            return barrier
        barrier = self.barriers.add(on_done)
        self._wake()
        return barrier

    def current(self) -> bool:
        """Return whether the local state holds every write acknowledged so far, so that a read need not wait."""
        leadership = self.leadership
        return (
            leadership is not None
            and self.failed is None
            and self.applied >= leadership.commit >= leadership.noop_index
            and leadership.holds_lease(self._clock())
        )

    def found_cluster(self, initial: Configuration) -> bool:
        """Start the log with this node as the only voter. Return False if the node has ever heard from a cluster."""
        self._check_usable()
        assert initial.voters == (self.node_id,), "other founders would need the same first entry"
        if self.log.last_index or self.term or self.log.founded:
            return False
        self.log.append_initial(initial)
        self.election_deadline_s = self._clock()
        self._request_maintenance()
        return True

    def set_eligible(self, *, eligible: bool) -> None:
        """Set whether this node can serve as the active node."""
        if eligible != self._announced_eligible:
            self.eligible = eligible
            self._request_maintenance()
        if not eligible:
            self._waking.cancel()

    def set_impaired(self, impairment: Impairment, *, is_impaired: bool) -> None:
        """Set whether this node has an impairment that consensus cannot see itself."""
        if self._impairments.record(impairment, self._clock(), is_impaired=is_impaired):
            self._assess_fitness(self._clock())
            if self.leadership is not None and impairment is Impairment.AUDIT_FAILED:
                self.leadership.discard_audit_tests()
            self._request_maintenance()

    def confirm_contact(self) -> None:
        """Ask for proofs of contact that are newer than this call. `contact` reports them."""
        self._waking.begin(self._clock())
        self._request_maintenance()

    def doubt_members(self) -> None:
        """See `Consensus.doubt_members`."""
        self._waking.doubt(self._clock(), self.log.last_index)
        self._request_maintenance()

    def set_abandoned(self, *, is_abandoned: bool) -> None:
        """See `Consensus.set_abandoned`."""
        self.log.record_abandoned(is_abandoned=is_abandoned)
        self._wake()

    def prepare_content(self, sha256: bytes, content: Reception) -> None:
        """Register the staging store into which the snapshot file with this SHA-256 was unpacked for a restore."""
        self.restores.prepare(sha256, content)
        self._request_maintenance()

    def copy_state(self, on_copied: OnCopied) -> None:
        """Copy the state for a snapshot file. Raise Conflict while another copy is in progress."""
        self._check_usable()
        if self._copier.busy:
            raise Conflict("another copy of the state is in progress; try again in a moment")
        self._copier.copy(on_copied)

    def fail_all(self, error: Callable[[], HoldfastError], *, reads: Callable[[], HoldfastError] | None = None) -> None:
        """Fail all waiters because the node is stopping or has failed. `reads` overrides the error for reads."""
        self._changes.fail(error)
        self.restores.fail(error)
        if self.leadership is not None:
            self.leadership.rounds.abandon()
            self.leadership.end_lease()
        self.proposals.fail(queued=error, appended=error)
        self.barriers.fail(reads or error)

    # Status

    def is_connected(self, node_id: str) -> bool:
        """Return whether a session with the member is open."""
        return node_id in self._connected

    @property
    def compared_index(self) -> int:
        """The latest index at which this node's state matched a majority's; 0 before the first comparison."""
        agreed = 0 if self.leadership is None else self.leadership.comparison.agreed.index
        return max(agreed, self._reporting.compared_index)

    def quorum_contact_age_s(self) -> float:
        """Return the seconds since the last confirmed quorum contact, or since startup if there was none."""
        now_s = self._clock()
        if self.leadership is not None:
            return max(0.0, now_s - self.leadership.quorum_contact_s(now_s))
        return max(0.0, now_s - self._contact.known_s)

    def contact(self) -> Contact:
        """Return the age of this node's contact with its cluster."""
        leader_age_s = self.quorum_contact_age_s()
        return Contact(
            leader_age_s=leader_age_s,
            majority_age_s=min(leader_age_s, self.majority.age_s(self._clock())),
            alone=self.log.configurations.voters == (self.node_id,),
            is_answered=self._waking.is_answered(self._clock()),
            is_current=self._waking.is_current,
            has_met_members=self._waking.has_met_members(self._clock()),
            has_peers=len(self.log.configurations.peers) > 1,
            recovery_age_s=self.lineages.recovery_age_s,
            is_in_doubt=self._is_in_doubt(),
        )

    def _is_in_doubt(self) -> bool:
        if self._waking.is_in_doubt:
            self._waking.settle_doubt(self.machine.last_request_index)
        return self._waking.is_in_doubt

    def is_far(self) -> bool:
        """Return whether this node is a follower that is far from its leader."""
        return self._is_far and self.leadership is None

    def has_slower_disk(self) -> bool:
        """Return whether this node is a follower with a slow disk, and its leader's is fast or clearly faster."""
        if self.leadership is not None:
            return False
        return self.disk.slow_sync_ms(self._clock()) > self._leader_slow_sync_ms * CLEARLY_FASTER

    # The tick

    @property
    def due_s(self) -> float:
        """When the next tick is due if nothing calls `wake`."""
        due_s = self._election_due_s if self.leadership is None else min(self.leadership.due_s, self._append_due_s)
        rest_s = 0.0 if self._maintenance_active or self.barriers.count else self._timing.rest_s
        return min(due_s, self._maintenance_due_s + rest_s)

    def _onTick(self, timeToWait: float = 0.0) -> None:  # noqa: N802, N803, ARG002
        """Run one tick, replacing pysyncobj's. Callers use `doTick`."""
        if self.failed is not None:
            raise self.failed
        now_s = self._clock()
        self._note_step(now_s)
        self._check_quorum(now_s)
        maintenance = now_s >= self._maintenance_due_s + (self._timing.rest_s / 2 if self._is_idle else 0.0)
        if maintenance:
            self._maintenance_due_s = now_s + self._timing.tick_s
            self._assess_fitness(now_s)
        if self.leadership is None and now_s >= self._election_due_s:
            self._on_election_timeout(now_s)
        committed = self.commit
        if self.leadership is not None:
            self._advance_commit(self.leadership)
        if self.commit > 1:
            self.log.note_founded()
        self.log.note_commit(self.commit)
        self.history_guard.bind_if_committed()
        self._apply()
        if self.outdated.state is Outdated.CATCHING_UP:
            self.outdated.end_if_caught_up(self.applied, is_level_with_leader=self._is_level_with_leader)
        if self.leadership is not None:
            self._drive_leadership(self.leadership, now_s, committed, maintenance=maintenance)
        self._read_index.step(now_s, self.applied)
        if maintenance:
            self._maintain(now_s)
        self._outbox.flush()

    def _maintain(self, now_s: float) -> None:
        """Run maintenance work, which need not follow every message or call immediately."""
        if self.role is Role.FOLLOWER:
            self._read_index.prove_contact(now_s)
        if self._waking.is_active:
            self._waking.step(now_s)
        is_asking = self._waking.is_active or self._is_in_doubt()
        needs_proof = is_asking or self.quorum_contact_age_s() > self._timing.challenge_s
        if needs_proof and not self.history_guard.is_blank:
            self.majority.challenge(self._contacts.addresses, now_s)
        with self._condemn_on_corruption:
            self._compare_state()
            self.scrub.step(now_s)
        ready = self._receiver.ready
        if ready is not None:
            self._install_snapshot(ready)
        else:
            self._compactor.step()
            self._outbox.probe(now_s)
        self._maintenance_active = (
            self.scrub.active
            or self._receiver.active
            or (self._sender is not None and self._sender.active)
            or (self.role is Role.FOLLOWER and self._contact.needs_proof and bool(self.leader_id))
        )
        done = not self._maintenance_active and self.applied == self.log.last_index == self._compactor.held
        self._idle_at = self.applied if done else -1

    @property
    def _is_idle(self) -> bool:
        """Whether the last maintenance run left no work, and no entry was appended since."""
        return self.log.last_index == self._idle_at and not (self.leadership and self.leadership.needs_snapshots)

    # Membership

    def _members_changed(self) -> None:
        contacts = self._contacts
        contacts.refresh()
        self.other_nodes = {self._links_transport.node(node_id) for node_id in contacts.addresses}
        if self.leadership is not None:
            self.leadership.follow_members(contacts.members(), self._connected, self._clock())
            self._compactor.held_by_all(self.leadership.trim_index())
        # Without sessions, the members keep redialling, and each greeting tells them why.
        self._links_transport.dial({} if self.outdated.keeps_data else contacts.addresses, contacts.guests)
        configurations = self.log.configurations
        members = (configurations.peers, configurations.voters)
        if members != self._members_announced:
            self._members_announced = members
            _log.info("members", members=list(configurations.peers), voters=list(configurations.voters))

    def _accepts_message(self, node_id: str, message: Message) -> bool:
        """Return whether to process a message.

        The local log may be outdated, so a node that it does not list may still be a leader or a candidate (Raft thesis
        4.1). Such a node is heard only while there is no leader contact, so that a removed node cannot disrupt the
        cluster.
        """
        if self._contacts.is_known_member(node_id) or node_id == self.leader_id:
            return True
        return isinstance(message, Append | PreVote | Vote) and self.has_no_leader

    def _start_over(self) -> None:
        """End whatever this node, which has no data, began with the nodes of another history."""
        self._become_follower(self.term, "")
        self._campaign.end()
        self._receiver.drop()

    # Meeting peers, whether or not a session results

    def greeting(self) -> bytes:
        """Return what each end of a session sends first, for the other's `greeted`."""
        greeting = Greeting(
            history=self.log.history,
            recovery=self.lineages.describe_own(),
            memberships=self.outdated.report(),
            is_log_complete=self.log.log_complete,
            keeps_data=self.outdated.keeps_data,
        )
        return messages.encode(greeting)

    def greeted(self, node_id: str, payload: bytes) -> None:
        """Compare a peer's lineage and membership with this node's. Raises MalformedMessage."""
        greeting = messages.decode_greeting(payload)
        if self.failed is not None or not self.history_guard.shares_history(greeting.history):
            return
        self._compare_memberships(node_id, greeting.memberships)
        self.lineages.compare(node_id, greeting.recovery, is_log_complete=greeting.is_log_complete)
        self.outdated.note_greeting(node_id, greeting)

    def opening(self) -> bytes:
        """Return what every peer that connects is sent for its `judge`."""
        return encode_opening(self.log.configurations.current.lineage, self.log.history)

    def judge(self, node_id: str, opening: bytes) -> PeerDecision:
        """Decide how to treat a dialled peer. After LEFT_BEHIND, the driver stops the node permanently."""
        lineage, history = decode_opening(opening)
        if lineage and self.history_guard.is_foreign(history, peer_has_data=True):
            return PeerDecision.SPEAK  # both sides reject, and report, each other's messages
        has_heard = self.leader_contact_s > float("-inf") and self.leader_id != node_id
        awaits_operator = self._waking.is_active or self.log.is_abandoned  # such a node seals, and does not exit
        verdict = self.lineages.judge(node_id, lineage, has_led_or_heard=self._has_led or has_heard or awaits_operator)
        if verdict is PeerDecision.FOUNDED:
            self._wake()
        return verdict

    # Outdated nodes

    def _is_in_working_majority(self) -> bool:
        """Return whether there are several voters, and a majority of them has just confirmed this node's leader."""
        has_leader = self.ready if self.leadership is not None else self.leader_id and not self._contact.needs_proof
        if not has_leader or len(self.log.configurations.voters) < 2:
            return False
        return self.quorum_contact_age_s() <= self._timing.step_down_s + self._timing.silence_tolerance_s

    @property
    def _is_level_with_leader(self) -> bool:
        """Whether this node has applied an entry of the current term, and all that it knows to be committed."""
        return self.machine.applied.term == self.term and self.applied >= self._leader_commit and bool(self.leader_id)

    def _compare_memberships(self, node_id: str, report: MembershipReport) -> None:
        is_newer = self.outdated.compare(node_id, report)
        if is_newer and self.outdated.state in (Outdated.UNVERIFIED, Outdated.CATCHING_UP):
            self._contacts.meet(dict(report.configuration.contacts))

    def _outdated_changed(self) -> None:
        if not self.outdated.may_lead:
            self._become_follower(self.term, self.leader_id if self._follows_while_outdated else "")
            self._campaign.end()
        if self.outdated.keeps_data:
            self._members_changed()
        self.turns += 1
        self._request_maintenance()

    @property
    def _follows_while_outdated(self) -> bool:
        return self.role is Role.FOLLOWER and not self.outdated.keeps_data

    def _admits_membership(self, node_id: str, history: History, message: Message) -> bool:
        """Compare a leader's memberships before its term is adopted. Return whether to process the message."""
        if type(message) is Append and message.memberships is not None and self.history_guard.shares_history(history):
            self._compare_memberships(node_id, message.memberships)
            if message.term >= self.term and self.outdated.ignores_leader(node_id, message.memberships):
                return False
        if type(message) is SnapshotOffer and self.outdated.state is Outdated.UNVERIFIED:
            if node_id == self.leader_id:
                self.outdated.conclude(Outdated.UNVERIFIABLE)
            return False
        return not self.outdated.keeps_data

    def _verify_own_entries(self, node_id: str, message: Append) -> bool:
        """As an outdated sole voter, compare the last change with the leader's log, and undo the no-ops after it.

        Return whether that is done, so that the message can be handled as usual. Until then, the log does not change.
        """
        own = self.machine.find_rewind_point(self.log.find_last_change())
        if message.acknowledged_before_loss:
            self.log.record_lost_acknowledged(self.term, message.acknowledged_before_loss)
        if message.prev_index > own.index:
            self._reply(node_id, self._append_reply(message, accepted=False, index=own.index + 1), entries_durable=True)
            return False
        index, is_same = compare_until(self.log, message, own.index)
        if not is_same:
            self.outdated.conclude(Outdated.HAS_OWN_WRITES)
        elif index < own.index:
            self._post(node_id, self._append_reply(message, accepted=True, index=index))
        elif not self._jobs:  # otherwise the next heartbeat repeats this
            self._rewind(own)
            return True
        return False

    def _rewind(self, to: Position) -> None:
        """Remove the no-ops that this node committed alone. The state goes first, so that it stays within the log."""
        self.scrub.abandon()
        self.machine.rewind(to)
        self.applied = self.machine.applied.index
        self.commit = min(self.commit, to.index)
        if self.log.last_index > to.index:
            self.log.truncate(to.index + 1)
        self.outdated.conclude(Outdated.CATCHING_UP)
        self._state_replaced(self.applied, ())

    # Sessions and messages: the callbacks of pysyncobj's transport

    def _SyncObj__onMessageReceived(self, node: Node, received: tuple[History, Message]) -> None:  # noqa: N802
        if self.failed is not None:
            return
        node_id = node.id
        history, message = received
        now_s = self._clock()
        self._note_step(now_s)
        if type(message) is not AppendReply:  # a reply may restore quorum contact; the next tick checks
            self._check_quorum(now_s)
        if not self._admits_membership(node_id, history, message):
            return
        if not self._accepts_message(node_id, message):
            return
        if self.majority.owns(message):
            if self.history_guard.shares_history(history):
                self.majority.receive(node_id, message)
                if isinstance(message, ReadIndexReply) and message.recovery is not None:
                    self.lineages.note_recovery(message.recovery)
            return
        admitted = self.history_guard.admit(node_id, history, message)
        if admitted is not None:
            self._handlers[type(admitted)](node_id, admitted)
            if type(message) not in _FREQUENT:
                self._request_maintenance()
            elif self._has_work:
                self._wake()

    @property
    def _has_work(self) -> bool:
        """Whether a tick would have work to do."""
        leadership = self.leadership
        return (
            min(self.commit, self.log.synced) > self.applied
            or self.barriers.count > 0
            or self._outbox.due
            or (leadership is not None and leadership.has_news)
        )

    def _synced(self) -> None:
        """Request a tick if a finished sync created work."""
        if self._has_work:
            self._wake()

    def _SyncObj__onNodeConnected(self, node: Node) -> None:  # noqa: N802
        self.connected_nodes.add(node)
        self._session_changed(node.id, up=True)

    def _SyncObj__onNodeDisconnected(self, node: Node) -> None:  # noqa: N802
        self.connected_nodes.discard(node)
        self._session_changed(node.id, up=False)

    def _session_changed(self, node_id: str, *, up: bool) -> None:
        self._note_not_leading(node_id)  # a new session may belong to a restarted process
        if up:
            self._connected.add(node_id)
        else:
            self._connected.discard(node_id)
        progress = self.leadership.progress.get(node_id) if self.leadership is not None else None
        if progress is not None:
            progress.connected = up
            progress.reset()
        self._request_maintenance()

    # Sending messages and running jobs

    def _run_job(self, job: Job, on_done: OnJobDone) -> None:
        """Run a job in the worker and count it, because the stores may be replaced only while no job uses them."""
        self._jobs += 1

        def done(error: BaseException | None) -> None:
            self._jobs -= 1
            on_done(error)

        self._run_uncounted(job, done)

    def _send(self, node_id: str, message: Message) -> bool:
        if self.failed is not None:  # the worker may still report results before the process exits
            return False
        return self._links_transport.send_to(node_id, message)

    def _request_maintenance(self) -> None:
        """Request a tick that includes maintenance, after an infrequent event."""
        self._maintenance_due_s = float("-inf")
        self._wake()

    def _post(self, node_id: str, message: Message) -> None:
        """Send a message once the journal's current content is durable."""
        self._outbox.post(node_id, message)
        if self._outbox.due:
            self._wake()

    def _deliver(self, node_id: str, message: Message) -> None:
        now_s = self._clock()
        if node_id != self.node_id:
            self._send(node_id, message)
            if isinstance(message, VoteReply) and message.granted and self.role is Role.FOLLOWER:
                self._reset_election_timer(now_s)  # the vote was sent only now
        elif isinstance(message, VoteReply):
            # The vote requests were sent only now, and the other disks may be as slow as this one.
            self._votes_sent_s = now_s
            sync_s = self._timing.disk_stall_s if self._awaits_slow_votes else self._outbox.last_sync_s
            self._reset_election_timer(now_s + min(sync_s, self._timing.disk_stall_s))
            self._on_vote_reply(node_id, message)

    def _sync_failed(self, error: BaseException) -> None:
        if self.failed is None:
            self.failed = (
                error if isinstance(error, Fatal) else StorageFailed("the Raft log could not be synced to disk")
            )
            self.failed.__cause__ = error
        self._wake()

    # Elections: timers and role changes

    @property
    def is_voter(self) -> bool:
        """Whether this node is a voter in the current configuration."""
        return self.node_id in self.log.configurations.voters

    @property
    def _may_still_be_voter(self) -> bool:
        """Whether the change that took this node's vote is not known to be committed (thesis 4.2.2).

        The others may lack that entry and need this node's vote, which its longer log denies them. So it campaigns,
        without counting itself, and steps down once the change is committed.
        """
        configurations = self.log.configurations
        return self.commit < configurations.index and self.node_id in configurations.previous.voters

    def _reset_election_timer(self, now_s: float) -> None:
        self.election_deadline_s = now_s + self._SyncObj__generateRaftTimeout()

    def _SyncObj__generateRaftTimeout(self) -> float:  # noqa: N802
        """Return a randomized election timeout. A node with an impairment worse than a slow disk waits longer."""
        spread = self._timing.election_max_s - self._timing.election_min_s
        timeout = self._timing.election_min_s + spread * self._rng.random()
        return timeout if self.fitness.current <= Impairment.DISK_SLOW else timeout + self._timing.election_max_s

    def _note_step(self, now_s: float) -> None:
        """Record the time of this step of the algorithm, and detect whether the process was paused since the last one.

        After a pause, the messages that waited in the sockets may be stale.
        """
        if now_s - self._stepped_s > self._timing.quorum_timeout_s:
            self._resumed_s = now_s
        self._stepped_s = now_s

    def _disk_is_stalled(self, now_s: float) -> bool:
        return self._outbox.busy_s(now_s) > self._timing.disk_stall_s

    def _note_leader(self, now_s: float) -> None:
        self.leader_contact_s = now_s
        self._leader_gone = self._awaits_slow_votes = False
        self._votes_held_until_s = now_s + self._timing.election_min_s

    @property
    def _tolerance_s(self) -> float:
        """How much longer than the election timeout this node waits for its leader; 0 if the leader is gone."""
        if self._leader_gone or self.leader_id not in self._connected:
            return 0.0
        return self._timing.silence_tolerance_s

    @property
    def _election_due_s(self) -> float:
        return self.election_deadline_s + self._tolerance_s

    def _note_not_leading(self, node_id: str) -> None:
        """If `node_id` is the leader, treat it as gone: start an election without the extra wait for a slow leader.

        All followers learn this at the same moment, so each waits for a random time to avoid a split vote.
        """
        if node_id != self.leader_id:
            return
        if self._tolerance_s and self.election_deadline_s < self._clock():
            spread_s = self._timing.election_max_s - self._timing.election_min_s
            self.election_deadline_s = self._clock() + spread_s * self._rng.random()
        self._leader_gone = True

    def _awaits_leader(self, now_s: float) -> bool:
        """Whether this node still considers its silent leader slow rather than dead, and so supports no candidate."""
        tolerance_s = self._tolerance_s
        return tolerance_s > 0 and now_s < self.leader_contact_s + self._timing.election_min_s + tolerance_s

    def _holds_votes(self, now_s: float) -> bool:
        """Return whether this node has promised to grant no vote for now, which the leader's lease relies on."""
        return self.role is Role.LEADER or now_s < self._votes_held_until_s

    def _leader_is_alive(self, now_s: float) -> bool:
        if self.role is Role.LEADER:
            return True
        return bool(self.leader_id) and now_s - self.leader_contact_s < self._timing.election_min_s

    @property
    def has_no_leader(self) -> bool:
        """Whether this node is not the leader and had no leader contact within the minimum election timeout."""
        return not self._leader_is_alive(self._clock())

    def _become_follower(self, term: int, leader_id: str) -> None:
        """Become (or stay) a follower in `term`."""
        now_s = self._clock()
        if term > self.term:
            self.set_term(term, None)
        if self.role is not Role.FOLLOWER:
            self._campaign.end()
            self.set_role(Role.FOLLOWER)
            self._reset_election_timer(now_s)
        self.leader_id = leader_id
        if self.leadership is not None:
            ended, self.leadership = self.leadership, None
            self._leadership_ended(ended)

    def _become_leader(self) -> None:
        """Become the leader and append the term's no-op, which reads and membership changes wait for."""
        now_s = self._clock()
        self._campaign.end()
        self._awaits_slow_votes = False
        self._has_led = True
        self.leadership = Leadership(
            self_id=self.node_id,
            term=self.term,
            journal=self.log,
            timing=self._timing,
            limits=self._limits,
            now_s=now_s,
            send=self._send,
        )
        self.leadership.commit = self.commit
        self.leadership.report_memberships = self.outdated.report
        self.log.cluster_time_ms = lambda: self.leadership.cluster_time_ms(self._clock()) if self.leadership else 0
        self._leadership_began(self.leadership)
        self.transition("onBecomeLeader")

    # Elections: campaigning

    def _on_election_timeout(self, now_s: float) -> None:
        """Handle an election timeout: start a pre-vote if this node may campaign."""
        if not (self.log.is_vote_durable or self._disk_is_stalled(now_s)):
            return  # this node's vote is still being synced; wait for its effect
        self._reset_election_timer(now_s)
        self.leader_id = ""
        if self._disk_is_stalled(now_s):
            return
        if not ((self.is_voter or self._may_still_be_voter) and self.outdated.may_lead):
            for voter in self._other_voters():
                self._send(voter, PreVote(term=0, last_index=0, last_term=0))
            return
        if self.role is Role.CANDIDATE:
            self.set_role(Role.FOLLOWER)
        if not self._may_campaign:
            self._announce_new_disk()
            for voter in self._other_voters():
                self._send(voter, PreVote(term=0, last_index=0, last_term=0))
            return
        self._campaign.begin(Phase.PRE_VOTE, self.term + 1)
        last = self.log.last
        for voter in self._other_voters():
            request = PreVote(
                term=self.term + 1,
                last_index=last.index,
                last_term=last.term,
                address=self._address,
                founding=not self.log.founded,
            )
            self._send(voter, request)
        if self._campaign.granted(Phase.PRE_VOTE, self.term + 1, self.node_id, self.log.configurations.voters):
            self._become_candidate(transfer=False)

    def _become_candidate(self, *, transfer: bool) -> None:
        """Become a candidate in a new term. This node's own vote counts only once it is durable."""
        self._reset_election_timer(self._clock())
        self.leader_id = ""
        founding = not (self.log.founded or transfer)
        self.log.mark_log_complete()
        self.set_role(Role.CANDIDATE)
        self.set_term(self.term + 1, self.node_id)
        self._campaign.begin(Phase.VOTE, self.term)
        last = self.log.last
        for voter in self._other_voters():
            request = Vote(
                term=self.term,
                last_index=last.index,
                last_term=last.term,
                transfer=transfer,
                address=self._address,
                founding=founding,
            )
            self._post(voter, request)
        self._post(self.node_id, VoteReply(term=self.term, granted=True))

    def _drop_late_campaign(self) -> None:
        """End a campaign that is past its deadline, even if no tick has noticed: the process may have been paused while
        the votes waited in a socket.
        """
        if self._clock() >= self.election_deadline_s:
            self._campaign.end()

    @property
    def _may_campaign(self) -> bool:
        log = self.log
        return may_campaign(log_complete=log.log_complete, founded=log.founded, last_index=log.last_index)

    def _may_vote(self, message: PreVote | Vote) -> bool:
        log = self.log
        allowed = may_vote(
            log_complete=log.log_complete, founded=log.founded, last_index=log.last_index, founding=message.founding
        )
        if self.history_guard.is_blank and not message.founding:
            allowed = False  # a vote in an abandoned founding does not make it a voter of an existing cluster
        if not allowed:
            self._announce_new_disk()
        return allowed

    def _announce_new_disk(self) -> None:
        if not self._new_disk_announced:
            self._new_disk_announced = True
            _log.error(
                "new_disk_does_not_vote",
                member=self.node_id,
                last_index=self.log.last_index,
                advice="the cluster already exists and this data directory is new: the node does not vote until a"
                " leader has brought it up to date. If a member's data directory was replaced, remove this"
                " node with `holdfast operator raft remove-peer` and join the machine under a new node id; if"
                " no leader is elected, start the other members first",
            )

    @property
    def _address(self) -> str:
        member = self.log.configurations.current.member(self.node_id)
        return "" if member is None else member.cluster_address

    def _other_voters(self) -> list[str]:
        return [voter for voter in self.log.configurations.voters if voter != self.node_id]

    def _is_up_to_date(self, message: PreVote | Vote) -> bool:
        last = self.log.last
        return log_is_up_to_date(
            candidate_term=message.last_term,
            candidate_index=message.last_index,
            last_term=last.term,
            last_index=last.index,
        )

    # Elections: message handlers

    def _on_pre_vote(self, node_id: str, message: PreVote) -> None:
        self._note_not_leading(node_id)
        self._contacts.call_back(node_id, message.address)
        granted = grants_pre_vote(
            asked_term=message.term,
            own_term=self.term,
            up_to_date=self._is_up_to_date(message) and self._may_vote(message),
            votes_held=self._holds_votes(self._clock()),
        )
        granted = granted and not self._awaits_leader(self._clock())
        if granted:  # see DESIGN.md, "Waking from a pause"
            self._outbox.expect_sync(self._clock() + self._timing.election_min_s)
        contacts = () if granted else self.log.configurations.current.contacts
        reply = PreVoteReply(
            term=self.term, asked_term=message.term, granted=granted, contacts=contacts, founded=self.log.founded
        )
        self._send(node_id, reply)

    def _on_pre_vote_reply(self, node_id: str, message: PreVoteReply) -> None:
        if message.founded:
            self.log.note_founded()
        if not message.granted:
            if message.term > self.term:
                self._become_follower(message.term, "")
            self._contacts.meet(dict(message.contacts))
            return
        self._drop_late_campaign()
        voters = self.log.configurations.voters
        if (
            message.asked_term == self.term + 1
            and self._may_campaign
            and self._campaign.granted(Phase.PRE_VOTE, message.asked_term, node_id, voters)
        ):
            self._become_candidate(transfer=False)

    def _on_vote(self, node_id: str, message: Vote) -> None:
        if not message.transfer and self._holds_votes(self._clock()):
            return
        self._contacts.call_back(node_id, message.address)
        if message.term > self.term:
            self._become_follower(message.term, "")
        granted = self.role is Role.FOLLOWER and grants_vote(
            asked_term=message.term,
            own_term=self.term,
            voted_for=self.voted_for,
            candidate=node_id,
            up_to_date=self._is_up_to_date(message) and self._may_vote(message),
        )
        if granted:
            self.log.mark_log_complete()
            self.set_term(self.term, node_id)
            self._campaign.end()
            self._reset_election_timer(self._clock())
        self._post(node_id, VoteReply(term=self.term, granted=granted))

    def _on_vote_reply(self, node_id: str, message: VoteReply) -> None:
        if message.term > self.term:
            self._become_follower(message.term, "")
            return
        self._drop_late_campaign()
        voters = self.log.configurations.voters
        if message.granted and self._campaign.granted(Phase.VOTE, message.term, node_id, voters):
            assert self.role is Role.CANDIDATE, "only a candidate collects votes"
            assert message.term == self.term, "a candidate collects votes of its own term"
            self._become_leader()

    def _on_timeout_now(self, node_id: str, message: TimeoutNow) -> None:
        if message.term == self.term and node_id == self.leader_id and self.is_voter and self.log.log_complete:
            if not self.outdated.may_lead:
                return
            now_s = self._clock()
            # A request that was buffered during a process pause is read just after resuming.
            if self._disk_is_stalled(now_s) or now_s - self._resumed_s < 2 * self._timing.heartbeat_s:
                _log.warning("leadership_not_taken_over", from_node=node_id, term=self.term)
                return
            _log.info("leadership_taken_over", from_node=node_id, term=self.term + 1)
            if self._leader_slow_sync_ms:
                self._awaits_slow_votes = True
                self.succession.pause_slow_transfers(now_s)
            self._become_candidate(transfer=True)

    # Follower: log replication

    def _from_leader(self, node_id: str, term: int) -> bool:
        """Return False for a leader's message of a stale term. Otherwise follow the sender, adopting a higher term."""
        if term < self.term:
            return False
        if term == self.term and self.role is Role.LEADER:
            raise Diverged(
                f"this node and another are both the leader of Raft term {term}: data directories were copied"
                " or restored"
            )
        if term > self.term or self.role is not Role.FOLLOWER or self.leader_id != node_id:
            self._become_follower(term, node_id)
            self.succession.record_leader(node_id, self._clock())
        now_s = self._clock()
        if now_s - self.leader_contact_s > self._timing.quorum_timeout_s:
            self._contact.silence_ended(now_s)
            self._request_maintenance()
        self._note_leader(now_s)
        self._campaign.end()
        self._reset_election_timer(now_s)
        return True

    def _on_append(self, node_id: str, message: Append) -> None:
        if not self._from_leader(node_id, message.term):
            rejection = AppendReply(
                term=self.term, accepted=False, index=0, rejected=0, round=0, eligible=self.eligible
            )
            self._reply(node_id, rejection, entries_durable=True)
            return
        self._contact.reported(self.leader_contact_s - message.quorum_age_ms / 1000)
        self._is_far = self.node_id in message.far
        self._leader_slow_sync_ms = message.slow_sync_ms
        if message.contacts:
            self._contacts.meet(dict(message.contacts))
        self._contacts.clear_callers()
        self._leader_commit = message.commit
        if message.memberships is not None:
            self._leader_marks = message.memberships.marks
        if self.outdated.state is Outdated.UNVERIFIED and not self._verify_own_entries(node_id, message):
            return
        if message.commit > 1:
            self.log.note_founded()
        if message.acknowledged_before_loss and not self._matches_leader_to(message.acknowledged_before_loss):
            self._record_lost_entries(message.acknowledged_before_loss)
        if not self.log.log_complete and self.voted_for is None:
            self.set_term(self.term, node_id)  # a previous disk may have voted in this term
        self._reporting.received(message.sample, message.agreed)
        own = self.machine.digest_at(message.sample.index)
        if message.sample.index and own is not None and own != message.sample.digest:
            self._report_mismatch(message.sample.index, node_id)
        verdict = accept(self.log, self.commit, message)
        if not verdict.accepted:
            reply = self._append_reply(message, accepted=False, index=verdict.index)
            self._reply(node_id, reply, entries_durable=True)
            return
        if not self.log.log_complete and self._matches_leader_to(self.log.required_index(self.term)):
            self.log.mark_log_complete()
            _log.info("new_disk_brought_up_to_date", member=self.node_id, last_index=self.log.last_index)
        if not message.contacts and verdict.index >= message.commit and node_id in self.log.configurations.peers:
            self._contacts.clear_sent()
        self.commit = max(self.commit, min(message.commit, verdict.index))
        self._compactor.held_by_all(message.trim)
        # A heartbeat response reports only what is already durable, so reads and contact do not wait for the disk.
        index = verdict.index if message.entries else min(verdict.index, self.log.synced)
        reply = self._append_reply(message, accepted=True, index=index)
        self._reply(node_id, reply, entries_durable=index <= self.log.synced)

    def _matches_leader_to(self, index: int) -> bool:
        """Return whether the log matches the current leader's up to `index` and includes an entry of its term."""
        return self.log.last.term == self.term and self.log.last_index >= index

    def _record_lost_entries(self, index: int) -> None:
        if self.log.log_complete:
            _log.error(
                "disk_forgot_acknowledged_entries",
                member=self.node_id,
                last_index=self.log.last_index,
                acknowledged_index=index,
                advice="the disk was restored to an earlier state: this node does not vote until it has caught up,"
                " which happens automatically",
            )
        self.log.record_lost_acknowledged(self.term, index)

    def _append_reply(self, message: Append, *, accepted: bool, index: int) -> AppendReply:
        rejected = 0 if accepted else message.prev_index
        return AppendReply(
            term=self.term,
            accepted=accepted,
            index=index,
            rejected=rejected,
            round=message.round,
            eligible=self.eligible,
            state=self._state_report(),
            votes_held_ms=int(self._timing.election_min_s * 1000),
            owes=self.log.required_index(self.term),
            low_on_disk=self.fitness.current & Impairment.DISK_LOW != 0,
            report=self._successor_report() if message.slow_sync_ms else None,
            fitness=self.fitness,
        )

    def _successor_report(self) -> SuccessorReport | None:
        if self.fitness.current > Impairment.DISK_SLOW:
            return None
        connected = tuple(filter(self.is_connected, self._other_voters()))
        return SuccessorReport(sync_ms=round(self.disk.sync_s(self._clock()) * 1000), connected=connected)

    def _reply(self, node_id: str, reply: AppendReply, *, entries_durable: bool) -> None:
        """Send the reply immediately if everything it acknowledges is durable, otherwise after the next sync."""
        if entries_durable and self.log.is_vote_durable:
            self._send(node_id, reply)
        else:
            self._post(node_id, reply)

    def _on_commit(self, node_id: str, message: Commit) -> None:
        if message.term != self.term or node_id != self.leader_id or self.role is not Role.FOLLOWER:
            return
        entry = self.log.at(message.index)
        if entry is not None and entry.term == message.index_term:
            self.commit = max(self.commit, message.index)

    # Follower: comparing state digests

    def _mark(self, index: int) -> StateMark:
        digest = self.machine.digest_at(index) if index else None
        return StateMark() if digest is None else StateMark(index, digest)

    def _state_report(self) -> StateMark:
        return self._mark(self._reporting.due(self.applied))

    def _compare_state(self) -> None:
        """Raise Diverged if this node's state differs from a majority's."""
        own = self._mark(self._reporting.agreed_index)
        if own.index:
            self._reporting.compare(own)

    def _report_mismatch(self, index: int, other: str) -> None:
        """Log that another node's state digest differs while no majority decides which is right.

        Also schedule a verification of the local records (a scrub).
        """
        if other not in self._mismatched_peers:
            self._mismatched_peers.add(other)
            _log.error(
                "state_differs",
                index=index,
                member=other,
                advice="both nodes verify their records, and the one with a corrupt state stops; if neither does,"
                " see docs/operations/damaged-node.md#replicas-that-differ",
            )
        self.scrub.expedite(self._clock())

    # Follower: snapshots

    def _on_snapshot_offer(self, node_id: str, message: SnapshotOffer) -> None:
        if not self._from_leader(node_id, message.term):
            self._send(node_id, SnapshotProgress(term=self.term, id=message.id, attempt=message.attempt, have=0))
        elif not self._needs_no_snapshot(message.at):
            self._receiver.offered(node_id, message)

    def _on_snapshot_chunk(self, node_id: str, message: SnapshotChunk) -> None:
        if not self._from_leader(node_id, message.term):
            self._send(node_id, SnapshotProgress(term=self.term, id=message.id, attempt=0, have=0))
        else:
            self._receiver.received(node_id, message)

    def _needs_no_snapshot(self, at: Position) -> bool:
        """Return whether the local log already reaches a snapshot's position.

        A snapshot holds only committed entries, so the commit index advances to it, but only if the digests prove that
        both logs are identical up to there.
        """
        if at.index <= self.commit:
            return True
        if reaches(self.log, at):
            self.commit = at.index
            self._wake()
            return True
        return False

    def _install_snapshot(self, ready: IncomingSnapshot) -> None:
        """Replace the state and restart the log, unless the log has overtaken the snapshot."""
        at = ready.restart.at
        if self._needs_no_snapshot(at):
            self._receiver.drop()
            return
        if self._jobs:
            return
        self._become_follower(self.term, self.leader_id)
        self._campaign.end()
        self.scrub.abandon()
        self.commit = self.applied = at.index
        self.history_guard.bind_for_snapshot(at.index)
        changed = install(ready, journal=self.log, machine=self.machine, home=self._home)
        self.log.adopt_marks(self._leader_marks)
        self._receiver.installed()
        _log.info("snapshot_installed", index=at.index, term=at.term)
        self._state_replaced(at.index, changed)

    # Leader: quorum check and readiness

    def _check_usable(self) -> None:
        if self.failed is not None:
            raise self.failed
        self._check_quorum(self._clock())

    def _check_quorum(self, now_s: float) -> None:
        """Step down if quorum contact is lost (also after a process pause) or the disk is stalled, before acting as
        leader.
        """
        leadership = self.leadership
        if leadership is None:
            return
        if not leadership.in_contact(now_s):
            _log.warning("quorum_lost", term=self.term)
            self._become_follower(self.term, "")
        elif self._disk_is_stalled(now_s):
            _log.error("disk_stalled_leader_steps_down", term=self.term)
            self._become_follower(self.term, "")
            for voter in self._other_voters():  # this node will not campaign, so tell the others not to wait for it
                self._send(voter, PreVote(term=0, last_index=0, last_term=0))

    @property
    def eligible(self) -> bool:
        """Whether this node can be the active node: it is unsealed, and no restore is waiting for a snapshot file."""
        return self._announced_eligible and not self.restores.wanted

    @eligible.setter
    def eligible(self, eligible: bool) -> None:
        self._announced_eligible = eligible
        self._assess_fitness(self._clock())

    def _assess_fitness(self, now_s: float) -> None:
        current = self._impairments.current
        if not self._announced_eligible:
            current |= Impairment.SEALED
        if self.restores.wanted:
            current |= Impairment.RESTORING
        if self.disk.slow_sync_ms(now_s):
            current |= Impairment.DISK_SLOW
        self.fitness = FitnessReport(current=current, recent=self._impairments.recent(now_s))

    @property
    def ready(self) -> bool:
        """Whether this node is the leader and has applied its term's no-op."""
        return self.leadership is not None and self.applied >= self.leadership.noop_index

    # Leader: membership changes, restores and leadership transfer

    def change_members(
        self, change: Callable[[Configuration], Configuration], on_done: OnChangeDone, *, force: bool = False
    ) -> None:
        """Append a membership change immediately. Raises NotLeader and the errors of `MemberChanges.begin`."""
        self._check_usable()
        leadership = self.leadership
        if leadership is None:
            raise not_leader(self.leader_id)
        now_s = self._clock()
        self.autopilot.observe(leadership, now_s)
        self._changes.begin(leadership, change, on_done, now_s=now_s, force=force)
        self._request_maintenance()

    def restore(self, restoration: Restoration, on_done: OnChangeDone) -> None:
        """Append a RESTORE entry. Raises NotLeader or Conflict.

        Proposals are paused until the entry is applied. This node then steps down, so that all state that components
        hold in memory while leading is rebuilt.
        """
        self._check_usable()
        leadership = self.leadership
        if leadership is None:
            raise not_leader(self.leader_id)
        if not self.ready or leadership.transferring or self.restores.holds_proposals(self.applied):
            raise Conflict("a restore or a leadership change is in progress; try again in a moment")
        if not self.restores.has(restoration.sha256):
            raise Conflict("another restore replaced this one while it was being prepared; try again")
        index = self._append_own(leadership, Kind.RESTORE, restore.encode(restoration)).index
        self.restores.appended(index, on_done)
        self._request_maintenance()

    def transfer(self, target: str) -> None:
        """Start a leadership transfer to a voter that is connected and keeping up."""
        assert self.leadership is not None, "only a leader hands leadership over"
        self.leadership.begin_transfer(target, self._clock())
        self._request_maintenance()

    # Leader: start and end of a term

    def _leadership_began(self, leadership: Leadership) -> None:
        leadership.follow_members(self._contacts.members(), self._connected, self._votes_sent_s)
        self._receiver.drop()
        self._sender = SnapshotSender(
            term=self.term,
            home=self._home,
            machine=self.machine,
            journal=self.log,
            timing=self._timing,
            limits=self._limits,
            rng=self._rng,
            run_job=self._run_job,
            send=self._send,
            wake=self._wake,
            on_failure=self._sync_failed,
        )
        self._contacts.clear_sent()

    def _SyncObj__onBecomeLeader(self) -> None:  # noqa: N802
        """Replace pysyncobj's transition, omitting its next and match tables and its wall clock."""
        self.leader_id = self.node_id
        self.set_role(Role.LEADER)
        self.log.add(bytes([Kind.NOOP]) + self._founding_id(), self.log.last_index + 1, self.term)
        self._appended = True
        self._wake()

    def _founding_id(self) -> bytes:
        """Return a new history ID if the next entry is the cluster's first no-op, otherwise nothing."""
        is_first = self.log.last_index + 1 == FOUNDING_INDEX and not self.log.history.id
        return self._rng.randbytes(ID_BYTES) if is_first else b""

    def _leadership_ended(self, ended: Leadership) -> None:
        self._changes.fail(outcome_unknown)
        self.restores.fail(outcome_unknown)
        self._contact.record_leader_contact(ended.quorum_contact_s(self._clock()))
        ended.rounds.abandon()
        if self._sender is not None:
            sender, self._sender = self._sender, None
            sender.end()
        self.proposals.leadership_lost(self.leader_id)

    # Leader: the tick

    def _drive_leadership(self, leadership: Leadership, now_s: float, committed: int, *, maintenance: bool) -> None:
        removed = self._removed()
        if maintenance and not removed:
            self._assign_history(leadership)
        if self.proposals.queued and not removed and not self._is_founding:
            self._append_proposals(leadership, now_s)
        if maintenance:
            self.autopilot.step(leadership, now_s)
            leadership.slow_sync_ms = self.disk.slow_sync_ms(now_s)
            if self.fitness.current:
                self._transfer_if_unfit(leadership, now_s)
            else:
                leadership.discard_audit_tests()
        leadership.drive_transfer(now_s)
        if self._sender is not None and (maintenance or self._sender.active):
            self._sender.step(leadership.progress, now_s)
            leadership.held_from = self._sender.holds_from
        if self._appended or leadership.broadcast_due(now_s):
            self._appended = False
            leadership.broadcast(now_s)
        elif self.commit > committed:
            leadership.committed(now_s, is_busy=self.proposals.is_busy)
        leadership.send_commit_if_due(now_s)
        leadership.confirm_reads()
        if maintenance:
            if leadership.compare_due(now_s):
                with self._condemn_on_corruption:
                    leadership.comparison.take(self._mark(self.applied), self.log.configurations.voters)
            self._compactor.held_by_all(leadership.trim_index())
        # Apply the removal before stepping down, so that the caller gets a response. A stalled disk ends this wait.
        if removed and self.applied >= self.log.configurations.index:
            _log.info("leader_left_the_cluster", term=self.term)
            leadership.broadcast(now_s)
            if successors := self.succession.rank(leadership, now_s):
                leadership.appoint(successors[0])
            self._become_follower(self.term, "")

    @property
    def _is_founding(self) -> bool:
        """Whether a new cluster's history ID is not committed yet. No data is appended until it is."""
        history = self.log.history
        return not history.committed and history.since_founding

    def _assign_history(self, leadership: Leadership) -> None:
        """Append a history ID in an initialized cluster that has none, because a release before 0.5.0 founded it."""
        if self.log.history.id or not self.ready or leadership.transferring:
            return
        if self.machine.get(SEAL_KEY) is not None:
            self._append_own(leadership, Kind.NOOP, self._rng.randbytes(ID_BYTES))

    def _removed(self) -> bool:
        """Return whether a committed configuration excludes this node from the voters."""
        return not self.is_voter and self.commit >= self.log.configurations.index

    def _advance_commit(self, leadership: Leadership) -> None:
        self.commit = leadership.commit = max(self.commit, leadership.committable())

    @property
    def _append_due_s(self) -> float:
        """When the queued proposals are appended. Infinite if there are none, or if they wait for an entry's commit."""
        proposals = self.proposals
        if self.leadership is None or not proposals.queued:
            return float("inf")
        if proposals.due:
            return self._group_appended_s + (self._timing.gather_s if proposals.is_gathering else 0.0)
        if proposals.in_flight >= self._limits.groups_pipelined:
            return float("inf")
        return self._group_appended_s + self.leadership.pipeline_interval_s

    def _append_proposals(self, leadership: Leadership, now_s: float) -> None:
        appended_bytes = 0
        while (
            now_s >= self._append_due_s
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
                self._group_appended_s = now_s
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

    def _transfer_if_unfit(self, leadership: Leadership, now_s: float) -> None:
        current = self.fitness.current
        if leadership.transferring or not (self.ready or self.restores.wanted):
            return
        if self.restores.holds_proposals(self.applied) and not current & CANNOT_SERVE:
            return
        lasting = (current & CANNOT_SERVE) | self._impairments.lasting(now_s)
        if self.disk.stays_slow(now_s):
            lasting |= Impairment.DISK_SLOW
        self.succession.step(leadership, now_s, current=current, lasting=lasting)

    # Leader: message handlers

    def _on_append_reply(self, node_id: str, message: AppendReply) -> None:
        if message.term > self.term:
            self._become_follower(message.term, "")
        elif self.leadership is not None and message.term == self.term:
            self.leadership.replied(node_id, message, self._clock())
            if not message.state.index:
                return
            comparison = self.leadership.comparison
            with self._condemn_on_corruption:
                differs = comparison.reported(node_id, message.state, self.log.configurations.voters)
            if differs:
                self._report_mismatch(message.state.index, node_id)

    def _on_snapshot_progress(self, node_id: str, message: SnapshotProgress) -> None:
        if message.term > self.term:
            self._become_follower(message.term, "")
        elif self._sender is not None and message.term == self.term:
            self._sender.progressed(node_id, message, self._clock())

    # Applying committed entries

    def _apply(self) -> None:
        """Apply a chunk of committed entries, never beyond the synced log, so that the state's position is still in the
        log after a crash.
        """
        until = min(self.commit, self.log.synced)
        if self.applied >= until or self._copier.copying or (self._sender is not None and self._sender.copier.copying):
            return
        count = min(until - self.applied, self._limits.apply_entries)
        entries = self.log.between(self.applied + 1, count=count, bytes_max=self._limits.apply_bytes)
        entries = restore.before_restore(entries)
        if not entries:
            self._apply_restore(self.log.entry(self.applied + 1))
            return
        try:
            chunk = self.machine.apply(entries)
        except Fatal:
            raise
        except Exception as error:
            raise Fatal(f"applying the entries from index {entries[0].index} failed; the node must stop") from error
        if self.applied < (0 if self.leadership is None else self.leadership.noop_index) <= entries[-1].index:
            self.turns += 1  # the leader becomes ready
        self.applied = entries[-1].index
        for entry, outcomes in zip(entries, chunk.outcomes, strict=True):
            self.proposals.applied(entry.index, entry.term, outcomes)
            if entry.kind is Kind.MEMBERSHIP:
                self._member_change_applied(entry)
        if self.on_entries is not None:
            self.on_entries(entries, chunk.outcomes)
        self._on_applied(self.applied, chunk.changed)
        self._on_transitions(chunk.transitions)
        self.barriers.applied(self.applied)
        if self.applied < until:
            self._wake()

    def _member_change_applied(self, entry: Entry) -> None:
        on_done = self._changes.applied(entry.index)
        if self.leadership is not None:
            self.leadership.send_commit()
        self._members_changed()
        if on_done is not None:
            on_done(entry.index)

    def _apply_restore(self, entry: Entry) -> None:
        """Apply a restore entry: replace the state with the records that were unpacked from its snapshot file.

        A crash before the replacement leaves the old state, which replays this entry; a crash after it leaves the state
        as of this entry.
        """
        restoration = restore.decode(entry)
        if not restoration.allowed(self.machine):
            chunk = self.machine.apply([entry])
            self.applied = entry.index
            if self.on_entries is not None:
                self.on_entries([entry], chunk.outcomes)
            _log.warning("restore_refused", index=entry.index)
            self.barriers.applied(self.applied)
            self.restores.rejected(entry.index)
            self._wake()
            return
        content = self.restores.content(restoration)
        if content is None or self._jobs:
            return
        self.scrub.abandon()
        changed = restore.exchange(content, machine=self.machine, home=self._home, entry=entry)
        self.applied = entry.index
        _log.warning("state_restored", index=entry.index, keys_replaced=restoration.replace_keys)
        self._run_job(self._home.tidy, self._tidied)
        self._state_replaced(entry.index, changed)
        self.restores.done(entry.index)
        if self.leadership is not None:
            self.leadership.send_commit()
            self._become_follower(self.term, "")
        self._wake()

    def _tidied(self, error: BaseException | None) -> None:
        if error is not None:
            self._sync_failed(error)

    def _state_replaced(self, index: int, changed: Sequence[bytes]) -> None:
        """Notify the listeners that a snapshot or a restore replaced the state, before the new state can be read.

        The listeners reload their encryption keys and drop their cached data.
        """
        before, self._keys_replaced_at = self._keys_replaced_at, self.machine.keys_replaced_at
        self.restores.passed()
        self._on_replaced(self._keys_replaced_at != before)
        self._on_applied(index, changed)
        self.barriers.applied(index)


def no_leader(leader_id: str) -> NoLeader:
    """Return the error for a read barrier that timed out."""
    if leader_id:
        return NoLeader("the leader did not confirm in time that this node's state is current; try again")
    return NoLeader("no leader is known: an election is in progress or quorum is lost; try again")
