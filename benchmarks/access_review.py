"""`holdfast-bench access-review`: how long the review of a large folder takes, and how reads fare meanwhile.

Each application has a folder, a policy that names each of its secrets, and a token. Some further policies cover the
whole mount. Real reads write the audit log, and every tenth application never reads.
"""

import itertools
import statistics
import tempfile
import time
from collections.abc import Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from datetime import UTC, datetime
from pathlib import Path
from typing import Any

import click

from holdfast.benchmarks import figures
from holdfast.benchmarks.audit_search import exited_children_s
from holdfast.benchmarks.figures import Row, figures_option
from holdfast.benchmarks.machine import describe
from holdfast.benchmarks.processes import cpu_s
from holdfast.client import Client
from holdfast.client.access_review import PATH, fetch_review
from holdfast.client.local import LocalCluster

TARGET_S = 30.0
TARGET_SECRETS, TARGET_POLICIES, TARGET_ENTRIES = 10_000, 1000, 1_000_000
"""A review of this size must end within this time."""

_POLICIES_PER_WIDE_ONE = 50
_APPLICATIONS_PER_IDLE_ONE = 10
_READING_OPERATORS = 3
_WRITERS = 16
_READS_PER_CALL = 100
_READ_PAUSE_S = 0.01


@click.command("access-review")
@click.option("--secrets", default=TARGET_SECRETS, show_default=True, help="The number of secrets.")
@click.option(
    "--policies",
    default=TARGET_POLICIES,
    show_default=True,
    type=click.IntRange(2),
    help="The number of policies, each with a token.",
)
@click.option("--entries", default=TARGET_ENTRIES, show_default=True, help="The number of audit entries on all nodes.")
@click.option("--nodes", default=3, show_default=True, type=click.IntRange(1), help="The number of nodes.")
@click.option("--rounds", default=3, show_default=True, type=click.IntRange(1), help="The number of rounds.")
@click.option("--directory", type=click.Path(path_type=Path, exists=True), help="The folder for the nodes' data.")
@figures_option
def access_review(
    *,
    secrets: int,
    policies: int,
    entries: int,
    nodes: int,
    rounds: int,
    directory: Path | None,
    figures_file: Path | None,
) -> None:
    """Measure `holdfast report`: the time of a review, and the latency of reads during it.

    Example: holdfast-bench access-review --secrets 1000 --policies 100 --entries 100000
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
        with cluster.client(address, token=keys.root_token, timeout_s=60) as root:
            click.echo("Writing the secrets and the policies.", err=True)
            applications, operators = _prepare(root, secrets, policies)
            options = {"file_path": f"{folder}/audit-{{node_id}}.log", "rotate_bytes": "100MiB"}
            root.logical.write("sys/audit/file", {"type": "file", "options": options})
            for node_address in cluster.addresses:  # each node's log begins with its first request
                with cluster.client(node_address, token=keys.root_token) as client:
                    client.logical.read("sys/audit")
            start = datetime.now(UTC).isoformat()
            active = [one for index, one in enumerate(applications, 1) if index % _APPLICATIONS_PER_IDLE_ONE]
            click.echo("Filling the audit log.", err=True)
            _fill_log(cluster, active, operators, entries)
            click.echo("Reviewing.", err=True)
            expected = sum(len(names) for _, names in applications) - sum(len(names) for _, names in active)
            with cluster.client(address, token=active[0][0]) as reader:
                measured = [_measure(root, reader, active[0][1][0], start, pids, expected) for _ in range(rounds)]
    wall_s, used_s, silent_s, p95_ms, slowest_ms = map(statistics.median, zip(*measured, strict=True))
    is_full_size = secrets >= TARGET_SECRETS and policies >= TARGET_POLICIES and entries >= TARGET_ENTRIES
    rows = [
        Row(
            f"review of {secrets:,} secrets, {policies:,} policies and {entries:,} audit entries",
            f"{TARGET_S:g} s",
            f"{wall_s:.1f} s, {used_s:.1f} s of CPU time",
            is_met=False if wall_s > TARGET_S else is_full_size or None,
        ),
        Row("the longest wait for progress", "", f"{silent_s:.1f} s"),
        Row("a read during the review: p95; slowest", "", f"{p95_ms:.1f} ms; {slowest_ms:.0f} ms"),
    ]
    figures.save({figures.MEASURED: rows}, figures_file)
    click.echo(f"Medians of {rounds} rounds.\n\n{figures.markdown({figures.MEASURED: rows})}")


def _prepare(root: Client, secrets: int, policies: int) -> tuple[list[tuple[str, list[str]]], list[str]]:
    """Write the secrets and the policies, and return each application's token and secrets, and the other tokens."""
    wide = -(-policies // _POLICIES_PER_WIDE_ONE)
    count = policies - wide

    def create_token(name: str, patterns: Sequence[str]) -> str:
        text = "\n".join(f'path "secret/data/{pattern}" {{ capabilities = ["read"] }}' for pattern in patterns)
        root.logical.write(f"sys/policies/acl/{name}", {"policy": text})
        auth = root.logical.write("auth/token/create", {"policies": [name], "display_name": name}).auth or {}
        return str(auth["client_token"])

    def create_application(number: int) -> tuple[str, list[str]]:
        names = [f"app-{number}/secret-{index}" for index in range(number, max(secrets, count), count)]
        for name in names:
            root.kv.put(name, {"password": "x" * 32})
        return create_token(f"app-{number}", names), names

    operators = [create_token(f"operators-{number}", ["*"]) for number in range(wide)]
    with ThreadPoolExecutor(_WRITERS) as pool:
        return list(pool.map(create_application, range(count))), operators


def _fill_log(
    cluster: LocalCluster, applications: Sequence[tuple[str, list[str]]], operators: Sequence[str], entries: int
) -> None:
    """Let each application read its secrets once, and some operators read them on every node. A read is two entries."""
    addresses = cluster.addresses
    for index, (token, names) in enumerate(applications):
        with cluster.client(addresses[index % len(addresses)], token=token) as client:
            client.kv.get_many(names)
    everything = [name for _, names in applications for name in names]
    batches = list(itertools.batched(everything, _READS_PER_CALL, strict=False))
    readers = list(itertools.product(addresses, operators[:_READING_OPERATORS]))
    reads = (entries // 2 - len(everything)) / len(readers)

    def read(address: str, token: str) -> None:
        with cluster.client(address, token=token, timeout_s=60) as client:
            done, remaining = 0, itertools.cycle(batches)
            while done < reads:
                client.kv.get_many(batch := next(remaining))
                done += len(batch)

    with ThreadPoolExecutor(len(addresses)) as pool:
        list(pool.map(read, *zip(*readers, strict=True)))


def _measure(
    root: Client, reader: Client, secret: str, start: str, pids: Sequence[int], unused: int
) -> tuple[float, float, float, float, float]:
    """Return a review's seconds, its CPU seconds, its longest page, and the p95 and the maximum of reads in ms."""
    page_s: list[float] = []

    def send(parameters: Mapping[str, Any]) -> Mapping[str, Any]:
        began = time.monotonic()
        page = root.logical.write(PATH, {**parameters, "timeout": "25s"}).data or {}
        page_s.append(time.monotonic() - began)
        return page

    read_ms: list[float] = []
    began, cpu_before_s = time.monotonic(), cpu_s(pids) + exited_children_s(pids)
    with ThreadPoolExecutor(1) as pool:
        running = pool.submit(fetch_review, send, {"path": "secret", "start": start})
        while not (read_ms and running.done()):
            sent = time.monotonic()
            reader.kv.get(secret)
            read_ms.append(1000 * (time.monotonic() - sent))
            time.sleep(_READ_PAUSE_S)
    wall_s, used_s = time.monotonic() - began, cpu_s(pids) + exited_children_s(pids) - cpu_before_s
    review = running.result()
    if not review["complete"]:
        raise click.ClickException(f"the review is incomplete: {review['gaps'] or review['notes']}")
    if (found := sum(one["usage"] == "unused" for one in review["secrets"])) != unused:
        raise click.ClickException(f"the review found {found} unused secrets instead of {unused}")
    return wall_s, used_s, max(page_s), sorted(read_ms)[int(0.95 * len(read_ms))], max(read_ms)
