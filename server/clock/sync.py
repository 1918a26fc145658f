"""Exchanges clock readings between the leader and its followers, and acts on a clock that is wrong."""

import asyncio
from collections.abc import Callable, Iterator
from contextlib import suppress

import msgspec
import structlog
from prometheus_client.core import GaugeMetricFamily, Metric
from prometheus_client.registry import Collector

from holdfast.cluster.beat import until_beat_s
from holdfast.cluster.clock import ClusterClock
from holdfast.cluster.peer.calls import PeerCalls
from holdfast.cluster.raft.consensus import Consensus
from holdfast.cluster.raft.fitness import Impairment
from holdfast.core.plugin.helpers.times import go_duration
from holdfast.proto.errors import HoldfastError, NotLeader, Unavailable
from holdfast.server.clock.agreement import AGREEMENT_S, Agreement, ClockAgreement
from holdfast.server.clock.purge_hold import Hold, PurgeHold
from holdfast.storage.decoding import decode_message

CALL = "member.clock"

EVERY_S, RETRY_S, TIMEOUT_S = 1.0, 0.1, 1.0

DISAGREEMENTS_MIN = 3
"""After this many readings, a clock counts as wrong. If all clocks are set at once, the cluster follows sooner."""

NO_AGREEMENT = (
    f"no majority of the voters' clocks agree within {AGREEMENT_S:g} seconds: start the stopped voters, and correct the"
    " clocks that `holdfast operator raft autopilot state` shows as skewed"
)

SKEW_S_WARN = 1.0

_log = structlog.stdlib.get_logger(__name__)


class _Query(msgspec.Struct, frozen=True):
    offset_s: float | None = None
    """The follower's wall clock minus the leader's monotonic clock. Unlike a time, it stays true if it is delayed."""
    hold: Hold | None = None
    """The follower's hold, for a leader that was down when it began."""


class _Leader(msgspec.Struct, frozen=True, kw_only=True):
    monotonic_s: float
    has_time: bool
    """Otherwise the reading is only the leader's unconfirmed wall clock."""
    agreement: Agreement
    hold: Hold | None
    is_unsealed: bool = True
    """Without meaning, but release 0.9.0 requires the field."""


class _Reading(msgspec.Struct, frozen=True):
    time_s: float
    ttls_s: tuple[int, int] | None
    """The leader's `default_lease_ttl` and `max_lease_ttl`."""
    leader: _Leader


class ClockSync(Collector):
    """Reads the cluster's time on a follower. On the leader, sets it from the followers' reports and serves it."""

    def __init__(
        self, clock: ClusterClock, node_id: str, consensus: Consensus, calls: PeerCalls, hold: PurgeHold
    ) -> None:
        self._hold = hold
        self._clock = clock
        self._monotonic = clock.runtime.monotonic
        self._node_id = node_id
        self._consensus = consensus
        self._calls = calls
        self._measured = ""
        """The leader whose clock was read last."""
        self._checked_leader = ""
        """The leader under which reads need not wait."""
        self._progress = asyncio.Event()
        self._leader_changed = asyncio.Event()
        self._leader_id = ""
        self._votes = ClockAgreement(clock, node_id)
        self._leader_monotonic_s: float | None = None
        """On a follower: the leader's monotonic clock minus its own."""
        self.agreement = Agreement.PENDING
        self._disagreements = 0
        self._warned = False
        self._own_ttls_s: tuple[int, int] | None = None
        self._set_ttls: Callable[[tuple[int, int]], None] = lambda _ttls_s: None
        self.round_trip_ms = 0
        """How long the last reading of the leader's clock took; 0 on the leader."""
        self.set_impaired = consensus.set_impaired
        """Receives the state of the clock after each step."""
        calls.serve(CALL, self._serve)
        consensus.on_role_change(lambda _status: self._role_changed())

    def share_ttls(self, own_ttls_s: tuple[int, int], set_ttls: Callable[[tuple[int, int]], None]) -> None:
        """Send this node's default and maximum TTL with its time. set_ttls: receives those that are in effect."""
        self._own_ttls_s = own_ttls_s
        self._set_ttls = set_ttls

    def _adopt_ttls(self, leader_ttls_s: tuple[int, int] | None) -> None:
        if ttls_s := leader_ttls_s or self._own_ttls_s:
            self._set_ttls(ttls_s)

    async def wait_until_set(self, timeout_s: float) -> None:
        """Wait for the first reading of a new leader's clock. Raises Unavailable.

        If that reading fails, the previous leader's time remains in use. A node that never had one keeps waiting.
        """
        if self._is_set():
            return
        try:
            async with asyncio.timeout(timeout_s):
                while not self._is_set():
                    await self._progress.wait()
        except TimeoutError:
            raise Unavailable(
                "this node has not received the leader's time yet, so it cannot tell what has expired: retry, or use"
                " another node"
            ) from None

    def _is_set(self) -> bool:
        leader_id = self._consensus.leader_id()
        return self.has_time() if leader_id in ("", self._node_id) else leader_id == self._checked_leader

    def has_time(self) -> bool:
        """Return whether this process has learned the cluster's time. Until then, it must not act as the leader."""
        return bool(self._checked_leader)

    def list_unconfirmed_steps(self) -> list[float] | None:
        """Implement `Runtime.list_unconfirmed_steps`."""
        return self._hold.list_unconfirmed_s() if self.agreement is Agreement.MAJORITY else None

    def explain_hold(self) -> str:
        """Implement `Runtime.explain_purge_hold`. The brief wait for reports after an election needs no operator."""
        if self.agreement is Agreement.NONE:
            return NO_AGREEMENT
        if not self.has_time() or (hold := self._hold.check()) is None:
            return ""
        return (
            f"{hold.cause}: check the clocks, then run `holdfast operator purge-hold end` or wait"
            f" {go_duration(round(hold.remaining_s))}"
        )

    async def save_hold(self) -> float:
        """Keep the hold's file current. This is a loop of its own, so that a stalled disk delays no reading."""
        if self.has_time():
            await self._hold.save()
        return EVERY_S

    def skew_ms(self, node_id: str) -> int | None:
        """Return how far a node's clock is ahead of the cluster's time, or None if that is unknown here.

        Every node knows its own skew, and the leader also its followers'.
        """
        if node_id == self._node_id:
            skew_s = self._own_skew_s()
            return None if skew_s is None else round(skew_s * 1000)
        offset_s = self._votes.find_offset_s(node_id)
        return None if offset_s is None else round((self._monotonic() + offset_s - self._clock.now_s()) * 1000)

    def _own_skew_s(self) -> float | None:
        leader_id = self._consensus.leader_id()
        return self._clock.skew_s if leader_id and leader_id == self._measured else None

    def collect(self) -> Iterator[Metric]:
        """Yield the gauges of the hold and of this node's skew, which has no sample while it is unknown."""
        gauge = GaugeMetricFamily(
            "holdfast_clock_skew_seconds", "How far this node's clock is ahead of the cluster's; negative if behind."
        )
        if (skew_s := self._own_skew_s()) is not None:
            gauge.add_metric([], skew_s)
        yield gauge
        yield GaugeMetricFamily(
            "holdfast_purges_held",
            "1 while purges are held or delayed, because the cluster's time is in doubt.",
            value=bool(self.explain_hold()),
        )

    async def step(self) -> float:
        """Set the cluster's time on the leader, or read it on a follower. Return the pause before the next step."""
        pause_s = EVERY_S
        leader_id = self._consensus.leader_id()
        if leader_id == self._node_id:
            self._decide()
            self._judge_own_clock(leader_id)
        elif leader_id:
            pause_s = await self._read(leader_id)
        self.set_impaired(Impairment.CLOCK_SKEWED, is_impaired=self._disagreements >= DISAGREEMENTS_MIN)
        return pause_s

    def _decide(self) -> None:
        voters = [peer.member.node_id for peer in self._consensus.status().peers if peer.member.voter]
        agreement = self._votes.decide(voters)
        if agreement is Agreement.NONE and self.agreement is not agreement:
            _log.warning("purges_held", cause=NO_AGREEMENT)
        self.agreement = agreement
        if agreement is not Agreement.PENDING or self.has_time():
            self._measured = self._node_id
            self._mark_checked(self._node_id)
            self._hold.check()

    async def _read(self, leader_id: str) -> float:
        offset_s = None if self._leader_monotonic_s is None else self._clock.own_offset_s - self._leader_monotonic_s
        self._leader_monotonic_s = None  # after a failure, the leader may have rebooted
        query = msgspec.msgpack.encode(_Query(offset_s, self._hold.latest))
        sent_s = self._monotonic()
        try:
            reply = await self._calls.call(leader_id, CALL, query, timeout_s=TIMEOUT_S)
            reading = decode_message(reply, _Reading, "the leader's time")
        except HoldfastError:  # also a Fatal, which is the leader's
            return self._keep_time(leader_id)
        received_s = self._monotonic()
        if self._consensus.leader_id() != leader_id:
            return EVERY_S
        self._adopt_ttls(reading.ttls_s)
        if received_s - sent_s < AGREEMENT_S:  # otherwise this process was paused
            self._leader_monotonic_s = reading.leader.monotonic_s - (sent_s + received_s) / 2
        if not reading.leader.has_time:
            self._keep_time(leader_id)
            return RETRY_S
        self._clock.observe(reading.time_s, sent_s=sent_s, received_s=received_s)
        self.agreement = reading.leader.agreement
        self._hold.adopt(reading.leader.hold)
        self.round_trip_ms = round((received_s - sent_s) * 1000)
        self._measured = leader_id
        self._mark_checked(leader_id)
        self._judge_own_clock(leader_id)
        return RETRY_S if offset_s is None else EVERY_S

    def _keep_time(self, leader_id: str) -> float:
        """Continue with the previous time, if there is one. Return the pause before the next reading."""
        if self._measured:
            self._mark_checked(leader_id)
        return EVERY_S if self._measured == leader_id else RETRY_S

    async def rest(self, seconds: float) -> None:
        """Pause between steps, until the leader changes at the latest."""
        with suppress(TimeoutError):
            async with asyncio.timeout(until_beat_s(seconds)):
                await self._leader_changed.wait()
        self._leader_changed.clear()

    def _mark_checked(self, leader_id: str) -> None:
        self._checked_leader = leader_id
        self._progress.set()
        self._progress = asyncio.Event()

    def _role_changed(self) -> None:
        self._leader_changed.set()
        leader_id = self._consensus.leader_id()
        if leader_id == self._leader_id:
            return
        self._leader_id = leader_id
        self._votes = ClockAgreement(self._clock, self._node_id)
        self._leader_monotonic_s = None
        self.agreement = Agreement.PENDING
        if self._consensus.leads():
            self._adopt_ttls(None)
            self.round_trip_ms = 0
            self._decide()

    def _judge_own_clock(self, leader_id: str) -> None:
        skew_s = self._clock.skew_s
        if abs(skew_s) <= AGREEMENT_S:
            self._disagreements = 0
        elif self.agreement is Agreement.MAJORITY:
            self._disagreements += 1
        if not self._warned and abs(skew_s) > SKEW_S_WARN:
            self._warned = True
            _log.warning("clock_skewed", ahead_s=round(skew_s, 3), leader_id=leader_id)
        elif self._warned and abs(skew_s) < SKEW_S_WARN / 2:
            self._warned = False
            _log.info("clock_synchronized", leader_id=leader_id)

    async def _serve(self, caller: str, payload: bytes) -> bytes:
        if not self._consensus.leads():
            raise NotLeader("this node is not the leader")
        query = decode_message(payload, _Query, "a request for the time")
        if query.hold is not None and not self.has_time():  # later, this would undo the end of a hold
            self._hold.merge(query.hold)
        if query.offset_s is not None:
            self._votes.report(caller, query.offset_s)
        if self.agreement is not Agreement.MAJORITY:
            self._decide()
        time_s = self._clock.now_s()
        leader = _Leader(
            monotonic_s=self._monotonic(),
            has_time=self.has_time(),
            agreement=self.agreement,
            hold=self._hold.check() if self.has_time() else None,
        )
        return msgspec.msgpack.encode(_Reading(time_s, self._own_ttls_s, leader))
