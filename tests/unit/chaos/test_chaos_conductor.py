"""The conductor injects and heals faults on schedule."""

import itertools
import threading
from pathlib import Path
from types import SimpleNamespace

from hypothesis import given
from hypothesis import strategies as st

from holdfast.chaos.fault_scheduler import FaultScheduler, plan
from holdfast.chaos.history import History
from holdfast.chaos.hosts.links import Links
from holdfast.chaos.nemesis.contract import Fault, FaultError, Injection
from holdfast.chaos.scenario import HEAL, Step, at, do
from holdfast.chaos.world import World


class FakeClock:
    def __init__(self) -> None:
        self.ns = 0

    def now_ns(self) -> int:
        return self.ns

    def wall_s(self) -> float:
        return self.ns / 1e9

    def sleep(self, seconds: float) -> None:
        self.ns += int(seconds * 1e9)


class FakeEvent(threading.Event):
    """Waits by moving the clock."""

    def __init__(self, clock: FakeClock) -> None:
        super().__init__()
        self._clock = clock

    def wait(self, timeout=None):
        self._clock.sleep(timeout or 0)
        return self.is_set()


def recorded(name: str, told: list[str], *, fails: str = "") -> Fault:
    """Return a fault that records its calls in a list."""

    def inject(world: World) -> Injection:
        if fails == "inject":
            raise FaultError("no such node")
        told.append(f"{world.clock.now_ns() / 1e9:g} {name}")
        return Injection(["node-1"], heal)

    def heal() -> None:
        told.append(f"healed {name}")
        if fails == "heal":
            raise OSError("gone")

    return Fault(name, inject)


def world(time_scale: float = 1.0) -> World:
    clock = FakeClock()
    return World(
        cluster=SimpleNamespace(nodes={}),
        links=Links(lambda _state: None),
        capabilities=frozenset(),
        history=History(None, clock),
        clock=clock,
        seed=1,
        folder=Path(),
        time_scale=time_scale,
        stopping=FakeEvent(clock),
    )


def perform(timeline: list[Step], total_s: float, *, time_scale: float = 1.0) -> FaultScheduler:
    conductor = FaultScheduler(world(time_scale))
    conductor.perform(plan(timeline, total_s, total_s), total_s)
    conductor.heal_all()
    return conductor


def test_faults_follow_schedule_and_heal_in_reverse_order() -> None:
    told: list[str] = []
    a, b, c = (recorded(name, told) for name in "abc")
    conductor = perform([at(1, a, until=3), at(2, b), at(4, c)], 5)
    assert told == ["1 a", "2 b", "healed a", "4 c", "healed c", "healed b"]
    assert conductor.problems == []
    assert conductor.world.clock.now_ns() == 5_000_000_000


def test_a_fault_that_is_slow_to_inject_holds_for_its_whole_duration() -> None:
    def inject(world: World) -> Injection:
        world.clock.sleep(7)
        return Injection(heal=lambda: None)

    entries = perform([at(3, Fault("slow", inject), until=13)], 18).world.history.entries
    assert {entry.f: entry.time_ns / 1e9 for entry in entries} == {"inject": 10, "healing": 20, "heal": 20}


def test_a_time_scale_makes_the_scenario_shorter() -> None:
    told: list[str] = []
    perform([at(600, recorded("a", told))], 1200, time_scale=60)
    assert told == ["10 a", "healed a"]


def test_heal_heals_everything_before_the_end() -> None:
    told: list[str] = []
    perform([at(1, recorded("a", told)), at(2, HEAL), at(3, recorded("b", told))], 4)
    assert told == ["1 a", "healed a", "3 b", "healed b"]


def test_a_fault_that_cannot_be_injected_ends_the_timeline_and_fails_the_run() -> None:
    told: list[str] = []
    timeline = [at(1, recorded("a", told)), at(2, recorded("b", told, fails="inject")), at(3, recorded("c", told))]
    conductor = perform(timeline, 4)
    assert told == ["1 a", "healed a"]
    assert conductor.problems == ["b could not be injected: no such node"]


def test_failed_heal_does_not_block_other_heals() -> None:
    told: list[str] = []
    conductor = perform([at(1, recorded("a", told)), at(2, recorded("b", told, fails="heal"))], 3)
    assert told[2:] == ["healed b", "healed a"]
    assert conductor.problems == ["b could not be healed: gone"]


def test_action_result_is_recorded_in_history() -> None:
    conductor = perform([at(1, do("a holder comes late", lambda _world: {"late_s": 40}))], 2)
    [entry] = [entry for entry in conductor.world.history.entries if entry.f == "inject"]
    assert entry.value == "a holder comes late"
    assert entry.details["late_s"] == 40


times = st.floats(0, 50, allow_nan=False)


@given(st.lists(st.tuples(times, st.none() | st.floats(0.1, 20))), st.floats(1, 60), st.floats(1, 200))
def test_a_plan_repeats_the_timeline_in_order_and_ends_in_time(
    steps: list[tuple[float, float | None]], period_s: float, total_s: float
) -> None:
    timeline = [at(begin, recorded("f", []), until=None if lasts is None else begin + lasts) for begin, lasts in steps]
    events = plan(timeline, period_s, total_s)
    assert all(one.at_s <= other.at_s for one, other in itertools.pairwise(events))
    assert all(event.at_s < total_s for event in events)
    injected = [event.number for event in events if not event.heals]
    assert len(injected) == len(set(injected))
    healed = [event.number for event in events if event.heals]
    assert set(healed) <= set(injected)
