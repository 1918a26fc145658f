"""`holdfast-bench run`: the runner without a fleet. It uses each server's own API, and can use running servers."""

from collections.abc import Sequence
from functools import partial
from pathlib import Path
from typing import Any

import click

from holdfast.benchmarks import report, targets
from holdfast.benchmarks.compare import fill, idle
from holdfast.benchmarks.runner import check_option, open_runner, publish, require_complete, require_targets, timed
from holdfast.benchmarks.servers.specs import FORMS, Spec, parse, start
from holdfast.benchmarks.workloads.catalogue import WORKLOADS
from holdfast.benchmarks.workloads.contract import Plan

__all__ = ["FORMS", "Spec", "parse", "run", "start"]


@click.command()
@click.argument("names", metavar="[WORKLOAD]...", nargs=-1, type=click.Choice([*WORKLOADS, "all"]))
@click.option("--server", "specs", multiple=True, default=["holdfast"], show_default=True, metavar="SERVER", help=FORMS)
@click.option("--nodes", default=3, show_default=True, help="The number of nodes in each cluster that is started.")
@click.option("--rounds", default=5, show_default=True, help="The number of rounds per server.")
@click.option("--seconds", default=2.0, show_default=True, help="The duration of each round, in seconds.")
@click.option(
    "--warm-up",
    "warm_up_s",
    default=2.0,
    show_default=True,
    help="The warm-up time before the first round, in seconds.",
)
@click.option("--in-flight", default=48, show_default=True, help="The number of in-flight requests (closed loop).")
@click.option(
    "--rate", "per_second", default=0.0, help="The request rate per second, independent of responses (open loop)."
)
@click.option("--connections", default=8, show_default=True, help="The number of connections.")
@click.option("--seed", default=1, show_default=True, help="The random seed.")
@click.option("--json", "json_file", type=click.Path(path_type=Path), help="Save the results to this file.")
@click.option("--png", "png_file", type=click.Path(path_type=Path), help="Plot the results to this file.")
@click.option(
    "--targets",
    "targets_file",
    type=click.Path(path_type=Path, exists=True),
    default=targets.DEFAULT,
    help="A file with performance targets to report, instead of the packaged ones.",
)
@check_option
@click.option("--directory", type=click.Path(path_type=Path, exists=True), help="The folder for the nodes' data.")
def run(
    *,
    names: Sequence[str],
    specs: Sequence[str],
    nodes: int,
    json_file: Path | None,
    png_file: Path | None,
    targets_file: Path,
    check: bool,
    directory: Path | None,
    **plan: Any,
) -> None:
    """Measure CPU time, latency and throughput of workloads; by default of get and put.

    \b
    Examples:
      holdfast-bench run
      holdfast-bench run get put --server holdfast --server holdfast@HEAD~1
      holdfast-bench run read-heavy --rate 500 --json read-heavy.json
    """
    chosen = list(WORKLOADS.values()) if "all" in names else [WORKLOADS[name] for name in names or ("get", "put")]
    with open_runner(directory) as runner:
        run_targets = targets.read(targets_file)
        servers = [runner.start(partial(start, spec, nodes=nodes)) for spec in specs]
        for server in servers:
            with timed(f"{server.name}: secrets"):
                fill(server, range(max(workload.secrets for workload in chosen)))
        result = runner.measure(list(map(idle, servers)), [(workload, servers) for workload in chosen], Plan(**plan))
        verdicts = targets.evaluate_run(run_targets, result)
        publish(result, report.markdown(result, verdicts), json_file, png_file)
    require_complete(result)
    if check:
        require_targets(verdicts)
