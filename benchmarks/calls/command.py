"""`holdfast-bench calls`: prints the Python calls of a read and a write, in total and by function."""

from __future__ import annotations

import click

from holdfast.benchmarks.calls.count import READS, count_calls, outside_raft
from holdfast.benchmarks.servers.contract import ServerError
from holdfast.benchmarks.wire.contract import ConnectionLost, NotInstalled


@click.command(context_settings={"show_default": True})
@click.option("--commit", default="", help="Count the calls of this commit instead of the installed code.")
@click.option("--nodes", default=3, type=click.IntRange(1), help="The number of nodes.")
@click.option("--reads", default=READS, type=click.IntRange(1), help="The number of requests of each kind.")
@click.option("--functions", default=0, type=click.IntRange(0), help="List this many of the most called functions.")
def calls(*, commit: str, nodes: int, reads: int, functions: int) -> None:
    """Count the Python calls per read and write on all nodes, in Vault mode, with 48 requests in flight at the leader.

    Example: holdfast-bench calls --functions 40
    """
    try:
        measured = count_calls(nodes, commit, reads)
    except (ServerError, ConnectionLost, NotInstalled) as error:
        raise click.ClickException(str(error)) from error
    for kind, counts in measured.items():
        outside = outside_raft(counts)
        click.echo(f"{kind}: {sum(outside.values()):.0f} calls outside Raft, {sum(counts.values()):.0f} in all")
        for name in sorted(outside, key=outside.__getitem__, reverse=True)[:functions]:
            click.echo(f"{outside[name]:8.2f}  {name}")
