"""`make bench-requests`: sequential and concurrent put and get against real nodes over TLS.

The load runs in a separate process and uses the SDK. Results depend on the machine and its background load, so compare
only runs made together.
"""

import asyncio
import dataclasses
import json
import os
import secrets
import sys
import tempfile
import time
from collections.abc import Awaitable, Callable
from pathlib import Path

import click

from holdfast.benchmarks.percentiles import Figures, Target, figures, table, targets_table
from holdfast.client import AsyncClient, Client, ClientConfig, errors
from holdfast.client.local import LocalCluster

# The effect of saving a snapshot on writers: puts alternately with and without a save in progress.

WRITERS = 8
TURNS = 3
FILL_BYTES = 256 * 1024
FILL_AT_ONCE = 4


async def while_saving(config: ClientConfig, seconds: float, state_mib: int) -> list[Figures]:
    """Measure puts without and during a snapshot save, both on the configured node.

    First fills the store with `state_mib` MiB of random data.
    """
    without, during = _Puts(), _Puts()
    async with AsyncClient(config) as client:
        await _fill(client, state_mib)
        for _ in range(TURNS):
            await without.run(client, asyncio.create_task(asyncio.sleep(seconds)))
            await during.run(client, asyncio.create_task(asyncio.to_thread(_save, config)))
    name = f"put, {WRITERS} concurrent"
    return [without.figures(f"{name}, no snapshot"), during.figures(f"{name}, snapshot saved")]


class _Puts:
    def __init__(self) -> None:
        self._latencies: list[float] = []
        self._failures = 0
        self._wall_s = 0.0

    async def run(self, client: AsyncClient, until: asyncio.Task[None]) -> None:
        """Write until the task `until` is done."""
        began = time.perf_counter()

        async def writer(number: int) -> None:
            while not until.done():
                start = time.perf_counter()
                try:
                    await client.kv.put(f"bench/saving-{number}", VALUE)
                    self._latencies.append(time.perf_counter() - start)
                except errors.HoldfastError:
                    self._failures += 1

        await asyncio.gather(*(writer(number) for number in range(WRITERS)), until)
        self._wall_s += time.perf_counter() - began

    def figures(self, name: str) -> Figures:
        return figures(name, self._latencies, self._failures, self._wall_s)


async def _fill(client: AsyncClient, state_mib: int) -> None:
    numbers = iter(range(state_mib * 1024 * 1024 // FILL_BYTES))

    async def loop() -> None:
        for number in numbers:
            await client.kv.put(f"bench/fill-{number}", {"value": secrets.token_hex(FILL_BYTES // 2)})

    await asyncio.gather(*(loop() for _ in range(FILL_AT_ONCE)))


def _save(config: ClientConfig) -> None:
    with tempfile.TemporaryDirectory(prefix="holdfast-bench-") as folder, Client(config) as client:
        client.snapshots.save(Path(folder) / "bench.hfsnap")


VALUE = {"username": "admin", "password": "p" * 200}


@click.command("requests")
@click.option("--nodes", default=3, show_default=True, help="The number of nodes.")
@click.option("--operations", default=1000, show_default=True, help="The number of operations in each sequential run.")
@click.option("--seconds", default=5.0, show_default=True, help="The duration of each concurrent run, in seconds.")
@click.option(
    "--clients", default=50, show_default=True, help="The number of in-flight requests in the concurrent runs."
)
@click.option(
    "--state-mib",
    default=32,
    show_default=True,
    help="The size of the state that is saved as a snapshot during writes; 0 for no snapshot.",
)
@click.option("--format", "output", type=click.Choice(["table", "json"]), default="table", show_default=True)
def requests(nodes: int, operations: int, seconds: float, clients: int, state_mib: int, output: str) -> None:
    """Measure put and get: p50, p95, p99 and throughput; and puts while an operator saves a snapshot.

    Example: python -m holdfast.benchmarks requests --operations 2000 --clients 100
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
        cluster.wait_serving()
        idle_mib = [resident_mib(node.process.pid) for node in cluster.nodes if node.process is not None]
        rows = asyncio.run(run(cluster, keys.root_token, operations, seconds, clients))
        if state_mib:
            rows += asyncio.run(while_saving(on_leader(cluster, keys.root_token), seconds, state_mib))
        load_mib = [resident_mib(node.process.pid) for node in cluster.nodes if node.process is not None]
    if output == "json":
        memory = {"idle_mib": idle_mib, "after_load_mib": load_mib}
        print(json.dumps({"nodes": nodes, "runs": [dataclasses.asdict(row) for row in rows], "memory": memory}))
        return
    print(table(rows))
    if state_mib:
        without, during = rows[-2:]
        target = Target(
            "p95 of puts while a snapshot is saved : without", during.p95_ms / without.p95_ms, 2.0, more_is_better=False
        )
        print("\n" + targets_table([target]))
    print(f"\nresident memory of each node, MiB: idle {idle_mib}, after the load {load_mib}")
    print(
        f"{nodes} nodes, {os.cpu_count()} cores, Python {sys.version.split()[0]}, load 1 min {os.getloadavg()[0]:.1f}"
    )


def on_leader(cluster: LocalCluster, token: str) -> ClientConfig:
    """Return a client configuration that addresses only the leader."""
    return ClientConfig(addresses=cluster.wait_serving().api_address, ca_file=cluster.ca_file, token=token)


async def run(cluster: LocalCluster, token: str, operations: int, seconds: float, clients: int) -> list[Figures]:
    """Run all measurements on the leader and on a follower."""
    config = ClientConfig(addresses=cluster.addresses, ca_file=cluster.ca_file, token=token)
    async with AsyncClient(config) as probe:
        await probe.kv.put("bench/warm-up", VALUE)
    leader = (await asyncio.to_thread(cluster.wait_serving)).api_address
    follower = next(address for address in cluster.addresses if address != leader)
    rows = []
    async with (
        AsyncClient(dataclasses.replace(config, addresses=leader)) as on_leader,
        AsyncClient(dataclasses.replace(config, addresses=follower)) as on_follower,
    ):
        for role, client in (("leader", on_leader), ("follower", on_follower)):
            rows.append(await one_at_a_time(f"put, one at a time, {role}", put(client), operations))
            rows.append(await one_at_a_time(f"get, one at a time, {role}", get(client), operations))
        for role, client in (("leader", on_leader), ("follower", on_follower)):
            rows.append(await run_concurrently(f"put, {clients} concurrent, {role}", put(client), clients, seconds))
            rows.append(await run_concurrently(f"get, {clients} concurrent, {role}", get(client), clients, seconds))
    return rows


Work = Callable[[int], Awaitable[object]]


def put(client: AsyncClient) -> Work:
    """Return an operation that writes a new version of one of 1,000 secrets."""
    return lambda number: client.kv.put(f"bench/app-{number % 1000}/db", VALUE)


def get(client: AsyncClient) -> Work:
    """Return an operation that performs a linearizable read of one secret."""
    return lambda _number: client.kv.get("bench/warm-up")


async def one_at_a_time(name: str, work: Work, operations: int) -> Figures:
    """Run the operations sequentially."""
    latencies = []
    failures = 0
    began = time.perf_counter()
    for number in range(operations):
        start = time.perf_counter()
        try:
            await work(number)
            latencies.append(time.perf_counter() - start)
        except errors.HoldfastError:
            failures += 1
    return figures(name, latencies, failures, time.perf_counter() - began)


async def run_concurrently(name: str, work: Work, clients: int, seconds: float) -> Figures:
    """Run `clients` concurrent workers for `seconds` seconds, each with one operation in flight."""
    latencies: list[float] = []
    failures = 0
    counter = iter(range(1 << 62))
    began = time.perf_counter()

    async def worker() -> None:
        nonlocal failures
        while not (latencies or failures) or time.perf_counter() - began < seconds:  # a stall must not empty the run
            start = time.perf_counter()
            try:
                await work(next(counter))
                latencies.append(time.perf_counter() - start)
            except errors.HoldfastError:
                failures += 1

    await asyncio.gather(*(worker() for _ in range(clients)))
    return figures(name, latencies, failures, time.perf_counter() - began)


def resident_mib(pid: int) -> int:
    """Return the resident memory of a process in MiB."""
    status = Path(f"/proc/{pid}/status").read_text()
    return int(next(line for line in status.splitlines() if line.startswith("VmRSS")).split()[1]) // 1024
