"""Runs workloads on several servers in short alternating rounds, so that background load affects all equally."""

import dataclasses
import time
from collections.abc import Callable, Sequence
from random import Random

from holdfast.benchmarks.load import LoadResult, run_closed_loop
from holdfast.benchmarks.processes import cpu_s, resident_mib, threads_s
from holdfast.benchmarks.record import Round, Series, ServerSummary
from holdfast.benchmarks.servers.contract import Server, ServerError, UnsupportedFeature
from holdfast.benchmarks.workloads.contract import Plan, Workload
from holdfast.benchmarks.workloads.streams import connected

_FILL_CONNECTIONS, _FILL_PART = 4, 500
_FILL_ATTEMPTS = 10
_IDLE_S = 5.0

Say = Callable[[str], None]


def fill(server: Server, secrets: range, concurrency: int = 16) -> None:
    """Write secrets with `concurrency` concurrent requests. Retry failed chunks at a lower concurrency."""
    part = max(_FILL_PART, concurrency * 16)
    for first in range(0, len(secrets), part):
        attempts = 1
        while (done := _put(server, secrets[first : first + part], max(1, concurrency // attempts))).failed:
            if attempts == _FILL_ATTEMPTS:
                raise ServerError(f"cannot load the sample secrets into {server.name}: {done.failures}")
            attempts += 1


def fill_in_bulk(server: Server, secrets: range, in_a_request: int) -> None:
    """Create new secrets in bulk, `in_a_request` per request."""
    parts = [secrets[first : first + in_a_request] for first in range(0, len(secrets), in_a_request)]
    with connected(server, _FILL_CONNECTIONS, _FILL_CONNECTIONS) as connections:
        done = run_closed_loop(connections, map(server.calls.put_many, parts), _FILL_CONNECTIONS)
    if done.failed:
        fill(server, secrets)


def _put(server: Server, numbers: range, concurrency: int) -> LoadResult:
    calls = (dataclasses.replace(server.calls.put(number), patient=True) for number in numbers)
    with connected(server, _FILL_CONNECTIONS, concurrency) as connections:
        return run_closed_loop(connections, calls, concurrency)


def idle(server: Server) -> ServerSummary:
    """Measure the CPU usage of an idle server."""
    pids = server.pids()
    before_s = [cpu_s([pid]) for pid in pids]
    time.sleep(_IDLE_S)
    used = [(cpu_s([pid]) - before) / _IDLE_S for pid, before in zip(pids, before_s, strict=True)]
    return ServerSummary(server.name, sum(used) if pids else None, max(used, default=None))


def compare(servers: Sequence[Server], workload: Workload, plan: Plan, say: Say) -> list[Series]:
    """Run a workload on every server that supports it, rotating the order of the servers each round.

    A local workload runs with the first server only.
    """
    if workload.once:
        return [
            Series(workload.name, each.name, [_round(each, workload, plan, 0, Random(plan.seed))]) for each in servers
        ]
    plan = dataclasses.replace(plan, rounds=workload.rounds or plan.rounds)
    warm_ups: dict[str, Round] = {}
    for server in servers[:1] if workload.local else servers:
        try:
            warm_ups[server.name] = _round(server, workload, plan, plan.warm_up_s, Random(plan.seed))
        except UnsupportedFeature as missing:
            say(f"{workload.name}: not on {server.name}, which has no {missing}")
    supported = [server for server in servers if server.name in warm_ups]
    rounds: dict[str, list[Round]] = {name: [] for name in warm_ups}
    background_s = dict.fromkeys(warm_ups, 0.0)
    for number in range(plan.rounds if supported else 0):
        say(f"{workload.name}: round {number + 1} of {plan.rounds}")
        turn = number % len(supported)
        for server in (*supported[turn:], *supported[:turn]):
            others = [other for other in supported if other is not server and not workload.measures_client]
            before_s = [(other, cpu_s(other.pids())) for other in others]
            rounds[server.name].append(_round(server, workload, plan, plan.seconds, Random(plan.seed + number)))
            for other, other_before_s in before_s:
                background_s[other.name] += cpu_s(other.pids()) - other_before_s
    return [
        Series(workload.name, name, rounds[name], warm_up.done.failures, background_s[name])
        for name, warm_up in warm_ups.items()
    ]


def _round(server: Server, workload: Workload, plan: Plan, seconds: float, chance: Random) -> Round:
    pids = () if workload.local else server.pids()
    with workload.ready(server, plan, chance) as go:
        threads_before, before_s = threads_s(pids), {pid: cpu_s([pid]) for pid in pids}
        done = go(seconds)
        used_s, threads = {pid: cpu_s([pid]) - before_s[pid] for pid in pids}, threads_s(pids)
    if workload.measures_client:
        return Round(done, done.client_cpu_s, None)
    if not pids:
        return Round(done, None, None)
    busiest_s = max((after_s - threads_before.get(thread, 0.0) for thread, after_s in threads.items()), default=None)
    loop_s, node = max((threads[pid] - threads_before[pid], pid) for pid in pids)
    return Round(done, sum(used_s.values()), resident_mib(pids), busiest_s, loop_s, used_s[node])
