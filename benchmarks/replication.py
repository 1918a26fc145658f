"""`holdfast-bench replication`: disaster recovery replication between two clusters on this machine.

Measures the overhead on the primary, the replication lag, and the duration and data loss of a failover.
"""

import contextlib
import json
import tempfile
import threading
import time
from collections.abc import Callable, Iterator
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

import click

from holdfast.benchmarks.compare import fill
from holdfast.benchmarks.figures import MEASURED, Row, figures_option, save
from holdfast.benchmarks.machine import describe
from holdfast.benchmarks.processes import cpu_s
from holdfast.benchmarks.servers.contract import ServerError
from holdfast.benchmarks.servers.holdfast import StartedHoldfast
from holdfast.client import Client, ClientConfig, errors
from holdfast.client.local import LocalCluster
from holdfast.client.local.node import LocalNode, free_ports
from holdfast.client.replication import DR, change, operation_token

_WAIT_S = 600.0
_PARTS = 5


@dataclass
class Site:
    """One of the two clusters of the replication benchmark."""

    cluster: LocalCluster
    shares: tuple[str, ...]

    def read(self) -> dict[str, Any]:
        """Return the cluster's replication status, or an empty dict if no node responds."""
        with self.cluster.client(timeout_s=5) as client, contextlib.suppress(errors.HoldfastError):
            return dict(client.logical.read(f"{DR}/status").data or {})
        return {}

    def start(self) -> None:
        """Start and unseal all nodes."""
        self.cluster.start()
        self.cluster.wait_listening()
        for node in self.cluster.nodes:
            self.cluster.unseal(node, self.shares)


@dataclass
class Writer(threading.Thread):
    """Writes increasing numbers to one secret, on whichever cluster accepts writes.

    acknowledged: the last acknowledged number.
    at_s: the time of that acknowledgement.
    gap_s: the longest interval between two acknowledgements.
    """

    config: ClientConfig
    acknowledged: int = 0
    at_s: float = field(default_factory=time.perf_counter)
    gap_s: float = 0.0
    stopped: bool = False

    def __post_init__(self) -> None:
        super().__init__(daemon=True)

    __hash__ = threading.Thread.__hash__

    def run(self) -> None:
        number = 0
        with Client(self.config) as client:
            while not self.stopped:
                number += 1
                with contextlib.suppress(errors.HoldfastError):
                    client.kv.put("failover", {"number": number})
                    now_s = time.perf_counter()
                    self.gap_s, self.at_s = max(self.gap_s, now_s - self.at_s), now_s
                    self.acknowledged = number

    def end(self) -> None:
        self.stopped = True
        self.join()


def _until(condition: Callable[[], object], what: str) -> float:
    """Poll until `condition` is true, and return the elapsed seconds."""
    began = time.perf_counter()
    while not condition():
        if time.perf_counter() - began > _WAIT_S:
            raise click.ClickException(f"timed out after {_WAIT_S:.0f} s waiting for {what}")
        time.sleep(0.05)
    return time.perf_counter() - began


def _measure_writes(server: StartedHoldfast, numbers: range, concurrency: int) -> tuple[float, float]:
    """Load secrets, and return the writes per second and the nodes' CPU µs per write.

    Reports the best of several chunks, because background load can only worsen the result.
    """
    samples = []
    size = -(-len(numbers) // _PARTS)
    for part in (numbers[start : start + size] for start in range(0, len(numbers), size)):
        began, cpu = time.perf_counter(), cpu_s(server.pids())
        fill(server, part, concurrency)
        samples.append((len(part) / (time.perf_counter() - began), (cpu_s(server.pids()) - cpu) / len(part) * 1e6))
    return max(rate for rate, _ in samples), min(cost for _, cost in samples)


def _create_second_cluster(folder: Path, nodes: int) -> LocalCluster:
    """Create the second cluster. Its node names differ, because both clusters write audit logs on this machine."""
    folder.mkdir()
    ports = iter(free_ports(3 * nodes))
    local_nodes = [
        LocalNode(f"copy-{number}", folder / f"copy-{number}", next(ports), next(ports), next(ports))
        for number in range(nodes)
    ]
    return LocalCluster.found(folder, local_nodes)


def _caught_up(primary: Site, secondary: Site) -> bool:
    here, there = primary.read(), secondary.read()
    return bool(there.get("whole")) and there["last_index"] >= here.get("last_index", 1 << 62) - 2


@click.command()
@click.option(
    "--secrets",
    default=10_000,
    show_default=True,
    type=click.IntRange(1000),
    help="The number of secrets to load first.",
)
@click.option("--nodes", default=3, show_default=True, help="The number of nodes in each cluster.")
@click.option("--failovers", default=5, show_default=True, help="The number of failovers, in alternating directions.")
@click.option(
    "--at-once",
    "concurrency",
    default=32,
    show_default=True,
    help="The number of concurrent writes while secrets are loaded.",
)
@click.option("--json", "json_file", type=click.Path(path_type=Path), help="Save the results to this file.")
@figures_option
def replication(
    secrets: int, nodes: int, failovers: int, concurrency: int, json_file: Path | None, figures_file: Path | None
) -> None:
    """Measure disaster recovery replication and failover between two clusters.

    \b
    Examples:
      holdfast-bench replication
      holdfast-bench replication --secrets 100000 --failovers 10
    """
    with tempfile.TemporaryDirectory(prefix="holdfast-bench-") as name, contextlib.ExitStack() as stack:
        folder = Path(name)
        machine = describe(folder).text()
        try:
            figures = {}
            for what, number in _measure(folder, stack, secrets, nodes, failovers, concurrency):
                figures[what] = number
                click.echo(f"{what}: {number:,.2f}", err=True)
        except ServerError as error:
            raise click.ClickException(str(error)) from error
    rows = [
        Row(what, "", f"{number:,.0f}" if number >= 100 else f"{round(number, 2):g}")
        for what, number in figures.items()
    ]
    save({MEASURED: rows}, figures_file)
    if json_file is not None:
        json_file.write_text(json.dumps({"machine": machine, "figures": figures}, indent=1) + "\n")
    click.echo(f"Machine: {machine}.\n\n| | |\n|---|---|")
    for what, number in figures.items():
        click.echo(f"| {what} | {number:,.2f} |")


def _measure(
    folder: Path, stack: contextlib.ExitStack, secrets: int, nodes: int, failovers: int, concurrency: int
) -> Iterator[tuple[str, float]]:
    server = stack.enter_context(contextlib.closing(StartedHoldfast(folder / "first", nodes)))
    first = Site(server.cluster, tuple(server.shares))
    second = Site(stack.enter_context(_create_second_cluster(folder / "second", nodes)), ())
    second.cluster.start()
    second.cluster.wait_listening()
    keys = second.cluster.initialize(shares=1, threshold=1)
    second.shares = tuple(keys.shares)
    second.start()
    part = max(1000, secrets // 10)
    if secrets > part:
        _measure_writes(server, range(secrets - part), concurrency)
    alone_rate, alone_cpu = _measure_writes(server, range(secrets - part, secrets), concurrency)
    yield "writes per second without a secondary", alone_rate
    yield "CPU µs per write without a secondary, all nodes of the primary", alone_cpu

    with Client(server.admin) as client:
        client.logical.write(f"{DR}/primary/enable", {})
        token = (client.logical.write(f"{DR}/primary/secondary-token", {"id": "second"}).data or {})["token"]
    trust = folder / "both.crt"
    trust.write_bytes(first.cluster.ca_file.read_bytes() + second.cluster.ca_file.read_bytes())
    either = ClientConfig(
        addresses=[*first.cluster.addresses, *second.cluster.addresses],
        ca_file=trust,
        token=server.admin.token,
        timeout_s=60,
    )
    writer = Writer(either)
    writer.start()
    began = time.perf_counter()  # the initial sync starts before the response arrives
    with second.cluster.client(token=keys.root_token) as client:
        change(client, "secondary/enable", {"token": token})
    _until(lambda: second.read().get("whole"), "the initial sync")
    yield f"seconds to copy {secrets:,} secrets during writes", time.perf_counter() - began
    writer.end()

    _until(lambda: _caught_up(first, second), "the secondary to catch up")
    rate, cpu = _measure_writes(server, range(secrets, secrets + part), concurrency)
    behind = max(0, first.read().get("last_index", 0) - second.read().get("last_index", 0))
    yield "writes per second with a secondary", rate
    yield "CPU µs per write with a secondary, all nodes of the primary", cpu
    yield "CPU cost of the secondary for its primary, %", (cpu / alone_cpu - 1) * 100
    yield "replication lag in entries after these writes", behind
    yield (
        "seconds until the secondary has caught up",
        _until(lambda: _caught_up(first, second), "the secondary to catch up"),
    )

    lost, recovery_s = [], []
    here, there = first, second
    for _ in range(failovers):
        writer = Writer(either)
        writer.start()
        _until(lambda: writer.acknowledged > 50, "writes")  # noqa: B023
        with there.cluster.client() as client:
            prepared = operation_token(client, there.shares)
        for node in here.cluster.nodes:
            node.kill()
        began, acknowledged = time.perf_counter(), writer.acknowledged
        with there.cluster.client() as client:
            change(client, "secondary/promote", {"dr_operation_token": prepared})
            with there.cluster.client(token=server.admin.token) as reading:
                replicated = (reading.kv.get("failover").data or {})["number"]
        _until(lambda: writer.acknowledged > acknowledged, "a write after the failover")  # noqa: B023
        recovery_s.append(writer.at_s - began)
        lost.append(max(0, acknowledged - replicated))
        writer.end()
        here.start()
        _until(
            lambda: here.read().get("mode") == "secondary" and _caught_up(there, here),  # noqa: B023
            "the former primary to become a secondary",
        )
        here, there = there, here
    yield f"acknowledged writes lost in a failover, maximum of {failovers} failovers", max(lost)
    yield "seconds from the primary's failure to the first write on the secondary, maximum", max(recovery_s)
