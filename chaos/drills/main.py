"""The program that `holdfast operator drill` runs. It has no access to any other cluster."""

import os
import signal
import sys
from typing import Any, TextIO

import click

from holdfast.chaos.cluster import ClusterError
from holdfast.chaos.drills.contract import DrillSettings
from holdfast.chaos.drills.drill import Drill
from holdfast.chaos.drills.folder import FOREIGN, TemporaryFolder
from holdfast.chaos.drills.incidents import INCIDENTS
from holdfast.chaos.hosts.contract import HostError
from holdfast.chaos.nemesis.contract import FaultError
from holdfast.client import errors
from holdfast.client.cli.output.formats import Format, table, to_json, to_yaml
from holdfast.client.local.node import LocalClusterError

DONE, NOT_HELD, NOT_DONE, INTERRUPTED = 0, 1, 2, 130


@click.command()
@click.argument("incident", required=False)
@click.option("--nodes", type=click.IntRange(1, 9), default=3)
@click.option("--shares", type=click.IntRange(1, 255), default=5)
@click.option("--threshold", type=click.IntRange(1, 255), default=3)
@click.option("--grace-s", type=click.FloatRange(1, 60), default=15.0)
@click.option("--on-quorum-return", type=click.Choice(["manual", "peers", "auto"]), default="manual")
@click.option("--seal-on-quorum-loss", type=bool, default=True)
@click.option("--rehearse", is_flag=True)
@click.option("--format", "form", type=click.Choice(list(map(str, Format))), default="table")
def main(incident: str | None, rehearse: bool, form: str, **shape: Any) -> None:  # noqa: FBT001
    """List the incidents, or run a drill. Exit codes: 0 all steps done, 1 could not run, 2 steps not done."""
    if foreign := sorted(name for name in os.environ if name.startswith(FOREIGN)):
        raise click.ClickException(
            f"{', '.join(foreign)} may point to a real cluster, which a drill must not reach. Use `holdfast"
            " operator drill`."
        )
    if incident is None:
        _list(form)
        return
    if incident not in INCIDENTS:
        raise click.ClickException(f"unknown incident {incident!r}; choose from {', '.join(INCIDENTS)}")
    definition, cluster_shape = INCIDENTS[incident], DrillSettings(**shape)
    if cluster_shape.nodes < definition.nodes_min:
        raise click.ClickException(f"{incident} needs {definition.nodes_min} nodes: use -nodes={definition.nodes_min}")
    for number in (signal.SIGTERM, signal.SIGHUP):
        signal.signal(number, _interrupt)
    stream = sys.stderr if form != "table" else sys.stdout
    try:
        with TemporaryFolder() as folder:
            _print_line(
                f"Creating a cluster in {folder.path} (nodes: {cluster_shape.nodes}); it is removed at the end.", stream
            )
            drill = Drill(definition, cluster_shape, folder, lambda line: _print_line(line, stream), stream.fileno())
            facts, text = drill.hold(rehearse=rehearse)
    except (FaultError, HostError, ClusterError, LocalClusterError, errors.HoldfastError) as problem:
        raise click.ClickException(f"the drill could not run: {problem}") from problem
    except KeyboardInterrupt:
        _print_line("The drill was interrupted, and its cluster was removed.", sys.stderr)
        sys.exit(INTERRUPTED)
    _print_result(facts, f"\n{text}", form)
    sys.exit(DONE if facts["done"] else NOT_DONE)


def _list(form: str) -> None:
    facts = [
        {
            "incident": incident.name,
            "minutes": incident.minutes,
            "nodes_min": incident.nodes_min,
            "summary": incident.summary,
        }
        for incident in INCIDENTS.values()
    ]
    rows = [(incident.name, f"{incident.minutes} min", incident.summary) for incident in INCIDENTS.values()]
    text = table(("Incident", "Duration", "What happens"), rows)
    _print_result(
        {"incidents": facts}, f"{text}\n\nStart a drill: holdfast operator drill {next(iter(INCIDENTS))}", form
    )


def _print_result(facts: dict[str, Any], text: str, form: str) -> None:
    click.echo({Format.JSON: to_json, Format.YAML: to_yaml}.get(Format(form), lambda _: text)(facts))


def _print_line(line: str, stream: TextIO) -> None:
    """Print a line, overwriting the shell prompt on a terminal."""
    stream.write(f"\r\x1b[K{line}\n" if stream.isatty() else f"{line}\n")
    stream.flush()


def _interrupt(_number: int, _frame: object) -> None:
    raise KeyboardInterrupt


if __name__ == "__main__":
    main()
