"""`holdfast-bench run`: runs workloads on one server, or on several in alternating rounds."""

from __future__ import annotations

import contextlib
import dataclasses
import datetime
import os
import re
import tempfile
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import click

from holdfast.benchmarks import record, report, targets
from holdfast.benchmarks.compare import compare, fill, idle
from holdfast.benchmarks.machine import describe
from holdfast.benchmarks.plot import draw
from holdfast.benchmarks.record import Series
from holdfast.benchmarks.servers.checkout import commit
from holdfast.benchmarks.servers.contract import Server, ServerError
from holdfast.benchmarks.servers.holdfast import Holdfast, StartedHoldfast
from holdfast.benchmarks.servers.started_vault import StartedVault
from holdfast.benchmarks.servers.vault_http import VaultHttp
from holdfast.benchmarks.wire.contract import ConnectionLost, NotInstalled
from holdfast.benchmarks.workloads.catalogue import WORKLOADS
from holdfast.benchmarks.workloads.contract import Plan, Workload
from holdfast.client import ClientConfig, LocalError

FORMS = (
    "A server to measure. May be repeated; the first is compared with the others. holdfast: start new nodes."
    " holdfast@COMMIT: start nodes of an older commit. vault: start nodes with the `vault` command in PATH."
    " holdfast=HOST:PORT: use a running cluster. vault-http=https://HOST:PORT: use a server with Vault's API;"
    " vault-http1 uses HTTP/1.1. Append '#PID,PID' to an address to measure the CPU time of those processes."
)

_SPEC = re.compile(
    r"(?P<kind>holdfast|vault-http1?|vault)(@(?P<commit>[\w./-]+))?(=(?P<address>[^#]+))?(#(?P<pids>\d+(,\d+)*))?"
)


@dataclass(frozen=True)
class Spec:
    """A parsed `--server` value."""

    kind: str
    commit: str
    address: str
    pids: tuple[int, ...]


def parse(text: str) -> Spec:
    """Parse a `--server` value in one of the FORMS. Raises ServerError."""
    match = _SPEC.fullmatch(text)
    if match is None:
        raise ServerError(f"{text} is not a valid server; see --help")
    groups = {name: value or "" for name, value in match.groupdict().items()}
    spec = Spec(
        groups["kind"], groups["commit"], groups["address"], tuple(map(int, filter(None, groups["pids"].split(","))))
    )
    if spec.kind == "vault" and spec != Spec("vault", "", "", ()):
        raise ServerError("vault starts its own nodes; for a running server use vault-http=https://HOST:PORT")
    if spec.kind.startswith("vault-") and (spec.commit or not spec.address):
        raise ServerError(f"{spec.kind} uses a running server: give its address")
    if (spec.commit and spec.address) or (spec.pids and not spec.address):
        raise ServerError(f"{text} specifies both a server to start and the address of a running server")
    return spec


def start(text: str, folder: Path, nodes: int, environment: Mapping[str, str] = os.environ) -> Server:
    """Start or connect to the server that `text` specifies, and prepare it for requests. Raises ServerError.

    environment: supplies HOLDFAST_TOKEN and HOLDFAST_CACERT, or VAULT_TOKEN and VAULT_CACERT, for a running server.
    """
    spec = parse(text)
    if spec.kind == "vault":
        return StartedVault(folder, nodes)
    if not spec.address:
        return StartedHoldfast(folder, nodes, spec.commit)
    if spec.kind == "holdfast":
        try:
            config = ClientConfig.from_environment(environment, addresses=spec.address)
        except LocalError as error:
            raise ServerError(str(error)) from error
        return Holdfast("holdfast (running)", config, spec.pids)
    token, ca_file = environment.get("VAULT_TOKEN", ""), environment.get("VAULT_CACERT", "")
    if not token:
        raise ServerError(f"{spec.kind} needs a token in VAULT_TOKEN")
    return VaultHttp(
        spec.kind, spec.address, token, Path(ca_file) if ca_file else None, spec.pids, http1=spec.kind == "vault-http1"
    )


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
    help="Check the results against the targets in this file, such as benchmarks/targets.yaml.",
)
@click.option("--directory", type=click.Path(path_type=Path, exists=True), help="The folder for the nodes' data.")
def run(
    names: Sequence[str],
    specs: Sequence[str],
    nodes: int,
    json_file: Path | None,
    png_file: Path | None,
    targets_file: Path | None,
    directory: Path | None,
    **plan: Any,
) -> None:
    """Measure CPU time, latency and throughput of workloads; by default of get and put.

    \b
    Examples:
      holdfast-bench run
      holdfast-bench run get put --server holdfast --server holdfast@4d218e3
      holdfast-bench run read-heavy --rate 500 --json read-heavy.json
    """
    chosen = list(WORKLOADS.values()) if "all" in names else [WORKLOADS[name] for name in names or ("get", "put")]
    try:
        run_targets = [] if targets_file is None else targets.read(targets_file)
    except targets.TargetsError as error:
        raise click.ClickException(str(error)) from error
    began = datetime.datetime.now(datetime.UTC).isoformat(timespec="seconds")
    with (
        tempfile.TemporaryDirectory(prefix="holdfast-bench-", dir=directory) as folder,
        contextlib.ExitStack() as stack,
    ):
        machine = describe(Path(folder))
        settings = Plan(**plan)
        try:
            servers = [
                stack.enter_context(contextlib.closing(start(spec, Path(folder) / str(number), nodes)))
                for number, spec in enumerate(specs)
            ]
            for server in servers:
                _print_line(f"{server.name}: writing the secrets that are read")
                fill(server, range(max(workload.secrets for workload in chosen)))
            served = [idle(server) for server in servers]
            series = [result for workload in chosen for result in _run_workload(servers, workload, settings)]
        except (ServerError, ConnectionLost, NotInstalled) as error:
            raise click.ClickException(str(error)) from error
    machine = dataclasses.replace(machine, load_after=os.getloadavg()[0])
    comparison = record.Comparison(began, commit(), machine, settings, served, series)
    run_record = record.Record(comparison=comparison)
    if json_file is not None:
        json_file.write_bytes(record.to_json(run_record))
    click.echo(report.markdown(comparison))
    if targets_file is not None:
        click.echo("\n" + targets.markdown(targets.evaluate(run_targets, run_record)))
    if png_file is not None:
        draw(comparison, png_file)


def _run_workload(servers: Sequence[Server], workload: Workload, plan: Plan) -> Sequence[Series]:
    """Run one workload. Return no series if a server fails, so that earlier results are not lost."""
    try:
        return compare(servers, workload, plan, _print_line)
    except (ServerError, ConnectionLost) as error:
        _print_line(f"{workload.name}: not measured: {error}")
        return []


def _print_line(line: str) -> None:
    click.echo(line, err=True)
