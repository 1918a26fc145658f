"""`holdfast-bench stalls`: for how long the most expensive single requests block a node's event loop.

While an expensive request runs, a probe repeatedly sends a trivial request that the node rejects within one event loop
iteration. A stall is the CPU time that the node's process uses between two consecutive responses to the probe, so time
spent waiting for a processor does not count. The CPU time of the node's other threads is included, which makes each
figure an upper bound.
"""

import contextlib
import http.client
import json
import ssl
import tempfile
import threading
from collections.abc import Callable, Iterator, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from dataclasses import asdict, dataclass
from functools import partial
from pathlib import Path
from typing import Any

import click
import grpc

from holdfast.benchmarks import figures
from holdfast.benchmarks.expensive_requests import ExpensiveRequest, authenticated_requests, unauthenticated_requests
from holdfast.benchmarks.figures import Row, figures_option
from holdfast.benchmarks.processes import own_cpu_s
from holdfast.client.local import LocalCluster
from holdfast.client.local.node import LocalNode

TARGET_MS = 50.0
PROBE_PAUSE_S = 0.001
TIMEOUT_S = 120.0


@dataclass(frozen=True)
class Stall:
    """The longest time that one request blocked any node's event loop.

    It is measured for a request sent to the leader, and to a follower (None with one node).
    """

    request: str
    token: bool
    status: str
    leader_ms: float
    follower_ms: float | None

    @property
    def longest_ms(self) -> float:
        """The longer event loop stall: with the request sent to the leader, or to a follower."""
        return max(self.leader_ms, self.follower_ms or 0.0)


@click.command("stalls")
@click.option(
    "--nodes", default=3, show_default=True, type=click.IntRange(1), help="The number of nodes in the cluster."
)
@click.option(
    "--rounds",
    default=3,
    show_default=True,
    type=click.IntRange(1),
    help="The number of rounds. The best round is reported.",
)
@click.option("--only", default="", help="Send only the requests whose name contains this text.")
@click.option("--format", "format_", type=click.Choice(["table", "json"]), default="table", help="Output format.")
@figures_option
def stalls(nodes: int, rounds: int, only: str, format_: str, figures_file: Path | None) -> None:
    """Measure how long the most expensive requests block the event loop, with a file audit device enabled.

    Example: holdfast-bench stalls --only numbers
    """
    with (
        tempfile.TemporaryDirectory(prefix="holdfast-bench-") as folder,
        LocalCluster.create(Path(folder), nodes) as cluster,
    ):
        cluster.start()
        cluster.wait_listening()
        keys = cluster.initialize(shares=1, threshold=1)
        for node in cluster.nodes:
            cluster.unseal(node, keys.shares)
        write = partial(_write, cluster, keys.root_token)
        write("sys/audit/file", {"type": "file", "options": {"file_path": f"{folder}/audit-{{node_id}}.log"}})
        requests = [*unauthenticated_requests(), *authenticated_requests(keys.root_token, write)]
        results = [_measure(cluster, request, rounds) for request in requests if only in request.name]
    figures.save({figures.MEASURED: _list_rows(results)}, figures_file)
    if format_ == "json":
        print(json.dumps({"target_ms": TARGET_MS, "stalls": [asdict(result) for result in results]}, indent=2))
    else:
        print(format_table(results))


def format_table(results: Sequence[Stall]) -> str:
    """Format the results as a text table."""
    lines = [
        f"{'request':<50}{'token':<7}{'status':<20}{'leader ms':>10}{'follower ms':>13}  target {TARGET_MS:.0f} ms"
    ]
    for result in results:
        follower = "-" if result.follower_ms is None else f"{result.follower_ms:.0f}"
        lines.append(
            f"{result.request:<50}{'yes' if result.token else 'no':<7}{result.status:<20}{result.leader_ms:>10.0f}"
            f"{follower:>13}  {'met' if result.longest_ms <= TARGET_MS else 'MISSED'}"
        )
    return "\n".join(lines)


def _list_rows(results: Sequence[Stall]) -> list[Row]:
    longest_ms = max((result.longest_ms for result in results), default=0.0)
    measure = "the longest stall of the event loop by one request, ms"
    rows = [Row(measure, f"at most {TARGET_MS:.0f}", f"{longest_ms:.0f}", is_met=longest_ms <= TARGET_MS)]
    for result in results:
        follower = "-" if result.follower_ms is None else f"{result.follower_ms:.0f}"
        request = result.request if result.token else f"{result.request}, without a token"
        rows.append(Row(request, "", f"{result.leader_ms:.0f}; {follower}"))
    return rows


def _measure(cluster: LocalCluster, request: ExpensiveRequest, rounds: int) -> Stall:
    leader = cluster.wait_serving()
    followers = [node for node in cluster.nodes if node is not leader][:1]
    statuses: set[str] = set()

    def measure_at(node: LocalNode) -> float:
        request.prepare()
        with _probing(cluster, [leader] if node is leader else [leader, node]) as longest_ms:
            statuses.add(_send(cluster, node, request)[0])
        return longest_ms()

    # Whatever else the machine does can only lengthen a stall, so the shortest round is the most accurate.
    leader_ms, *follower_ms = (min(measure_at(node) for _ in range(rounds)) for node in (leader, *followers))
    status = ",".join(sorted(statuses))
    return Stall(request.name, bool(request.token), status, leader_ms, follower_ms[0] if follower_ms else None)


@contextlib.contextmanager
def _probing(cluster: LocalCluster, nodes: Sequence[LocalNode]) -> Iterator[Callable[[], float]]:
    """Probe the nodes for event loop stalls during the `with` block.

    Yields a function that, when called after the block, returns the longest stall in milliseconds.
    """
    stop = threading.Event()
    with contextlib.ExitStack() as stack:
        connections = [stack.enter_context(_connect(cluster, node)) for node in nodes]
        pool = stack.enter_context(ThreadPoolExecutor(len(nodes)))
        stack.callback(stop.set)
        probes = [
            pool.submit(_probe, connection, node.pid, own_cpu_s(node.pid), stop)
            for node, connection in zip(nodes, connections, strict=True)
            if node.pid is not None
        ]
        yield lambda: 1000 * max(probe.result() for probe in probes)


def _probe(connection: http.client.HTTPSConnection, pid: int, cpu_s: float, stop: threading.Event) -> float:
    longest_s, stopped = 0.0, False
    while not stopped:
        stopped = stop.wait(PROBE_PAUSE_S)
        connection.request("GET", "/probe")
        connection.getresponse().read()
        before_s, cpu_s = cpu_s, own_cpu_s(pid)
        longest_s = max(longest_s, cpu_s - before_s)
    return longest_s


@contextlib.contextmanager
def _connect(cluster: LocalCluster, node: LocalNode) -> Iterator[http.client.HTTPSConnection]:
    context = ssl.create_default_context(cafile=cluster.ca_file)
    connection = http.client.HTTPSConnection(node.api_address, context=context, timeout=TIMEOUT_S)
    with contextlib.closing(connection):
        connection.connect()
        yield connection


def _send(cluster: LocalCluster, node: LocalNode, request: ExpensiveRequest) -> tuple[str, bytes]:
    """Send the request, and return the status and body of the response."""
    if request.method == "gRPC":
        credentials = grpc.ssl_channel_credentials(cluster.ca_file.read_bytes())
        with grpc.secure_channel(node.api_address, credentials) as channel:
            call: Any = channel.unary_unary(request.path)
            metadata = (("x-holdfast-token", request.token), *request.headers.items())
            try:
                return "OK", call(request.body, metadata=metadata, timeout=TIMEOUT_S)
            except grpc.RpcError as error:
                return error.code().name, b""
    with _connect(cluster, node) as connection:
        connection.request(
            request.method, request.path, request.body, {"X-Vault-Token": request.token, **request.headers}
        )
        response = connection.getresponse()
        return str(response.status), response.read()


def _write(cluster: LocalCluster, token: str, path: str, data: Mapping[str, Any] | bytes) -> dict[str, Any]:
    """Send a setup write and return the data of its response."""
    body = data if isinstance(data, bytes) else json.dumps(data).encode()
    status, response = _send(cluster, cluster.wait_serving(), ExpensiveRequest("", "POST", f"/v1/{path}", body, token))
    if status not in ("200", "204"):
        raise click.ClickException(f"cannot prepare the cluster: {path} returned {status}: {response.decode()}")
    return json.loads(response or b"{}").get("data") or {}
