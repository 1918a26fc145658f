"""Counts the Python calls of common requests in all threads of all nodes, on a small cluster of its own."""

import contextlib
import json
import math
import os
import signal
import tempfile
import time
from collections import Counter
from collections.abc import Callable, Iterator, Mapping, Sequence
from functools import partial
from pathlib import Path

from holdfast.benchmarks.calls import launcher
from holdfast.benchmarks.fleet.cluster import HttpCluster
from holdfast.benchmarks.fleet.population import HOT, Fleet, read_secret, sign_identities
from holdfast.benchmarks.load import LoadResult, run_burst, run_closed_loop
from holdfast.benchmarks.record import FleetSize
from holdfast.benchmarks.servers.contract import ServerError
from holdfast.benchmarks.servers.holdfast import StartedHoldfast
from holdfast.benchmarks.wire.contract import Call, Connection

IN_FLIGHT = 48
READS = 2000

CallCounts = Mapping[str, float]
"""Calls per request, by `module:function`."""

_LOOP_SAMPLES = 5
_APPLICATIONS = 50
_HTTP2_CONNECTIONS = 8
_ACKNOWLEDGE_S = 30.0
_RAFT_MODULES = ("holdfast.cluster.raft.", "holdfast.cluster.peer.", "pysyncobj.")


def outside_raft(counts: CallCounts) -> CallCounts:
    """Omit the functions of Raft and its transport. The storage and library functions that they call remain."""
    return {name: calls for name, calls in counts.items() if not name.startswith(_RAFT_MODULES)}


def median_sample(samples: Sequence[CallCounts]) -> CallCounts:
    """Return the sample with the median total. An occasional job, such as collecting metrics, inflates only a few."""
    return sorted(samples, key=lambda counts: sum(outside_raft(counts).values()))[len(samples) // 2]


def count_calls(nodes: int, commit: str = "", reads: int = READS) -> dict[str, CallCounts]:
    """Return the counts for each kind of read, writes, logins and renewals at the leader. Raises ServerError.

    An uncached read is the first read of a secret since a restart, by a token that has read another in the same folder.
    """
    with tempfile.TemporaryDirectory(prefix="holdfast-bench-") as name:
        directory = Path(name)
        command = ("-P", launcher.__file__, name)
        started = StartedHoldfast(directory / "nodes", nodes, commit, vault_mode=True, launcher=command)
        with contextlib.closing(started):
            cluster = HttpCluster(started)
            size = FleetSize(_APPLICATIONS, _APPLICATIONS, reads + 2 * _APPLICATIONS, names=1)
            fleet = Fleet(cluster, size, sign_identities(size.tokens), seed=1)
            fleet.create_applications()
            fleet.write_secrets()
            started.configure({"telemetry": {"usage_interval": 0}})  # a new leader's scan would outlast the first reads
            started.restart()  # writing a secret caches its encrypted names
            fleet.log_in()
            hot = read_secret(HOT, fleet.token)
            for _ in range(2):
                cluster.send_all([hot, *(fleet.read(instance, 0) for instance in range(size.tokens))])
            secrets = [(number % size.tokens, 1 + number // size.tokens) for number in range(reads)]
            uncached = [fleet.read(*secret) for secret in secrets]
            writes = [fleet.write(*secret) for secret in secrets]
            logins = [fleet.login(instance) for instance, _ in secrets]
            renewals = [fleet.renew(instance) for instance, _ in secrets]
            over_grpc = [started.calls.get(0)] * reads
            connect = partial(cluster.connect, IN_FLIGHT, IN_FLIGHT)
            in_bursts = partial(_count, cluster, directory, partial(_send_burst, cluster), IN_FLIGHT)
            in_loops = partial(_count, cluster, directory, _send_in_loop, math.ceil(reads / _LOOP_SAMPLES))
            return {
                "uncached read": in_bursts(connect(), uncached),
                "repeated read": in_bursts(connect(), [hot] * reads),
                "repeated gRPC read": in_bursts(cluster.connect_http2(_HTTP2_CONNECTIONS), over_grpc),
                "write": in_loops(connect(), writes),
                "login": in_loops(connect(), logins),
                "renewal": in_loops(connect(), renewals),
            }


def _send_burst(cluster: HttpCluster, connections: Sequence[Connection], requests: Sequence[Call]) -> LoadResult:
    """Let the requests arrive together, so that the size of a batch does not depend on the scheduler."""
    return run_burst(connections, requests, _paused(cluster.pids()))


def _send_in_loop(connections: Sequence[Connection], requests: Sequence[Call]) -> LoadResult:
    """For writes, because a short burst would end before the followers have applied it."""
    return run_closed_loop(connections, iter(requests), IN_FLIGHT)


@contextlib.contextmanager
def _paused(children: Sequence[int]) -> Iterator[None]:
    with contextlib.ExitStack() as stack:
        for pid in children:
            stack.callback(os.kill, pid, signal.SIGCONT)
            os.kill(pid, signal.SIGSTOP)
            os.waitid(os.P_PID, pid, os.WSTOPPED | os.WEXITED | os.WNOWAIT)
        yield


def _count(
    cluster: HttpCluster,
    directory: Path,
    send: Callable[[Sequence[Connection], Sequence[Call]], LoadResult],
    sample_size: int,
    connections: Sequence[Connection],
    requests: Sequence[Call],
) -> CallCounts:
    with contextlib.ExitStack() as stack:
        for connection in connections:
            stack.enter_context(contextlib.closing(connection)).open()
        parts = [requests[start : start + sample_size] for start in range(0, len(requests), sample_size)]
        return median_sample([_count_sample(cluster, directory, partial(send, connections, part)) for part in parts])


def _count_sample(cluster: HttpCluster, directory: Path, send: Callable[[], LoadResult]) -> CallCounts:
    _signal_nodes(cluster, directory, signal.SIGUSR1)
    result = send()
    counts = _signal_nodes(cluster, directory, signal.SIGUSR2)
    if result.failed:
        raise ServerError(f"{cluster.name} failed requests while counting its calls: {dict(result.failures)}")
    return {name: calls / result.operations for name, calls in counts.items()}


def _signal_nodes(cluster: HttpCluster, directory: Path, number: int) -> Counter[str]:
    """Signal every node's launcher, and return the sum of their counts."""
    for pid in cluster.pids():
        os.kill(pid, number)
    counts: Counter[str] = Counter()
    deadline = time.monotonic() + _ACKNOWLEDGE_S
    for pid in cluster.pids():
        file = directory / f"{pid}.json"
        while not file.exists():
            if time.monotonic() > deadline:
                raise ServerError(f"a node of {cluster.name} did not report its calls within {_ACKNOWLEDGE_S:.0f} s")
            time.sleep(0.01)
        counts.update(json.loads(file.read_text()))
        file.unlink()
    return counts
