"""Workloads that consist of independent, pre-encoded requests."""

import itertools
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from random import Random

from holdfast.benchmarks.load import LoadResult, due_times_ns, run_closed_loop, run_open_loop
from holdfast.benchmarks.sample_secrets import IN_A_FOLDER, folder
from holdfast.benchmarks.servers.contract import Calls, Server
from holdfast.benchmarks.wire.contract import Call, Connection
from holdfast.benchmarks.workloads.contract import SECRETS, Plan, RunLoad, Workload

BATCH = 100
ENCRYPTED = 1000

_MIXED = 4000
"""The number of requests in a mixed workload before the sequence repeats."""

_DIFFERENT_BATCHES = 50


def stream(
    name: str,
    summary: str,
    make: Callable[[Calls, Random], Sequence[Call]],
    *,
    secrets: int = SECRETS,
    concurrency_max: int = 1 << 30,
    everywhere: bool = False,
    once: bool = False,
    crowd: bool = False,
) -> Workload:
    """Return a workload that repeats the requests from `make`, in a closed or open loop according to the plan.

    concurrency_max: limits the in-flight requests, for expensive requests.
    everywhere: send requests to all nodes.
    once: finish a round when every request has been sent once.
    crowd: use four times as many in-flight requests on twice as many connections.
    """

    @contextmanager
    def ready(server: Server, plan: Plan, chance: Random) -> Iterator[RunLoad]:
        made = make(server.calls, chance)
        calls = iter(made) if once else itertools.cycle(made)
        in_flight = min(plan.in_flight * (4 if crowd else 1), concurrency_max)
        with connected(server, plan.connections * (2 if crowd else 1), in_flight, everywhere=everywhere) as connections:
            for connection in connections:
                connection.open()

            def go(seconds: float) -> LoadResult:
                if plan.per_second:
                    return run_open_loop(connections, calls, due_times_ns(plan.per_second, seconds, chance.random))
                return run_closed_loop(connections, calls, in_flight, seconds)

            yield go

    return Workload(name, summary, ready, secrets)


@contextmanager
def connected(server: Server, count: int, concurrency: int, *, everywhere: bool = False) -> Iterator[list[Connection]]:
    """Open connections, and close them on exit."""
    connections = server.connect_everywhere(count) if everywhere else server.connect(count, concurrency)
    try:
        yield connections
    finally:
        for connection in connections:
            connection.close()


def _gets(calls: Calls, chance: Random) -> Sequence[Call]:
    return [calls.get(number) for number in chance.sample(range(SECRETS), SECRETS)]


def _puts(calls: Calls, chance: Random) -> Sequence[Call]:
    return [calls.put(number) for number in chance.sample(range(SECRETS), SECRETS)]


def _mixed(reads: float) -> Callable[[Calls, Random], Sequence[Call]]:
    def make(calls: Calls, chance: Random) -> Sequence[Call]:
        gets, puts = _gets(calls, chance), _puts(calls, chance)
        return [chance.choice(gets if chance.random() < reads else puts) for _ in range(_MIXED)]

    return make


def _batches(calls: Calls, chance: Random) -> Sequence[Call]:
    return [calls.get_many(chance.sample(range(SECRETS), BATCH)) for _ in range(_DIFFERENT_BATCHES)]


STREAMS = (
    stream("get", f"read one of {SECRETS:,} secrets", _gets),
    stream("get-crowd", "read secrets with four times as many callers", _gets, crowd=True),
    stream("get-everywhere", "read secrets from all nodes, each of which serves them locally", _gets, everywhere=True),
    stream("get-crowd-everywhere", "like get-crowd, on all nodes", _gets, everywhere=True, crowd=True),
    stream("put", f"write a new version of one of {SECRETS:,} secrets", _puts),
    stream("read-heavy", "95 reads to 5 writes", _mixed(0.95)),
    stream("write-heavy", "5 reads to 95 writes", _mixed(0.05)),
    stream("batch-get", f"read {BATCH} secrets with one request", _batches, concurrency_max=8),
    stream(
        "encrypt",
        f"encrypt {ENCRYPTED:,} passwords with one request",
        lambda calls, _chance: [calls.encrypt_many(ENCRYPTED)],
        concurrency_max=4,
    ),
    stream(
        "list",
        f"list a folder of {IN_A_FOLDER:,} names, page after page",
        lambda calls, _chance: [calls.list(folder(0), IN_A_FOLDER)],
        secrets=IN_A_FOLDER,
        concurrency_max=8,
    ),
    stream("login", "machines log in with a role ID and a secret ID", lambda calls, _chance: [calls.login_machine()]),
    stream(
        "login-password",
        "users log in with a password, which is deliberately slow to hash",
        lambda calls, _chance: [calls.login_person()],
        concurrency_max=4,
    ),
)
