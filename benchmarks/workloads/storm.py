"""The effect of a login storm on other clients: the same steady reads with and without a storm."""

import dataclasses
import itertools
import threading
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, contextmanager
from random import Random

from holdfast.benchmarks.load import LoadResult, due_times_ns, run_closed_loop, run_open_loop
from holdfast.benchmarks.servers.contract import Server
from holdfast.benchmarks.workloads.contract import SECRETS, Plan, RunLoad, Workload
from holdfast.benchmarks.workloads.streams import connected

READS_PER_S = 40.0
"""The background reads per second if the load plan sets no rate."""

LOGINS = 64
"""The number of concurrent logins. Retryable failures are retried."""


def _reads(*, in_storm: bool) -> Callable[[Server, Plan, Random], AbstractContextManager[RunLoad]]:
    @contextmanager
    def ready(server: Server, plan: Plan, chance: Random) -> Iterator[RunLoad]:
        reads = itertools.cycle([server.calls.get(number) for number in chance.sample(range(SECRETS), SECRETS)])
        logins = itertools.repeat(dataclasses.replace(server.calls.login_person(), patient=True))
        with (
            connected(server, plan.connections, plan.in_flight) as readers,
            connected(server, plan.connections, LOGINS) as people,
        ):
            for connection in (*readers, *people):
                connection.open()

            def go(seconds: float) -> LoadResult:
                storm = threading.Thread(target=run_closed_loop, args=(people, logins, LOGINS, seconds))
                if in_storm:
                    storm.start()
                done = run_open_loop(
                    readers, reads, due_times_ns(plan.per_second or READS_PER_S, seconds, chance.random)
                )
                if in_storm:
                    storm.join()
                return done

            yield go

    return ready


STORM = (
    Workload("calm", f"read one of {SECRETS:,} secrets {READS_PER_S:.0f} times a second", _reads(in_storm=False)),
    Workload(
        "login-storm",
        f"read secrets at the same rate during {LOGINS} concurrent password logins",
        _reads(in_storm=True),
    ),
)
