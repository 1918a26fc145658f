"""`holdfast-bench removal`: how long a person's removal takes among many tokens, and how reads fare meanwhile."""

import threading
import time
from collections.abc import Callable, Mapping
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from typing import Any

import click

from holdfast.benchmarks import results_page
from holdfast.benchmarks.fleet.cluster import HttpCluster, build_request
from holdfast.benchmarks.runner import open_runner, timed
from holdfast.benchmarks.servers.contract import ServerError
from holdfast.benchmarks.servers.holdfast import StartedHoldfast
from holdfast.client import Client, ClientConfig

TARGET_S = 60.0
TARGET_TOKENS = 100_000
"""A removal among this many tokens must end within this time."""

_MOUNT = "sys/person-removal"
_OWN_TOKENS = 100
_ROLES = 100
_LOGINS_AT_ONCE = 5000
_BASELINE_S = 3.0
_READ_PAUSE_S = 0.01
_POLL_S = 0.2
_PREVIEW_S = 30.0
_WAIT_S = 600.0


@click.command(context_settings={"show_default": True})
@click.option("--tokens", default=TARGET_TOKENS, type=click.IntRange(1), help="The number of other clients' tokens.")
@click.option("--nodes", default=3, type=click.IntRange(1), help="The number of nodes.")
def removal(*, tokens: int, nodes: int) -> None:
    """Measure the removal of a person among many tokens, and the latency of reads at the leader meanwhile.

    Example: holdfast-bench removal --tokens 5000
    """
    with open_runner() as run:
        cluster = HttpCluster(run.start(partial(StartedHoldfast, nodes=nodes, vault_mode=True)))
        with timed("logins"):
            _log_in(cluster, tokens)
        config = ClientConfig(
            addresses=[cluster.find_leader()],
            ca_file=cluster.started.cluster.ca_file,
            token=cluster.root_token,
            attempt_timeout_s=_PREVIEW_S,
        )
        with Client(config) as client, Client(config) as reader:
            rows = _measure(client, reader, tokens)
        machine = run.describe_machine()
    paragraphs = [
        "## Removing a person",
        results_page.BUSY if machine.shared else "",
        (
            f"`holdfast-bench removal`: a person with {_OWN_TOKENS} tokens among {tokens:,} others."
            f" Nodes: {nodes}. One client reads a secret at the leader every 10 ms, and no read may fail.\n"
            f"Machine, shared by the nodes and the load generator: {machine.text()}.\n"
            f"Measured {run.began} at commit {run.commit}, once."
        ),
        "\n".join(
            ["| during | target | seconds | reads | read p50; p95; longest, ms |", "|---|---|---|---|---|", *rows]
        ),
    ]
    click.echo("\n\n".join(filter(None, paragraphs)))


def _log_in(cluster: HttpCluster, tokens: int) -> None:
    """Log in with AppRoles, whose role IDs are their alias names. "leaver" stands for the person."""
    others = [f"client-{number}" for number in range(_ROLES)]
    cluster.write("sys/auth/people", {"type": "approle"})
    role = {"bind_secret_id": False, "secret_id_bound_cidrs": "127.0.0.0/8", "token_ttl": "24h"}
    for name in ("leaver", *others):
        cluster.write(f"auth/people/role/{name}", {**role, "role_id": name})
    names = ["leaver"] * _OWN_TOKENS + [others[number % _ROLES] for number in range(tokens)]
    for start in range(0, len(names), _LOGINS_AT_ONCE):
        page = names[start : start + _LOGINS_AT_ONCE]
        cluster.send_all([build_request("auth/people/login", "", {"role_id": name}, "client_token") for name in page])


def _measure(client: Client, reader: Client, tokens: int) -> list[str]:
    """Return the rows of the table. Raises ServerError if a result is wrong."""
    client.kv.put("removal/read", {"value": "x" * 32})
    _, _, idle = _time_with_reads(reader, partial(time.sleep, _BASELINE_S))
    request = {"person": "leaver", "timeout": "25s"}
    preview, preview_s, previewing = _time_with_reads(reader, lambda: _write(client, "preview", request))
    if preview["scan"]["finished"] and preview["totals"]["tokens"] < _OWN_TOKENS:
        raise ServerError("the preview missed some of the person's tokens")
    status, removal_s, removing = _time_with_reads(reader, partial(_remove, client))
    if status["revoked"]["tokens"] < _OWN_TOKENS or status["scanned"] < tokens:
        raise ServerError("the removal missed some tokens")
    verdict = "MISSED" if removal_s > TARGET_S else "met" if tokens >= TARGET_TOKENS else "not measured"
    return [
        f"| nothing | | {_BASELINE_S:.1f} | {idle} |",
        f"| a preview{'' if preview['scan']['finished'] else ', which timed out'} | | {preview_s:.1f} | {previewing} |",
        f"| the removal | {TARGET_S:.0f} s among {TARGET_TOKENS:,} tokens: {verdict} | {removal_s:.1f} | {removing} |",
    ]


def _write(client: Client, route: str, request: Mapping[str, str]) -> Mapping[str, Any]:
    return client.logical.write(f"{_MOUNT}/{route}", request).data or {}


def _remove(client: Client) -> Mapping[str, Any]:
    deadline_s = time.monotonic() + _WAIT_S
    status = _write(client, "start", {"person": "leaver"})
    while status["state"] != "complete":
        if time.monotonic() > deadline_s:
            raise ServerError(f"the removal was not complete after {_WAIT_S:.0f} s")
        time.sleep(_POLL_S)
        status = client.logical.read(f"{_MOUNT}/status/{status['person']['id']}").data or {}
    return status


def _time_with_reads[T](reader: Client, work: Callable[[], T]) -> tuple[T, float, str]:
    """Return the work's result, its seconds, and the cells for the reads during it."""
    stop = threading.Event()

    def read() -> list[float]:
        times_ms: list[float] = []
        while not times_ms or not stop.wait(_READ_PAUSE_S):
            began_s = time.monotonic()
            reader.kv.get("removal/read")
            times_ms.append(1000 * (time.monotonic() - began_s))
        return sorted(times_ms)

    with ThreadPoolExecutor(1) as pool:
        reads = pool.submit(read)
        began_s = time.monotonic()
        try:
            result = work()
            took_s = time.monotonic() - began_s
        finally:
            stop.set()
        times_ms = reads.result()
    latencies = "; ".join(f"{times_ms[int(share * (len(times_ms) - 1))]:.1f}" for share in (0.5, 0.95, 1))
    return result, took_s, f"{len(times_ms):,} | {latencies}"
