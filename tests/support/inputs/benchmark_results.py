"""Invented results of the published benchmarks, with the workloads and servers that each section's command has."""

import shutil
from pathlib import Path

from holdfast.benchmarks import scale
from holdfast.benchmarks.figures import Row
from holdfast.benchmarks.fleet.parts import PARTS, ROUNDS
from holdfast.benchmarks.fleet.workloads import PLUGIN_SERVERS
from holdfast.benchmarks.histogram import Histogram
from holdfast.benchmarks.load import LoadResult
from holdfast.benchmarks.machine import Machine
from holdfast.benchmarks.publish import pages
from holdfast.benchmarks.publish.saved import Saved
from holdfast.benchmarks.record import Comparison, FleetConditions, Round, Scale, Series, ServerSummary, Step
from holdfast.benchmarks.workloads.contract import Plan

ROOT = Path(__file__).resolve().parents[3]
PAGES = (pages.MEASUREMENTS, pages.RESULTS, pages.README, pages.SIZING)

IDLE_MACHINE = Machine(2, "cpu", 1024, "6", "3.11", "ext4", False, 1.0, 0.0, 0.0, other_cores=0.0)
COMMIT = "0123456789abcdef"
BEGAN = "2030-02-03T04:05:06+00:00"


def copy_pages(root: Path) -> None:
    """Copy the pages that have published figures to their places below `root`."""
    for page in PAGES:
        (root / page).parent.mkdir(parents=True, exist_ok=True)
        shutil.copy(ROOT / page, root / page)


def invent_result(command: str) -> Saved:
    """Return a result in which Holdfast uses half of Vault's CPU time, and all other figures are equal."""
    arguments = command.split()
    comparison = None
    if arguments[0] == "fleet":
        comparison = _invent_comparison(arguments[arguments.index("--part") + 1], has_plugin="--plugin" in arguments)
    is_table = arguments[0] not in ("fleet", "scale")
    return Saved(
        command=command,
        commit=COMMIT,
        began=BEGAN,
        machine=IDLE_MACHINE,
        comparison=comparison,
        scale=_invent_scale() if arguments[0] == "scale" else None,
        figures={"measured": [Row("lag, s", "at most 9", "7", is_met=True)]} if is_table else None,
    )


def _invent_series(workload: str, server: str) -> Series:
    done = LoadResult(100, 100, {}, 1.0, 0.0, Histogram.of([5_000_000] * 100))
    return Series(workload, server, [Round(done, 2.0 if server == "vault" else 1.0, 1.0, 0.1, 0.1, 0.5)], elections=0)


def _invent_comparison(name: str, *, has_plugin: bool) -> Comparison:
    part = PARTS[name]
    kinds = {server: server.partition("@")[0] for server in part.servers}
    if part.workers:
        kinds["holdfast+workers"] = "workers"
    workloads = {**part.workloads, **(PLUGIN_SERVERS if has_plugin else {})}
    return Comparison(
        began=BEGAN,
        commit=COMMIT,
        machine=IDLE_MACHINE,
        plan=Plan(ROUNDS, part.seconds, 1.0, 48, 0.0, 8, 1),
        servers=[
            ServerSummary(server, None, elections=0, anonymous_mib=500, version="1.21.4" if server == "vault" else "")
            for server in kinds
        ],
        series=[
            _invent_series(workload, server)
            for workload, its_kinds in workloads.items()
            for server, kind in kinds.items()
            if kind in its_kinds
        ],
        fleet=FleetConditions(name, part.size, 3, part.workers, part.vault_mode),
        calls={"uncached read": 100} if part.counts_calls else {},
    )


def _invent_scale() -> Scale:
    series = [_invent_series(workload, "holdfast") for workload in ("first get", "get", "put", "list")]
    steps = [Step(secrets, 1, 1, 1, 1, 1, 1, 1, series) for secrets in (scale.FIRST, 500_000)]
    return Scale(BEGAN, COMMIT, IDLE_MACHINE, 1, steps)
