"""The cases of the sites benchmark. They share a cluster, and each returns its rows of the report."""

import itertools
import json
import re
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing
from dataclasses import replace
from functools import partial

from holdfast.benchmarks.figures import Row
from holdfast.benchmarks.fleet.cluster import HttpCluster, build_request
from holdfast.benchmarks.fleet.population import HOT
from holdfast.benchmarks.processes import anonymous_mib, cpu_s
from holdfast.benchmarks.servers.contract import ServerError
from holdfast.benchmarks.servers.fixtures import MACHINES, NAME
from holdfast.benchmarks.sites.deployment import NODES, Deployment
from holdfast.benchmarks.workloads.watch import CHANGE, Watchers

OTHER_WRITES_PER_S = 15
PROBES_PER_S = 8
MIX_PER_S = 500
LEASES_PER_S = 50
LEASE_TTL_S = 5
LEAKED_TOKENS = 10
WAIT_S_MAX = 180.0

_HOST = {"ip": "127.0.0.1"}


def round_trips(site: Deployment) -> Iterator[Row]:
    """Time each kind of request at the leader and at a far follower, beside other writes."""
    fleet = site.fleet
    numbers = itertools.count()
    requests = {
        "read": fleet.traffic(),
        "write": map(site.cluster.calls.put, numbers),
        "login": map(fleet.login, fleet.draw()),
        "renewal": map(fleet.renew, fleet.draw()),
    }
    places = (("the leader", site.leader, 1.3), ("a far follower", site.far_follower, 2.4))
    for (place, address, trips_max), (kind, calls) in itertools.product(places, requests.items()):
        with ThreadPoolExecutor(1) as thread:
            writes = map(site.cluster.calls.put, numbers)
            others = thread.submit(site.at_rate, [site.leader], writes, OTHER_WRITES_PER_S, site.seconds)
            median_ms = site.at_rate([address], calls, PROBES_PER_S, site.seconds).latencies.percentile_ms(0.5)
            others.result()
        trips = median_ms / site.round_trip_ms
        target = "" if kind == "read" else f"at most {trips_max}"
        measure = f"round trips of a {kind} at {place}"
        yield Row(measure, target, f"{trips:.2f}", is_met=trips <= trips_max, cost=round(trips, 2))


def mix(site: Deployment) -> Iterator[Row]:
    """Send the fleet mix to all nodes."""
    result = site.at_rate(site.cluster.addresses, site.fleet.traffic(changes=0.02), MIX_PER_S, 2 * site.seconds)
    latencies = "; ".join(f"{result.latencies.percentile_ms(share):.0f}" for share in (0.5, 0.95, 0.99))
    measure = f"the fleet mix at {MIX_PER_S} a second on all nodes: p50; p95; p99, ms"
    yield Row(measure, "", latencies, cost=result.latencies.percentile_ms(0.95))


def secret_ids(site: Deployment) -> Iterator[Row]:
    """Request secret IDs of one role at a far follower."""
    call = build_request(f"auth/{MACHINES}/role/{NAME}/secret-id", site.cluster.root_token, {}, "secret_id")
    result = site.saturate(site.far_follower, itertools.repeat(call), 100)
    rate = result.operations / result.wall_s
    yield Row("secret IDs of one role a second", "twice Vault's", f"{rate:.0f}", cost=1 / rate, cost_ratio_max=0.5)


def wrapped_reads(site: Deployment) -> Iterator[Row]:
    """Read one secret with response wrapping at a far follower."""
    read = build_request(f"secret/data/{HOT}", site.fleet.token, expected="creation_path")
    call = replace(read, headers=(*read.headers, (b"x-vault-wrap-ttl", b"1h")))
    result = site.saturate(site.far_follower, itertools.repeat(call), 100)
    rate = result.operations / result.wall_s
    yield Row("wrapped reads of one secret a second", "", f"{rate:.0f}", cost=1 / rate)


def expiry(site: Deployment) -> Iterator[Row]:
    """Issue short leases, and poll when each disappears."""
    path = _mount_leases(site.cluster, "expiring", LEASE_TTL_S)
    first = site.cluster.write(path, _HOST)["lease_id"].rpartition("/")[2]  # a new leader expires nothing at first
    _wait(lambda: first not in _list_leases(site.cluster, path), "the first lease remained")
    seconds = site.expiry_seconds
    expiries: dict[str, float] = {}
    lateness_s: list[float] = []

    def record(sent_s: float, response: bytes) -> None:
        expiries[_lease_name(response)] = sent_s + LEASE_TTL_S

    call = build_request(path, site.cluster.root_token, _HOST, "lease_id")
    calls = (replace(call, then=partial(record, time.monotonic())) for _ in itertools.count())
    with ThreadPoolExecutor(1) as thread:
        load = thread.submit(site.at_rate, [site.leader], calls, LEASES_PER_S, seconds)

        def is_drained() -> bool:
            is_issued = load.done()
            ended = set(expiries) - _list_leases(site.cluster, path)
            now_s = time.monotonic()
            lateness_s.extend(now_s - expiries.pop(name) for name in ended)
            return is_issued and not expiries

        _wait(is_drained, "expired leases remained", pause_s=0.1, limit_s=seconds + WAIT_S_MAX)
        load.result()
    lateness_s.sort()
    measure = f"lateness of expiry at {LEASES_PER_S} leases a second for {seconds:.0f} s: least; p95; most, s"
    least_s = lateness_s[0]
    p95_s = lateness_s[int(len(lateness_s) * 0.95)]
    value = f"{least_s:.2f}; {p95_s:.2f}; {lateness_s[-1]:.2f}"
    yield Row(measure, "none below 0; p95 under 1", value, is_met=least_s >= 0 and p95_s < 1, cost=p95_s)


def revocation(site: Deployment) -> Iterator[Row]:
    """Revoke tokens that have a lease each, just after a sweep of expired tokens."""
    cluster = site.cluster
    root = cluster.root_token
    count = site.fleet.size.tokens * 2 // 5

    with site.without_distance():
        path = _mount_leases(cluster, "leaked", 3600)
        cluster.write("sys/policies/acl/leaked", {"policy": f'path "{path}" {{ capabilities = ["update"] }}'})
        created = [cluster.write("auth/token/create-orphan", {"policies": ["leaked"]}) for _ in range(LEAKED_TOKENS)]
        tokens = [response["auth"]["client_token"] for response in created]
        leases = set(map(_lease_name, cluster.send_all([build_request(path, token, _HOST) for token in tokens])))
        if not leases <= _list_leases(cluster, path):
            raise ServerError(f"{cluster.name} does not list the leases that it issued")
        cluster.write("sys/auth/unused", {"type": "approle"})
        live = _count_accessors(cluster)
        cluster.send_all([build_request("auth/token/create-orphan", root, {"policies": [NAME], "ttl": "1s"})] * count)
    created_at = time.time()
    time.sleep(1)
    cluster.send_all([replace(build_request("sys/auth/unused", root), method=b"DELETE")])  # starts Holdfast's sweep
    _wait(lambda: _stores_at_most(cluster, live + count // 10, created_at), "expired tokens remained", pause_s=2)
    began_s = time.monotonic()
    cluster.send_all([build_request("auth/token/revoke", root, {"token": token}) for token in tokens])
    _wait(lambda: not leases & _list_leases(cluster, path), "the leases of revoked tokens remained", pause_s=0.1)
    took_s = time.monotonic() - began_s
    measure = f"a revoked token's lease remains, after a sweep of {count:,} tokens, s"
    yield Row(measure, "at most 3", f"{took_s:.1f}", is_met=took_s <= 3, cost=round(took_s, 1))


def watches(site: Deployment) -> Iterator[Row]:
    """Let the leader's share of the fleet watch its secrets. Vault has no watches."""
    cluster = site.cluster
    if cluster.kind == "vault":
        return
    count = site.fleet.size.tokens // NODES
    pids = [cluster.pids()[cluster.addresses.index(site.leader)]]
    policy = cluster.read("sys/policies/acl/default")["data"]["policy"]
    rule = f'path "secret/data/{HOT}" {{ capabilities = ["read"] }}'
    cluster.write("sys/policies/acl/default", {"policy": f"{policy}\n{rule}"})
    before_mib = anonymous_mib(pids)
    with ExitStack() as stack:
        connections = [stack.enter_context(closing(each)) for each in cluster.connect_http2(count // 30 + 1)]
        for connection in connections:
            connection.open()
        watchers = Watchers(connections, [site.fleet.watch(instance) for instance in range(count)])
        idle_s = 20 * site.seconds
        before_s = cpu_s(pids)
        watchers.await_event(CHANGE, idle_s)  # receives the heartbeats
        measure = f"{count:,} watches of {site.fleet.size.secrets_each + 1} secrets: the idle node's share of a core"
        share = (cpu_s(pids) - before_s) / idle_s
        yield Row(measure, "at most 8%", f"{share:.1%}", is_met=share <= 0.08)
        added_mib = anonymous_mib(pids) - before_mib
        yield Row("the memory that they add, MiB", "at most 130", f"{added_mib:.0f}", is_met=added_mib <= 130)
        cluster.write("sys/mounts/unrelated", {"type": "transit"})
        began_s = time.monotonic()
        cluster.write(f"secret/data/{HOT}", {"data": {"password": "changed"}})
        if len(watchers.await_event(CHANGE, WAIT_S_MAX)) < count:
            raise ServerError(f"some watches got no event within {WAIT_S_MAX:.0f} s")
        took_s = time.monotonic() - began_s
    yield Row("a change reaches them all after an unrelated mount, s", "at most 1", f"{took_s:.2f}", is_met=took_s <= 1)


CASES = {
    "round-trips": round_trips,
    "mix": mix,
    "secret-ids": secret_ids,
    "wrapped-reads": wrapped_reads,
    "watches": watches,
    "expiry": expiry,
    "revocation": revocation,
}
"""The cases that may leave a backlog come last."""


def _mount_leases(cluster: HttpCluster, mount: str, ttl_s: int) -> str:
    """Return a path that issues SSH one-time passwords, which are leases without an external system."""
    cluster.write(f"sys/mounts/{mount}", {"type": "ssh"})
    cluster.write(f"{mount}/roles/app", {"key_type": "otp", "default_user": "app", "cidr_list": "127.0.0.0/8"})
    cluster.write(f"{mount}/creds/app", _HOST)  # a long lease, because listing an empty folder is an error
    cluster.write(f"sys/mounts/{mount}/tune", {"default_lease_ttl": f"{ttl_s}s"})
    return f"{mount}/creds/app"


def _list_leases(cluster: HttpCluster, path: str) -> set[str]:
    return set(cluster.read(f"sys/leases/lookup/{path}?list=true")["data"]["keys"])


def _lease_name(response: bytes) -> str:
    return str(json.loads(response)["lease_id"]).rpartition("/")[2]


def _count_accessors(cluster: HttpCluster) -> int:
    return len(cluster.read("auth/token/accessors?list=true")["data"]["keys"])


def _stores_at_most(cluster: HttpCluster, tokens: int, since: float) -> bool:
    """Return whether a count that began after a Unix time found at most this many tokens, including expired ones."""
    if cluster.kind == "vault":
        return _count_accessors(cluster) <= tokens
    # Holdfast's list omits a token as soon as it expires.
    page = cluster.send_all([build_request("sys/metrics?format=prometheus", cluster.root_token)])[0].decode()
    gauges = {name: float(value) for name, value in re.findall(r"^holdfast_(\w+) (\S+)$", page, re.MULTILINE)}
    began_at = gauges.get("usage_timestamp_seconds", 0) - gauges.get("usage_duration_seconds", 0)
    return began_at > since and gauges["tokens"] <= tokens


def _wait(is_done: Callable[[], bool], problem: str, *, pause_s: float = 0.5, limit_s: float = WAIT_S_MAX) -> None:
    deadline_s = time.monotonic() + limit_s
    while not is_done():
        if time.monotonic() > deadline_s:
            raise ServerError(f"{problem} after {limit_s:.0f} s")
        time.sleep(pause_s)
