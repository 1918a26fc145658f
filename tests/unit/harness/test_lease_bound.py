"""The lease expiry bound on synthetic runs, to show that the integration test's assertion can fail."""

from support.models.lease_bound import SOON_S, Ended, Led, lateness


def test_time_without_leader_is_not_counted() -> None:
    led = Led([(10.0, 20.0), (15.0, 25.0), (40.0, 41.0)])
    assert [led(moment) for moment in (5.0, 10.0, 17.0, 25.0, 30.0, 40.5, 50.0)] == [5, 10, 10, 10, 15, 25, 34]


def test_undelayed_lease_may_not_be_late() -> None:
    in_time = [Ended(float(second), second + SOON_S) for second in range(100)]
    assert lateness(in_time, Led([])).over_s <= 0
    forgotten = Ended(50.0, 50.0 + SOON_S + 60)
    assert lateness([*in_time, forgotten], Led([])).over_s > 0
    assert lateness([*in_time, forgotten], Led([(50.0, 110.0)])).over_s <= 0


def test_draining_queue_excuses_late_leases() -> None:
    queue = [Ended(0.0, SOON_S + number / 10) for number in range(2000)]
    seen = lateness(queue, Led([]))
    assert seen.over_s <= 0
    assert (seen.queued_max, round(seen.rate_per_s), round(seen.slowest_per_s)) == (1999, 10, 10)
    rested = [Ended(0.0, SOON_S + number / 10 + (60 if number > 1000 else 0)) for number in range(2000)]
    assert lateness(rested, Led([])).over_s > 0


def test_lease_may_not_wait_for_later_expiries() -> None:
    queue = [Ended(number / 20, SOON_S + number / 10) for number in range(2000)]
    assert lateness(queue, Led([])).over_s <= 0
    assert lateness([*queue, Ended(0.0, SOON_S + 195)], Led([])).over_s > 0
