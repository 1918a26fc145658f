"""Lease quota counts under any order of issuing, expiry and recounts: never too low, and exact after a recount."""

from dataclasses import dataclass

from hypothesis import given
from hypothesis import strategies as st
from hypothesis.stateful import RuleBasedStateMachine, invariant, rule

from holdfast.core.mounts.scope import Scope
from holdfast.core.quotas.lease_counts import Count, LeaseCounts, LeaseReservation, QuotaTarget
from holdfast.core.quotas.leases import _Compiled
from holdfast.core.quotas.rules import LeaseCount, Quotas

ALL = QuotaTarget("", "", frozenset({"db"}))
DB = QuotaTarget("", "db", frozenset())
MOST = {ALL: 3, DB: 2}
PATHS = {"kv/creds": ALL, "db/creds": DB}


@dataclass
class Counting:
    """A recount in progress, which has passed the leases numbered below `at`."""

    place: QuotaTarget
    count: Count
    at: int = 0
    found: int = 0


@dataclass
class Asked:
    reservation: LeaseReservation
    place: QuotaTarget


class TalliesMachine(RuleBasedStateMachine):
    """The store is a dict that is walked in the order of random numbers, a few at a time, while it changes."""

    def __init__(self) -> None:
        super().__init__()
        self.tallies = LeaseCounts()
        self.stored: dict[int, QuotaTarget] = {}
        self.in_flight: list[Asked] = []
        self.counting: list[Counting] = []
        self.before_the_quota = 0

    @rule(path=st.sampled_from(sorted(PATHS)), with_quota=st.sampled_from([True, True, True, False]))
    def ask(self, path: str, *, with_quota: bool) -> None:
        """Without `with_quota`, the request was admitted before the quota existed and before any recount."""
        reservation, place = LeaseReservation(path), PATHS[path]
        if not with_quota:
            if any(counted == place for counted in self.tallies._tallies):
                return
            assert self.tallies.take(reservation, []) is None
            self.before_the_quota += 1
        elif self.tallies.take(reservation, [(place, MOST[place])]) is not None:
            return
        else:
            assert self.tallies.take(reservation, [(place, MOST[place])]) is None  # re-evaluation reserves no more
        self.in_flight.append(Asked(reservation, place))

    @rule(data=st.data(), number=st.integers(0, 1000), happens=st.booleans())
    def finish(self, data: st.DataObject, number: int, *, happens: bool) -> None:
        if not self.in_flight or number in self.stored:
            return
        asked = self.in_flight.pop(data.draw(st.integers(0, len(self.in_flight) - 1)))
        if happens:
            self.stored[number] = asked.place
        self.tallies.ended(asked.reservation, given=happens)

    @rule(data=st.data())
    def end(self, data: st.DataObject) -> None:
        if self.stored:
            del self.stored[data.draw(st.sampled_from(sorted(self.stored)))]

    @rule(target_of_quota=st.sampled_from([ALL, DB]))
    def begin(self, target_of_quota: QuotaTarget) -> None:
        target = target_of_quota  # `target` is a reserved argument of `rule`
        if all(counting.place != target for counting in self.counting):
            self.counting.append(Counting(target, self.tallies.begin(target)))

    @rule(data=st.data(), to=st.integers(0, 1001))
    def go_on(self, data: st.DataObject, to: int) -> None:
        if not self.counting:
            return
        counting = self.counting[data.draw(st.integers(0, len(self.counting) - 1))]
        counting.found += sum(
            counting.at <= number < to and place == counting.place for number, place in self.stored.items()
        )
        counting.at = max(counting.at, to)
        if counting.at > 1000:
            self.tallies.finish(counting.count, counting.found, again_at_s=0.0)
            self.counting.remove(counting)

    @rule()
    def count_at_once(self) -> None:
        """An atomic recount leaves exactly the remaining capacity."""
        if self.counting:
            return
        for place, most in MOST.items():
            living = sum(stored == place for stored in self.stored.values())
            to_come = sum(asked.place == place for asked in self.in_flight)
            self.tallies.finish(self.tallies.begin(place), living, again_at_s=0.0)
            path = next(path for path, of in PATHS.items() if of == place)
            reservation = LeaseReservation(path)
            assert (self.tallies.take(reservation, [(place, most)]) is None) == (living + to_come < most)
            self.tallies.ended(reservation, given=False)

    @rule()
    def change_leader(self) -> None:
        self.tallies.clear()
        self.counting.clear()

    @invariant()
    def quota_is_never_exceeded(self) -> None:
        for place, most in MOST.items():
            living = sum(stored == place for stored in self.stored.values())
            to_come = sum(asked.place == place for asked in self.in_flight)
            assert living + to_come <= most + self.before_the_quota


TestLeaseQuotaCounts = TalliesMachine.TestCase

segments = st.lists(st.sampled_from(["a", "ab", "b"]), max_size=3).map("/".join)


@given(
    st.dictionaries(segments, st.sampled_from(["", "/"]), max_size=8),
    segments.filter(bool),
    st.sampled_from(["", "team/"]),
)
def test_lease_counts_only_against_its_deciding_quota(quotas: dict[str, str], path: str, namespace: str) -> None:
    counts = {f"q{path}": LeaseCount(path=path + (end if path else ""), max_leases=1) for path, end in quotas.items()}
    compiled, scope = _Compiled(Quotas(lease_counts=counts).encode()), Scope("x", "u", namespace)
    deciding = compiled.deciding(path)
    holding = [name for name in counts if compiled.place(scope, name).holds(namespace + path)]
    assert holding == ([] if deciding is None else [deciding[0]])
