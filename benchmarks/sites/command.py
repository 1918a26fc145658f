"""`holdfast-bench sites`: runs the cases on one server after the other, and prints one table."""

import os
import time
from collections.abc import Sequence
from dataclasses import dataclass, field, replace
from functools import partial
from pathlib import Path

import click

from holdfast.benchmarks import figures, results_page
from holdfast.benchmarks.figures import Row, figures_option
from holdfast.benchmarks.fleet.cluster import HttpCluster
from holdfast.benchmarks.fleet.population import TARGET_SIZE, Fleet, Identities, sign_identities
from holdfast.benchmarks.processes import others_cpu_s
from holdfast.benchmarks.record import FleetSize
from holdfast.benchmarks.runner import Runner, open_runner, print_progress, timed
from holdfast.benchmarks.servers.contract import ServerError
from holdfast.benchmarks.servers.holdfast import StartedHoldfast
from holdfast.benchmarks.servers.network import Network
from holdfast.benchmarks.servers.specs import Spec, parse
from holdfast.benchmarks.servers.started_vault import StartedVault
from holdfast.benchmarks.sites.cases import CASES
from holdfast.benchmarks.sites.deployment import NODES, Deployment
from holdfast.benchmarks.wire.contract import ConnectionLost

ROUND_TRIP_MS = 70.0
SECONDS = 3.0

_USAGE_INTERVAL_S = 5
"""The case `revocation` learns from a usage gauge that the sweep has ended."""

_TOKENS_PER_POLICY = 150
_SECRETS_PER_POLICY = 19
"""With the secret that all share, an instance watches twenty."""


@dataclass
class Column:
    """One server's results. aborted: a sentence for each case that failed."""

    title: str
    rows: list[Row] = field(default_factory=list)
    aborted: list[str] = field(default_factory=list)
    other_cores: float = 0.0


@click.command(context_settings={"show_default": True})
@click.argument("names", metavar="[CASE]...", nargs=-1, type=click.Choice(list(CASES)))
@click.option(
    "--server",
    "servers",
    multiple=True,
    default=["holdfast", "vault"],
    metavar="SERVER",
    help="A server to start: holdfast, holdfast@COMMIT, or vault (the `vault` command in PATH). May be repeated.",
)
@click.option("--round-trip-ms", default=ROUND_TRIP_MS, type=click.FloatRange(1), help="The round trip between sites.")
@click.option("--tokens", default=TARGET_SIZE.tokens, type=click.IntRange(50), help="The number of services.")
@click.option(
    "--seconds",
    default=SECONDS,
    type=click.FloatRange(0.1),
    help="The length of a short load. Leases are issued for 100 times as long, and watches are idle for 20.",
)
@click.option("--expiry-seconds", type=click.FloatRange(0.1), help="Issue leases for this long instead.")
@figures_option
@click.option(
    "--write", "page_file", type=click.Path(path_type=Path, dir_okay=False), help="Replace this results page's section."
)
def sites(
    *,
    names: Sequence[str],
    servers: Sequence[str],
    round_trip_ms: float,
    tokens: int,
    seconds: float,
    expiry_seconds: float | None,
    figures_file: Path | None,
    page_file: Path | None,
) -> None:
    """Measure five nodes in three distant sites, with a fleet of services. Needs root.

    The cases are round-trips, mix, secret-ids, wrapped-reads, watches, expiry and revocation.

    Example: holdfast-bench sites round-trips --round-trip-ms 20 --tokens 1500
    """
    if os.geteuid():
        raise click.ClickException("only root can see which node opened a connection, to delay it: run this as root")
    policies = max(1, tokens // _TOKENS_PER_POLICY)
    size = FleetSize(tokens, policies, policies * _SECRETS_PER_POLICY, 1)
    with open_runner() as run:
        specs = [parse(server) for server in servers]
        if any(spec.address for spec in specs):
            raise ServerError("this benchmark starts its own servers: use holdfast, holdfast@COMMIT or vault")
        identities = sign_identities(tokens)
        columns: list[Column] = []
        for spec in specs:
            with open_runner() as runner:
                network = runner.start(Network)
                fleet = _load(_start(runner, spec, network), size, identities)
                site = Deployment(
                    fleet,
                    network,
                    round_trip_ms=round_trip_ms,
                    seconds=seconds,
                    expiry_seconds=expiry_seconds or 100 * seconds,
                )
                columns.append(_measure(site, [name for name in CASES if name in (names or CASES)]))
        machine = replace(run.describe_machine(), other_cores=max(column.other_cores for column in columns))
    is_standard = (round_trip_ms, tokens, seconds) == (
        ROUND_TRIP_MS,
        TARGET_SIZE.tokens,
        SECONDS,
    ) and not expiry_seconds
    figures.save({column.title: column.rows for column in columns}, figures_file)
    aborted = [sentence for column in columns for sentence in column.aborted]
    paragraphs = [
        "## Five nodes in three sites",
        results_page.BUSY if machine.shared else "",
        "" if is_standard else results_page.OTHER_CONDITIONS,
        (
            f"Written by `holdfast-bench sites`: {round_trip_ms:g} ms between sites, {tokens:,} tokens with entities,"
            f" {policies:,} policies and {size.secrets:,} secrets, with TLS, a file audit device and Vault mode.\n"
            f"Machine, shared by the nodes, the relay and the load generator: {machine.text()}.\n"
            f"Measured {run.began} at commit {run.commit}, once, one server after the other."
        ),
        _tabulate(columns),
        *aborted,
    ]
    text = "\n\n".join(filter(None, paragraphs))
    click.echo(text)
    if aborted:
        raise click.ClickException("the results are incomplete, because cases were aborted")
    if page_file is not None:
        results_page.write(page_file, text)


def _start(runner: Runner, spec: Spec, network: Network) -> HttpCluster:
    with timed(f"{spec.kind}: start"):
        if spec.kind == "vault":
            return HttpCluster(runner.start(partial(StartedVault, nodes=NODES, bulk_load=True, network=network)))
        create = partial(StartedHoldfast, nodes=NODES, ref=spec.commit, bulk_load=True, network=network)
        return HttpCluster(runner.start(partial(create, vault_mode=True, usage_interval_s=_USAGE_INTERVAL_S)))


def _load(cluster: HttpCluster, size: FleetSize, identities: Identities) -> Fleet:
    fleet = Fleet(cluster, size, identities, seed=1)
    for step, run_step in fleet.setup_steps().items():
        with timed(f"{cluster.name}: {step}"):
            run_step()
    return fleet


def _measure(site: Deployment, names: Sequence[str]) -> Column:
    cluster = site.cluster
    column = Column(f"{cluster.name} {cluster.read_version()}".strip())
    term = cluster.read_term()
    for name in names:
        began_s = time.monotonic()
        others_before_s = others_cpu_s()
        try:
            for row in CASES[name](site):
                print_progress(f"{cluster.name}: {row.measure}: {row.value}")
                column.rows.append(row)
        except (ServerError, ConnectionLost) as error:
            column.aborted.append(f"The case {name} was aborted on {cluster.name}: {error}.")
            print_progress(column.aborted[-1])
        other_cores = (others_cpu_s() - others_before_s) / max(1.0, time.monotonic() - began_s)
        column.other_cores = max(column.other_cores, other_cores)
    elections = cluster.read_term() - term
    column.rows.append(Row("elections", "0", str(elections), is_met=not elections))
    return column


def _tabulate(columns: Sequence[Column]) -> str:
    measures = {row.measure: row.target for column in columns for row in column.rows}
    values = [{row.measure: row.value for row in column.rows} for column in columns]
    rows = ([measure, target, *(each.get(measure, "-") for each in values)] for measure, target in measures.items())
    return results_page.format_table(["measure", "target", *(column.title for column in columns)], rows)
