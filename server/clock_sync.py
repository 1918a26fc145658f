"""Keeps a follower's `ClusterClock` set to the leader's, and reports how far the nodes' own clocks are from it."""

from __future__ import annotations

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
from holdfast.proto.errors import HoldfastError, NotLeader, Unavailable, Unimplemented
from holdfast.storage.decoding import decode_message

CALL = "member.clock"
"""Releases before 0.4.0 lack this call."""

EVERY_S, RETRY_S, TIMEOUT_S = 1.0, 0.1, 1.0
OLD_LEADER_EVERY_S = 30.0
"""The pause between attempts at a leader that lacks the call. A change of leader ends it."""

REPORT_VALID_S = 10.0
"""How long the leader shows a follower's latest skew."""

SKEW_S_WARN = 1.0

_log = structlog.stdlib.get_logger(__name__)


class _Query(msgspec.Struct, frozen=True):
    skew_s: float | None = None
    """The follower's skew against this leader; None if it has not measured it yet."""


class _Reading(msgspec.Struct, frozen=True):
    time_s: float
    ttls_s: tuple[int, int] | None = None
    """The leader's `default_lease_ttl` and `max_lease_ttl`. Releases up to 0.5.0 omit them."""


class ClockSync(Collector):
    """Reads the leader's clock on a follower, and serves those readings on the leader."""

    def __init__(self, clock: ClusterClock, node_id: str, consensus: Consensus, calls: PeerCalls) -> None:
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
        self._reports: dict[str, tuple[float, float]] = {}
        """On the leader: each follower's latest skew, and when it arrived."""
        self._warned = False
        self._own_ttls_s: tuple[int, int] | None = None
        self._set_ttls: Callable[[tuple[int, int]], None] = lambda _ttls_s: None
        self.round_trip_ms = 0
        """How long the last reading of the leader's clock took; 0 on the leader."""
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
        return leader_id in (self._checked_leader, self._node_id) if leader_id else bool(self._checked_leader)

    def skew_ms(self, node_id: str) -> int | None:
        """Return how far a node's clock is ahead of the leader's, or None if that is unknown here.

        Every node knows its own skew, and the leader also its followers'.
        """
        if node_id == self._node_id:
            skew_s = self._own_skew_s()
            return None if skew_s is None else round(skew_s * 1000)
        report = self._reports.get(node_id)
        return None if report is None or self._monotonic() - report[1] > REPORT_VALID_S else round(report[0] * 1000)

    def _own_skew_s(self) -> float | None:
        leader_id = self._consensus.leader_id()
        return self._clock.skew_s if leader_id and leader_id == self._measured else None

    def collect(self) -> Iterator[Metric]:
        """Yield the gauge of this node's skew. It has no sample while the skew is unknown."""
        gauge = GaugeMetricFamily(
            "holdfast_clock_skew_seconds", "How far this node's clock is ahead of the leader's; negative if behind."
        )
        if (skew_s := self._own_skew_s()) is not None:
            gauge.add_metric([], skew_s)
        yield gauge

    async def step(self) -> float:
        """On a follower, read the leader's clock. Return the pause before the next step."""
        leader_id = self._consensus.leader_id()
        if leader_id in ("", self._node_id):
            return EVERY_S
        query, sent_s = msgspec.msgpack.encode(_Query(self._own_skew_s())), self._monotonic()
        try:
            reply = await self._calls.call(leader_id, CALL, query, timeout_s=TIMEOUT_S)
            reading = decode_message(reply, _Reading, "the leader's time")
        except Unimplemented:
            self._clock.set_offset(None)
            self._adopt_ttls(None)
            self._measured = ""
            self._mark_checked(leader_id)
            return OLD_LEADER_EVERY_S
        except HoldfastError:  # also a Fatal, which is the leader's
            if self._measured:
                self._mark_checked(leader_id)
            return RETRY_S if self._measured != leader_id else EVERY_S
        if self._consensus.leader_id() == leader_id:
            self._clock.observe(reading.time_s, sent_s=sent_s, received_s=self._monotonic())
            self._adopt_ttls(reading.ttls_s)
            self.round_trip_ms = round((self._monotonic() - sent_s) * 1000)
            self._measured = leader_id
            self._mark_checked(leader_id)
            self._log_skew(leader_id)
        return EVERY_S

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
        self._reports.clear()
        if self._consensus.leads():
            self._clock.set_offset(None)
            self._adopt_ttls(None)
            self._measured, self.round_trip_ms = self._node_id, 0
            self._mark_checked(self._node_id)

    def _log_skew(self, leader_id: str) -> None:
        skew_s = self._clock.skew_s
        if not self._warned and abs(skew_s) > SKEW_S_WARN:
            self._warned = True
            _log.warning("clock_skewed", ahead_s=round(skew_s, 3), leader_id=leader_id)
        elif self._warned and abs(skew_s) < SKEW_S_WARN / 2:
            self._warned = False
            _log.info("clock_synchronized", leader_id=leader_id)

    async def _serve(self, caller: str, payload: bytes) -> bytes:
        if not self._consensus.leads():
            raise NotLeader("this node is not the leader")
        if (skew_s := decode_message(payload, _Query, "a request for the time").skew_s) is not None:
            self._reports[caller] = skew_s, self._monotonic()
        return msgspec.msgpack.encode(_Reading(self._clock.now_s(), self._own_ttls_s))
