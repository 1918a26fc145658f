"""Every workload by name."""

from collections.abc import Iterator
from contextlib import contextmanager
from random import Random

from holdfast.benchmarks.load import LoadResult, run_closed_loop
from holdfast.benchmarks.servers.contract import Server
from holdfast.benchmarks.workloads.contract import SECRETS, Plan, RunLoad, Workload
from holdfast.benchmarks.workloads.sdk import SDK
from holdfast.benchmarks.workloads.storm import STORM
from holdfast.benchmarks.workloads.streams import STREAMS, connected
from holdfast.benchmarks.workloads.watch import WATCH

# A thundering herd: many services start simultaneously, and each connects, logs in and reads its secrets.

SERVICES = 500
SECRETS_EACH = 5


@contextmanager
def _ready(server: Server, _plan: Plan, chance: Random) -> Iterator[RunLoad]:
    calls = [server.calls.login_machine(chance.sample(range(SECRETS), SECRETS_EACH)) for _ in range(SERVICES)]

    def go(_seconds: float) -> LoadResult:
        """Start all services once. An operation is one service getting its secrets, timed from the common start."""
        with connected(server, SERVICES, SERVICES) as connections:
            return run_closed_loop(connections, iter(calls), SERVICES)

    yield go


HERD = Workload(
    "herd", f"{SERVICES} services start concurrently: each connects, logs in and reads {SECRETS_EACH} secrets", _ready
)


WORKLOADS: dict[str, Workload] = {workload.name: workload for workload in (*STREAMS, *STORM, HERD, WATCH, *SDK)}
