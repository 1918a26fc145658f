"""Moves the leadership from a node that is far from a majority to a voter that is near one.

The leader's own heartbeats cannot tell whether two far followers are near each other, and a follower's disk delays
them. So while they show a far quorum, each voter times calls that the others answer from memory.
"""

import asyncio
import math
from collections.abc import Callable, Mapping, Sequence

import msgspec
import structlog

from holdfast.cluster.changes import IdlePause
from holdfast.cluster.peer.calls import PeerCalls
from holdfast.cluster.raft.consensus import Consensus, ConsensusStatus, Role
from holdfast.cluster.raft.disk_speed import CLEARLY_FASTER
from holdfast.cluster.raft.quorum import reached_by_majority
from holdfast.cluster.raft.round_trip import SAMPLES_MIN, STEADY_RATIO
from holdfast.cluster.raft.timing import Timing
from holdfast.cluster.runtime import Runtime
from holdfast.proto.errors import HoldfastError
from holdfast.server.process.limits import TRANSFER_TIMEOUT_S
from holdfast.storage.decoding import decode_message

ECHO_CALL = "distance.echo"
"""Takes and returns nothing."""

MEASURE_CALL = "distance.measure"
"""Takes nothing, and returns the receiver's `Delays`."""

ECHO_TIMEOUT_S = 1.0
CHECK_S = 10.0
"""The pause after a comparison that found no nearer voter."""
CONFIRMATIONS = 3
CONFIRMATION_S = 2.0
"""A voter must be the nearer one in this many comparisons in a row, with this pause between them."""
HOLD_S, HOLD_S_MAX = 60.0, 1800.0
"""How long a node waits before its next transfer, at first and at most. The wait doubles each time, because the near
voter may have lost the leadership to a fault that its load as the leader causes."""

log = structlog.stdlib.get_logger(__name__)


class Delay(msgspec.Struct, frozen=True):
    """The round-trip times of several calls to one voter."""

    shortest_s: float
    is_steady: bool
    """Whether they were nearly equal. Only then do they show a distance: load also delays calls, but unevenly."""


Delays = Mapping[str, Delay]
"""By the ID of each voter that responded."""


class _Measured(msgspec.Struct, frozen=True):
    delays: Delays


class NearerLeader:
    """Answers the measurements of other voters, and compares them while this node leads a far quorum."""

    def __init__(self, consensus: Consensus, calls: PeerCalls, runtime: Runtime) -> None:
        self._consensus = consensus
        self._calls = calls
        self._runtime = runtime
        self._confirmations: dict[str, int] = {}
        """For each voter that is nearer, the number of comparisons in a row that said so."""
        self._transferred_s = -math.inf
        self._hold_s = 0.0
        calls.serve(ECHO_CALL, _echo)
        calls.serve(MEASURE_CALL, self._on_measure)

    async def step(self) -> float:
        """Compare the voters' distances, and transfer the leadership if one stays nearer. A LeaderLoop step."""
        before = self._consensus.status()
        earlier = self._confirmations
        self._confirmations = {}
        if not before.is_quorum_far or len(_list_other_voters(before)) < 2:
            return IdlePause(CHECK_S)
        if self._runtime.monotonic() < self._transferred_s + self._hold_s:
            return CHECK_S
        nearer = await self._find_nearer(before)
        self._confirmations = {node_id: earlier.get(node_id, 0) + 1 for node_id in nearer}
        for node_id in nearer:
            if self._confirmations[node_id] >= CONFIRMATIONS:
                await self._transfer(node_id)
                break
        return CONFIRMATION_S if nearer else CHECK_S

    async def _find_nearer(self, before: ConsensusStatus) -> Sequence[str]:
        """Return the unimpaired voters that are clearly nearer to a majority than this leader, the nearest first."""
        others = _list_other_voters(before)
        measured = await asyncio.gather(self._measure(), *map(self._ask, others))
        delays = dict(zip((before.node_id, *others), measured, strict=True))
        own_s = _find_quorum_s(before.node_id, delays, lambda delay: delay.shortest_s if delay.is_steady else 0.0)
        after = self._consensus.status()
        if not Timing.far_s <= own_s < math.inf or after.role is not Role.LEADER or after.term != before.term:
            return []
        fit = [
            peer.member.node_id
            for peer in after.peers
            if peer.eligible and not peer.impairments and peer.match_index >= before.commit_index
        ]
        quorums_s = {
            node_id: _find_quorum_s(node_id, delays, lambda delay: delay.shortest_s)
            for node_id in others
            if node_id in fit
        }
        nearer = [node_id for node_id, quorum_s in quorums_s.items() if quorum_s * CLEARLY_FASTER <= own_s]
        return sorted(nearer, key=quorums_s.__getitem__)

    async def _transfer(self, node_id: str) -> None:
        now_s = self._runtime.monotonic()
        is_repeated = now_s - self._transferred_s < 2 * HOLD_S_MAX
        self._hold_s = min(2 * self._hold_s, HOLD_S_MAX) if is_repeated else HOLD_S
        self._transferred_s = now_s
        self._confirmations = {}
        log.info("distant_leader_hands_over", target=node_id)
        try:
            await self._consensus.transfer_leadership(node_id, timeout_s=TRANSFER_TIMEOUT_S)
        except HoldfastError as error:
            log.info("distant_leader_stays", target=node_id, reason=error.reason, again_s=self._hold_s)

    async def _ask(self, node_id: str) -> Delays:
        timeout_s = (SAMPLES_MIN + 2) * ECHO_TIMEOUT_S
        try:
            answer = await self._calls.call(node_id, MEASURE_CALL, b"", timeout_s=timeout_s)
            return decode_message(answer, _Measured, "a voter's distances").delays
        except HoldfastError:  # it is down, or its release cannot measure
            return {}

    async def _on_measure(self, _caller: str, _payload: bytes) -> bytes:
        return msgspec.msgpack.encode(_Measured(await self._measure()))

    async def _measure(self) -> Delays:
        others = _list_other_voters(self._consensus.status())
        measured = await asyncio.gather(*map(self._time_echoes, others))
        return {node_id: delay for node_id, delay in zip(others, measured, strict=True) if delay is not None}

    async def _time_echoes(self, node_id: str) -> Delay | None:
        """Time several calls to a voter. Return None if one fails."""
        delays_s = []
        for _ in range(SAMPLES_MIN + 1):
            sent_s = self._runtime.monotonic()
            try:
                await self._calls.call(node_id, ECHO_CALL, b"", timeout_s=ECHO_TIMEOUT_S)
            except HoldfastError:
                return None
            delays_s.append(self._runtime.monotonic() - sent_s)
        del delays_s[0]  # it may have opened the connection
        shortest_s = min(delays_s)
        return Delay(shortest_s, is_steady=sum(delays_s) <= STEADY_RATIO * shortest_s * len(delays_s))


def _find_quorum_s(node_id: str, delays: Mapping[str, Delays], count_s: Callable[[Delay], float]) -> float:
    """Return a voter's round-trip time to its nearest majority, or infinity if it reaches none.

    delays: by the voter that measured them. The slower direction counts, because either node may open Raft's session.
    """
    round_trips_s = [0.0]
    for other in delays.keys() - {node_id}:
        outward, inward = delays[node_id].get(other), delays[other].get(node_id)
        round_trips_s.append(math.inf if outward is None else max(count_s(outward), count_s(inward or outward)))
    return -reached_by_majority([-seconds for seconds in round_trips_s])


async def _echo(_caller: str, _payload: bytes) -> bytes:
    return b""


def _list_other_voters(status: ConsensusStatus) -> list[str]:
    return [peer.member.node_id for peer in status.peers if peer.member.voter and peer.member.node_id != status.node_id]
