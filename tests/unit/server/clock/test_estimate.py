"""A follower's estimate of the leader's clock."""

import asyncio
import itertools
from collections.abc import Callable
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st
from support.virtual.virtual_time import virtual

from holdfast.cluster.clock import ClusterClock
from holdfast.cluster.peer.calls import Handler
from holdfast.cluster.runtime import Runtime
from holdfast.proto.errors import Unavailable
from holdfast.server.clock.agreement import REPORT_VALID_S, Agreement, ClockAgreement
from holdfast.server.clock.purge_hold import Hold, PurgeHold
from holdfast.server.clock.sync import ClockSync

SKEWS = st.integers(-100_000, 100_000)
DELAYS = st.integers(0, 64).map(lambda steps: steps / 64)  # exact as floats


@given(st.lists(st.tuples(SKEWS, DELAYS, DELAYS), min_size=1))
def test_clock_offset_error_is_bounded_by_fastest_round_trip(
    readings: list[tuple[int, float, float]],
) -> None:
    now_s, skew_s, best_s = 1e6, 0, float("inf")
    clock = ClusterClock(Runtime(wall_clock=lambda: now_s + skew_s, monotonic=lambda: now_s - 999))
    for stepped_to_s, outward_s, back_s in readings:
        skew_s, sent_s, leader_s = stepped_to_s, now_s - 999, now_s + outward_s
        now_s += outward_s + back_s
        clock.observe(leader_s, sent_s=sent_s, received_s=now_s - 999)
        best_s = min(best_s, outward_s + back_s)
        assert abs(clock.runtime.wall_clock() - now_s) <= best_s
        assert abs(clock.skew_s - skew_s) <= best_s


class Members:
    """Nodes whose wall clocks are ahead by the given seconds. Without `voters`, the chosen leader alone votes."""

    def __init__(self, **ahead_s: float) -> None:
        self.leader = ""
        self.voters = ""
        self.impaired: set[str] = set()
        self.delays_s = (0.0, 0.0)
        self.failure: Exception | None = None
        self.handlers: dict[str, Handler] = {}
        self.listeners: list[Callable[[Any], None]] = []
        self.clocks: dict[str, ClusterClock] = {}
        self.syncs: dict[str, ClockSync] = {}
        time = asyncio.get_running_loop().time
        for name, ahead in ahead_s.items():
            self.clocks[name] = ClusterClock(Runtime(wall_clock=lambda ahead=ahead: time() + ahead, monotonic=time))
            member: Any = Member(self, name)
            hold = PurgeHold(Path("/nonexistent"), self.clocks[name].runtime)
            self.syncs[name] = ClockSync(self.clocks[name], name, member, member, hold)

    def elect(self, name: str) -> None:
        self.leader = name
        for listener in self.listeners:
            listener(None)

    def ahead_s(self, name: str) -> int:
        """Return how far the time that a node uses is from the true time."""
        return round(self.clocks[name].now_s() - asyncio.get_running_loop().time())


class Member:
    """The parts of `Consensus` and `PeerCalls` that `ClockSync` uses."""

    def __init__(self, members: Members, name: str) -> None:
        self._members, self._name = members, name

    def leader_id(self) -> str:
        return self._members.leader

    def leads(self) -> bool:
        return self._members.leader == self._name

    def status(self) -> Any:
        voters = [SimpleNamespace(node_id=name, voter=True) for name in self._members.voters or [self._name]]
        return SimpleNamespace(peers=[SimpleNamespace(member=voter) for voter in voters])

    def set_impaired(self, _impairment: object, *, is_impaired: bool) -> None:
        if is_impaired:
            self._members.impaired.add(self._name)

    def on_role_change(self, listener: Callable[[Any], None]) -> None:
        self._members.listeners.append(listener)

    def serve(self, _call: str, handler: Handler) -> None:
        self._members.handlers[self._name] = handler

    async def call(self, node_id: str, _call: str, payload: bytes, *, timeout_s: float) -> bytes:
        if self._members.failure is not None:
            raise self._members.failure
        outward_s, back_s = self._members.delays_s
        await asyncio.sleep(outward_s)
        reply = await self._members.handlers[node_id](self._name, payload)
        await asyncio.sleep(back_s)
        return reply


@virtual
async def test_follower_reads_wait_for_clock_sync_with_leader() -> None:
    members = Members(a=0, b=-120, c=7)
    follower = members.syncs["b"]
    members.elect("a")
    members.failure = Unavailable("no connection")
    await follower.step()
    with pytest.raises(Unavailable, match="leader's time"):
        await follower.wait_until_set(5)
    members.failure = None
    await asyncio.gather(follower.wait_until_set(5), follower.step())
    assert members.ahead_s("b") == 0

    members.elect("c")
    with pytest.raises(Unavailable):
        await follower.wait_until_set(5)
    members.failure = Unavailable("no connection")
    await asyncio.gather(follower.wait_until_set(5), follower.step())
    assert (members.ahead_s("b"), follower.skew_ms("b")) == (0, None)
    members.failure = None
    await follower.step()
    assert (members.ahead_s("b"), follower.skew_ms("b")) == (7, -127_000)


@virtual
async def test_the_leader_uses_its_own_clock_and_shows_recent_reports() -> None:
    members = Members(a=0, b=-120)
    members.elect("a")
    for _ in range(2):
        await members.syncs["b"].step()
    assert [members.syncs["a"].skew_ms(name) for name in "ab"] == [0, -120_000]
    await asyncio.sleep(REPORT_VALID_S + 1)
    assert members.syncs["a"].skew_ms("b") is None
    members.elect("b")
    await members.syncs["a"].step()
    assert [members.ahead_s(name) for name in "ab"] == [-120, -120]


def test_paused_leader_waits_for_new_reports_before_it_trusts_its_own_clock() -> None:
    now_s = 0.0
    clock = ClusterClock(Runtime(wall_clock=lambda: now_s + 1e6, monotonic=lambda: now_s))
    votes = ClockAgreement(clock, "a")
    for name in "bc":
        votes.report(name, 0)
    assert (votes.decide("abc"), clock.now_s()) == (Agreement.MAJORITY, 0)
    now_s += 600
    assert (votes.decide("abc"), clock.now_s()) == (Agreement.PENDING, 600)
    for name in "bc":
        votes.report(name, 50)  # the monotonic clock has missed a part of the pause
    assert (votes.decide("abc"), clock.now_s()) == (Agreement.MAJORITY, 650)


def test_clock_of_a_learner_does_not_count() -> None:
    votes = ClockAgreement(ClusterClock(Runtime(wall_clock=lambda: 0, monotonic=lambda: 0)), "a")
    votes.report("learner", 0)
    assert votes.decide("abc") is Agreement.PENDING


@virtual
async def test_leader_that_was_down_takes_over_the_hold_of_its_followers_and_can_end_it() -> None:
    members = Members(a=0, b=0, c=0)
    members.voters = "abc"
    leader, follower, _ = members.syncs.values()
    follower._hold.adopt(Hold("a step", 3600))
    members.elect("a")
    for _ in range(2):
        await follower.step()
    assert leader.agreement is Agreement.MAJORITY
    assert leader.list_unconfirmed_steps() is None
    leader._hold.end()
    await follower.step()
    assert leader.list_unconfirmed_steps() == []


@virtual
async def test_delays_make_no_correct_clock_look_wrong() -> None:
    members = Members(a=0, b=0, c=0)
    members.voters = "abc"
    members.elect("a")
    for delays_s in itertools.product((0, 0.9, 4.9, 12, 900), repeat=2):
        members.delays_s = delays_s
        for _ in range(8):
            await asyncio.gather(*(sync.step() for sync in members.syncs.values()))
            assert [members.ahead_s(name) for name in "abc"] == [0, 0, 0]
    assert not members.impaired
    assert members.syncs["a"]._hold.check() is None
