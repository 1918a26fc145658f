"""When a breaker opens, probes and closes, and what is logged."""

import itertools

from structlog.testing import capture_logs

from holdfast.core.outbound.breaker import AVOID_S, MEMORY_S, Breaker, State
from holdfast.core.outbound.destinations import (
    PER_MOUNT_MAX,
    RETENTION_S,
    Destinations,
    Outcome,
    merge_statuses,
    url_address,
)
from holdfast.core.outbound.lanes import LaneKey


def failed(times: int = 3, *, is_slow: bool = True) -> Breaker:
    """Return a breaker whose calls began at 0 and failed at 5."""
    breaker = Breaker()
    assert all(breaker.admit(0) for _ in range(times))
    for _ in range(times):
        breaker.record_failure(0, 5, is_slow=is_slow)
    return breaker


def test_three_timeouts_open_it_and_one_probe_passes_every_two_seconds() -> None:
    assert failed(2).admit(5)
    breaker = failed()
    assert [now_s for now_s in (5, 6, 7, 7, 8, 9) if breaker.admit(now_s)] == [7, 9]
    breaker.record_response(9)
    assert breaker.state(9) is State.HEALTHY
    assert breaker.admit(9)


def test_older_calls_do_not_postpone_the_probe() -> None:
    breaker = failed()
    breaker.record_failure(1, 6, is_slow=True)
    assert breaker.admit(7)


def test_after_refusals_every_call_is_a_probe() -> None:
    breaker = failed(is_slow=False)
    assert breaker.state(5) is State.OPEN
    assert all(breaker.admit(5) for _ in range(3))


def test_timeouts_do_not_count_while_other_calls_get_responses() -> None:
    breaker = Breaker()
    breaker.record_response(1)
    for _ in range(3):
        breaker.record_failure(0, 5, is_slow=True)
    assert breaker.state(5) is State.HEALTHY


def test_an_abandoned_probe_is_replaced() -> None:
    breaker = failed()
    assert breaker.admit(7)
    breaker.record_abandoned(7)
    assert breaker.admit(7.1)


def test_an_old_outage_rejects_no_burst() -> None:
    breaker = failed()
    assert all(breaker.admit(5 + MEMORY_S) for _ in range(10))


def test_a_slow_server_is_avoided_for_a_while() -> None:
    assert failed(1).is_avoided(AVOID_S)
    assert not failed(1).is_avoided(5 + AVOID_S)


def test_a_flapping_destination_is_logged_once_per_interval() -> None:
    destinations = Destinations(lambda: 0)
    with capture_logs() as logs:
        for outcome in [*[Outcome.FAILED] * 5, Outcome.RESPONDED] * 3:
            destinations.end(*destinations.begin(LaneKey("uuid"), "auth/east/", "api:443"), outcome)
    assert [line["event"] for line in logs] == ["circuit_breaker_open", "circuit_breaker_closed"]


def test_tracked_destinations_are_bounded_and_expire() -> None:
    destinations = Destinations(lambda: 0)
    for port in range(PER_MOUNT_MAX + 1):
        destinations.begin(LaneKey("uuid"), "auth/east/", f"api:{port}")
    assert len(destinations.statuses()) == PER_MOUNT_MAX
    destinations.clock = lambda: RETENTION_S
    assert destinations.statuses() == []


def test_an_address_omits_credentials() -> None:
    assert url_address("https://user:secret@api/secret?secret") == "api:443"
    assert "secret" not in url_address("https://user:secret/more@api")


def test_the_process_with_the_latest_call_decides_the_state_of_a_destination() -> None:
    clock = itertools.count().__next__
    main, worker = Destinations(clock), Destinations(clock)

    def call(process: Destinations, outcome: Outcome) -> str:
        process.end(*process.begin(LaneKey("uuid"), "auth/m/", "api:443"), outcome)
        (status,) = merge_statuses([*main.statuses(), *worker.statuses()])
        return status.state

    assert call(main, Outcome.RESPONDED) == "healthy"
    assert [call(worker, Outcome.FAILED) for _ in range(3)] == ["failing", "failing", "open"]
    assert call(main, Outcome.ABANDONED) == "open"
    assert call(main, Outcome.FAILED) == "open"
    assert call(main, Outcome.RESPONDED) == "healthy"
