"""Automatic sealing when a node loses its quorum or is removed from the cluster.

A node seals when it is isolated, not when it lacks a leader. While it reaches a majority but no leader, it keeps its
keys, and after the grace period it serves no clients (`check_leader`).

Quorum contact is checked by a timer and on every request. The timer alone is not enough: a process that resumes after a
pause may serve a request before its timer fires. Requests therefore get the barrier from here, after the check.

Only contact that was seen can be lost. A node that has had no quorum since it started, or that operators unsealed
without one, is watched from its first contact on. Sealing it again immediately would only lead operators to disable the
guard. If it was paused before a check saw that contact, it wakes then like any other node.

After a gap between observations that exceeds the grace period, the reported contact age is ignored: a follower that
resumes first reads the leader's old heartbeats from its sockets and may mistake them for contact. The node serves no
clients (`check_awake`), and seals unless a majority answers a new challenge within the grace period. It serves again
once it has also caught up. A single voter is its own quorum and cannot lose it this way. For shorter pauses the error
remains: contact may appear newer than it is by less than one grace period, so a follower that is paused repeatedly
seals within twice the grace period.

A node that is stopped, sealed or paused stands still. If it learns that the cluster was recovered from quorum loss
without it since it last served, it seals and is *abandoned*: only an operator unseals it. The standstill counts until
every member has answered or a client has written, even if the node serves reads meanwhile.

The guard and consensus use CLOCK_BOOTTIME where it exists. CLOCK_MONOTONIC stops while the machine is suspended, so old
contact would look fresh afterwards. Wall clock steps are ignored, so a faulty time server cannot seal a cluster.
"""

import asyncio
import enum
import math
from collections.abc import Callable, Sequence
from typing import Protocol

import structlog

from holdfast.cluster.raft.consensus import Consensus
from holdfast.cluster.raft.lineage_guard import ABANDONED_ADVICE
from holdfast.cluster.raft.timing import Timing
from holdfast.cluster.runtime import Runtime
from holdfast.cluster.seal.key_receiver import CONTACT_S
from holdfast.cluster.seal.seal import SealManager
from holdfast.cluster.seal.state import SealStatus
from holdfast.proto.errors import NoLeader
from holdfast.storage.barrier import Barrier

REASON = "this node was removed from the cluster"


class RemovalGuard:
    """Seals a node that was removed from the cluster, so that only members hold the cluster's keys.

    It checks after each apply and on unsealing. A removal counts once it is committed, and only if the node has been a
    member since it started, because a joining node's log does not list it at first. A node that never learns of its
    removal loses quorum contact, which QuorumGuard detects.
    """

    def __init__(self, seal: SealManager, consensus: Consensus) -> None:
        self._seal = seal
        self._consensus = consensus
        self._unsubscribe: list[Callable[[], None]] = []
        self._was_member = False

    def start(self) -> None:
        """Start watching for this node's removal from the cluster. Call once."""
        assert not self._unsubscribe, "started twice"
        self._check()
        self._unsubscribe = [self._consensus.subscribe(self._applied), self._seal.on_change(self._changed)]

    def stop(self) -> None:
        """Stop watching. Idempotent, and safe without `start`."""
        unsubscribe, self._unsubscribe = self._unsubscribe, []
        for each in unsubscribe:
            each()

    def _applied(self, _index: int, _changed: Sequence[bytes]) -> None:
        self._check()

    def _changed(self, _status: SealStatus) -> None:
        self._check()

    def _check(self) -> None:
        if self._consensus.is_member():
            self._was_member = True
            return
        status = self._consensus.status()
        if self._was_member and status.membership_index <= status.commit_index and not self._seal.sealed:
            self._seal.seal(REASON)
            _log.warning("sealed_on_removal", member=status.node_id)


# QuorumWatch decides, from the time and the age of quorum contact, when a node must seal itself.
#
#     idle --(fresh contact)--> armed --(contact older than the grace)--> idle, seal
#                               armed --(a pause)--> asking --(an answer)--> armed
#                                                    asking --(no answer within the grace)--> idle, seal
#     idle --(a pause, and contact before or after it)--> asking
#
# Only contact that this process has seen can be lost. A node is idle if it has had no quorum since it started, or if it
# was deliberately unsealed without one. The first contact arms it.

_PAUSE_SHARE = 0.8
"""A gap of this share of the grace period also counts as a pause if the contact has expired during it. Contact is a
little older than the last check, so a pause just below the grace period would otherwise seal without asking.
"""


class WatchResult(enum.Enum):
    """The result of a check for quorum contact. LOST and SLEPT require sealing the node.

    WOKE: the process was paused, and must send a new challenge. LOST: there was no contact for the grace period.
    SLEPT: no majority answered in time after a pause. WOKE_IDLE: the process was paused, but has had no contact that it
    could lose. WOKE follows at the first contact.
    """

    HOLD = "hold"
    WOKE = "woke"
    WOKE_IDLE = "woke_idle"
    LOST = "lost"
    SLEPT = "slept"


class QuorumWatch:
    """Detects quorum loss. Times are seconds on a monotonic clock that also runs while the machine is suspended.

    grace_s: how long contact may be lost, and how long a node waits for an answer after a pause.
    start_s: when this process joined consensus, or later. A contact time up to then is only the initial value, not real
        contact.
    """

    def __init__(self, *, grace_s: float, start_s: float) -> None:
        assert 0 < grace_s < math.inf
        self.grace_s = grace_s
        self._start_s = start_s
        self._seen_s = start_s
        self._armed = False
        self._has_woken_idle = False
        self.paused_s = 0.0
        """How long the latest pause lasted."""
        self.answer_by_s: float | None = None
        """After a pause, the time by which a majority must have answered; None unless the node is asking."""

    @property
    def armed(self) -> bool:
        """Whether quorum contact was seen, so that losing it seals the node."""
        return self._armed

    @property
    def seen_s(self) -> float:
        """The monotonic time at which quorum contact was last checked."""
        return self._seen_s

    def observe(
        self, now_s: float, contact_age_s: float, *, alone: bool = False, is_answered: bool = False
    ) -> WatchResult:
        """Record an observation. After returning LOST or SLEPT once, the watch is idle until it sees contact again.

        contact_age_s: the age of the last quorum contact, or the uptime if there was none. Read it after `now_s`, so
            that the contact never appears newer than it is.
        alone: this node is the only voter, so it cannot lose contact during a pause.
        is_answered: a majority has answered a challenge that was sent after the latest WOKE.
        """
        assert now_s >= self._seen_s, "time goes back"
        gap_s = now_s - self._seen_s
        # An idle watch has seen no contact after this time, or the previous observation would have armed it.
        idle_since_s = max(self._start_s, self._seen_s - self.grace_s)
        self._seen_s = now_s
        fresh = contact_age_s <= self.grace_s and now_s - contact_age_s > self._start_s
        slept = gap_s > self.grace_s * (1 if fresh else _PAUSE_SHARE) and not alone
        if slept:
            self.paused_s = gap_s
        if self.answer_by_s is not None and now_s > self.answer_by_s:
            self.answer_by_s = None
            self._armed = False
            return WatchResult.SLEPT
        if slept or self._has_woken_idle:
            self._armed = self._armed or now_s - contact_age_s > idle_since_s
            self._has_woken_idle = not self._armed
            if not self._armed:
                return WatchResult.WOKE_IDLE if slept else WatchResult.HOLD
            if self.answer_by_s is None:
                self.answer_by_s = now_s + self.grace_s
            return WatchResult.WOKE
        if self.answer_by_s is not None and not is_answered:
            return WatchResult.HOLD
        self.answer_by_s = None
        lost = self._armed and not fresh
        self._armed = fresh
        return WatchResult.LOST if lost else WatchResult.HOLD

    def opened(self, now_s: float, contact_age_s: float, *, alone: bool = False) -> None:
        """Record that the node was just unsealed, and forget any earlier loss of contact.

        A pause that has not been observed yet interrupted the unsealing, and is left for the next `observe` to report.
        """
        self._armed = False
        self._has_woken_idle = False
        self.answer_by_s = None
        if now_s - self._seen_s <= self.grace_s * _PAUSE_SHARE:
            self.observe(now_s, contact_age_s, alone=alone)

    def __repr__(self) -> str:
        return f"<QuorumWatch {'armed' if self._armed else 'idle'}, grace {self.grace_s} s>"


_INTERVAL_S_MAX = 1.0
_FRESH_S_MAX = 0.05
"""How long, in seconds, requests may reuse a check of quorum contact instead of querying consensus again."""

_MEETING_S = Timing().meeting_s
_MEETING_POLL_S = 0.02

_WAKING = (
    "this node was paused, and serves nothing until it has reached a majority and caught up with a leader: use another"
    " node, or retry"
)

_OUTDATED = (
    "this node's data is older than its cluster's, so it serves nothing: use another node. `holdfast status` shows"
    " whether it is catching up"
)

_ABANDONED = "the cluster was recovered from a lost quorum without this node, while it stood still"

_log = structlog.stdlib.get_logger(__name__)


class Handle(Protocol):
    """A scheduled timer."""

    def cancel(self) -> None:
        """Cancel the timer. Idempotent."""
        ...


CallLater = Callable[[float, Callable[[], None]], Handle]
"""Schedules a callback after a delay in seconds, like asyncio's `call_later`."""


def call_later(delay_s: float, callback: Callable[[], None]) -> Handle:
    """Schedule a callback on the running event loop."""
    return asyncio.get_running_loop().call_later(delay_s, callback)


class QuorumGuard:
    """Seals a node when it loses its quorum.

    enabled: whether the node seals itself on quorum loss.
    grace_s: how long contact may be lost.
    on_sealed: called each time this guard seals the node. Must not block.
    call_later: sets the timer.
    """

    def __init__(
        self,
        seal: SealManager,
        consensus: Consensus,
        *,
        enabled: bool,
        grace_s: float,
        runtime: Runtime,
        on_sealed: Callable[[], None],
        call_later: CallLater = call_later,
    ) -> None:
        self._call_later = call_later
        self._seal = seal
        self._consensus = consensus
        self._enabled = enabled
        self._grace_s = grace_s
        self._runtime = runtime
        self._on_sealed = on_sealed
        self._interval_s = min(_INTERVAL_S_MAX, grace_s / 10)
        self._fresh_s = min(_FRESH_S_MAX, grace_s / 20)
        self._watch: QuorumWatch | None = None
        self._timer: Handle | None = None
        self._unsubscribe: Callable[[], None] | None = None
        self._lacks_leader = False
        """Whether the last check found contact with a majority, but none with a leader for the grace period."""
        self.lost_quorum = False
        """Whether this guard sealed the node and it has not been unsealed since."""
        self.is_waking = False
        """Whether the node has kept its keys through a pause, and still lacks an answer or has not caught up."""
        self.on_waking_change: Callable[[], None] = lambda: None
        """Called when `is_waking` changes while the node is unsealed. Must not block."""
        self._paused_s = 0.0
        self._still_since_s = -math.inf
        """When the last standstill began: -inf for the time before this process, and inf once it no longer counts."""
        self._is_on_probation = False
        """Whether the node serves again, while its last standstill still counts."""
        self._interrupted_s = -math.inf
        """When a check last found a pause or a lost quorum."""
        self._was_sealed = True

    def start(self) -> None:
        """Start watching. Call once, after consensus has started and before the node can be unsealed."""
        assert self._unsubscribe is None, "started twice"
        self._was_sealed = self._seal.sealed
        self._still_since_s = -math.inf if self._was_sealed else math.inf
        self._unsubscribe = self._seal.on_change(self._changed)
        if self._enabled:
            self._watch = QuorumWatch(grace_s=self._grace_s, start_s=self._runtime.monotonic())
            self._on_timer()

    def stop(self) -> None:
        """Stop watching. Idempotent, and safe without `start`."""
        if self._timer is not None:
            self._timer.cancel()
        if self._unsubscribe is not None:
            self._unsubscribe()
        self._timer = self._unsubscribe = self._watch = None

    @property
    def barrier(self) -> Barrier:
        """The barrier for one request, after checking quorum contact. Raises the errors of `SealManager.barrier`."""
        self.check()
        return self._seal.barrier

    def check(self) -> None:
        """Seal the node if quorum contact has been lost for the grace period, and ask the members after a pause."""
        watch = self._watch
        if watch is None or self._runtime.monotonic() - watch.seen_s < self._fresh_s:
            return
        before_s = watch.seen_s
        now_s = self._runtime.monotonic()
        contact = self._consensus.contact()
        age_s = contact.majority_age_s
        is_alone = contact.alone and not contact.has_peers  # a non-voter can be recovered too
        verdict = watch.observe(now_s, age_s, alone=is_alone, is_answered=contact.is_answered)
        self._lacks_leader = watch.armed and contact.leader_age_s > self._grace_s
        if self._is_on_probation and not contact.is_in_doubt:
            self._forget_standstill()
        if verdict in (WatchResult.WOKE, WatchResult.WOKE_IDLE):
            self._note_standstill(before_s)
        if verdict is not WatchResult.HOLD:
            self._interrupted_s = now_s
        if now_s - contact.recovery_age_s > self._still_since_s:
            self._abandon()
        if verdict is WatchResult.HOLD:
            has_proofs = self.is_waking and watch.answer_by_s is None and contact.is_current
            if has_proofs and contact.has_met_members:
                self._resume()
        elif self._seal.sealed or verdict is WatchResult.WOKE_IDLE:
            return
        elif verdict is WatchResult.WOKE:
            self._ask(watch.paused_s)
        else:
            self._note_standstill(now_s - age_s)
            self._seal_node(verdict, age_s)

    def _note_standstill(self, since_s: float) -> None:
        self._still_since_s = min(self._still_since_s, since_s)
        self._is_on_probation = False

    def _forget_standstill(self) -> None:
        self._still_since_s = math.inf
        self._is_on_probation = False

    def _ask(self, paused_s: float) -> None:
        self.is_waking = True
        self._paused_s = paused_s
        self._consensus.confirm_contact()
        _log.warning("woke_from_pause", paused_s=round(paused_s, 3), grace_s=self._grace_s)
        self.on_waking_change()

    def _resume(self) -> None:
        self.is_waking = False
        self._is_on_probation = True
        _log.info("serving_after_pause")
        self.on_waking_change()

    def _abandon(self) -> None:
        self._forget_standstill()
        self._consensus.set_abandoned(is_abandoned=True)
        if not self._seal.sealed:
            self._seal.seal(_ABANDONED)
            self._on_sealed()
        _log.error("abandoned_by_recovery", advice=ABANDONED_ADVICE)

    def _seal_node(self, verdict: WatchResult, age_s: float) -> None:
        self.lost_quorum = True
        if verdict is WatchResult.SLEPT:
            reason = (
                f"this node was paused for {self._paused_s:.1f} s, and no majority of the voters answered it within"
                f" {self._grace_s:g} s afterwards"
            )
        else:
            reason = f"contact with a quorum was lost for {self._grace_s:g} s"
        # Drop the keys first, so that a blocked log cannot delay sealing.
        self._seal.seal(reason)
        _log.warning("sealed_on_quorum_loss", cause=verdict.value, grace_s=self._grace_s, contact_age_s=round(age_s, 3))
        self._on_sealed()

    async def meet_members(self) -> bool:
        """Wait until every member has responded or has had the time, and return whether auto-unseal may proceed.

        The nodes that a recovery has left out can elect a leader, and reach a provider, before they reach the recovered
        node. Returns False if this node is abandoned, or if it is unsealed, paused or loses its leader meanwhile.
        """
        self.check()  # a provider's response may be read before the timer notices a pause
        began_s = now_s = self._runtime.monotonic()
        has_met = self._has_reached_all_members()
        if not has_met:
            self._consensus.confirm_contact()
        while not has_met and now_s - began_s < _MEETING_S:
            await asyncio.sleep(_MEETING_POLL_S)
            self.check()
            now_s = self._runtime.monotonic()
            contact = self._consensus.contact()
            if not self._seal.sealed or self._interrupted_s > began_s or contact.leader_age_s > CONTACT_S:
                return False
            has_met = contact.has_met_members or self._has_reached_all_members()
        if now_s - self._consensus.contact().recovery_age_s > self._still_since_s:
            self._abandon()  # the next `check` would come after the unsealing
        return not self._consensus.status().is_abandoned

    def _has_reached_all_members(self) -> bool:
        """Return whether open sessions show that no member was recovered. After an interruption they may be dead."""
        return self._interrupted_s == -math.inf and all(peer.connected for peer in self._consensus.status().peers)

    def check_awake(self) -> None:
        """Raise NoLeader while this node is outdated, and after a pause until it has its proofs."""
        self.check()
        if self._consensus.is_outdated():
            raise NoLeader(_OUTDATED)
        if self.is_waking:
            raise NoLeader(_WAKING)

    def check_leader(self) -> None:
        """Raise NoLeader like `check_awake`, and if only its contact with a majority keeps this node unsealed."""
        self.check()
        if self._consensus.is_outdated():
            raise NoLeader(_OUTDATED)
        if self.is_waking:
            raise NoLeader(_WAKING)
        if not self._lacks_leader or self._seal.sealed:
            return
        if self._consensus.contact().leader_age_s > self._grace_s:  # a leader may have returned since the check
            raise NoLeader(
                f"this node has had no leader for over {self._grace_s:g} s, so it serves not even stale reads: use"
                " another node, or retry. `holdfast status` shows what to check"
            )

    def seconds_until_seal(self) -> float | None:
        """Return how long this node stays unsealed without further quorum contact.

        None if no countdown applies: the node is sealed, is the only voter, has had no contact since it was unsealed,
        has no leader but reaches a majority, or does not seal on quorum loss.
        """
        if self._watch is None or not self._watch.armed or self._seal.sealed:
            return None
        if self._watch.answer_by_s is not None:
            return max(0.0, self._watch.answer_by_s - self._runtime.monotonic())
        contact = self._consensus.contact()
        if contact.alone:
            return None
        if contact.majority_age_s < contact.leader_age_s and self._consensus.status().majority_responds:
            return None
        return max(0.0, self._grace_s - contact.majority_age_s)

    def _on_timer(self) -> None:
        try:
            self.check()
        finally:
            # An answer counts only once it is seen, and the next pause may be near.
            interval_s = 2 * self._fresh_s if self.is_waking else self._interval_s
            self._timer = self._call_later(interval_s, self._on_timer)

    def _changed(self, status: SealStatus) -> None:
        if status.sealed == self._was_sealed:
            return
        self._was_sealed = status.sealed
        self.is_waking = False
        if status.sealed:
            self._note_standstill(self._runtime.monotonic())
            return
        self.lost_quorum = False
        if self._watch is None or self._consensus.status().is_abandoned:  # an operator has decided to keep this node
            self._forget_standstill()
            self._consensus.set_abandoned(is_abandoned=False)
        else:
            self._is_on_probation = True
            self._consensus.doubt_members()
        if self._watch is not None:
            now_s = self._runtime.monotonic()
            contact = self._consensus.contact()
            self._watch.opened(now_s, contact.majority_age_s, alone=contact.alone)
            self._lacks_leader = self._watch.armed and contact.leader_age_s > self._grace_s
