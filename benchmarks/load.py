"""The load generator. Every response is validated.

A closed loop keeps a fixed number of requests in flight. An open loop sends requests on a schedule, regardless of
responses.
"""

import math
import select
import time
from collections import Counter
from collections.abc import Callable, Iterator, Sequence
from contextlib import AbstractContextManager
from dataclasses import dataclass, field

from holdfast.benchmarks.histogram import Histogram
from holdfast.benchmarks.wire.contract import Call, Connection, ConnectionLost

RESPONSE_TIMEOUT_S = 60.0
"""How long to wait for responses after the last request was sent."""

NO_ANSWER = "no response"
_RETRY_TIMEOUT_NS = 60 * 10**9
"""How long a request with `Call.patient` is retried."""

_POLL_S = 0.05
_RETRY_DELAY_S = 0.1
"""The base retry delay. Each connection multiplies it by 1 to 8, so that retries are spread out."""


@dataclass(frozen=True)
class LoadResult:
    """The result of a load run.

    operations: the number of operations with a correct response. Only these are in `latencies`.
    repeated: the number of retries.
    client_cpu_s: the CPU time of the load generator.
    """

    operations: int
    secrets: int
    failures: dict[str, int]
    wall_s: float
    client_cpu_s: float
    latencies: Histogram = field(repr=False)
    repeated: int = 0

    @property
    def failed(self) -> int:
        """The number of requests that were rejected, got no response, or got a wrong response."""
        return sum(self.failures.values())

    def __add__(self, other: LoadResult) -> LoadResult:
        """Combine the results of two consecutive runs."""
        return LoadResult(
            self.operations + other.operations,
            self.secrets + other.secrets,
            Counter(self.failures) + Counter(other.failures),
            self.wall_s + other.wall_s,
            self.client_cpu_s + other.client_cpu_s,
            self.latencies + other.latencies,
            self.repeated + other.repeated,
        )


class _Run:
    """Tracks the in-flight requests on a set of connections. A lost connection is not reused."""

    def __init__(self, connections: Sequence[Connection], calls: Iterator[Call]) -> None:
        self._calls = calls
        self._connections = {connection.fileno(): connection for connection in connections}
        self._in_flight: dict[int, dict[int, tuple[int, Call]]] = {number: {} for number in self._connections}
        self._unsent: set[int] = set()
        self._latencies: list[int] = []
        self._secrets = 0
        self._failures: Counter[str] = Counter()
        self._later: list[tuple[float, int, int, Call]] = []
        self._repeated = 0
        self._began, self._cpu_began = time.perf_counter(), time.process_time()

    @property
    def numbers(self) -> list[int]:
        """The file descriptors of the open connections."""
        return list(self._connections)

    @property
    def in_flight(self) -> int:
        return sum(map(len, self._in_flight.values())) + len(self._later)

    def room(self, number: int) -> int:
        """Return how many more concurrent requests a connection accepts."""
        return self._connections[number].concurrency_max - len(self._in_flight[number])

    def send(self, number: int, due_ns: int) -> bool:
        """Queue the next request on the connection with file descriptor `number`. Return False if none is left.

        due_ns: the time from which the request's latency is measured.
        """
        call = next(self._calls, None)
        if call is None:
            return False
        self._send(number, due_ns, call)
        return True

    def flush(self, number: int) -> None:
        """Send the requests queued on a connection, unless the connection was lost."""
        if (connection := self._connections.get(number)) is None:
            return
        try:
            if connection.flush():
                self._unsent.discard(number)
            else:
                self._unsent.add(number)
        except ConnectionLost as lost:
            self._lose(number, lost)

    def wait(self, seconds: float) -> list[int]:
        """Wait up to `seconds` and return the readable connections."""
        if self._later:
            seconds = min(seconds, self._again())
        readable, writable, _ = select.select(self.numbers, list(self._unsent), [], max(0.0, seconds))
        for number in writable:
            self.flush(number)
        return [number for number in readable if number in self._connections]

    def take(self, number: int) -> int:
        """Record the responses available on the connection with file descriptor `number`, and return how many
        operations finished. Call `flush` afterwards.
        """
        try:
            answers = self._connections[number].receive()
        except ConnectionLost as lost:
            self._lose(number, lost)
            return 0
        now, pending, finished = time.perf_counter_ns(), self._in_flight[number], 0
        for stream, response in answers:
            due_ns, call = pending.pop(stream)
            if response.again and call.patient and now - due_ns < _RETRY_TIMEOUT_NS:
                self._later.append((time.perf_counter() + _RETRY_DELAY_S * (1 + number % 8), number, due_ns, call))
                continue
            if failure := response.failure or call.wrong(response.body):
                self._failures[failure] += 1
            else:
                self._secrets += call.secrets
                if call.then is not None and (following := call.then(response.body)) is not None:
                    self._send(number, due_ns, following)
                    continue
                self._latencies.append(now - due_ns)
            finished += 1
        return finished

    def finish(self) -> LoadResult:
        """Wait for the outstanding responses and return the result of the load run."""
        deadline = time.perf_counter() + RESPONSE_TIMEOUT_S
        while self.in_flight and time.perf_counter() < deadline:
            for number in self.wait(_POLL_S):
                self.take(number)
                self.flush(number)
        wall_s, cpu_s = time.perf_counter() - self._began, time.process_time() - self._cpu_began
        if self.in_flight:
            self._failures[NO_ANSWER] += self.in_flight
        return LoadResult(
            len(self._latencies),
            self._secrets,
            self._failures,
            wall_s,
            cpu_s,
            Histogram.of(self._latencies),
            self._repeated,
        )

    def _send(self, number: int, due_ns: int, call: Call) -> None:
        self._in_flight[number][self._connections[number].send(call)] = due_ns, call

    def _again(self) -> float:
        """Send the retries that are due, and return the seconds until the next retry."""
        now = time.perf_counter()
        due = [retry for retry in self._later if retry[0] <= now]
        self._later = [retry for retry in self._later if retry[0] > now]
        for _, number, due_ns, call in due:
            if number not in self._connections:
                self._failures["connection lost"] += 1
                continue
            self._repeated += 1
            self._send(number, due_ns, call)
            self.flush(number)
        return min((at for at, *_ in self._later), default=math.inf) - now

    def _lose(self, number: int, lost: ConnectionLost) -> None:
        self._failures[f"connection lost: {lost}"] += max(1, len(self._in_flight.pop(number)))
        self._unsent.discard(number)
        del self._connections[number]


def run_closed_loop(
    connections: Sequence[Connection], calls: Iterator[Call], in_flight: int, seconds: float = math.inf
) -> LoadResult:
    """Run a closed loop with `in_flight` requests, spread evenly over the connections.

    Stops sending after `seconds` or when `calls` is exhausted, then waits for the outstanding responses.
    """
    run = _Run(connections, calls)
    until = time.perf_counter() + seconds
    numbers = run.numbers
    more = all(run.send(numbers[position % len(numbers)], time.perf_counter_ns()) for position in range(in_flight))
    for number in numbers:
        run.flush(number)
    while more and run.numbers and (now := time.perf_counter()) < until:
        for number in run.wait(min(_POLL_S, until - now)):
            ended, now_ns = run.take(number), time.perf_counter_ns()
            more = more and all(run.send(number, now_ns) for _ in range(ended))
            run.flush(number)
    return run.finish()


def run_burst(
    connections: Sequence[Connection], calls: Sequence[Call], while_sending: AbstractContextManager[object]
) -> LoadResult:
    """Send all requests at once, spread evenly over the connections, then wait for their responses."""
    run = _Run(connections, iter(calls))
    numbers = run.numbers
    for position in range(len(calls)):
        run.send(numbers[position % len(numbers)], time.perf_counter_ns())
    with while_sending:
        for number in numbers:
            run.flush(number)
    return run.finish()


def due_times_ns(per_second: float, seconds: float, chance: Callable[[], float]) -> Iterator[int]:
    """Yield send times in nanoseconds from the start, as a Poisson process that models independent clients.

    chance: returns uniformly distributed values in [0, 1).
    """
    at = 0.0
    while (at := at - math.log(1.0 - chance()) / per_second) < seconds:
        yield int(at * 1e9)


def run_open_loop(connections: Sequence[Connection], calls: Iterator[Call], due_ns: Iterator[int]) -> LoadResult:
    """Run an open loop: send a request at each time in `due_ns`, regardless of responses.

    Latency is measured from the scheduled time, which avoids coordinated omission.
    """
    run = _Run(connections, calls)
    began_ns, turn = time.perf_counter_ns(), 0
    upcoming = next(due_ns, None)
    while upcoming is not None and (numbers := run.numbers):
        now_ns = time.perf_counter_ns() - began_ns
        touched = set()
        while upcoming is not None and upcoming <= now_ns:
            turn += 1
            number = numbers[turn % len(numbers)]
            if run.room(number) < 1:
                number = max(numbers, key=run.room)
                if run.room(number) < 1:
                    break  # all connections are saturated: the delay counts towards the request's latency
            run.send(number, began_ns + upcoming)
            touched.add(number)
            upcoming = next(due_ns, None)
        for number in touched:
            run.flush(number)
        left_ns = 0 if upcoming is None else began_ns + upcoming - time.perf_counter_ns()
        due_in_s = left_ns / 1e9 if upcoming is None or upcoming > now_ns else _POLL_S
        for number in run.wait(min(_POLL_S, due_in_s)):
            run.take(number)
            run.flush(number)
    return run.finish()
