"""`holdfast-bench audit-search`: how long searches of a large audit log take, and what they cost concurrent reads.

The log is written by real reads. The page cache holds it, unless it is larger than the machine's free memory.
"""

import contextlib
import os
import statistics
import tempfile
import threading
import time
from collections.abc import Iterator, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

import click

from holdfast.benchmarks import figures
from holdfast.benchmarks.figures import Row, figures_option
from holdfast.benchmarks.machine import describe
from holdfast.benchmarks.processes import cpu_s, family, own_cpu_s
from holdfast.benchmarks.run import run
from holdfast.client import Client, errors
from holdfast.client.local import LocalCluster

QUERY_TARGET_S = 1.0
TARGET_ENTRIES = 1_000_000
"""A filtered query over this many entries must end within this time."""

READ_TARGET = 1.05
"""The target for a read's CPU time, relative to a commit without audit search."""

APPLICATIONS, SECRETS_PER_APPLICATION = 20, 50

_READS_PER_ROUND = 2000

_SEARCH = "sys/audit-search"


@click.command("audit-search")
@click.option("--entries", default=TARGET_ENTRIES, show_default=True, help="The number of audit entries on all nodes.")
@click.option("--nodes", default=3, show_default=True, type=click.IntRange(1), help="The number of nodes.")
@click.option("--rounds", default=5, show_default=True, type=click.IntRange(1), help="The number of rounds.")
@click.option(
    "--baseline", metavar="COMMIT", help="Also compare a read's CPU time with this commit, which lacks search."
)
@click.option("--directory", type=click.Path(path_type=Path, exists=True), help="The folder for the nodes' data.")
@figures_option
def audit_search(
    *, entries: int, nodes: int, rounds: int, baseline: str | None, directory: Path | None, figures_file: Path | None
) -> None:
    """Measure audit search: the time of queries, and the CPU time of reads with and without searches.

    Example: holdfast-bench audit-search --entries 100000
    """
    with (
        tempfile.TemporaryDirectory(prefix="holdfast-bench-", dir=directory) as folder,
        LocalCluster.create(Path(folder), nodes) as cluster,
    ):
        click.echo(describe(Path(folder)).text())
        cluster.start()
        cluster.wait_listening()
        keys = cluster.initialize(shares=1, threshold=1)
        for node in cluster.nodes:
            cluster.unseal(node, keys.shares)
        address = cluster.wait_serving().api_address
        cluster.wait_for_workers()
        pids = [node.pid for node in cluster.nodes if node.pid is not None]
        with cluster.client(address, token=keys.root_token) as root:
            tokens = _prepare(root, folder)
            _fill_log(cluster, tokens, entries)
            size = sum(file.stat().st_size for file in Path(folder).glob("audit-*"))
            rows = [Row(f"the size of {entries:,} entries on {nodes} nodes", "", f"{size / 2**20:,.0f} MiB")]
            for name, (is_filtered, query) in _queries(tokens[0]["accessor"]).items():
                value, seconds = _measure_query(root, query, pids, rounds)
                target = f"{QUERY_TARGET_S:g} s for {TARGET_ENTRIES:,} entries" if is_filtered else ""
                rows.append(Row(f"audit search: {name}", target, value, is_met=_judge(seconds, entries)))
            with cluster.client(address, token=tokens[0]["client_token"]) as reader:
                rows.append(_measure_reads(root, reader, pids, rounds))
    figures.save({figures.MEASURED: rows}, figures_file)
    click.echo(f"Medians of {rounds} rounds.\n\n{figures.markdown({figures.MEASURED: rows})}")
    if baseline:
        click.echo(f"\nCPU time of an audited read; the target is at most {READ_TARGET} times that of {baseline}:")
        specs = "holdfast", f"holdfast@{baseline}"
        click.get_current_context().invoke(
            run, names=("get",), specs=specs, nodes=nodes, rounds=rounds, directory=directory
        )


def _queries(accessor: str) -> Mapping[str, tuple[bool, Mapping[str, Any]]]:
    """Return the queries by name, with whether the target applies. A histogram makes a query scan the whole log."""
    return {
        "one path, with counts": (True, {"path": "secret/data/app-7/secret-7", "buckets": 60}),
        "a folder, with counts": (True, {"path": "secret/data/app-7/*", "buckets": 60}),
        "an accessor, with counts": (True, {"accessor": accessor, "buckets": 60}),
        "denied requests, with counts": (True, {"outcome": "denied", "buckets": 60}),
        "an address without entries": (True, {"remote_address": "192.0.2.1", "buckets": 60}),
        "no filter, first page": (False, {}),
        "no filter, with counts": (False, {"buckets": 60}),
    }


def _secrets(application: int) -> list[str]:
    return [f"app-{application}/secret-{number}" for number in range(SECRETS_PER_APPLICATION)]


def _prepare(root: Client, folder: str) -> list[Mapping[str, Any]]:
    """Write each application's secrets and policy, enable the audit device, and return a token per application."""
    tokens: list[Mapping[str, Any]] = []
    for application in range(APPLICATIONS):
        name = f"app-{application}"
        for path in _secrets(application):
            root.kv.put(path, {"username": name, "password": "x" * 32})
        policy = f'path "secret/data/{name}/*" {{ capabilities = ["read"] }}'
        root.logical.write(f"sys/policies/acl/{name}", {"policy": policy})
        tokens.append(root.logical.write("auth/token/create", {"policies": [name], "display_name": name}).auth or {})
    options = {"file_path": f"{folder}/audit-{{node_id}}.log", "rotate_bytes": "100MiB"}
    root.logical.write("sys/audit/file", {"type": "file", "options": options})
    return tokens


def _fill_log(cluster: LocalCluster, tokens: Sequence[Mapping[str, Any]], entries: int) -> None:
    """Read secrets on all nodes in turn. Every read writes two entries, and some reads are denied."""
    with contextlib.ExitStack() as stack:
        clients = [
            (application, stack.enter_context(cluster.client(address, token=token["client_token"])))
            for application, token in enumerate(tokens)
            for address in cluster.addresses
        ]
        for batch in range(-(-entries // (2 * SECRETS_PER_APPLICATION))):
            application, client = clients[batch % len(clients)]
            client.kv.get_many(_secrets(application))
            if batch % 50 == 0:
                with contextlib.suppress(errors.PermissionDenied):
                    client.kv.get("another/secret")


def _judge(seconds: float | None, entries: int) -> bool | None:
    """Return whether a query met the target. A fast query of a smaller log proves nothing."""
    if seconds is None:
        return None
    if seconds > QUERY_TARGET_S:
        return False
    return True if entries >= TARGET_ENTRIES else None


def _measure_query(
    root: Client, query: Mapping[str, Any], pids: Sequence[int], rounds: int
) -> tuple[str, float | None]:
    """Return a query's figures, and its seconds if it was complete. The CPU time includes the scanner processes."""
    wall_s, used_s, result = [], [], dict[str, Any]()
    for _ in range(rounds):
        began, cpu_before_s = time.monotonic(), cpu_s(pids) + exited_children_s(pids)
        result = root.logical.write(_SEARCH, {**query, "timeout": "25s"}).data or {}
        wall_s.append(time.monotonic() - began)
        used_s.append(cpu_s(pids) + exited_children_s(pids) - cpu_before_s)
        if gaps := [gap["message"] for gap in result["gaps"] if gap["reason"] != "not_enabled"]:
            return f"incomplete: {gaps[0]}", None
    matches = result["total"] or len(result["entries"])
    seconds = statistics.median(wall_s)
    return f"{seconds:.2f} s, {statistics.median(used_s):.2f} s of CPU time, {matches:,} matches", seconds


def _measure_reads(root: Client, reader: Client, pids: Sequence[int], rounds: int) -> Row:
    """Compare the nodes' CPU time per read in alternating rounds. The scanner processes' own time is excluded."""
    processes = family(pids)  # no scanner is running now

    def read_us() -> float:
        before_s = sum(map(own_cpu_s, processes))
        for _ in range(_READS_PER_ROUND):
            reader.kv.get("app-0/secret-0")
        return 1e6 * (sum(map(own_cpu_s, processes)) - before_s) / _READS_PER_ROUND

    alone, during = [], []
    for _ in range(rounds):
        alone.append(read_us())
        with _searching(root):
            during.append(read_us())
    alone_us, during_us = statistics.median(alone), statistics.median(during)
    measure = "CPU time of a sequential read: without searches; during continuous scans, µs"
    return Row(measure, "", f"{alone_us:.0f}; {during_us:.0f}")


@contextlib.contextmanager
def _searching(root: Client) -> Iterator[None]:
    """Scan the whole log repeatedly during the `with` block."""
    stop = threading.Event()

    def search() -> None:
        while not stop.is_set():
            root.logical.write(_SEARCH, {"buckets": 60, "limit": 0})

    with ThreadPoolExecutor(1) as pool:
        searches = pool.submit(search)
        try:
            yield
        finally:
            stop.set()
        searches.result()


def exited_children_s(pids: Sequence[int]) -> float:
    """Return the CPU seconds of the processes' children that have exited (cutime and cstime in proc(5))."""
    fields = [Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split() for pid in pids]
    return sum(int(ticks) for values in fields for ticks in values[13:15]) / os.sysconf("SC_CLK_TCK")
