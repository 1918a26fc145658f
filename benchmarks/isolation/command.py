"""`holdfast-bench isolation`: runs each case on each server, and prints one table."""

import gc
import resource
from collections.abc import Sequence
from functools import partial
from pathlib import Path

import click
import uvloop

from holdfast.benchmarks import figures
from holdfast.benchmarks.figures import Row, figures_option
from holdfast.benchmarks.fleet.cluster import HttpCluster
from holdfast.benchmarks.isolation.cases import CASES, Size
from holdfast.benchmarks.runner import open_runner, print_progress, timed
from holdfast.benchmarks.servers.contract import ServerError
from holdfast.benchmarks.servers.holdfast import StartedHoldfast
from holdfast.benchmarks.servers.specs import parse
from holdfast.benchmarks.servers.started_vault import StartedVault


@click.command(context_settings={"show_default": True})
@click.argument("names", metavar="[CASE]...", nargs=-1, type=click.Choice(list(CASES)))
@click.option(
    "--server",
    "specs",
    multiple=True,
    default=["holdfast", "vault"],
    metavar="SERVER",
    help="A server to start: holdfast, holdfast@COMMIT, or vault (the `vault` command in PATH). May be repeated.",
)
@click.option("--nodes", default=3, type=click.IntRange(1), help="The number of nodes in each cluster.")
@click.option("--workers", default=0, type=click.IntRange(0), help="The number of workers of each Holdfast node.")
@click.option("--seconds", default=15.0, type=click.FloatRange(1), help="The length of a load.")
@click.option("--pods", default=1000, type=click.IntRange(1), help="The number of simultaneous logins in a rollout.")
@figures_option
def isolation(
    *,
    names: Sequence[str],
    specs: Sequence[str],
    nodes: int,
    workers: int,
    seconds: float,
    pods: int,
    figures_file: Path | None,
) -> None:
    """Measure how an outage, a noisy tenant, a rollout and overload affect clients, in an open loop.

    The cases are outage, noisy-tenant, rollout and goodput.

    Example: holdfast-bench isolation rollout --server holdfast --workers 2
    """
    _, files_max = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (files_max, files_max))
    lines = [["case", "measure", "target", *specs], ["---"] * (3 + len(specs))]
    is_complete = True
    by_server: dict[str, list[Row]] = {spec: [] for spec in specs}
    for name in names or CASES:
        columns = [_measure(name, spec, nodes, workers, Size(seconds, pods)) for spec in specs]
        is_complete &= all(columns)
        for spec, column in zip(specs, columns, strict=True):
            by_server[spec] += column
        measured = max(columns, key=len)
        for number, row in enumerate(measured):
            values = (rows[number].value if rows else "not measured" for rows in columns)
            lines.append([name, row.measure, row.target, *values])
    for cells in lines:
        click.echo(f"| {' | '.join(cells)} |")
    figures.save(by_server, figures_file)
    if not is_complete:
        raise click.ClickException("the results are incomplete, because cases were aborted")


def _measure(name: str, server: str, nodes: int, workers: int, size: Size) -> list[Row]:
    """Run a case on a new cluster, so that no backlog affects the next. Return no rows if it was aborted."""
    try:
        with timed(f"{name}: {server}"), open_runner() as runner:
            spec = parse(server)
            if spec.address:
                raise ServerError("this benchmark starts its own servers: use holdfast, holdfast@COMMIT or vault")
            if spec.kind == "vault":
                cluster = HttpCluster(runner.start(partial(StartedVault, nodes=nodes)))
            else:
                create = partial(StartedHoldfast, nodes=nodes, ref=spec.commit, workers=workers)
                cluster = HttpCluster(runner.start(create))
            cluster.wait_for_voters()
            gc.disable()  # with tens of thousands of tasks, collections would make the generator lag
            try:
                return uvloop.run(CASES[name](cluster, size))
            finally:
                gc.enable()
    except click.ClickException as error:
        print_progress(f"{name}: {server}: not measured: {error.message}")
        return []
