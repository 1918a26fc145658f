"""The entry point of a run's process, `python -m holdfast.chaos.run_process`. Only `holdfast-chaos` starts it.

With the netns and vswitch hosts it is PID 1 of the sandbox. It writes the result to the report folder.
"""

import os
import signal
import sys
from pathlib import Path

import click

from holdfast.chaos import catalogue, plot, report
from holdfast.chaos.history import read
from holdfast.chaos.hosts.selection import create_host
from holdfast.chaos.outcome import HISTORY
from holdfast.chaos.runner import Run, Settings


@click.command()
@click.argument("name")
@click.option("--host", required=True)
@click.option("--seed", type=int, required=True)
@click.option("--folder", type=click.Path(path_type=Path), required=True)
@click.option("--nodes", type=int)
@click.option("--minutes", type=float)
@click.option("--time-scale", type=float)
@click.option("--keep", is_flag=True)
@click.option("--former", type=click.Path(path_type=Path))
def main(
    name: str,
    host: str,
    seed: int,
    folder: Path,
    nodes: int | None,
    minutes: float | None,
    time_scale: float | None,
    keep: bool,  # noqa: FBT001
    former: Path | None,
) -> None:
    """Run one scenario."""
    os.environ.update(no_grpc_proxy="*", NO_PROXY="*", no_proxy="*")  # no proxy can reach the nodes
    scenario = catalogue.load(name)
    settings = Settings(seed, folder, nodes, minutes, time_scale, keep, former)
    run = Run(scenario, settings, create_host(host, folder / "hosts", seed=seed, names=scenario.dns))
    for number in (signal.SIGINT, signal.SIGTERM, signal.SIGHUP):
        signal.signal(number, lambda _number, _frame: run.interrupt())
    outcome = run.go()
    entries = read(folder / HISTORY)
    plot.draw(outcome, entries, folder / report.PICTURE)
    report.write(outcome, entries, folder)


if __name__ == "__main__":
    main()
    sys.exit(0)
