"""`holdfast-bench fleet`: loads a fleet into each server, then runs the workloads in alternating rounds."""

from collections.abc import Iterator, Mapping, Sequence
from concurrent.futures import Executor, ThreadPoolExecutor
from contextlib import ExitStack
from dataclasses import replace
from functools import partial
from pathlib import Path

import click

from holdfast.benchmarks import sample_secrets, targets
from holdfast.benchmarks.calls.count import count_calls, outside_raft
from holdfast.benchmarks.compare import fill
from holdfast.benchmarks.fleet import report
from holdfast.benchmarks.fleet.cluster import KINDS, HttpCluster
from holdfast.benchmarks.fleet.parts import PARTS, ROUNDS, Part
from holdfast.benchmarks.fleet.population import TARGET_NODES, Fleet, Identities, sign_identities
from holdfast.benchmarks.fleet.workloads import NATIVE_WORKLOADS, PLUGIN_SERVERS, WORKLOADS
from holdfast.benchmarks.record import Comparison, FleetConditions, FleetSize, ServerSummary
from holdfast.benchmarks.runner import (
    Job,
    Runner,
    check_option,
    open_runner,
    publish,
    require_complete,
    require_targets,
    save,
    timed,
)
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
    "--part",
    "part_name",
    default="all",
    type=click.Choice(list(PARTS)),
    help="Selects the workloads, and the default servers, workers and size.",
)
@click.option(
    "--server",
    "specs",
    multiple=True,
    metavar="SERVER",
    help="A server to start: holdfast, holdfast@COMMIT, or vault (the `vault` command in PATH). May be repeated; the"
    " first is compared with the others.",
)
@click.option("--tokens", type=_COUNT, help="The number of tokens, each with its own entity.")
@click.option(
    "--policies",
    type=_COUNT,
    help="The number of applications, each with its own policy.",
)
@click.option("--secrets", type=_COUNT, help="The number of secrets, spread over the applications.")
@click.option(
    "--names",
    "listed",
    type=click.IntRange(1, sample_secrets.IN_A_FOLDER),
    help="The number of additional secrets in the folder that is listed.",
)
@click.option("--nodes", default=TARGET_NODES, type=_COUNT, help="The number of nodes in each cluster.")
@click.option(
    "--workers",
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
@click.option("--vault-mode", is_flag=True, help="Run Holdfast in Vault mode, as every part but `all` does.")
@click.option("--rounds", default=ROUNDS, type=_COUNT, help="The number of rounds per server.")
@click.option(
    "--seconds",
    type=float,
    help="The length of a round, by default the part's. A warm-up of a fifth of this length comes first.",
)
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
@check_option
@click.option("--json", "json_file", type=_FILE, help="Save the results to this file after each workload.")
@click.option("--png", "png_file", type=_FILE, help="Plot the results to this file.")
@click.option("--write", "page_file", type=_FILE, help="Replace the part's section of this measurements file.")
@click.option("--directory", type=click.Path(path_type=Path, exists=True), help="The folder for the nodes' data.")
def fleet(
    *,
    names: Sequence[str],
    part_name: str,
    specs: Sequence[str],
    tokens: int | None,
    policies: int | None,
    secrets: int | None,
    listed: int | None,
    nodes: int,
    workers: int | None,
    python: str | None,
    plugin: Path | None,
    vault_mode: bool,
    rounds: int,
    seconds: float | None,
    in_flight: int,
    seed: int,
    targets_file: Path,
    check: bool,
    json_file: Path | None,
    png_file: Path | None,
    page_file: Path | None,
    directory: Path | None,
) -> None:
    """Compare Holdfast with Vault over the same HTTP API, with many tokens, policies and secrets.

    Reports CPU time, throughput, memory, failed requests and elections. By default, the part's workloads run, each on
    the servers that the part compares. A workload that is named runs on all servers. The whole fleet has 15,000 tokens,
    1,000 policies and 100,000 secrets.

    \b
    Examples:
      holdfast-bench fleet --part main --check --json main.json
      holdfast-bench fleet get-fleet renew --tokens 5000 --secrets 20000
      holdfast-bench fleet get-fleet --server holdfast --rounds 30 --seconds 30
      holdfast-bench fleet get get-all-tokens put --server holdfast --workers 2
    """
    if plugin is None and PLUGIN_SERVERS.keys() & names:
        raise click.UsageError("the plugin workloads need a binary plugin: name it with --plugin")
    part = PARTS[part_name]
    if names:
        part = replace(
            part, workloads=dict.fromkeys(names, KINDS), single_round=(), round_factors={}, counts_calls=False
        )
    elif plugin:
        part = replace(part, workloads={**part.workloads, **PLUGIN_SERVERS})
    specs = specs or part.servers
    workers = part.workers if workers is None else workers
    seconds = part.seconds if seconds is None else seconds
    vault_mode = vault_mode or part.vault_mode
    size = FleetSize(
        tokens or part.size.tokens,
        policies or part.size.policies,
        secrets or part.size.secrets,
        listed or part.size.names,
    )
    conditions = FleetConditions(part_name, size, nodes, workers, vault_mode)
    plan = Plan(rounds, seconds, seconds / 5, in_flight, 0.0, _HTTP2_CONNECTIONS, seed)
    # The threads exit after the servers have stopped, which ends an interrupted load.
    with ThreadPoolExecutor() as threads, open_runner(directory) as runner, ExitStack() as stack:
        fleet_targets = targets.read(targets_file, targets.FLEET)
        start = partial(_start, runner, conditions, plugin)
        with ThreadPoolExecutor() as starters:  # waits for every start, so that the runner stops every server
            starting = [starters.submit(start, spec) for spec in specs]
            if python:
                starting.append(starters.submit(start, "holdfast", python=python))
            if workers:
                starting.append(starters.submit(start, "holdfast", workers=workers))
            identities = sign_identities(size.tokens)
            calls = _count_calls(specs[0], nodes) if part.counts_calls else {}
        clusters = [future.result() for future in starting]
        for path, body in plugin_setup(plugin).items() if plugin else ():
            for cluster in clusters:
                cluster.write(path, body)
        fleets = _load(threads, clusters, size, identities, seed)
        for loaded in fleets.values():
            stack.callback(loaded.close)
        label = partial(replace, fleet=conditions, calls=calls)
        run = label(
            runner.measure(
                [ServerSummary(each.name, None, version=each.read_version()) for each in clusters],
                _plan_jobs(fleets, part, size, plan),
                plan,
                lambda: {each.name: each.read_term() for each in clusters},
                lambda so_far: save(_mark_unfinished(label(so_far), part), json_file),
            )
        )
        verdicts = targets.evaluate_run(fleet_targets, run)
        publish(run, report.markdown(run, verdicts), json_file, png_file)
        if page_file is not None:
            report.write(page_file, run, verdicts)
    require_complete(run)
    if check:
        require_targets(verdicts)


def _start(
    runner: Runner, conditions: FleetConditions, plugin: Path | None, text: str, *, workers: int = 0, python: str = ""
) -> HttpCluster:
    spec = parse(text)
    if spec.address:
        raise ServerError("the fleet benchmark starts its own servers: use holdfast, holdfast@COMMIT or vault")
    nodes = conditions.nodes
    with timed(f"{text}: start"):
        if spec.kind == "vault":
            return HttpCluster(runner.start(partial(StartedVault, nodes=nodes, bulk_load=True, plugin=plugin)))
        create = partial(
            StartedHoldfast,
            nodes=nodes,
            ref=spec.commit,
            bulk_load=True,
            workers=workers,
            python=python,
            plugin=plugin,
            vault_mode=conditions.vault_mode,
        )
        return HttpCluster(runner.start(create))


def _count_calls(server: str, nodes: int) -> dict[str, float]:
    spec = parse(server)
    if spec.kind != "holdfast":
        return {}
    with timed("counting Python calls"):
        measured = count_calls(nodes, spec.commit)
    return {kind: sum(outside_raft(counts).values()) for kind, counts in measured.items()}


def _mark_unfinished(run: Comparison, part: Part) -> Comparison:
    """List the remaining workloads as aborted, so that the file of an interrupted run does not look complete."""
    measured = {series.workload for series in run.series}
    remaining = {name: "the run ended early" for name in part.workloads if name not in measured}
    return replace(run, aborted={**remaining, **run.aborted})


def _load(
    threads: Executor, clusters: Sequence[HttpCluster], size: FleetSize, identities: Identities, seed: int
) -> dict[str, Fleet]:
    """Load a fleet into all clusters concurrently, because no single cluster keeps all cores busy."""

    def load(cluster: HttpCluster) -> Fleet:
        loaded = Fleet(cluster, size, identities, seed)
        for step, run_step in loaded.setup_steps().items():
            with timed(f"{cluster.name}: {step}", cluster.pids()):
                run_step()
        return loaded

    return {loaded.cluster.name: loaded for loaded in threads.map(load, clusters)}


def _plan_jobs(fleets: Mapping[str, Fleet], part: Part, size: FleetSize, plan: Plan) -> Iterator[Job]:
    """Yield the jobs. The native workloads come last, because they may add secrets to the folder that is listed."""
    loaded = size.names
    for name in sorted(part.workloads, key=NATIVE_WORKLOADS.__contains__):
        clusters = [each.cluster for each in fleets.values() if each.cluster.kind in part.workloads[name]]
        rounds = part.count_rounds(name, plan.rounds)
        if name in WORKLOADS:
            yield replace(WORKLOADS[name].bind(fleets), rounds=rounds), clusters
            continue
        workload = replace(NATIVE_WORKLOADS[name], rounds=rounds)
        for each in fleets.values():
            fill(each.cluster.started, range(loaded, workload.secrets))
        loaded = max(loaded, workload.secrets)
        yield workload, [cluster.started for cluster in clusters]
