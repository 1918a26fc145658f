"""`holdfast-bench events`: the time from a write to its event, with many subscribers on three nodes."""

import asyncio
import http.client
import json
import random
import resource
import ssl
import time
from collections.abc import Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing
from dataclasses import replace
from functools import partial
from pathlib import Path
from queue import SimpleQueue

import click
from websockets.asyncio.client import ClientConnection, connect
from websockets.exceptions import WebSocketException

from holdfast.benchmarks import results_page
from holdfast.benchmarks.figures import Row
from holdfast.benchmarks.fleet.cluster import KEY_EXCHANGE, HttpCluster, build_request
from holdfast.benchmarks.processes import anonymous_mib, cpu_s, others_cpu_s
from holdfast.benchmarks.runner import open_runner, timed
from holdfast.benchmarks.servers.contract import ServerError
from holdfast.benchmarks.servers.holdfast import StartedHoldfast
from holdfast.benchmarks.wire.tls import context

SUBSCRIBERS = 5000
WRITES_PER_S = 50
SECONDS = 30.0

_NODES = 3
_WRITERS = 16
_HANDSHAKES_MAX = 50
_WAIT_S = 60.0

_POLICY = """
path "sys/events/subscribe/kv*" { capabilities = ["read"] }
path "secret/+/NAME/*" {
  capabilities          = ["read", "list", "subscribe"]
  subscribe_event_types = ["*"]
}
"""


@click.command(context_settings={"show_default": True})
@click.option("--subscribers", default=SUBSCRIBERS, type=click.IntRange(1), help="Each has its own token and policy.")
@click.option("--rate", default=WRITES_PER_S, type=click.IntRange(1), help="Writes a second.")
@click.option("--seconds", default=SECONDS, type=click.FloatRange(0.1), help="The length of the idle and the busy run.")
@click.option(
    "--write", "page_file", type=click.Path(path_type=Path, dir_okay=False), help="Replace this results page's section."
)
def events(*, subscribers: int, rate: int, seconds: float, page_file: Path | None) -> None:
    """Measure the time from a write to its event, with WebSocket subscribers to their own secrets on three nodes.

    Example: holdfast-bench events --subscribers 500 --seconds 5
    """
    _, files_max = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (files_max, files_max))
    with open_runner() as run:
        cluster = HttpCluster(run.start(partial(StartedHoldfast, nodes=_NODES, vault_mode=True)))
        with timed("policies and tokens"):
            tokens = _create_tokens(cluster, subscribers)
        began_s = time.monotonic()
        others_before_s = others_cpu_s()
        try:
            rows = asyncio.run(_Measurement(cluster, rate, seconds).run(tokens))
        except (OSError, WebSocketException, http.client.HTTPException) as error:
            raise ServerError(f"a subscription or a write failed: {error!r}") from error
        other_cores = max(0.0, others_cpu_s() - others_before_s) / (time.monotonic() - began_s)
        machine = replace(run.describe_machine(), other_cores=other_cores)
    paragraphs = [
        "## Event stream",
        results_page.BUSY if machine.shared else "",
        "" if (subscribers, rate, seconds) == (SUBSCRIBERS, WRITES_PER_S, SECONDS) else results_page.OTHER_CONDITIONS,
        (
            f"Written by `holdfast-bench events`: {subscribers:,} subscribers to `kv*` on three nodes, each with its"
            f" own token, policy and secret, and {rate} writes a second for {seconds:g} s, with TLS and a file audit"
            " device. Times count from when a write was due, so they include its commit.\n"
            f"Machine, shared by the nodes and the load generator: {machine.text()}.\n"
            f"Measured {run.began} at commit {run.commit}, once."
        ),
        "\n".join(
            ["| measure | target | measured |", "|---|---|---|"]
            + [f"| {row.measure} | {row.target} | {row.value} |" for row in rows]
        ),
    ]
    text = "\n\n".join(filter(None, paragraphs))
    click.echo(text)
    if page_file is not None:
        results_page.write(page_file, text)


def _create_tokens(cluster: HttpCluster, count: int) -> list[str]:
    root = cluster.root_token
    names = [f"app-{number}" for number in range(count)]
    policies = {name: {"policy": _POLICY.replace("NAME", name)} for name in names}
    cluster.send_all([build_request(f"sys/policies/acl/{name}", root, body) for name, body in policies.items()])
    created = cluster.send_all(
        [build_request("auth/token/create-orphan", root, {"policies": [name]}) for name in names]
    )
    return [json.loads(response)["auth"]["client_token"] for response in created]


class _Measurement:
    """Subscribes, writes at random times, and checks that each write's event reaches its subscriber and no other."""

    def __init__(self, cluster: HttpCluster, rate: int, seconds: float) -> None:
        self._cluster = cluster
        self._rate = rate
        self._seconds = seconds
        self._tls: ssl.SSLContext = context(cluster.started.cluster.ca_file, "http/1.1")
        self._tls.set_ecdh_curve(KEY_EXCHANGE)
        self._handshakes = asyncio.Semaphore(_HANDSHAKES_MAX)
        self._connections: SimpleQueue[http.client.HTTPSConnection] = SimpleQueue()
        self._arrivals: dict[tuple[int, int], float] = {}
        """When each event arrived, by subscriber and version."""

    async def run(self, tokens: Sequence[str]) -> list[Row]:
        pids = self._cluster.pids()
        before_mib = anonymous_mib(pids)
        with timed("subscriptions"):
            sockets = await asyncio.gather(*(self._subscribe(number, token) for number, token in enumerate(tokens)))
        readers = [asyncio.create_task(self._read(number, socket)) for number, socket in enumerate(sockets)]
        try:
            added_mib = anonymous_mib(pids) - before_mib
            before_s = cpu_s(pids)
            await asyncio.sleep(self._seconds)
            idle_share = (cpu_s(pids) - before_s) / self._seconds / len(pids)
            due = await self._write_at_rate(len(tokens))
            await self._await_events(len(due), readers)
        finally:
            for reader, socket in zip(readers, sockets, strict=True):
                reader.cancel()
                socket.transport.abort()
        times_ms = sorted(1000 * (self._arrivals[event] - due_s) for event, due_s in due.items())
        shown = "; ".join(f"{times_ms[int(share * (len(times_ms) - 1))]:.0f}" for share in (0.5, 0.95, 0.99))
        return [
            Row(f"from a write to its event, of {len(due):,}: p50; p95; p99, ms", "p95 under 100", shown),
            Row("an idle node's share of a core", "", f"{idle_share:.1%}"),
            Row("the memory that a subscriber adds, KiB", "", f"{1024 * added_mib / len(tokens):.0f}"),
        ]

    async def _subscribe(self, number: int, token: str) -> ClientConnection:
        url = f"wss://{self._cluster.addresses[number % _NODES]}/v1/sys/events/subscribe/kv*?json=true"
        headers = {"X-Vault-Token": token}
        async with self._handshakes:
            return await connect(
                url, ssl=self._tls, additional_headers=headers, proxy=None, ping_interval=None, open_timeout=_WAIT_S
            )

    async def _read(self, number: int, socket: ClientConnection) -> None:
        while True:
            metadata = json.loads(await socket.recv())["data"]["event"]["metadata"]
            if metadata["path"].split("/")[2] != f"app-{number}":
                raise ServerError("a subscriber received the event of another's secret")
            if metadata["operation"] == "data-write":
                self._arrivals[number, int(metadata["current_version"])] = time.monotonic()

    async def _write_at_rate(self, subscribers: int) -> dict[tuple[int, int], float]:
        """Return when each write was due, by subscriber and version."""
        rng = random.Random(1)
        loop = asyncio.get_running_loop()
        writes = {}
        with ExitStack() as stack, ThreadPoolExecutor(_WRITERS) as threads:
            for number in range(_WRITERS):
                connection = http.client.HTTPSConnection(self._cluster.addresses[number % _NODES], context=self._tls)
                stack.enter_context(closing(connection)).connect()
                self._connections.put(connection)
            due_s = time.monotonic()
            for _ in range(max(1, round(self._rate * self._seconds))):
                due_s += rng.expovariate(self._rate)
                await asyncio.sleep(due_s - time.monotonic())
                writes[loop.run_in_executor(threads, self._write, rng.randrange(subscribers))] = due_s
            return {await write: due_s for write, due_s in writes.items()}

    def _write(self, number: int) -> tuple[int, int]:
        connection = self._connections.get()
        try:
            headers = {"X-Vault-Token": self._cluster.root_token}
            connection.request("POST", f"/v1/secret/data/app-{number}/db", b'{"data":{"password":"new"}}', headers)
            response = connection.getresponse()
            body = response.read()
        finally:
            self._connections.put(connection)
        if response.status != http.client.OK:
            raise ServerError(f"a write got HTTP status {response.status}")
        return number, json.loads(body)["data"]["version"]

    async def _await_events(self, count: int, readers: Sequence[asyncio.Task[None]]) -> None:
        deadline_s = time.monotonic() + _WAIT_S
        while True:
            for reader in readers:
                if reader.done():
                    reader.result()
            if len(self._arrivals) >= count:
                return
            if time.monotonic() > deadline_s:
                raise ServerError(f"{count - len(self._arrivals)} events did not arrive within {_WAIT_S:.0f} s")
            await asyncio.sleep(0.1)
