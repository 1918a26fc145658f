"""The cases of the isolation benchmark. Each gets a new cluster, and returns its rows of the report."""

import asyncio
import contextlib
import time
from collections import Counter
from collections.abc import Sequence
from typing import NamedTuple

from holdfast.benchmarks.figures import Row
from holdfast.benchmarks.fleet.cluster import HttpCluster, build_request
from holdfast.benchmarks.isolation.clients import Clients, Result
from holdfast.benchmarks.isolation.kubernetes import kubernetes_mount
from holdfast.benchmarks.percentiles import figures
from holdfast.benchmarks.processes import cpu_s
from holdfast.benchmarks.servers.contract import ServerError
from holdfast.benchmarks.wire.contract import Call

QUIET_PER_S = 10
SILENT_MOUNTS = 20
SILENT_MOUNT_PER_S = 2

OVERLOAD = 5
NORMAL_LOAD = 0.4
"""The loads, as multiples of the measured capacity."""

NORMAL_S = 1.0
"""Service is normal again once every operation succeeds within this time."""

TIMEOUT_S = 5.0
PATIENT_TIMEOUT_S = 60.0


class Size(NamedTuple):
    """seconds: the length of a load. pods: the number of simultaneous logins."""

    seconds: float
    pods: int


async def outage(cluster: HttpCluster, size: Size) -> list[Row]:
    """Log in at a healthy Kubernetes mount while the API servers of other mounts are silent."""
    async with contextlib.AsyncExitStack() as stack:
        login = await stack.enter_async_context(kubernetes_mount(cluster, "healthy", review_s=0))
        hanging = [
            await stack.enter_async_context(kubernetes_mount(cluster, f"silent-{number}", review_s=None))
            for number in range(SILENT_MOUNTS)
        ]
        quiet = stack.enter_context(Clients(cluster, timeout_s=TIMEOUT_S))
        pods = stack.enter_context(Clients(cluster, timeout_s=size.seconds))
        await quiet.at_rate(login, QUIET_PER_S, 1)
        usual = await quiet.at_rate(login, QUIET_PER_S, size.seconds / 2)

        async def hang(number: int) -> list[Result]:
            await asyncio.sleep(number / SILENT_MOUNTS / SILENT_MOUNT_PER_S)
            return await pods.at_rate(hanging[number], SILENT_MOUNT_PER_S, size.seconds)

        probe = quiet.at_rate(login, QUIET_PER_S, size.seconds)
        during, *_ = await asyncio.gather(probe, *map(hang, range(SILENT_MOUNTS)))
    growth = round(_p95_ms(during) / _p95_ms(usual), 2)
    measure = f"growth of a login's p95 beside {SILENT_MOUNTS} silent mounts"
    return [
        _count_successes(f"a healthy mount's logins beside {SILENT_MOUNTS} silent ones", during),
        Row(measure, "at most 2", f"{growth:.2f}", is_met=growth <= 2, cost=growth),
    ]


async def noisy_tenant(cluster: HttpCluster, size: Size) -> list[Row]:
    """Read and log in while another tenant requests too many RSA certificates."""
    cluster.write("sys/mounts/pki", {"type": "pki"})
    cluster.write("pki/root/generate/internal", {"common_name": "Root", "ttl": "48h"})
    cluster.write("pki/roles/web", {"allow_any_name": True, "ttl": "1h"})
    cluster.send_all([cluster.calls.put(0)])
    issue = build_request("pki/issue/web", cluster.root_token, {"common_name": "example.test"}, "certificate")
    login = _enable_approle(cluster, "quiet")
    capacity = await _measure_capacity(cluster, issue, 12, size)
    with Clients(cluster, timeout_s=PATIENT_TIMEOUT_S) as noisy, Clients(cluster, timeout_s=TIMEOUT_S) as quiet:
        load = asyncio.create_task(noisy.at_rate(issue, OVERLOAD * capacity, 2 * size.seconds))
        await asyncio.sleep(size.seconds)  # the queues fill
        probes = (quiet.at_rate(call, QUIET_PER_S, size.seconds) for call in (cluster.calls.get(0), login))
        reads, logins = await asyncio.gather(*probes)
        load.cancel()
        await asyncio.wait({load})
    return [
        Row("capacity, RSA certificates a second", "", f"{capacity:.0f}", cost=1 / capacity),
        _count_successes(f"a quiet tenant's reads beside {OVERLOAD} times that capacity", reads),
        _count_successes(f"a quiet tenant's logins beside {OVERLOAD} times that capacity", logins),
    ]


async def rollout(cluster: HttpCluster, size: Size) -> list[Row]:
    """Let many pods log in at once, each on a new connection and without retries."""
    async with kubernetes_mount(cluster, "pods", review_s=0.1) as login:
        with Clients(cluster, timeout_s=PATIENT_TIMEOUT_S) as pods:
            await pods.at_rate(login, QUIET_PER_S, 1)
            before_s = cpu_s(cluster.pids())
            results = await asyncio.gather(*(pods.send(login, time.monotonic()) for _ in range(size.pods)))
            used_s = cpu_s(cluster.pids()) - before_s
    each_ms = used_s / size.pods * 1000
    measure = "CPU time of a simultaneous Kubernetes login with its TLS handshake"
    return [
        _count_successes("simultaneous Kubernetes logins", results),
        Row(measure, "less than Vault", f"{each_ms:.1f} ms", cost=each_ms, cost_ratio_max=1),
    ]


async def goodput(cluster: HttpCluster, size: Size) -> list[Row]:
    """Send too many AppRole logins, with timeouts and two retries, and then a normal load."""
    login = _enable_approle(cluster, "busy")
    capacity = await _measure_capacity(cluster, login, 48, size)
    term = cluster.read_term()
    with Clients(cluster, timeout_s=TIMEOUT_S, retries=2) as busy, Clients(cluster, timeout_s=TIMEOUT_S) as normal:
        await busy.fill(round(2 * TIMEOUT_S * capacity))  # enough for a backlog of twice the timeout
        end_s = time.monotonic() + size.seconds
        load = asyncio.create_task(busy.at_rate(login, OVERLOAD * capacity, size.seconds))
        await asyncio.sleep(size.seconds)
        sent = busy.sent
        afterwards = await normal.at_rate(login, NORMAL_LOAD * capacity, 1.5 * size.seconds)
        served = sum(not result.failure and result.done_s <= end_s for result in await load)
    slow = [result for result in afterwards if result.failure or result.done_s - result.due_s > NORMAL_S]
    recovery_s = slow[-1].due_s - end_s if slow else 0
    has_recovered = afterwards[-1] not in slow
    recovery = f"{recovery_s:.1f}" if has_recovered else f"over {recovery_s:.1f}"
    possible = capacity * size.seconds
    share = served / possible
    elections = cluster.read_term() - term
    return [
        Row("capacity, AppRole logins a second", "", f"{capacity:.0f}"),
        Row(
            f"goodput at {OVERLOAD} times that, relative to capacity",
            "at least 0.7",
            f"{share:.2f}",
            is_met=share >= 0.7,
        ),
        Row("attempts that got a connection, relative to capacity", "", f"{sent / possible:.1f}"),
        Row("the generator's longest lag, s", "", f"{busy.lag_s:.1f}"),
        Row("seconds until service is normal", "at most 5", recovery, is_met=has_recovered and recovery_s <= 5),
        Row("elections", "0", str(elections), is_met=not elections),
    ]


CASES = {"outage": outage, "noisy-tenant": noisy_tenant, "rollout": rollout, "goodput": goodput}


def _enable_approle(cluster: HttpCluster, path: str) -> Call:
    cluster.write(f"sys/auth/{path}", {"type": "approle"})
    cluster.write(f"auth/{path}/role/app", {"role_id": "app"})
    secret_id = cluster.write(f"auth/{path}/role/app/secret-id", {})["data"]["secret_id"]
    return build_request(f"auth/{path}/login", "", {"role_id": "app", "secret_id": secret_id}, "client_token")


async def _measure_capacity(cluster: HttpCluster, call: Call, in_flight: int, size: Size) -> float:
    with Clients(cluster, timeout_s=PATIENT_TIMEOUT_S) as clients:
        await clients.measure_capacity(call, in_flight, 1)
        capacity = await clients.measure_capacity(call, in_flight, size.seconds / 3)
    if not capacity:
        raise ServerError(f"{cluster.name} rejected every request to {call.path.decode()}")
    return capacity


def _p95_ms(results: Sequence[Result]) -> float:
    return figures("", [result.done_s - result.due_s for result in results if not result.failure], 0, 0).p95_ms


def _count_successes(measure: str, results: Sequence[Result]) -> Row:
    failures = Counter(result.failure for result in results if result.failure)
    successes = len(results) - failures.total()
    served = f"{successes} of {len(results)}" + (f", p95 {_p95_ms(results):.0f} ms" if successes else "")
    value = "; ".join([served, *(f"{failure} ({count})" for failure, count in failures.items())])
    return Row(measure, "all", value, is_met=not failures, cost=failures.total())
