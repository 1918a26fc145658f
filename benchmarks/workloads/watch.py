"""Measures how quickly a change to a secret reaches many watchers."""

from __future__ import annotations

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
_STANDING, _CHANGE = "standing", "change"
_STANDING_S = 60.0
_TOLD_S = 10.0


class _Watchers:
    """Many watch streams on one secret."""

    def __init__(self, connections: Sequence[Connection], watch: Call) -> None:
        self._connections = {connection.fileno(): connection for connection in connections}
        self._watch = watch
        self._unread: dict[tuple[int, int], bytes] = {}
        for position in range(WATCHERS):
            connections[position % len(connections)].send(watch)
        for connection in connections:
            connection.flush()

    def await_event(self, event: str, seconds: float) -> list[int]:
        """Wait for one event of this kind per watcher, and return the arrival times in nanoseconds."""
        arrivals: list[int] = []
        deadline = time.perf_counter() + seconds
        while len(arrivals) < WATCHERS and (left := deadline - time.perf_counter()) > 0:
            for number in select.select(list(self._connections), [], [], left)[0]:
                connection = self._connections[number]
                for stream, response in connection.receive():
                    if response.again and event == _STANDING:
                        connection.send(self._watch)  # the failure is retryable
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
        watchers = _Watchers(connections, watch)
        if len(watchers.await_event(_STANDING, _STANDING_S)) < WATCHERS:
            raise ServerError(f"{server.name} did not establish {WATCHERS:,} watches within {_STANDING_S:.0f} s")

        def go(seconds: float) -> LoadResult:
            """Write sequentially. An operation is one watcher's notification, timed from when the write was sent."""
            latencies: list[int] = []
            failures: Counter[str] = Counter()
            began, cpu_began = time.perf_counter(), time.process_time()
            while time.perf_counter() < began + seconds:
                sent_ns = time.perf_counter_ns()
                writer.send(put)
                writer.flush()
                heard = watchers.await_event(_CHANGE, _TOLD_S)
                latencies += [at - sent_ns for at in heard]
                rejected = [response.failure for _, response in writer.receive() if response.failure]
                if len(heard) < WATCHERS:
                    failures[rejected[0] if rejected else "not notified of a change"] += WATCHERS - len(heard)
                    break
            wall_s, cpu_s = time.perf_counter() - began, time.process_time() - cpu_began
            return LoadResult(len(latencies), 0, failures, wall_s, cpu_s, Histogram.of(latencies))

        yield go


WATCH = Workload("watch", f"a secret changes, and {WATCHERS:,} watchers are notified", _ready)
