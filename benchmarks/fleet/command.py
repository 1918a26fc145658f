"""`holdfast-bench fleet`: loads a fleet into each server, then runs the workloads in alternating rounds."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from concurrent.futures import Executor, ThreadPoolExecutor
from functools import partial
from pathlib import Path

import click

from holdfast.benchmarks import results_page, sample_secrets, targets
from holdfast.benchmarks.compare import fill
from holdfast.benchmarks.fleet import report
from holdfast.benchmarks.fleet.cluster import HttpCluster
from holdfast.benchmarks.fleet.population import TARGET_NODES, TARGET_SIZE, Fleet, FleetSize, sign_identities
from holdfast.benchmarks.fleet.workloads import DEFAULT_SERVERS, NATIVE_WORKLOADS, PLUGIN_SERVERS, WORKLOADS
from holdfast.benchmarks.record import ServerSummary
from holdfast.benchmarks.runner import Job, Runner, open_runner, publish, timed
from holdfast.benchmarks.servers.contract import ServerError
from holdfast.benchmarks.servers.holdfast import StartedHoldfast
from holdfast.benchmarks.servers.plugin import plugin_setup
from holdfast.benchmarks.servers.specs import parse
from holdfast.benchmarks.servers.started_vault import StartedVault
from holdfast.benchmarks.workloads.contract import Plan

_COUNT = click.IntRange(1)
_FILE = click.Path(path_type=Path, dir_okay=False)
_HTTP2_CONNECTIONS = 8


@click.command(context_settings={"show_default": True})
@click.argument("names", metavar="[WORKLOAD]...", nargs=-1, type=click.Choice([*WORKLOADS, *NATIVE_WORKLOADS]))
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
@click.option(
    "--python",
    type=click.Path(exists=True, dir_okay=False),
    help="Also start Holdfast with this interpreter, which must have it installed, and compare the two.",
)
@click.option(
    "--plugin",
    type=click.Path(path_type=Path, exists=True, dir_okay=False),
    help="The program built from tests/plugins. Every server mounts it, which enables the plugin workloads.",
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
@click.option("--png", "png_file", type=_FILE, help="Plot the results to this file.")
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
    python: str | None,
    plugin: Path | None,
    rounds: int,
    seconds: float,
    in_flight: int,
    seed: int,
    targets_file: Path,
    json_file: Path | None,
    png_file: Path | None,
    page_file: Path | None,
    directory: Path | None,
) -> None:
    """Compare Holdfast with Vault over the same HTTP API, with many tokens, policies and secrets.

    Reports CPU time, throughput, memory, failed requests and elections. By default, the workloads of the results page
    run, each on the servers that the page compares. A workload that is named runs on all servers.

    \b
    Examples:
      holdfast-bench fleet --workers 2 --write benchmarks/RESULTS.md
      holdfast-bench fleet get-fleet renew --tokens 5000 --secrets 20000
      holdfast-bench fleet get-fleet --server holdfast --rounds 30 --seconds 30
      holdfast-bench fleet get get-all-tokens put --server holdfast --workers 2
    """
    if plugin is None and PLUGIN_SERVERS.keys() & names:
        raise click.UsageError("the plugin workloads need a binary plugin: name it with --plugin")
    defaults = DEFAULT_SERVERS | (PLUGIN_SERVERS if plugin else {})
    size = FleetSize(tokens, policies, secrets, listed)
    plan = Plan(rounds, seconds, seconds / 2, in_flight, 0.0, _HTTP2_CONNECTIONS, seed)
    # The threads exit after the servers have stopped, which ends an interrupted load.
    with ThreadPoolExecutor() as threads, open_runner(directory) as runner:
        fleet_targets = targets.read(targets_file, targets.FLEET)
        clusters = [_start(runner, spec, nodes, plugin) for spec in specs]
        if python:
            clusters.append(_start(runner, "holdfast", nodes, plugin, python=python))
        if workers:
            clusters.append(_start(runner, "holdfast", nodes, plugin, workers=workers))
        for path, body in plugin_setup(plugin).items() if plugin else ():
            for cluster in clusters:
                cluster.write(path, body)
        run = runner.measure(
            [ServerSummary(each.name, None, version=each.read_version()) for each in clusters],
            _plan_jobs(_load(threads, clusters, size, seed), names, defaults, size),
            plan,
            lambda: {each.name: each.read_term() for each in clusters},
        )
        section = report.markdown(run, size, nodes, targets.evaluate_run(fleet_targets, run))
        if page_file is not None:
            results_page.write(page_file, results_page.read(page_file), section)
        publish(run, section, json_file, png_file)


def _start(
    runner: Runner, text: str, nodes: int, plugin: Path | None, *, workers: int = 0, python: str = ""
) -> HttpCluster:
    spec = parse(text)
    if spec.address:
        raise ServerError("the fleet benchmark starts its own servers: use holdfast, holdfast@COMMIT or vault")
    with timed(f"{text}: start"):
        if spec.kind == "vault":
            return HttpCluster(runner.start(partial(StartedVault, nodes=nodes, bulk_load=True, plugin=plugin)))
        create = partial(
            StartedHoldfast, nodes=nodes, ref=spec.commit, bulk_load=True, workers=workers, python=python, plugin=plugin
        )
        return HttpCluster(runner.start(create))


def _load(threads: Executor, clusters: Sequence[HttpCluster], size: FleetSize, seed: int) -> dict[str, Fleet]:
    """Load a fleet into all clusters concurrently, because no single cluster keeps all cores busy."""
    with timed("signing the JWTs"):
        identities = sign_identities(size.tokens)

    def load(cluster: HttpCluster) -> Fleet:
        loaded = Fleet(cluster, size, identities, seed)
        for step, run_step in loaded.setup_steps().items():
            with timed(f"{cluster.name}: {step}", cluster.pids()):
                run_step()
        return loaded

    return {loaded.cluster.name: loaded for loaded in threads.map(load, clusters)}


def _plan_jobs(
    fleets: Mapping[str, Fleet], names: Sequence[str], defaults: Mapping[str, Sequence[str]], size: FleetSize
) -> Iterator[Job]:
    """Yield the jobs. The native workloads come last, because they may add secrets to the folder that is listed."""
    loaded = size.names
    for name in sorted(names or defaults, key=NATIVE_WORKLOADS.__contains__):
        clusters = [each.cluster for each in fleets.values() if names or each.cluster.kind in defaults[name]]
        if name in WORKLOADS:
            yield WORKLOADS[name].bind(fleets, 1 if names else WORKLOADS[name].stretch), clusters
            continue
        workload = NATIVE_WORKLOADS[name]
        for each in fleets.values():
            fill(each.cluster.started, range(loaded, workload.secrets))
        loaded = max(loaded, workload.secrets)
        yield workload, [cluster.started for cluster in clusters]
