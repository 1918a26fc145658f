"""`holdfast-bench notifications`: the time from a write to its webhook, and its cost, with many subscriptions."""

import asyncio
import itertools
import json
import math
import random
import ssl
import time
from collections.abc import Iterator, Mapping
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing, suppress
from functools import partial
from pathlib import Path
from typing import Any, NamedTuple

import click

from holdfast.benchmarks import figures, results_page
from holdfast.benchmarks.figures import Row, figures_option
from holdfast.benchmarks.fleet.cluster import HttpCluster, build_request
from holdfast.benchmarks.processes import own_cpu_s
from holdfast.benchmarks.runner import open_runner, timed
from holdfast.benchmarks.servers.contract import ServerError
from holdfast.benchmarks.servers.holdfast import StartedHoldfast
from holdfast.client import Client
from holdfast.client.notifications import Notifications

SUBSCRIPTIONS = 100
WRITES_PER_S = 50
SECONDS = 30.0

_WRITERS = 16
_WAIT_S = 60.0

_SHARED = "shared"
"""The folder that every subscription selects in the second part."""

_BYSTANDER = "bystander"
"""Another namespace, its subscription and its folder."""

_WRITES_PER_PROBE = 20

_DELAY_MS_MAX = 1000
_CPU_GROWTH_MAX = 5

_POLICY = """
path "sys/notifications/subscriptions/NAME" { capabilities = ["create"] }
path "sys/events/subscribe/kv*" { capabilities = ["read"] }
path "secret/+/NAME/*" {
  capabilities          = ["list", "subscribe"]
  subscribe_event_types = ["*"]
}
path "secret/+/shared/*" {
  capabilities          = ["list", "subscribe"]
  subscribe_event_types = ["*"]
}
"""

Write = tuple[str, int]
"""A folder, and the version of its secret."""


class _Results(NamedTuple):
    since_commit_ms: list[float]
    since_due_ms: list[float]
    usual_cpu_ms: float
    fan_out_cpu_ms: float
    """The leader's, for each write."""
    beside_queuing_ms: list[float]
    beside_delivery_ms: list[float]
    """From when a write in another namespace was due to its message."""


@click.command(context_settings={"show_default": True})
@click.option("--subscriptions", default=SUBSCRIPTIONS, type=click.IntRange(1, 100), help="Each has its own owner.")
@click.option("--rate", default=WRITES_PER_S, type=click.IntRange(1), help="Writes a second.")
@click.option("--seconds", default=SECONDS, type=click.FloatRange(0.1), help="The length of each part.")
@figures_option
def notifications(*, subscriptions: int, rate: int, seconds: float, figures_file: Path | None) -> None:
    """Measure the time from a write to its webhook on three nodes, and what many subscriptions add to its cost.

    Example: holdfast-bench notifications --seconds 5
    """
    with open_runner() as run:
        cluster = HttpCluster(run.start(partial(StartedHoldfast, nodes=3, vault_mode=True)))
        with cluster.started.cluster.client(token=cluster.root_token) as client:
            results = asyncio.run(_Measurement(cluster, client, subscriptions).run(rate, seconds))
        machine = run.describe_machine()
    table = {figures.MEASURED: _list_rows(results)}
    figures.save(table, figures_file)
    paragraphs = [
        "## Notifications",
        results_page.BUSY if machine.shared else "",
        (
            f"Written by `holdfast-bench notifications`: {subscriptions} subscriptions on three nodes, each with its"
            f" own owner, policy and secret, and {rate} writes a second for {seconds:g} s, with TLS on loopback."
            " A commit counts from the write's response, and its message can arrive before that. Then all subscriptions"
            " select each write: first while they are paused, and then while they deliver that backlog.\n"
            f"Machine, shared by the nodes, the receiver and the load generator: {machine.text()}.\n"
            f"Measured {run.began} at commit {run.commit}, once."
        ),
        figures.markdown(table),
    ]
    click.echo("\n\n".join(filter(None, paragraphs)))


def _list_rows(results: _Results) -> list[Row]:
    growth = results.fan_out_cpu_ms / results.usual_cpu_ms
    return [
        _describe_delays("from a commit to its receiver", results.since_commit_ms, judged_percentile=95),
        _describe_delays("from when a write was due to its receiver", results.since_due_ms),
        Row(
            "the leader's CPU time for a write, without subscriptions; selected by all, before delivery, ms",
            f"at most {_CPU_GROWTH_MAX} times",
            f"{results.usual_cpu_ms:.1f}; {results.fan_out_cpu_ms:.1f}: {growth:.1f} times",
            is_met=growth <= _CPU_GROWTH_MAX,
        ),
        _describe_delays(
            "another namespace's delay beside those writes", results.beside_queuing_ms, judged_percentile=99
        ),
        _describe_delays(
            "another namespace's delay while the backlog is delivered", results.beside_delivery_ms, judged_percentile=99
        ),
    ]


def _describe_delays(name: str, times_ms: list[float], judged_percentile: int | None = None) -> Row:
    ordered = sorted(times_ms)
    percentiles = {percent: ordered[math.ceil(percent * len(ordered) / 100) - 1] for percent in (50, 95, 99)}
    measure = f"{name}, of {len(ordered):,}: p50; p95; p99, ms"
    value = "; ".join(f"{each_ms:.0f}" for each_ms in percentiles.values())
    if judged_percentile is None:
        return Row(measure, "", value)
    target = f"p{judged_percentile} under {_DELAY_MS_MAX:,}"
    return Row(measure, target, value, is_met=percentiles[judged_percentile] < _DELAY_MS_MAX)


class _Measurement:
    """Subscribes, writes at random times, and checks that each write reaches its subscription and no other."""

    def __init__(self, cluster: HttpCluster, client: Client, count: int) -> None:
        self._cluster = cluster
        self._client = client
        self._names = [f"app-{number}" for number in range(count)]
        self._arrivals: dict[Write, float] = {}
        """When each message first arrived. Those of the shared folder are not timed."""
        self._commits: dict[Write, float] = {}
        self._unexpected = 0

    async def run(self, rate: int, seconds: float) -> _Results:
        """Run all parts."""
        local = self._cluster.started.cluster
        tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        tls.load_cert_chain(local.certs_dir / "node-1.crt", local.certs_dir / "node-1.key")
        await asyncio.to_thread(self._create_namespace)
        await self._write_at_rate(_list_shared_folders(), rate, min(seconds, 2))  # fills the caches
        usual_cpu_ms, _ = await self._measure_shared_writes(rate, seconds, is_subscribed=False)
        with closing(await asyncio.start_server(self._receive, "127.0.0.1", 0, ssl=tls)) as server:
            with timed("subscriptions"):
                host = f"127.0.0.1:{server.sockets[0].getsockname()[1]}"
                await asyncio.to_thread(self._subscribe, host, local.ca_file.read_text())
            rng = random.Random(1)
            due = await self._write_at_rate((rng.choice(self._names) for _ in itertools.count()), rate, seconds)
            since_due_ms = await self._wait_for(due)
            await asyncio.to_thread(self._update_all, {"paths": [f"secret/{_SHARED}/*"], "paused": True})
            fan_out_cpu_ms, beside_queuing_ms = await self._measure_shared_writes(rate, seconds, is_subscribed=True)
            await asyncio.to_thread(self._update_all, {"paused": False})
            probes = await self._write_at_rate(itertools.repeat(_BYSTANDER), rate / _WRITES_PER_PROBE, seconds)
            beside_delivery_ms = await self._wait_for(probes)
        if self._unexpected:
            raise ServerError(f"{self._unexpected} messages were gaps, or named another subscription's secret")
        return _Results(
            since_commit_ms=[1000 * max(0.0, self._arrivals[write] - self._commits[write]) for write in due],
            since_due_ms=since_due_ms,
            usual_cpu_ms=usual_cpu_ms,
            fan_out_cpu_ms=fan_out_cpu_ms,
            beside_queuing_ms=beside_queuing_ms,
            beside_delivery_ms=beside_delivery_ms,
        )

    async def _measure_shared_writes(
        self, rate: int, seconds: float, *, is_subscribed: bool
    ) -> tuple[float, list[float]]:
        """Return the leader's CPU time for each write, and the other namespace's delays, in milliseconds."""
        cluster = self._cluster
        leader = await asyncio.to_thread(cluster.find_leader)
        pid = cluster.pids()[list(cluster.addresses).index(leader)]
        began_s = own_cpu_s(pid)
        due = await self._write_at_rate(_list_shared_folders(), rate, seconds)
        due |= await self._write_at_rate(iter([_BYSTANDER]), rate, 0)  # its message follows the queuing of all others
        probes = {write: due_s for write, due_s in due.items() if write[0] == _BYSTANDER}
        delays_ms = await self._wait_for(probes) if is_subscribed else []
        if await asyncio.to_thread(cluster.find_leader) != leader:
            raise ServerError("the leader changed during the measurement: run it again")
        return 1000 * (own_cpu_s(pid) - began_s) / len(due), delays_ms

    async def _wait_for(self, due: Mapping[Write, float]) -> list[float]:
        """Return each message's milliseconds since its write was due."""
        deadline_s = time.monotonic() + _WAIT_S
        while missing := len(due.keys() - self._arrivals.keys()):
            if time.monotonic() > deadline_s:
                raise ServerError(f"{missing} messages did not arrive within {_WAIT_S:.0f} s")
            await asyncio.sleep(0.1)
        return [1000 * (self._arrivals[write] - due_s) for write, due_s in due.items()]

    def _create_namespace(self) -> None:
        self._cluster.write(f"sys/namespaces/{_BYSTANDER}", {})
        self._cluster.write(f"{_BYSTANDER}/sys/mounts/secret", {"type": "kv", "options": {"version": "2"}})

    def _subscribe(self, host: str, ca_cert: str) -> None:
        Notifications(self._client).allow([host], ["127.0.0.1/32"])
        for name in self._names:
            self._client.logical.write(f"sys/policies/acl/{name}", {"policy": _POLICY.replace("NAME", name)})
        created = self._cluster.send_all(
            [build_request("auth/token/create", self._cluster.root_token, {"policies": [one]}) for one in self._names]
        )
        settings = {"url": f"https://{host}/", "ca_cert": ca_cert, "types": ["kv-v2/data-write"]}
        requests = []
        for name, response in zip(self._names, created, strict=True):
            token = json.loads(response)["auth"]["client_token"]
            path = f"sys/notifications/subscriptions/{name}"
            requests.append(build_request(path, token, {**settings, "paths": [f"secret/{name}/*"]}))
        self._cluster.send_all(requests)
        self._cluster.write(f"{_BYSTANDER}/sys/notifications/subscriptions/{_BYSTANDER}", settings)

    def _update_all(self, settings: dict[str, Any]) -> None:
        paths = (f"sys/notifications/subscriptions/{name}" for name in self._names)
        self._cluster.send_all([build_request(path, self._cluster.root_token, settings) for path in paths])

    async def _receive(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        with ExitStack() as stack, suppress(OSError, asyncio.IncompleteReadError, asyncio.CancelledError):
            stack.callback(writer.transport.abort)  # the event loop ends before an orderly TLS shutdown could
            while True:
                head = (await reader.readuntil(b"\r\n\r\n")).lower()
                length = int(head.partition(b"content-length:")[2].partition(b"\r")[0])
                data = json.loads(await reader.readexactly(length))["data"]
                if data.get("path") == f"secret/data/{data['subscription']}/db":
                    self._arrivals.setdefault((data["subscription"], int(data["current_version"])), time.monotonic())
                elif data.get("path") != f"secret/data/{_SHARED}/db":
                    self._unexpected += 1
                writer.write(b"HTTP/1.1 204 No Content\r\n\r\n")

    async def _write_at_rate(self, folders: Iterator[str], rate: float, seconds: float) -> dict[Write, float]:
        """Return when each write was due."""
        rng = random.Random(1)
        loop = asyncio.get_running_loop()
        writes = {}
        with ThreadPoolExecutor(_WRITERS) as threads:
            due_s = time.monotonic()
            for folder in itertools.islice(folders, max(1, round(rate * seconds))):
                due_s += rng.expovariate(rate)
                await asyncio.sleep(due_s - time.monotonic())
                writes[loop.run_in_executor(threads, self._write, folder)] = due_s
            return {await write: due_s for write, due_s in writes.items()}

    def _write(self, folder: str) -> Write:
        namespace = f"{_BYSTANDER}/" if folder == _BYSTANDER else ""
        response = self._client.logical.write(f"{namespace}secret/data/{folder}/db", {"data": {"password": "new"}})
        write = folder, int((response.data or {})["version"])
        self._commits[write] = time.monotonic()
        return write


def _list_shared_folders() -> Iterator[str]:
    """Yield the folder of each write: the shared one, and now and then the other namespace's."""
    return itertools.cycle([*[_SHARED] * (_WRITES_PER_PROBE - 1), _BYSTANDER])
