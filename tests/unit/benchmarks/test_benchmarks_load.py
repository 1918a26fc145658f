"""The load generator counts correct responses as successes and everything else as failures."""

import socket
import time
from collections.abc import Callable, Iterator
from dataclasses import replace
from itertools import repeat

import pytest

from holdfast.benchmarks.load import run_closed_loop, run_open_loop
from holdfast.benchmarks.wire.contract import WRONG, Call, ConnectionLost, WireResponse

CALL = Call(b"/get", (), b"", lambda body: "" if body == b"right" else WRONG)
RIGHT = WireResponse("", b"right")


class Echo:
    """A connection with scripted responses, in request order. None simulates a lost connection."""

    def __init__(self, answer: Callable[[int], WireResponse | None]) -> None:
        self.concurrency_max = 100
        self.sent = 0
        self._answer = answer
        self._waiting: list[int] = []
        self._here, self._there = socket.socketpair()

    def open(self) -> None:
        """Do nothing: the connection is already open."""

    def fileno(self) -> int:
        return self._here.fileno()

    def send(self, call: Call) -> int:
        self.sent += 1
        self._waiting.append(self.sent)
        self._there.send(b".")
        return self.sent

    def flush(self) -> bool:
        return True

    def receive(self) -> list[tuple[int, WireResponse]]:
        self._here.recv(4096)
        waiting, self._waiting = self._waiting, []
        answers = [(number, self._answer(number)) for number in waiting]
        if any(answer is None for _, answer in answers):
            raise ConnectionLost("closed")
        return [(number, answer) for number, answer in answers if answer is not None]

    def close(self) -> None:
        self._here.close()
        self._there.close()


@pytest.fixture
def connect() -> Iterator[Callable[[Callable[[int], WireResponse | None]], Echo]]:
    made: list[Echo] = []

    def make(answer: Callable[[int], WireResponse | None]) -> Echo:
        made.append(Echo(answer))
        return made[-1]

    yield make
    for one in made:
        one.close()


Connect = Callable[[Callable[[int], WireResponse | None]], Echo]


def test_wrong_response_and_rejection_are_failures_without_latency(connect: Connect) -> None:
    answers = {1: RIGHT, 2: WireResponse("", b""), 3: WireResponse("refused", b"right")}
    done = run_closed_loop([connect(lambda number: answers[number])], repeat(CALL, 3), in_flight=2)
    assert (done.operations, len(done.latencies), done.failed) == (1, 1, 2)
    assert done.failures == {WRONG: 1, "refused": 1}


def test_requests_are_sent_once_within_concurrency_limit(connect: Connect) -> None:
    one, other = connect(lambda _: RIGHT), connect(lambda _: RIGHT)
    done = run_closed_loop([one, other], repeat(CALL, 101), in_flight=10)
    assert done.operations == one.sent + other.sent == 101


def test_follow_up_request_counts_as_same_operation(connect: Connect) -> None:
    first = replace(CALL, secrets=0, then=lambda body: CALL if body == b"right" else None)
    connection = connect(lambda _: RIGHT)
    done = run_closed_loop([connection], repeat(first, 5), in_flight=1)
    assert (done.operations, done.secrets, connection.sent) == (5, 5, 10)


def test_busy_server_is_retried_only_when_retries_are_enabled(connect: Connect) -> None:
    busy = WireResponse("too many", b"", again=True)
    patient = run_closed_loop(
        [connect(lambda number: busy if number == 1 else RIGHT)], repeat(replace(CALL, patient=True), 1), 1
    )
    assert (patient.operations, patient.repeated, patient.failed) == (1, 1, 0)
    impatient = run_closed_loop([connect(lambda number: busy if number == 1 else RIGHT)], repeat(CALL, 1), 1)
    assert (impatient.operations, impatient.failures) == (0, {"too many": 1})


def test_lost_connection_fails_only_its_in_flight_requests(connect: Connect) -> None:
    lost, kept = connect(lambda _: None), connect(lambda _: RIGHT)
    done = run_closed_loop([lost, kept], repeat(CALL, 20), in_flight=2)
    assert (done.operations, done.failures) == (19, {"connection lost: closed": 1})


def test_open_loop_latency_is_measured_from_scheduled_time(connect: Connect) -> None:
    """The slow first response delays sending the second request."""

    def slow(number: int) -> WireResponse:
        if number == 1:
            time.sleep(0.05)
        return RIGHT

    connection = connect(slow)
    connection.concurrency_max = 1
    done = run_open_loop([connection], repeat(CALL), iter([0, 1_000_000]))
    assert done.operations == 2
    assert done.latencies.percentile_ms(0) >= 49
