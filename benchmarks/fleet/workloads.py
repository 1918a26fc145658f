"""The workloads of `holdfast-bench fleet`. They use HTTP/1.1 and the leader, unless their summary says otherwise."""

import base64
import functools
import itertools
import json
import math
import operator
import time
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import AbstractContextManager, contextmanager
from dataclasses import dataclass, replace
from datetime import UTC, datetime
from random import Random

from holdfast.benchmarks import sample_secrets
from holdfast.benchmarks.fleet import key_services, kv_command
from holdfast.benchmarks.fleet.cluster import build_request
from holdfast.benchmarks.fleet.population import HOT, ISSUE, Fleet, read_secret
from holdfast.benchmarks.histogram import Histogram
from holdfast.benchmarks.load import LoadResult, run_closed_loop, run_open_loop
from holdfast.benchmarks.servers import plugin
from holdfast.benchmarks.servers.contract import Server, ServerError
from holdfast.benchmarks.servers.fixtures import ENCRYPT
from holdfast.benchmarks.servers.holdfast import StartedHoldfast
from holdfast.benchmarks.wire.contract import Call, Connection
from holdfast.benchmarks.workloads import catalogue
from holdfast.benchmarks.workloads.contract import SECRETS, Plan, RunLoad, Workload
from holdfast.common.aws_signing import sign_with_token

CHANGES = 0.02
"""The share of logins in the fleet's traffic, and also the share of writes."""

STARTING = 500
"""The number of instances that start simultaneously in a cold start. The next group starts when they have finished."""

FIXED_RATES = {f"get-fleet-{rate}": rate for rate in (100, 250, 500, 1000, 2000)}
"""The requests a second of each open-loop workload."""

_REVOCATIONS_PER_S = 100
"""A round revokes this many certificates for each of its seconds, as fast as it can."""

_OVERTIME_S = 1.0
"""How long after the end of a round an overloaded server is still sent overdue requests."""

Ready = Callable[[Fleet, Plan], AbstractContextManager[RunLoad]]
Requests = Callable[[Fleet], Iterable[Call]]


@dataclass(frozen=True)
class FleetWorkload:
    """A named load on a fleet.

    holdfast_only: Vault lacks the API, and runs the `get` workload instead.
    kinds: the kinds of cluster that run it by default. once, measures_client: as in `Workload`.
    """

    name: str
    summary: str
    ready: Ready
    holdfast_only: bool = False
    kinds: tuple[str, ...] = ("holdfast", "vault")
    once: bool = False
    measures_client: bool = False

    def bind(self, fleets: Mapping[str, Fleet]) -> Workload:
        """Return the workload for the given fleets, which are keyed by server name."""

        @contextmanager
        def ready(server: Server, plan: Plan, _random: Random) -> Iterator[RunLoad]:
            fleet = fleets[server.name]
            supported = not self.holdfast_only or isinstance(fleet.cluster.started, StartedHoldfast)
            with (self.ready if supported else _closed_loop(_cached_read))(fleet, plan) as run:
                yield run

        return Workload(self.name, self.summary, ready, once=self.once, measures_client=self.measures_client)


@contextmanager
def _closing(connections: Sequence[Connection]) -> Iterator[Sequence[Connection]]:
    try:
        yield connections
    finally:
        for connection in connections:
            connection.close()


def _to_leader(fleet: Fleet, _plan: Plan, in_flight: int) -> Sequence[Connection]:
    return fleet.cluster.connect(in_flight, in_flight)


def _to_all_nodes(fleet: Fleet, _plan: Plan, in_flight: int) -> Sequence[Connection]:
    return fleet.cluster.connect_everywhere(in_flight)


def _to_follower(fleet: Fleet, _plan: Plan, in_flight: int) -> Sequence[Connection]:
    leader = fleet.cluster.find_leader()
    followers = [address for address in fleet.cluster.addresses if address != leader]
    if not followers:
        raise ServerError(f"{fleet.cluster.name} has no follower: start at least two nodes")
    return fleet.cluster.connect_to(followers[:1], in_flight)


def _over_http2(fleet: Fleet, plan: Plan, _in_flight: int) -> Sequence[Connection]:
    return fleet.cluster.connect_http2(plan.connections)


def _closed_loop(
    requests: Requests, connect: Callable[[Fleet, Plan, int], Sequence[Connection]] = _to_leader, in_flight_max: int = 0
) -> Ready:
    """Return a load that keeps a fixed number of `requests` in flight. A list of requests is repeated."""

    @contextmanager
    def ready(fleet: Fleet, plan: Plan) -> Iterator[RunLoad]:
        built, in_flight = requests(fleet), min(plan.in_flight, in_flight_max or plan.in_flight)
        calls = itertools.cycle(built) if isinstance(built, list) else iter(built)
        with _closing(connect(fleet, plan, in_flight)) as connections:
            for connection in connections:
                connection.open()
            yield lambda seconds: run_closed_loop(connections, calls, in_flight, seconds)

    return ready


def _fleet_mix(fleet: Fleet) -> Iterable[Call]:
    return fleet.traffic(changes=CHANGES)


def _fixed_rate(per_second: int, requests: Requests = _fleet_mix) -> Ready:
    """Return the requests as an open loop on all nodes. Waiting for a free connection counts as latency."""

    @contextmanager
    def ready(fleet: Fleet, plan: Plan) -> Iterator[RunLoad]:
        def run(seconds: float) -> LoadResult:
            arrivals_ns = fleet.draw_arrivals_ns(per_second, seconds)
            until = time.perf_counter() + seconds + _OVERTIME_S
            due_ns = itertools.takewhile(lambda _due_ns: time.perf_counter() < until, arrivals_ns)
            return run_open_loop(connections, iter(requests(fleet)), due_ns)

        with _closing(fleet.cluster.connect_everywhere(plan.in_flight)) as connections:
            for connection in connections:
                connection.open()
            yield run

    return ready


def _send_on_new_connections(fleet: Fleet, addresses: Sequence[str], calls: Sequence[Call]) -> LoadResult:
    """Open a connection for each call, with a full handshake, and send all calls at once."""
    with _closing(fleet.cluster.connect_to(addresses, len(calls))) as connections:
        return run_closed_loop(connections, iter(calls), len(calls))


@contextmanager
def _new_connections(fleet: Fleet, plan: Plan) -> Iterator[RunLoad]:
    leader, calls = fleet.cluster.find_leader(), _cached_read(fleet) * plan.in_flight

    def run(seconds: float) -> LoadResult:
        until, results = time.perf_counter() + seconds, list[LoadResult]()
        while not results or time.perf_counter() < until:
            results.append(_send_on_new_connections(fleet, [leader], calls))
        return functools.reduce(operator.add, results)

    yield run


@contextmanager
def _cold_start(fleet: Fleet, _plan: Plan) -> Iterator[RunLoad]:
    """Start every instance once. No request is retried, so a rejection counts as a failure."""
    calls = [fleet.start_up(instance, catalogue.SECRETS_EACH) for instance in range(fleet.size.tokens)]

    def run(_seconds: float) -> LoadResult:
        began = time.perf_counter()
        groups = (calls[first : first + STARTING] for first in range(0, len(calls), STARTING))
        results = [_send_on_new_connections(fleet, fleet.cluster.addresses, group) for group in groups]
        return replace(functools.reduce(operator.add, results), wall_s=time.perf_counter() - began)

    yield run


@contextmanager
def _snapshot(fleet: Fleet, _plan: Plan) -> Iterator[RunLoad]:
    leader = fleet.cluster.find_leader()

    def run(_seconds: float) -> LoadResult:
        began_ns, cpu_began_s = time.perf_counter_ns(), time.process_time()
        if not fleet.cluster.download("sys/storage/raft/snapshot", leader):
            raise ServerError(f"{fleet.cluster.name} sent an empty snapshot")
        took_ns = time.perf_counter_ns() - began_ns
        return LoadResult(1, 0, {}, took_ns / 1e9, time.process_time() - cpu_began_s, Histogram.of([took_ns]))

    yield run


@contextmanager
def _idle(_fleet: Fleet, _plan: Plan) -> Iterator[RunLoad]:
    def run(seconds: float) -> LoadResult:
        time.sleep(seconds)
        return LoadResult(1, 0, {}, seconds, 0.0, Histogram())

    yield run


@contextmanager
def _revocations(fleet: Fleet, plan: Plan) -> Iterator[RunLoad]:
    def count(seconds: float) -> int:
        return math.ceil(seconds * _REVOCATIONS_PER_S)

    calls = key_services.revocations(fleet, count(plan.warm_up_s) + count(plan.seconds))
    with _closing(_to_leader(fleet, plan, plan.in_flight)) as connections:
        for connection in connections:
            connection.open()
        yield lambda seconds: run_closed_loop(connections, itertools.islice(calls, count(seconds)), plan.in_flight)


def _cached_read(fleet: Fleet) -> list[Call]:
    return [read_secret(HOT, fleet.token)]


def _writes(fleet: Fleet) -> Iterable[Call]:
    return map(fleet.cluster.calls.put, itertools.cycle(range(min(SECRETS, fleet.size.names))))


def _logins(fleet: Fleet) -> Iterable[Call]:
    return map(fleet.login, fleet.draw())


def _renewals(fleet: Fleet) -> Iterable[Call]:
    return map(fleet.renew, fleet.draw())


def _encryptions(fleet: Fleet) -> Iterator[Call]:
    for number in fleet.draw(1 << 30):
        plaintext = base64.b64encode(b"%024d" % number).decode()
        yield build_request(ENCRYPT, fleet.token, {"plaintext": plaintext}, ":v1:")


def _certificates(fleet: Fleet) -> Iterator[Call]:
    for number in fleet.draw():
        yield build_request(ISSUE, fleet.token, {"common_name": f"host-{number}.example.com"}, "PRIVATE KEY")


def _aws_read(fleet: Fleet) -> list[Call]:
    body = json.dumps({"SecretId": HOT}).encode()
    signed = sign_with_token("GetSecretValue", body, fleet.token, datetime.now(UTC))
    headers = tuple((name.encode(), value.encode()) for name, value in signed.items())
    return [replace(read_secret(HOT, ""), method=b"POST", path=b"/", headers=headers, body=body)]


def _azure_read(fleet: Fleet) -> list[Call]:
    headers = ((b"authorization", f"Bearer {fleet.token}".encode()),)
    return [replace(read_secret(HOT, ""), path=f"/secrets/{HOT}?api-version=7.5".encode(), headers=headers)]


def _plugin_reads(fleet: Fleet) -> list[Call]:
    path = f"{plugin.MOUNT}/data/read"
    fleet.cluster.write(path, {"password": "correct-horse"})
    return [build_request(path, fleet.token, expected="correct-horse")]


def _plugin_writes(fleet: Fleet) -> Iterator[Call]:
    for number in fleet.draw(SECRETS):
        yield build_request(f"{plugin.MOUNT}/data/{number}", fleet.token, sample_secrets.content(number), '"operation"')


def _plugin_leases(fleet: Fleet) -> list[Call]:
    return [build_request(f"{plugin.MOUNT}/creds/web", fleet.token, expected='"password"')]


_STATE_CHANGES = {"put": _writes, "login-jwt": _logins, "renew": _renewals}
_ALL_KINDS = ("holdfast", "workers", "vault")
_WORKLOADS = (
    FleetWorkload(
        "get-fleet",
        "96% reads, 2% logins and 2% writes on all nodes; tokens and secrets are drawn uniformly",
        _closed_loop(_fleet_mix, _to_all_nodes),
        kinds=_ALL_KINDS,
    ),
    *(
        FleetWorkload(name, f"like get-fleet, at {rate} requests a second", _fixed_rate(rate))
        for name, rate in FIXED_RATES.items()
    ),
    FleetWorkload(
        "get-fleet-skewed",
        "like get-fleet, but tokens and secrets are drawn by Zipf's law",
        _closed_loop(lambda fleet: fleet.traffic(changes=CHANGES, skewed=True), _to_all_nodes),
    ),
    FleetWorkload("get-all-tokens", "uniform reads with all tokens", _closed_loop(Fleet.traffic), kinds=_ALL_KINDS),
    FleetWorkload(
        "get-few-tokens",
        "uniform reads with a tenth of the tokens",
        _closed_loop(lambda fleet: fleet.traffic(max(1, fleet.size.tokens // 10))),
    ),
    FleetWorkload("get", "one token reads one cached secret", _closed_loop(_cached_read), kinds=_ALL_KINDS),
    FleetWorkload("get-h2", "like get, over HTTP/2", _closed_loop(_cached_read, _over_http2)),
    FleetWorkload("get-single", "like get, with one request in flight", _closed_loop(_cached_read, in_flight_max=1)),
    FleetWorkload("get-new-tls", "like get, with a new TLS connection for each request", _new_connections),
    FleetWorkload(
        "grpc-get",
        "a cached read over gRPC; Vault runs get",
        _closed_loop(lambda fleet: [fleet.cluster.started.calls.get(0)], _over_http2),
        holdfast_only=True,
    ),
    FleetWorkload(
        "aws-get", "a cached read through the AWS API; Vault runs get", _closed_loop(_aws_read), holdfast_only=True
    ),
    FleetWorkload(
        "azure-get",
        "a cached read through the Azure API; Vault runs get",
        _closed_loop(_azure_read),
        holdfast_only=True,
    ),
    FleetWorkload("put", "one token writes new versions of secrets", _closed_loop(_writes)),
    FleetWorkload("put-200", "like put, on all nodes, at 200 writes a second", _fixed_rate(200, _writes)),
    FleetWorkload("login-approle", "AppRole logins", _closed_loop(lambda fleet: [fleet.cluster.calls.login_machine()])),
    FleetWorkload("login-jwt", "JWT logins of the fleet", _closed_loop(_logins)),
    FleetWorkload("login-kubernetes", "logins of one service account", _closed_loop(lambda fleet: [fleet.pod_login])),
    FleetWorkload("renew", "token renewals of the fleet", _closed_loop(_renewals)),
    *(
        FleetWorkload(
            f"{name}-everywhere",
            f"like {name}, with clients on all nodes",
            _closed_loop(requests, _to_all_nodes),
            kinds=("holdfast", "workers"),
        )
        for name, requests in _STATE_CHANGES.items()
    ),
    *(
        FleetWorkload(
            f"{name}-single", f"like {name}, with one request in flight", _closed_loop(requests, in_flight_max=1)
        )
        for name, requests in _STATE_CHANGES.items()
    ),
    FleetWorkload("encrypt", "transit encryption of one value", _closed_loop(_encryptions)),
    FleetWorkload("pki-issue", "issuance of a P-256 key and certificate", _closed_loop(_certificates)),
    FleetWorkload(
        "list",
        "a list of the whole folder, with 4 requests in flight",
        _closed_loop(
            lambda fleet: [fleet.cluster.calls.list(sample_secrets.folder(0), fleet.size.names)], in_flight_max=4
        ),
    ),
    FleetWorkload("idle", "no requests; an operation is a whole round", _idle),
    *(
        FleetWorkload(
            name,
            f"the command `{program} kv get`, beside `vault kv get`",
            functools.partial(kv_command.ready, program),
            measures_client=True,
        )
        for name, program in (("kv-get", "holdfast"), ("kv-get-vault", "holdfast-vault"))
    ),
    FleetWorkload("snapshot", "the download of one snapshot, without other load", _snapshot, once=True),
    FleetWorkload(
        "cold-start",
        f"every instance connects to a node, logs in and reads {catalogue.SECRETS_EACH} secrets; {STARTING} at a time",
        _cold_start,
        once=True,
    ),
)
_PLUGIN_WORKLOADS = (
    FleetWorkload("plugin-get", "a binary plugin reads one entry", _closed_loop(_plugin_reads)),
    FleetWorkload("plugin-put", "a binary plugin checks for an entry and writes it", _closed_loop(_plugin_writes)),
    FleetWorkload("plugin-lease", "a binary plugin stores and returns a leased secret", _closed_loop(_plugin_leases)),
)
KEY_WORKLOADS = (
    FleetWorkload("pki-revoke", "revocation of a certificate by its serial number", _revocations),
    FleetWorkload("pki-ocsp", "an OCSP response of a P-256 CA", _closed_loop(key_services.ocsp_queries)),
    FleetWorkload("ssh-sign", "an SSH certificate of a P-256 CA", _closed_loop(key_services.ssh_signatures)),
    FleetWorkload(
        "encrypt-large",
        f"transit encryption of {key_services.LARGE_KIB} KiB, with 4 requests in flight",
        _closed_loop(key_services.large_encryptions, in_flight_max=4),
    ),
    FleetWorkload(
        "encrypt-versions",
        f"transit encryption with a key of {key_services.VERSIONS:,} versions",
        _closed_loop(key_services.encryptions_with_old_key),
    ),
)
"""These have a long setup, and run only in the parts that name them."""

WRITER_WORKLOADS = tuple(
    FleetWorkload(
        f"writers-{writers}{suffix}",
        f"sequential writers {place}: {writers}",
        _closed_loop(_writes, connect, in_flight_max=writers),
    )
    for suffix, place, connect in (("", "at the leader", _to_leader), ("-follower", "at a follower", _to_follower))
    for writers in (1, 4, 10)
)
"""Each writer waits for its response, as Terraform does, so any delay in a node lowers the throughput."""

WORKLOADS = {
    workload.name: workload for workload in (*_WORKLOADS, *_PLUGIN_WORKLOADS, *KEY_WORKLOADS, *WRITER_WORKLOADS)
}

PLUGIN_SERVERS = {workload.name: workload.kinds for workload in _PLUGIN_WORKLOADS}
"""The workloads that need a binary plugin, and that join `DEFAULT_SERVERS` if one is given."""

NATIVE_WORKLOADS = {name: workload for name, workload in catalogue.WORKLOADS.items() if name not in WORKLOADS}
"""The other workloads, which use one token and each server's own API: gRPC, or Vault's over HTTP/2."""

DEFAULT_SERVERS = {workload.name: workload.kinds for workload in _WORKLOADS} | dict.fromkeys(
    ("get-crowd", "get-crowd-everywhere", "watch", "sdk-get", "sdk-get-auth", "sdk-cached-get"), ("holdfast",)
)
"""The workloads that run by default, each with the kinds of cluster that run it."""
