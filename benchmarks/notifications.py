"""`holdfast-bench notifications`: the time from a write to its webhook, with many subscriptions on three nodes."""

from __future__ import annotations

import asyncio
import json
import random
import ssl
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, suppress
from functools import partial

import click

from holdfast.benchmarks import results_page
from holdfast.benchmarks.fleet.cluster import HttpCluster, build_request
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

_POLICY = """
path "sys/notifications/subscriptions/NAME" { capabilities = ["create"] }
path "sys/events/subscribe/kv*" { capabilities = ["read"] }
path "secret/+/NAME/*" {
  capabilities          = ["list", "subscribe"]
  subscribe_event_types = ["*"]
}
"""


@click.command(context_settings={"show_default": True})
@click.option("--subscriptions", default=SUBSCRIPTIONS, type=click.IntRange(1, 100), help="Each has its own owner.")
@click.option("--rate", default=WRITES_PER_S, type=click.IntRange(1), help="Writes a second.")
@click.option("--seconds", default=SECONDS, type=click.FloatRange(0.1), help="The length of the run.")
def notifications(*, subscriptions: int, rate: int, seconds: float) -> None:
    """Measure the time from a write to its webhook, with subscriptions to their own secrets on three nodes.

    Example: holdfast-bench notifications --seconds 5
    """
    with open_runner() as run:
        cluster = HttpCluster(run.start(partial(StartedHoldfast, nodes=3, vault_mode=True)))
        with cluster.started.cluster.client(token=cluster.root_token) as client:
            since_commit_ms, since_due_ms = asyncio.run(_Measurement(cluster, client, subscriptions).run(rate, seconds))
        machine = run.describe_machine()
    paragraphs = [
        "## Notifications",
        results_page.BUSY if machine.shared else "",
        (
            f"Written by `holdfast-bench notifications`: {subscriptions} subscriptions on three nodes, each with its"
            f" own owner, policy and secret, and {rate} writes a second for {seconds:g} s, with TLS on loopback."
            " A commit counts from the write's response, and its message can arrive before that.\n"
            f"Machine, shared by the nodes, the receiver and the load generator: {machine.text()}.\n"
            f"Measured {run.began} at commit {run.commit}, once."
        ),
        (
            "| measure | target | measured |\n|---|---|---|\n"
            f"| from a commit to its receiver, of {len(since_due_ms):,}: p50; p95; p99, ms | p95 under 1,000 |"
            f" {_summarize(since_commit_ms)} |\n"
            f"| the same, from when the write was due | | {_summarize(since_due_ms)} |"
        ),
    ]
    click.echo("\n\n".join(filter(None, paragraphs)))


def _summarize(times_ms: list[float]) -> str:
    ordered = sorted(times_ms)
    return "; ".join(f"{ordered[int(share * (len(ordered) - 1))]:.0f}" for share in (0.5, 0.95, 0.99))


class _Measurement:
    """Subscribes, writes at random times, and checks that each write reaches its subscription and no other."""

    def __init__(self, cluster: HttpCluster, client: Client, count: int) -> None:
        self._cluster = cluster
        self._client = client
        self._names = [f"app-{number}" for number in range(count)]
        self._arrivals: dict[tuple[str, int], float] = {}
        """When each message first arrived, by subscription and version."""
        self._commits: dict[tuple[str, int], float] = {}
        self._unexpected = 0

    async def run(self, rate: int, seconds: float) -> tuple[list[float], list[float]]:
        """Return each message's milliseconds since its write was acknowledged, and since that was due."""
        local = self._cluster.started.cluster
        tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        tls.load_cert_chain(local.certs_dir / "node-1.crt", local.certs_dir / "node-1.key")
        with closing(await asyncio.start_server(self._receive, "127.0.0.1", 0, ssl=tls)) as server:
            with timed("subscriptions"):
                host = f"127.0.0.1:{server.sockets[0].getsockname()[1]}"
                await asyncio.to_thread(self._subscribe, host, local.ca_file.read_text())
            due = await self._write_at_rate(rate, seconds)
            deadline_s = time.monotonic() + _WAIT_S
            while missing := len(due.keys() - self._arrivals.keys()):
                if time.monotonic() > deadline_s:
                    raise ServerError(f"{missing} messages did not arrive within {_WAIT_S:.0f} s")
                await asyncio.sleep(0.1)
        if self._unexpected:
            raise ServerError(f"{self._unexpected} messages were gaps, or named another subscription's secret")
        since_commit_ms = [1000 * max(0.0, self._arrivals[write] - self._commits[write]) for write in due]
        return since_commit_ms, [1000 * (self._arrivals[write] - due_s) for write, due_s in due.items()]

    def _subscribe(self, host: str, ca_cert: str) -> None:
        Notifications(self._client).allow([host], ["127.0.0.1/32"])
        for name in self._names:
            self._client.logical.write(f"sys/policies/acl/{name}", {"policy": _POLICY.replace("NAME", name)})
        created = self._cluster.send_all(
            [build_request("auth/token/create", self._cluster.root_token, {"policies": [one]}) for one in self._names]
        )
        requests = []
        for name, response in zip(self._names, created, strict=True):
            token = json.loads(response)["auth"]["client_token"]
            settings = {"url": f"https://{host}/", "ca_cert": ca_cert, "types": ["kv-v2/data-write"]}
            path = f"sys/notifications/subscriptions/{name}"
            requests.append(build_request(path, token, {**settings, "paths": [f"secret/{name}/*"]}))
        self._cluster.send_all(requests)

    async def _receive(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        with closing(writer), suppress(OSError, asyncio.IncompleteReadError, asyncio.CancelledError):
            while True:
                head = (await reader.readuntil(b"\r\n\r\n")).lower()
                length = int(head.partition(b"content-length:")[2].partition(b"\r")[0])
                data = json.loads(await reader.readexactly(length))["data"]
                if data.get("path") == f"secret/data/{data['subscription']}/db":
                    self._arrivals.setdefault((data["subscription"], int(data["current_version"])), time.monotonic())
                else:
                    self._unexpected += 1
                writer.write(b"HTTP/1.1 204 No Content\r\n\r\n")

    async def _write_at_rate(self, rate: int, seconds: float) -> dict[tuple[str, int], float]:
        """Return when each write was due, by subscription and version."""
        rng = random.Random(1)
        loop = asyncio.get_running_loop()
        writes = {}
        with ThreadPoolExecutor(_WRITERS) as threads:
            due_s = time.monotonic()
            for _ in range(max(1, round(rate * seconds))):
                due_s += rng.expovariate(rate)
                await asyncio.sleep(due_s - time.monotonic())
                writes[loop.run_in_executor(threads, self._write, rng.choice(self._names))] = due_s
            return {await write: due_s for write, due_s in writes.items()}

    def _write(self, name: str) -> tuple[str, int]:
        response = self._client.logical.write(f"secret/data/{name}/db", {"data": {"password": "new"}})
        write = name, int((response.data or {})["version"])
        self._commits[write] = time.monotonic()
        return write
