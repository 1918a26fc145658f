"""`holdfast-bench footprint`: the memory, CPU time and disk space that a small team's nodes need."""

import re
import time
from contextlib import ExitStack, closing
from dataclasses import replace
from functools import partial
from pathlib import Path

import click

from holdfast.benchmarks import report, results_page
from holdfast.benchmarks.figures import Figures, Row, figures_option, save
from holdfast.benchmarks.fleet.cluster import HttpCluster
from holdfast.benchmarks.fleet.population import Fleet, Identities, sign_identities
from holdfast.benchmarks.fleet.workloads import CHANGES
from holdfast.benchmarks.load import LoadResult, run_open_loop
from holdfast.benchmarks.machine import Machine
from holdfast.benchmarks.processes import others_cpu_s, own_cpu_s, peak_resident_mib, resident_mib
from holdfast.benchmarks.record import FleetSize
from holdfast.benchmarks.runner import Runner, open_runner, timed
from holdfast.benchmarks.servers.contract import ServerError
from holdfast.benchmarks.servers.holdfast import StartedHoldfast

MARKED = re.compile(r"(?<=<!-- footprint -->\n).*?(?=<!-- end of footprint -->)", re.DOTALL)
"""The part of a page that `--write` replaces."""

_SIZE = FleetSize(tokens=1000, policies=100, secrets=5000, names=1)
_CLUSTERS = {"one node": 1, "each of three nodes": 3}
_RATES = (10, 100)
_CONNECTIONS = 48
_PASSWORD_LOGINS = 10
_SETTLING_SHARE = 1 / 3
"""The pause after the setup, as a share of a measurement's length."""


@click.command(context_settings={"show_default": True})
@click.option("--seconds", default=15.0, type=click.FloatRange(0.1), help="The length of each measurement.")
@click.option(
    "--write",
    "page",
    type=click.Path(path_type=Path, exists=True, dir_okay=False),
    help="Also replace the figures in this page, which is the manual's page on sizing.",
)
@figures_option
def footprint(*, seconds: float, page: Path | None, figures_file: Path | None) -> None:
    """Measure what one node and three nodes need for a small team: memory, CPU time and disk space.

    It takes under three minutes. Example: holdfast-bench footprint --write docs/operations/sizing.md
    """
    if page and not MARKED.search(page.read_text(encoding="utf-8")):
        raise click.UsageError(f"{page} has no place for the figures: pass docs/operations/sizing.md, or omit --write")
    identities = sign_identities(_SIZE.tokens)
    with open_runner() as run:
        began_s = time.monotonic()
        others_before_s = others_cpu_s()
        columns = {name: _measure(run, nodes, identities, seconds) for name, nodes in _CLUSTERS.items()}
        other_cores = max(0.0, others_cpu_s() - others_before_s) / (time.monotonic() - began_s)
        machine = replace(run.describe_machine(), other_cores=other_cores)
    table = {name: [Row(measure, "", value) for measure, value in column.items()] for name, column in columns.items()}
    save(table, figures_file)
    text = markdown(table, f"footprint --seconds {seconds:g}", run.began, run.commit, machine)
    click.echo(text)
    if page:
        page.write_text(MARKED.sub(lambda _: f"\n{text}\n", page.read_text(encoding="utf-8")), encoding="utf-8")


def markdown(table: Figures, command: str, began: str, commit: str, machine: Machine) -> str:
    """Return the figures and their conditions, for the page on sizing."""
    rows = ([row[0].measure, *(cell.value for cell in row)] for row in zip(*table.values(), strict=True))
    conditions = (
        f"Measured by `holdfast-bench {command}` on {began[:10]} at commit {report.format_commit(commit)}, with"
        f" {_SIZE.secrets:,} secrets, {_SIZE.policies} policies and {_SIZE.tokens:,} tokens.\n"
        f"The nodes and the load generator shared {machine.cores} cores ({machine.cpu})."
    )
    warning = results_page.BUSY if machine.shared else ""
    return "\n\n".join(filter(None, [warning, results_page.format_table(["measured", *table], rows), conditions]))


def _measure(run: Runner, nodes: int, identities: Identities, seconds: float) -> dict[str, str]:
    """Return a cluster's figures by their descriptions. Memory and CPU time are the highest of any node."""
    with timed(f"nodes: {nodes}"):
        started = run.start(partial(StartedHoldfast, nodes=nodes, bulk_load=True, vault_mode=True))
        fleet = Fleet(HttpCluster(started), _SIZE, identities, seed=1)
        for step in fleet.setup_steps().values():
            step()
        time.sleep(seconds * _SETTLING_SHARE)
        figures = _measure_cpu(fleet, started, seconds)
        figures["memory after these requests"] = f"{max(resident_mib([pid]) for pid in started.pids()):,.0f} MiB"
        fleet.cluster.send_all([fleet.cluster.calls.login_person()] * _PASSWORD_LOGINS)
        _, snapshot_mib = started.save_snapshot()
        peak = f"highest memory, with {_PASSWORD_LOGINS} password logins at once and a snapshot"
        figures[peak] = f"{max(map(peak_resident_mib, started.pids())):,.0f} MiB"
        figures["data directory"] = f"{started.disk_mib() / nodes:,.0f} MiB"
        figures["a snapshot"] = f"{snapshot_mib:,.0f} MiB"
        figures["audit log, for each request that the node serves"] = _measure_audit_log(fleet, started)
        started.close()
    return figures


def _measure_cpu(fleet: Fleet, started: StartedHoldfast, seconds: float) -> dict[str, str]:
    figures = {}
    for rate in (0, *_RATES):
        with ExitStack() as stack:
            connections = [stack.enter_context(closing(one)) for one in fleet.cluster.connect_everywhere(_CONNECTIONS)]
            for connection in connections:
                connection.open()
            began_s = time.monotonic()
            before_s = {pid: own_cpu_s(pid) for pid in started.pids()}
            arrivals_ns = iter(fleet.draw_arrivals_ns(rate, seconds))
            result = run_open_loop(connections, fleet.traffic(changes=CHANGES), arrivals_ns)
            time.sleep(max(0.0, began_s + seconds - time.monotonic()))
            share = max(own_cpu_s(pid) - used_s for pid, used_s in before_s.items()) / (time.monotonic() - began_s)
        _require_success(result)
        if rate:
            figures[f"CPU at {rate} requests a second"] = f"{share:.1%} of a core"
            figures[f"p95 latency at {rate} requests a second"] = f"{result.latencies.percentile_ms(0.95):,.0f} ms"
        else:
            figures["CPU at rest"] = f"{share:.1%} of a core"
    return figures


def _measure_audit_log(fleet: Fleet, started: StartedHoldfast) -> str:
    reads = [fleet.read(instance, 0) for instance in range(_SIZE.tokens)]
    before = started.audit_bytes()
    fleet.cluster.send_all(reads)
    return f"{(started.audit_bytes() - before) / len(reads) / 1024:.1f} KiB"


def _require_success(result: LoadResult) -> None:
    if result.failed:
        raise ServerError(f"requests failed, so there are no figures: {dict(result.failures)}")
