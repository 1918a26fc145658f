"""`python -m holdfast.benchmarks overload`: how a node behaves, and where requests queue, at four times the load.

The callers use the SDK and run in separate processes. A bystander client sends sequential requests. Compare the runs
with each other; the absolute numbers depend on the machine.
"""

import asyncio
import multiprocessing
import ssl
import tempfile
import time
import urllib.request
from concurrent.futures import Future, ProcessPoolExecutor
from pathlib import Path

import click

from holdfast.benchmarks.percentiles import Figures, figures, table
from holdfast.client import AsyncClient, Client, ClientConfig, errors
from holdfast.client.local import LocalCluster

PROCESSES = 2

START_S = 2.0
"""The time allowed for the callers to start."""

PAUSE_S = 0.02

VALUE = {"username": "admin", "password": "p" * 200}

CallerResults = tuple[list[float], int]
"""The latencies of successful requests in seconds, and the number of failed requests."""


@click.command("overload")
@click.option(
    "--clients",
    default=128,
    show_default=True,
    help="The number of concurrent callers. A second run uses four times as many.",
)
@click.option("--seconds", default=8.0, show_default=True, help="The duration of each run, in seconds.")
@click.option("--timeout", default=30.0, show_default=True, help="The callers' timeout in seconds.")
def overload(clients: int, seconds: float, timeout: float) -> None:
    """Measure goodput, a bystander's latency and a node's in-flight requests at 1 and 4 times the load.

    Example: python -m holdfast.benchmarks overload --clients 500 --timeout 1
    """
    with (
        tempfile.TemporaryDirectory(prefix="holdfast-bench-") as folder,
        LocalCluster.create(Path(folder), 1) as cluster,
    ):
        cluster.start()
        cluster.wait_listening()
        keys = cluster.initialize(shares=1, threshold=1)
        cluster.unseal(cluster.nodes[0], keys.shares)
        cluster.wait_serving()
        config = ClientConfig(
            addresses=cluster.addresses, ca_file=cluster.ca_file, token=keys.root_token, timeout_s=timeout
        )
        with Client(config) as client:
            client.kv.put("bench/one", VALUE)
        rows: list[Figures] = []
        in_flight: list[str] = []
        for callers in (clients, clients * 4):
            run_rows, samples = _run(config, f"{callers} callers", callers, seconds, cluster.nodes[0].metrics_address)
            rows += run_rows
            in_flight.append(f"{callers} callers: requests in flight on the node, {len(samples)} samples: {samples}")
    print(table(rows) + "\n\n" + "\n".join(in_flight))


def _run(
    config: ClientConfig, name: str, callers: int, seconds: float, metrics: str
) -> tuple[list[Figures], list[int]]:
    """Return the results of the callers (goodput) and the bystander, and samples of the in-flight request count."""
    with ProcessPoolExecutor(PROCESSES + 1, mp_context=multiprocessing.get_context("spawn")) as pool:
        waits = [pool.submit(_work, config, callers // PROCESSES, seconds) for _ in range(PROCESSES)]
        time.sleep(START_S)
        beside = pool.submit(_work, config, 1, seconds / 2, PAUSE_S)
        samples = _sample_in_flight(config, metrics, waits)
        aside, aside_failed = beside.result()
        done = [wait.result() for wait in waits]
    served = [latency for latencies, _ in done for latency in latencies]
    return [
        figures(f"{name}: goodput", served, sum(failed for _, failed in done), seconds),
        figures(f"{name}: bystander", aside, aside_failed, seconds / 2),
    ], samples


def _sample_in_flight(config: ClientConfig, metrics: str, until: list[Future[CallerResults]]) -> list[int]:
    context = ssl.create_default_context(cafile=str(config.ca_file))
    samples: list[int] = []
    while not any(wait.done() for wait in until):
        with urllib.request.urlopen(f"https://{metrics}/metrics", context=context, timeout=30) as page:
            lines = page.read().decode().splitlines()
        samples += [int(float(line.split()[1])) for line in lines if line.startswith("holdfast_requests_in_flight ")]
        time.sleep(0.5)
    return samples


def _work(config: ClientConfig, callers: int, seconds: float, pause_s: float = 0.0) -> CallerResults:
    return asyncio.run(_callers(config, callers, seconds, pause_s))


async def _callers(config: ClientConfig, callers: int, seconds: float, pause_s: float) -> CallerResults:
    latencies: list[float] = []
    failed = 0
    began = time.perf_counter()

    async def caller(client: AsyncClient) -> None:
        nonlocal failed
        while (start := time.perf_counter()) - began < seconds:
            try:
                await client.kv.get("bench/one")
                latencies.append(time.perf_counter() - start)
            except errors.HoldfastError:
                failed += 1
            await asyncio.sleep(pause_s)

    async with AsyncClient(config) as client:
        await asyncio.gather(*(caller(client) for _ in range(callers)))
    return latencies, failed
