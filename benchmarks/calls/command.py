"""`holdfast-bench calls`: prints the Python calls of common requests, or checks their budget."""

import click

from holdfast.benchmarks.calls import budget
from holdfast.benchmarks.calls.count import READS, count_calls, outside_raft
from holdfast.benchmarks.servers.checkout import LAST_RELEASE
from holdfast.benchmarks.servers.contract import ServerError
from holdfast.benchmarks.wire.contract import ConnectionLost, NotInstalled


@click.command(context_settings={"show_default": True})
@click.option("--commit", default="", help="Count the calls of this commit instead of the installed code.")
@click.option("--nodes", default=3, type=click.IntRange(1), help="The number of nodes.")
@click.option("--reads", default=READS, type=click.IntRange(1), help="The number of requests of each kind.")
@click.option("--functions", default=0, type=click.IntRange(0), help="List this many of the most called functions.")
@click.option(
    "--check", is_flag=True, help=f"Also count {LAST_RELEASE}, and exit with 1 if a request is over its budget."
)
@click.option("--rounds", default=3, type=click.IntRange(1), help="With --check: how often to count each version.")
def calls(*, commit: str, nodes: int, reads: int, functions: int, check: bool, rounds: int) -> None:
    """Count the Python calls per request on all nodes, in Vault mode, with 48 requests in flight at the leader.

    Example: holdfast-bench calls --functions 40
    """
    try:
        if check:
            _check_budget(nodes, commit, reads, rounds)
            return
        measured = count_calls(nodes, commit, reads)
    except (ServerError, ConnectionLost, NotInstalled) as error:
        raise click.ClickException(str(error)) from error
    for kind, counts in measured.items():
        outside = outside_raft(counts)
        click.echo(f"{kind}: {sum(outside.values()):.0f} calls outside Raft, {sum(counts.values()):.0f} in all")
        for name in sorted(outside, key=outside.__getitem__, reverse=True)[:functions]:
            click.echo(f"{outside[name]:8.2f}  {name}")


def _check_budget(nodes: int, commit: str, reads: int, rounds: int) -> None:
    """Count both versions in turn, because the size of batches, and so the counts, depend a little on the machine."""
    runs = []
    released_runs = []
    for number in range(1, rounds + 1):
        click.echo(f"round {number} of {rounds}", err=True)
        runs.append(count_calls(nodes, commit, reads))
        released_runs.append(count_calls(nodes, LAST_RELEASE, reads))
    growths = budget.compare(runs, released_runs)
    click.echo(budget.markdown(growths))
    if over := [growth.kind for growth in growths if not growth.is_within_budget]:
        raise click.ClickException(
            f"over the budget: {', '.join(over)}. Compare --functions 100 with and without --commit {LAST_RELEASE}"
        )
