"""`holdfast-bench fleet`: loads a fleet into each server, then runs the workloads in alternating rounds."""

from __future__ import annotations

import contextlib
import dataclasses
import datetime
import os
import tempfile
import time
from collections.abc import Iterator, Sequence
from concurrent.futures import Executor, ThreadPoolExecutor
from pathlib import Path

import click

from holdfast.benchmarks import record, results_page, sample_secrets, targets
from holdfast.benchmarks.compare import compare
from holdfast.benchmarks.fleet import report
from holdfast.benchmarks.fleet.cluster import HttpCluster
from holdfast.benchmarks.fleet.population import TARGET_NODES, TARGET_SIZE, Fleet, FleetSize, sign_identities
from holdfast.benchmarks.fleet.workloads import WORKLOADS
from holdfast.benchmarks.machine import describe
from holdfast.benchmarks.processes import anonymous_mib, cpu_s
from holdfast.benchmarks.record import Series, ServerSummary
from holdfast.benchmarks.run import parse
from holdfast.benchmarks.servers.checkout import commit
from holdfast.benchmarks.servers.contract import ServerError
from holdfast.benchmarks.servers.holdfast import StartedHoldfast
from holdfast.benchmarks.servers.started_vault import StartedVault
from holdfast.benchmarks.wire.contract import ConnectionLost, NotInstalled
from holdfast.benchmarks.workloads.contract import Plan

_COUNT = click.IntRange(1)
_FILE = click.Path(path_type=Path, dir_okay=False)
_HTTP2_CONNECTIONS = 8


@click.command(context_settings={"show_default": True})
@click.argument("names", metavar="[WORKLOAD]...", nargs=-1, type=click.Choice(list(WORKLOADS)))
@click.option(
    "--server",
    "specs",
    multiple=True,
    default=["holdfast", "vault"],
    metavar="SERVER",
    help="A server to start: holdfast, holdfast@COMMIT, or vault (the `vault` command in PATH). May be repeated; the"
    " first is compared with the others.",
)
@click.option(
    "--tokens", default=TARGET_SIZE.tokens, type=_COUNT, help="The number of tokens, each with its own entity."
)
@click.option(
    "--policies",
    default=TARGET_SIZE.policies,
    type=_COUNT,
    help="The number of applications, each with its own policy.",
)
@click.option(
    "--secrets", default=TARGET_SIZE.secrets, type=_COUNT, help="The number of secrets, spread over the applications."
)
@click.option(
    "--names",
    "listed",
    default=TARGET_SIZE.names,
    type=click.IntRange(1, sample_secrets.IN_A_FOLDER),
    help="The number of additional secrets in the folder that is listed.",
)
@click.option("--nodes", default=TARGET_NODES, type=_COUNT, help="The number of nodes in each cluster.")
@click.option(
    "--workers",
    default=0,
    type=click.IntRange(0),
    help="Also start Holdfast with this many worker processes per node, and compare it with the first server.",
)
@click.option("--rounds", default=3, type=_COUNT, help="The number of rounds per server.")
@click.option("--seconds", default=2.0, help="The length of a round. A warm-up of half this length comes first.")
@click.option("--in-flight", default=48, type=_COUNT, help="The number of in-flight requests.")
@click.option("--seed", default=1, help="The random seed.")
@click.option(
    "--targets",
    "targets_file",
    type=_FILE,
    default=targets.DEFAULT,
    show_default=False,
    help="The file with the performance targets.",
)
@click.option("--json", "json_file", type=_FILE, help="Save the results to this file.")
@click.option("--write", "page_file", type=_FILE, help="Replace the Fleet section of this results page.")
@click.option("--directory", type=click.Path(path_type=Path, exists=True), help="The folder for the nodes' data.")
def fleet(
    *,
    names: Sequence[str],
    specs: Sequence[str],
    tokens: int,
    policies: int,
    secrets: int,
    listed: int,
    nodes: int,
    workers: int,
    rounds: int,
    seconds: float,
    in_flight: int,
    seed: int,
    targets_file: Path,
    json_file: Path | None,
    page_file: Path | None,
    directory: Path | None,
) -> None:
    """Compare Holdfast with Vault over the same HTTP API, with many tokens, policies and secrets.

    Reports CPU time, throughput, memory, failed requests and elections. By default, all workloads run.

    \b
    Examples:
      holdfast-bench fleet --write benchmarks/RESULTS.md
      holdfast-bench fleet get-fleet renew --tokens 5000 --secrets 20000
      holdfast-bench fleet get-fleet --server holdfast --rounds 30 --seconds 30
      holdfast-bench fleet get get-all-tokens put --server holdfast --workers 2
    """
    size = FleetSize(tokens, policies, secrets, listed)
    plan = Plan(rounds, seconds, seconds / 2, in_flight, 0.0, _HTTP2_CONNECTIONS, seed)
    began = datetime.datetime.now(datetime.UTC).isoformat(timespec="seconds")
    with (
        tempfile.TemporaryDirectory(prefix="holdfast-bench-", dir=directory) as folder,
        ThreadPoolExecutor() as threads,  # exits after the servers have stopped, which ends an interrupted load
        contextlib.ExitStack() as stack,
    ):
        machine = describe(Path(folder))
        try:
            fleet_targets = targets.read(targets_file, targets.FLEET)
            clusters = [_start(stack, spec, Path(folder) / str(n), nodes) for n, spec in enumerate(specs)]
            if workers:
                clusters.append(_start(stack, "holdfast", Path(folder) / "workers", nodes, workers))
            servers, series, aborted = _measure(_load(threads, clusters, size, seed), names or list(WORKLOADS), plan)
        except (targets.TargetsError, ServerError, ConnectionLost, NotInstalled) as error:
            raise click.ClickException(str(error)) from error
    machine = dataclasses.replace(machine, load_after=os.getloadavg()[0])
    comparison = record.Comparison(began, commit(), machine, plan, servers, series, aborted)
    if json_file is not None:
        json_file.write_bytes(record.to_json(record.Record(comparison)))
    section = report.markdown(comparison, size, nodes, targets.evaluate(fleet_targets, record.Record(comparison)))
    click.echo(section)
    if page_file is not None:
        results_page.write(page_file, results_page.read(page_file), section)
    if aborted:
        raise click.ClickException(f"the results are incomplete, because workloads were aborted: {', '.join(aborted)}")


def _start(stack: contextlib.ExitStack, text: str, folder: Path, nodes: int, workers: int = 0) -> HttpCluster:
    spec = parse(text)
    if spec.address:
        raise ServerError("the fleet benchmark starts its own servers: use holdfast, holdfast@COMMIT or vault")
    with _timed(f"{text}: start"):
        started = (
            StartedVault(folder, nodes, bulk_load=True)
            if spec.kind == "vault"
            else StartedHoldfast(folder, nodes, spec.commit, bulk_load=True, workers=workers)
        )
        stack.callback(started.close)
        return HttpCluster(started)


def _load(threads: Executor, clusters: Sequence[HttpCluster], size: FleetSize, seed: int) -> dict[str, Fleet]:
    """Load a fleet into all clusters concurrently, because no single cluster keeps all cores busy."""
    with _timed("signing the JWTs"):
        identities = sign_identities(size.tokens)

    def load(cluster: HttpCluster) -> Fleet:
        loaded = Fleet(cluster, size, identities, seed)
        for step, run_step in loaded.setup_steps().items():
            with _timed(f"{cluster.name}: {step}", cluster.pids()):
                run_step()
        return loaded

    return {loaded.cluster.name: loaded for loaded in threads.map(load, clusters)}


def _measure(
    fleets: dict[str, Fleet], names: Sequence[str], plan: Plan
) -> tuple[list[ServerSummary], list[Series], dict[str, str]]:
    """Run the workloads, and return a summary of each server, the measurements, and the aborted workloads' errors.

    A server's memory is sampled after each workload, and its summary has the highest sample.
    """
    clusters = [each.cluster for each in fleets.values()]
    terms = {cluster.name: cluster.read_term() for cluster in clusters}
    memory, series, aborted = dict.fromkeys(fleets, 0.0), list[Series](), dict[str, str]()
    for name in names:
        with _timed(name):
            try:
                series += compare(clusters, WORKLOADS[name].bind(fleets), plan, lambda _line: None)
            except (ServerError, ConnectionLost) as error:  # keep the results of the other workloads
                click.echo(f"{name}: not measured: {error}", err=True)
                aborted[name] = str(error)
        memory = {cluster.name: max(memory[cluster.name], anonymous_mib(cluster.pids())) for cluster in clusters}
    summaries = [
        ServerSummary(
            each.name,
            None,
            elections=each.read_term() - terms[each.name],
            anonymous_mib=memory[each.name],
            version=each.read_version(),
        )
        for each in clusters
    ]
    return summaries, series, aborted


@contextlib.contextmanager
def _timed(step: str, pids: Sequence[int] = ()) -> Iterator[None]:
    """Report the duration of a step, and the CPU time that the given processes and the load generator used for it."""
    began_s, cpu_began_s = time.monotonic(), cpu_s(pids) + time.thread_time()
    yield
    cpu = f" ({cpu_s(pids) + time.thread_time() - cpu_began_s:.1f} s of CPU time)" if pids else ""
    click.echo(f"{step}: {time.monotonic() - began_s:.1f} s{cpu}", err=True)
