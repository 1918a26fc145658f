"""The consensus machine of one node: pysyncobj's SyncObj with every safety-relevant step replaced.

Inputs are calls, messages and the time; outputs go through the transport, the journal, the state machine and callbacks.
No I/O but the stores' own, no thread, no timer: a driver (`node.py`, or the simulator) calls `doTick` soon after `wake`
was called, and at `due_s` at the latest. Anything that raises Fatal leaves the machine unusable; the driver stops the
node.
"""

from __future__ import annotations

import random  # noqa: TID251 - for the type; the generator is passed in
from collections.abc import Callable, Iterable, Sequence
from typing import Any

import structlog
from pysyncobj.node import Node

from holdfast.cluster.raft.applying_node import ApplyingNode, OnApplied
from holdfast.cluster.raft.autopilot_driver import AutopilotDriver
from holdfast.cluster.raft.consensus import Role
from holdfast.cluster.raft.journal import Journal
from holdfast.cluster.raft.membership_changes import MemberChanges
from holdfast.cluster.raft.messages import (
    Append,
    AppendReply,
    Commit,
    Message,
    PreVote,
    PreVoteReply,
    ReadIndex,
    ReadIndexReply,
    SnapshotChunk,
    SnapshotOffer,
    SnapshotProgress,
    TimeoutNow,
    Vote,
    VoteReply,
)
from holdfast.cluster.raft.outbox import RunJob
from holdfast.cluster.raft.proposals import OnDone, Proposal, Proposals, not_leader
from holdfast.cluster.raft.read_index import ReadIndexQueries
from holdfast.cluster.raft.reads import Barrier, Barriers, OnBarrier
from holdfast.cluster.raft.restore import Restores
from holdfast.cluster.raft.snapshot_sender import SnapshotSender
from holdfast.cluster.raft.state_copy import Copier, OnCopied
from holdfast.cluster.raft.state_machine import StateMachine
from holdfast.cluster.raft.timing import Limits, Timing
from holdfast.cluster.raft.transport import LinksTransport
from holdfast.proto.errors import Conflict, HoldfastError, NoLeader
from holdfast.storage.home import Reception, StateHome

_FREQUENT = frozenset({Append, AppendReply, Commit, ReadIndex, ReadIndexReply})
"""Messages after which a tick is needed only when they bring news."""

_log = structlog.get_logger(__name__)


class Raft(ApplyingNode):
    """See the module. Any method may call `wake`. Raises Corruption when journal and state disagree."""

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
    ) -> None:
        self.restores = Restores(on_content_wanted)
        self._sender: SnapshotSender | None = None
        self._on_applied = on_applied
        self.started_s = clock()
        self._transfer_due_s = float("-inf")
        self._members_announced: tuple[tuple[str, ...], tuple[str, ...]] | None = None
        self._appended = False
        self._restless = False
        self._settled_at = -1
        """Up to where the log was when nothing was left to be done; -1 while there is."""
        self.proposals = Proposals(
            queue_count=limits.queue_count, queue_bytes=limits.queue_bytes,
            group_count=limits.group_count, group_bytes=limits.group_bytes, groups_in_flight=limits.groups_in_flight,
        )  # fmt: skip
        self.barriers = Barriers(count_max=limits.reads, first_question=rng.getrandbits(62))
        super().__init__(
            node_id, journal=journal, machine=machine, home=home, transport=transport, timing=timing, limits=limits,
            clock=clock, rng=rng, run_job=run_job, wake=wake, new_question=self.barriers.new_question,
        )  # fmt: skip
        self._changes = MemberChanges(journal, timing, self._append_members)
        self.piloting = AutopilotDriver(node_id, journal, self._changes, timing, clock)
        self._on_replaced = on_replaced
        self._keys_replaced_at = machine.keys_replaced_at
        self._copier = Copier(home, machine, self._run_job, purpose="backup", on_failure=self._sync_failed)
        self._asking = ReadIndexQueries(
            node_id, barriers=self.barriers, contact=self._contact, timing=timing, clock=clock,
            leader_id=lambda: self.leader_id, leadership=lambda: self.leadership, term=lambda: self.term,
            send=self._send, wake=wake,
        )  # fmt: skip
        self._handlers: dict[type[Message], Callable[[str, Any], None]] = {
            PreVote: self._on_pre_vote,
            PreVoteReply: self._on_pre_vote_reply,
            Vote: self._on_vote,
            VoteReply: self._on_vote_reply,
            Append: self._on_append,
            AppendReply: self._on_append_reply,
            Commit: self._on_commit,
            TimeoutNow: self._on_timeout_now,
            ReadIndex: self._asking.on_read_index,
            ReadIndexReply: self._asking.on_read_index_reply,
            SnapshotOffer: self._on_snapshot_offer,
            SnapshotChunk: self._on_snapshot_chunk,
            SnapshotProgress: self._on_snapshot_progress,
        }
        journal.configurations.on_change(self._members_changed)
        self._members_changed()
        if journal.configurations.voters == (node_id,):
            self.election_deadline_s = clock()  # the only voter waits for nobody

    # Inputs

    def propose(self, encoded: bytes, on_done: OnDone, writes: Sequence[bytes] = ()) -> Proposal:
        """Queue an encoded batch. writes: the keys that it writes, all of them (see `settled`).

        Raises NotLeader or Overloaded, and the Fatal that ended the machine."""
        self._check_usable()
        if self.role is not Role.LEADER:
            raise not_leader(self.leader_id)
        proposal = self.proposals.add(encoded, on_done, writes)
        if self.proposals.due:
            self._wake()
        return proposal

    @property
    def moment(self) -> int:
        """Another number whenever anything was proposed or applied in between."""
        return self.applied + self.proposals.added

    def settled(self, keys: Iterable[bytes]) -> int | None:
        """See Consensus. Once the no-op of its term is applied, all that follows the applied state in the log is this
        leader's own, and what is queued later comes later: so only its proposals can come in between."""
        return self.moment if self.ready and not self.proposals.write_any(keys) else None

    def read(self, on_done: OnBarrier) -> Barrier:
        """Wait for a read barrier. Raises Overloaded, and the Fatal that ended the machine."""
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
        """Whether the state here holds every write that was acknowledged before now, and nothing need be waited for."""
        leadership = self.leadership
        return (
            leadership is not None
            and self.failed is None
            and self.applied >= leadership.commit >= leadership.noop_index
            and leadership.holds_lease(self._clock())
        )

    def set_eligible(self, *, eligible: bool) -> None:
        """Whether this node can serve as the active node."""
        if eligible != self._announced_eligible:
            self.eligible = eligible
            self._attend()

    def prepare_content(self, sha256: bytes, content: Reception) -> None:
        """What a restore needs is prepared beside the state."""
        self.restores.prepare(sha256, content)
        self._attend()

    def copy_state(self, on_copied: OnCopied) -> None:
        """Copy the state for a file. Raises Conflict while that is being done."""
        self._check_usable()
        if self._copier.busy:
            raise Conflict("the state is being copied already; try again in a moment")
        self._copier.copy(on_copied)

    def fail_all(self, error: Callable[[], HoldfastError], *, reads: Callable[[], HoldfastError] | None = None) -> None:
        """Resolve everything that waits: the node stops or has failed. reads: the error for reads, if another."""
        self._changes.fail(error)
        self.restores.fail(error)
        if self.leadership is not None:
            self.leadership.rounds.abandon()
            self.leadership.end_lease()
        self.proposals.fail(queued=error, appended=error)
        self.barriers.fail(reads or error)

    # State

    def is_connected(self, node_id: str) -> bool:
        """Whether there is a session with a member."""
        return node_id in self._connected

    @property
    def compared_index(self) -> int:
        """The latest index at which this node's state was found to be what a majority has; 0 before the first."""
        agreed = 0 if self.leadership is None else self.leadership.comparison.agreed.index
        return max(agreed, self._reporting.compared_index)

    def quorum_contact_age_s(self) -> float:
        """Seconds since this node knew itself to be in contact with a quorum; since its start when it never did."""
        now_s = self._clock()
        if self.leadership is not None:
            return max(0.0, now_s - self.leadership.quorum_contact_s(now_s))
        return max(0.0, now_s - self._contact.known_s)

    def contact(self) -> tuple[float, bool]:
        """See Consensus."""
        return self.quorum_contact_age_s(), self.log.configurations.voters == (self.node_id,)

    # The tick

    @property
    def due_s(self) -> float:
        """When a tick is due although nothing woke this machine."""
        due_s = self._election_due_s if self.leadership is None else self.leadership.due_s
        rest_s = 0.0 if self._restless or self.barriers.count else self._timing.rest_s
        return min(due_s, self._care_due_s + rest_s)

    def _onTick(self, timeToWait: float = 0.0) -> None:  # noqa: N802, N803, ARG002
        """One step, in place of pysyncobj's. `doTick` is its public name."""
        if self.failed is not None:
            raise self.failed
        now_s = self._clock()
        self._note_step(now_s)
        self._check_quorum(now_s)
        cares = now_s >= self._care_due_s + (self._timing.rest_s / 2 if self._is_settled else 0.0)
        if cares:
            self._care_due_s = now_s + self._timing.tick_s
        if self.leadership is None and now_s >= self._election_due_s:
            self._election_due(now_s)
        committed = self.commit
        if self.leadership is not None:
            self._advance_commit(self.leadership)
        if self.commit > 1:
            self.log.note_founded()
        self._apply()
        if self.leadership is not None:
            self._drive_leadership(self.leadership, now_s, committed, cares=cares)
        self._asking.step(now_s, self.applied)
        if cares:
            self._care(now_s)
        self._outbox.flush()

    def _care(self, now_s: float) -> None:
        """What need not follow at once from each message and call."""
        if self.role is Role.FOLLOWER:
            self._asking.prove_contact(now_s)
        with self._condemned_if_wrong:
            self._compare_state()
            self.scrub.step(now_s)
        ready = self._receiver.ready
        if ready is not None:
            self._install_snapshot(ready)
        else:
            self._trimmer.step()
        self._restless = (
            self.scrub.active
            or self._receiver.active
            or (self._sender is not None and self._sender.active)
            or (self.role is Role.FOLLOWER and self._contact.asks and bool(self.leader_id))
        )
        done = not self._restless and self.applied == self.log.last_index == self._trimmer.held
        self._settled_at = self.applied if done else -1

    @property
    def _is_settled(self) -> bool:
        """Whether there was nothing left to look after, and nothing was added since."""
        return self.log.last_index == self._settled_at and not (self.leadership and self.leadership.needs_snapshots)

    # Membership

    def _members_changed(self) -> None:
        contacts = self._contacts
        contacts.refresh()
        self.other_nodes = {self._links_transport.node(node_id) for node_id in contacts.addresses}
        if self.leadership is not None:
            self.leadership.follow_members(contacts.members(), self._connected, self._clock())
            self._trimmer.held_by_all(self.leadership.trim_index())
        self._links_transport.dial(contacts.addresses, contacts.guests)
        configurations = self.log.configurations
        members = (configurations.peers, configurations.voters)
        if members != self._members_announced:
            self._members_announced = members
            _log.info("members", members=list(configurations.peers), voters=list(configurations.voters))

    def _may_say(self, node_id: str, message: Message) -> bool:
        """Whether a message counts. A node that this log does not name may lead or stand all the same, for this log may
        be old (Raft thesis 4.1); but only without contact with a leader, so that a node that was removed disturbs
        none."""
        if self._contacts.is_familiar(node_id) or node_id == self.leader_id:
            return True
        return isinstance(message, Append | PreVote | Vote) and self.has_no_leader

    # Sessions and messages, as pysyncobj's transport calls them

    def _SyncObj__onMessageReceived(self, node: Node, message: Message) -> None:  # noqa: N802
        if self.failed is not None:
            return
        now_s = self._clock()
        self._note_step(now_s)
        if type(message) is not AppendReply:  # which may be the contact that is missed; the next tick checks
            self._check_quorum(now_s)
        if self._may_say(node.id, message):
            self._handlers[type(message)](node.id, message)
            if type(message) not in _FREQUENT:
                self._attend()
            elif self._has_news:
                self._wake()

    @property
    def _has_news(self) -> bool:
        """Whether a tick now would get on with something."""
        leadership = self.leadership
        return (
            min(self.commit, self.log.synced) > self.applied
            or self.barriers.count > 0
            or self._outbox.due
            or (leadership is not None and leadership.has_news)
        )

    def _synced(self) -> None:
        """The log is durable up to a later point."""
        if self._has_news:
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
        self._attend()


def no_leader(leader_id: str) -> NoLeader:
    """The error for a read barrier that was not reached in time."""
    if leader_id:
        return NoLeader("the leader did not confirm in time that this node's state is current; try again")
    return NoLeader("no leader is known: an election is under way or quorum is lost; try again")
