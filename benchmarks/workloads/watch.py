"""Measures how quickly a change to a secret reaches many watchers."""

import select
import time
from collections import Counter
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from random import Random

from holdfast.benchmarks.histogram import Histogram
from holdfast.benchmarks.load import LoadResult
from holdfast.benchmarks.servers.contract import Server, ServerError, UnsupportedFeature
from holdfast.benchmarks.wire.contract import Call, Connection
from holdfast.benchmarks.workloads.contract import Plan, RunLoad, Workload
from holdfast.benchmarks.workloads.streams import connected
from holdfast.proto.v1.kv_pb2 import WatchResponse

WATCHERS = 1000
_CONNECTIONS = 100
_PREFIX = 5
CHANGE = "change"
_STANDING = "standing"
_STANDING_S = 180.0
_TOLD_S = 10.0


class Watchers:
    """Many watch streams, spread over some connections."""

    def __init__(self, connections: Sequence[Connection], watches: Sequence[Call]) -> None:
        """Open the streams, and wait until all are established. Raises ServerError."""
        self._connections = {connection.fileno(): connection for connection in connections}
        self._watches: dict[tuple[int, int], Call] = {}
        self._unread: dict[tuple[int, int], bytes] = {}
        for position, watch in enumerate(watches):
            self._send(connections[position % len(connections)], watch)
        for connection in connections:
            connection.flush()
        if len(self.await_event(_STANDING, _STANDING_S)) < len(watches):
            raise ServerError(f"{len(watches):,} watches were not established within {_STANDING_S:.0f} s")

    def _send(self, connection: Connection, watch: Call) -> None:
        self._watches[connection.fileno(), connection.send(watch)] = watch

    def await_event(self, event: str, seconds: float) -> list[int]:
        """Wait for one event of this kind per watcher, and return the arrival times in nanoseconds."""
        arrivals: list[int] = []
        deadline = time.perf_counter() + seconds
        while len(arrivals) < len(self._watches) and (left := deadline - time.perf_counter()) > 0:
            for number in select.select(list(self._connections), [], [], left)[0]:
                connection = self._connections[number]
                for stream, response in connection.receive():
                    if response.again and event == _STANDING:
                        self._send(connection, self._watches.pop((number, stream)))  # the failure is retryable
                    elif response.failure:
                        raise _rejected(response.failure)
                    now = time.perf_counter_ns()
                    arrivals += [now for kind in self._messages((number, stream), response.body) if kind == event]
                connection.flush()
        return arrivals

    def _messages(self, stream: tuple[int, int], data: bytes) -> Iterator[str]:
        """Yield the kind of each completely received event."""
        data = self._unread.pop(stream, b"") + data
        while len(data) >= _PREFIX and len(data) >= (end := _PREFIX + int.from_bytes(data[1:_PREFIX])):
            yield WatchResponse.FromString(data[_PREFIX:end]).WhichOneof("event") or ""
            data = data[end:]
        if data:
            self._unread[stream] = data


def _rejected(failure: str) -> Exception:
    """Return the exception for a failed watch. Older servers do not implement the method."""
    return (
        UnsupportedFeature("Watch")
        if failure.startswith("gRPC status 12")
        else ServerError(f"the watch failed: {failure}")
    )


@contextmanager
def _ready(server: Server, _plan: Plan, chance: Random) -> Iterator[RunLoad]:
    number = chance.randrange(10)
    watch, put = server.calls.watch(number), server.calls.put(number)
    with connected(server, _CONNECTIONS, _CONNECTIONS) as connections, connected(server, 1, 1) as (writer,):
        for connection in (*connections, writer):
            connection.open()
        watchers = Watchers(connections, [watch] * WATCHERS)

        def go(seconds: float) -> LoadResult:
            """Write sequentially. An operation is one watcher's notification, timed from when the write was sent."""
            latencies: list[int] = []
            failures: Counter[str] = Counter()
            began, cpu_began = time.perf_counter(), time.process_time()
            while time.perf_counter() < began + seconds:
                sent_ns = time.perf_counter_ns()
                writer.send(put)
                writer.flush()
                heard = watchers.await_event(CHANGE, _TOLD_S)
                latencies += [at - sent_ns for at in heard]
                rejected = [response.failure for _, response in writer.receive() if response.failure]
                if len(heard) < WATCHERS:
                    failures[rejected[0] if rejected else "not notified of a change"] += WATCHERS - len(heard)
                    break
            wall_s, cpu_s = time.perf_counter() - began, time.process_time() - cpu_began
            return LoadResult(len(latencies), 0, failures, wall_s, cpu_s, Histogram.of(latencies))

        yield go


WATCH = Workload("watch", f"a secret changes, and {WATCHERS:,} watchers are notified", _ready)
