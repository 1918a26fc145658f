"""A comparison hides neither failures nor background work, and reports when it cannot confirm a target."""

import itertools
from collections.abc import Iterator, Sequence
from contextlib import contextmanager, nullcontext
from dataclasses import dataclass, replace
from pathlib import Path
from random import Random
from typing import Any, NoReturn

import pytest
from click.testing import CliRunner, Result

from holdfast.benchmarks import browsing, compare, record, runner, summary, targets
from holdfast.benchmarks.fleet import report
from holdfast.benchmarks.fleet.parts import PARTS
from holdfast.benchmarks.fleet.population import TARGET_NODES
from holdfast.benchmarks.histogram import Histogram
from holdfast.benchmarks.load import LoadResult
from holdfast.benchmarks.machine import Machine
from holdfast.benchmarks.record import Comparison, FleetConditions, Record, Round, Series, ServerSummary
from holdfast.benchmarks.results import results
from holdfast.benchmarks.results_page import BUSY, OTHER_CONDITIONS, TITLE
from holdfast.benchmarks.servers.contract import ServerError
from holdfast.benchmarks.workloads.contract import Plan, RunLoad, Workload

MACHINE = Machine(2, "cpu", 1024, "6", "3.11", "ext4", False, 1.0, 0.0, 0.0)
PLAN = Plan(rounds=2, seconds=1.0, warm_up_s=0.5, in_flight=48, per_second=0.0, connections=8, seed=1)
PUBLISHED_PLAN = replace(PLAN, rounds=5, seconds=5.0)
FLEET = FleetConditions("main", PARTS["main"].size, TARGET_NODES, workers=0, vault_mode=True)


@dataclass(frozen=True)
class FakeServer:
    name: str
    processes: Sequence[int] = ()

    def pids(self) -> Sequence[int]:
        return self.processes


def load_result(failed: int = 0) -> LoadResult:
    return LoadResult(100, 100, {"HTTP status 500": failed} if failed else {}, 1.0, 0.0, Histogram.of([1000] * 100))


def put_series(server: str, cpu_s: float, failed: int = 0) -> Series:
    return Series("put", server, [Round(load_result(failed), cpu_s, 1.0)])


def run_of(*series: Series) -> Comparison:
    servers = [ServerSummary(each.server, None, elections=0) for each in series]
    return Comparison("today", "", MACHINE, PUBLISHED_PLAN, servers, series, fleet=FLEET)


def verdict(run: Comparison, name: str) -> targets.Verdict:
    verdicts = targets.evaluate(targets.read(targets.DEFAULT, targets.FLEET), Record(run))
    return next(each for each in verdicts if each.target.name.startswith(name))


def test_failures_during_the_warm_up_miss_the_target() -> None:
    @contextmanager
    def ready(_server: object, _plan: Plan, _random: Random) -> Iterator[RunLoad]:
        yield lambda seconds: load_result(failed=3 if seconds == PLAN.warm_up_s else 0)

    servers: list[Any] = [FakeServer("holdfast")]
    run = run_of(*compare.compare(servers, Workload("put", "", ready), PLAN, print))
    saved = record.from_json(record.to_json(Record(run))).comparison
    assert saved is not None
    failed = verdict(saved, "failed requests during")
    assert (failed.measured, failed.reached) == (3, False)


def test_cpu_time_during_the_other_servers_rounds_is_reported(monkeypatch: pytest.MonkeyPatch) -> None:
    used_s = {1: 0.0, 2: 0.0}
    monkeypatch.setattr(compare, "cpu_s", lambda pids: sum(used_s[pid] for pid in pids))
    monkeypatch.setattr(compare, "threads_s", lambda _pids: dict(used_s))
    monkeypatch.setattr(compare, "resident_mib", lambda _pids: 1.0)

    @contextmanager
    def ready(server: Any, _plan: Plan, _random: Random) -> Iterator[RunLoad]:
        def run(_seconds: float) -> LoadResult:
            used_s[1] += 1.0 if server.name == "holdfast" else 2.0  # two thirds of its work are deferred
            used_s[2] += 4.0 if server.name == "vault" else 0.0
            return load_result()

        yield run

    servers: list[Any] = [FakeServer("holdfast", [1]), FakeServer("vault", [2])]
    run = run_of(*compare.compare(servers, Workload("put", "", ready), PLAN, print))
    assert "| **0.250** (0.250, 0.250) | 0.750 |" in report.markdown(run, [])


def test_a_run_with_an_aborted_workload_does_not_claim_to_be_free_of_failures() -> None:
    complete = run_of(put_series("holdfast", 1.0))
    aborted = replace(complete, aborted={"renew": "holdfast had no leader for 60 s"})
    assert verdict(complete, "failed requests during").reached
    assert not verdict(aborted, "failed requests during").reached
    assert "**renew was aborted:** holdfast had no leader" in report.markdown(aborted, [])


@pytest.mark.parametrize(("failed", "reached"), [(1, True), (2, False)])
def test_a_baseline_with_many_failures_confirms_no_target(failed: int, reached: bool) -> None:
    run = run_of(put_series("holdfast", 1.0), put_series("vault", 10.0, failed))
    assert verdict(run, "CPU time of a write").reached is reached


def render(directory: Path, run: Comparison, *options: str) -> Result:
    runner.save(run, directory / "run.json")
    arguments = [str(directory / "run.json"), f"--write={directory / 'MEASUREMENTS.md'}", *options]
    return CliRunner().invoke(results, arguments, catch_exceptions=False)


@pytest.mark.parametrize(
    ("change", "first_line"),
    [
        ({}, TITLE),
        ({"machine": replace(MACHINE, load_before=5.4, other_cores=0.02)}, TITLE),
        ({"machine": replace(MACHINE, load_before=5.4)}, BUSY),
        ({"machine": replace(MACHINE, other_cores=0.5)}, BUSY),
        ({"fleet": replace(FLEET, size=replace(FLEET.size, tokens=20))}, OTHER_CONDITIONS),
        ({"fleet": replace(FLEET, nodes=1)}, OTHER_CONDITIONS),
        ({"fleet": replace(FLEET, vault_mode=False)}, OTHER_CONDITIONS),
        ({"plan": replace(PUBLISHED_PLAN, rounds=4)}, OTHER_CONDITIONS),
        ({"plan": replace(PUBLISHED_PLAN, seconds=2.0)}, OTHER_CONDITIONS),
    ],
)
def test_first_line_warns_of_a_run_that_must_not_be_published(
    tmp_path: Path, change: dict[str, Any], first_line: str
) -> None:
    render(tmp_path, replace(run_of(put_series("holdfast", 1.0)), **change))
    assert (tmp_path / "MEASUREMENTS.md").read_text().splitlines()[0] == first_line


def test_a_part_keeps_the_figures_and_warnings_of_other_parts(tmp_path: Path) -> None:
    page = tmp_path / "MEASUREMENTS.md"
    page.write_text("# Results\n\n## Audit search\n\nunchanged\n")
    main = run_of(put_series("holdfast", 1.0), put_series("vault", 4.0))
    release = replace(FLEET, part="release", size=PARTS["release"].size)
    render(tmp_path, replace(main, machine=replace(MACHINE, other_cores=1.0)))
    render(tmp_path, replace(run_of(put_series("holdfast", 1.0)), fleet=release))
    opening, *sections = page.read_text().split("\n## ")
    assert opening.startswith(BUSY)
    assert "| CPU time of a write | at most 0.45 | 0.25 | vault | **pass** |" in sections[0]
    assert sections[2] == "Audit search\n\nunchanged\n"
    render(tmp_path, main)
    assert page.read_text().startswith(TITLE)
    assert page.read_text().split("\n## ")[2:] == sections[1:]


@pytest.mark.parametrize("fleet", [FLEET, None])
@pytest.mark.parametrize(("vault_cpu_s", "vault_failed", "exit_code"), [(4.0, 0, 0), (2.0, 0, 1), (4.0, 50, 1)])
def test_check_fails_on_a_missed_or_unconfirmed_target(
    tmp_path: Path, fleet: FleetConditions | None, vault_cpu_s: float, vault_failed: int, exit_code: int
) -> None:
    run = replace(run_of(put_series("holdfast", 1.0), put_series("vault", vault_cpu_s, vault_failed)), fleet=fleet)
    assert render(tmp_path, run).exit_code == 0
    checked = render(tmp_path, run, "--check")
    assert checked.exit_code == exit_code
    assert ("CPU time of a write" in checked.output) == bool(exit_code)


def test_report_names_the_figures_in_which_vault_did_better() -> None:
    assert "- put: CPU time\n" in report.markdown(run_of(put_series("holdfast", 2.0), put_series("vault", 1.0)), [])
    assert "did better" not in report.markdown(run_of(put_series("holdfast", 1.0), put_series("vault", 2.0)), [])


def test_a_later_peak_does_not_hide_that_vault_needed_less_memory() -> None:
    servers = [
        ServerSummary("holdfast", None, anonymous_mib=500, first_anonymous_mib=450),
        ServerSummary("vault", None, anonymous_mib=900, first_anonymous_mib=400),
    ]
    run = replace(run_of(put_series("holdfast", 1.0), put_series("vault", 2.0)), servers=servers)
    loss = "after the first workload, with 100,000 secrets: Vault's 400 MiB against Holdfast's 450 MiB"
    assert loss in report.markdown(run, [])


def test_one_part_measures_every_headline_target_in_full() -> None:
    part = PARTS["main"]
    headlines = {target.workload for target in targets.read(targets.DEFAULT, targets.FLEET) if target.headline}
    assert headlines == set(summary.LABELS) == set(part.workloads) - set(part.single_round)


def test_a_client_workload_is_charged_only_the_clients_cpu_time(monkeypatch: pytest.MonkeyPatch) -> None:
    clock = itertools.count(step=100.0)
    monkeypatch.setattr(compare, "cpu_s", lambda _pids: next(clock))
    monkeypatch.setattr(compare, "threads_s", lambda _pids: {})
    result = replace(load_result(), client_cpu_s=2.0)
    workload = Workload("kv-get", "", lambda *_: nullcontext(lambda _seconds: result), measures_client=True)
    servers: list[Any] = [FakeServer("holdfast", [1]), FakeServer("vault", [2])]
    series, _ = compare.compare(servers, workload, PLAN, print)
    assert series.cpu_us() == series.total_cpu_us == pytest.approx(20_000)


def summarize(directory: Path, run: Comparison) -> dict[str, str]:
    """Return the summary's sections by their first line."""
    render(directory, run)
    page = CliRunner().invoke(summary.summary, [str(directory / "MEASUREMENTS.md")], catch_exceptions=False).output
    return {section.partition("\n")[0]: section for section in page.split("\n## ")}


@pytest.mark.parametrize(("cpu_s", "ratio", "loses"), [(1.0, "0.25", False), (6.0, "1.50", True)])
def test_summary_follows_the_measurements(tmp_path: Path, cpu_s: float, ratio: str, loses: bool) -> None:
    run = replace(run_of(put_series("holdfast", cpu_s), put_series("vault", 4.0)), commit="0123456789abcdef")
    page = summarize(tmp_path, run)
    verdict = "**missed**" if loses else "met"
    assert f"| a write | 100 | 100 | 0 | 0 | {ratio} ({ratio}, {ratio}) | ratio 0.45: {verdict} |" in page["How fast"]
    assert "| a JWT login | - | - | - | - | - | ratio 0.45: not measured |" in page["How fast"]
    source = "[Fleet](MEASUREMENTS.md#fleet) | 01234567 |"
    assert (f"| a write | CPU time | {source}" in page["Where Vault wins"]) is loses
    assert "CPU time of a write" not in page["Other missed targets"]


def test_summary_states_idle_cpu_time_as_a_share_of_a_core(tmp_path: Path) -> None:
    def idle(server: str, cpu_s: float) -> Series:
        return Series("idle", server, [Round(LoadResult(1, 0, {}, 4.0, 0.0, Histogram()), cpu_s, 1.0)])

    page = summarize(tmp_path, run_of(idle("holdfast", 0.06), idle("vault", 0.12)))
    assert "at rest | 1.5% of a core | 3.0% of a core | 0.50 (0.50, 0.50) | ratio 0.6: met |" in page["How fast"]
    assert "at rest" not in page["Where Vault wins"]


def test_summary_shows_periodic_work_that_the_median_omits(tmp_path: Path) -> None:
    def idle(server: str, *cpu_s: float) -> Series:
        return Series("idle", server, [Round(LoadResult(1, 0, {}, 4.0, 0.0, Histogram()), each, 1.0) for each in cpu_s])

    page = summarize(tmp_path, run_of(idle("holdfast", 0.1, 0.1, 1.6), idle("vault", 0.2, 0.2, 0.2)))
    assert "| the same, with periodic work |  |  | 3.00 |" in page["How fast"]
    assert "| three nodes at rest | CPU time with periodic work |" in page["Where Vault wins"]


def test_summary_keeps_the_missed_targets_and_warnings_of_other_benchmarks(tmp_path: Path) -> None:
    table = "| measure | target | measured | |\n|---|---|---|---|\n| lag, s | at most 1 | 3 | **FAIL** |"
    (tmp_path / "MEASUREMENTS.md").write_text(f"## Sites\n\n{BUSY} Measured at commit fedcba9876.\n\n{table}\n")
    page = summarize(tmp_path, run_of(put_series("holdfast", 1.0)))
    assert BUSY in page
    assert "| lag, s | at most 1 | 3 | [Sites](MEASUREMENTS.md#sites) | fedcba98 |" in page["Other missed targets"]


def test_results_and_other_load_are_reported_before_a_later_workload_crashes(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(runner, "others_cpu_s", itertools.count(step=1e6).__next__)

    def crash(*_arguments: object) -> NoReturn:
        raise ProcessLookupError

    servers: list[Any] = [FakeServer("holdfast")]
    put = Workload("put", "", lambda *_: nullcontext(lambda _seconds: load_result()))
    jobs = [(put, servers), (Workload("renew", "", crash), servers)]
    saved: list[Comparison] = []
    with runner.open_runner() as started, pytest.raises(ProcessLookupError):
        started.measure([ServerSummary("holdfast", None)], jobs, PLAN, on_progress=saved.append)
    assert [series.workload for series in saved[-1].series] == ["put"]
    assert saved[-1].machine.shared


def test_a_search_that_misses_its_matches_is_not_timed(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(browsing, "_pages", lambda *_arguments: iter([{"matches": []}]))
    server: Any = FakeServer("holdfast")
    with pytest.raises(ServerError, match="returned no results"):
        browsing._measure(server, "token", browsing.Case("search", "", {"search": "app"}))
    assert browsing._measure(server, "token", browsing.Case("absent", "", {}, has_target=False)).requests == 1


def test_a_cold_start_that_rejects_requests_does_not_meet_its_duration_target() -> None:
    def cold_start(server: str, seconds: float, failed: int = 0) -> Series:
        return Series("cold-start", server, [Round(replace(load_result(failed), wall_s=seconds), 1.0, 1.0)])

    fast = verdict(run_of(cold_start("holdfast", 3), cold_start("vault", 10)), "duration of the cold start")
    assert (fast.measured, fast.reached) == (pytest.approx(0.3), True)
    failing = run_of(cold_start("holdfast", 3, failed=50), cold_start("vault", 10))
    assert not verdict(failing, "duration of the cold start").reached
    assert verdict(failing, "failed requests in the cold start").measured == 50


def test_worker_targets_judge_the_cluster_with_workers_and_are_omitted_without_it() -> None:
    def series(workload: str, server: str, cpu_s: float) -> Series:
        return Series(workload, server, [Round(load_result(), cpu_s, 1.0, 0.5, 0.5, 1.0)])

    single = [series(name, "holdfast", 2.0) for name in ("get-fleet", "put-everywhere")]
    parallel = [series(name, "holdfast+workers", 2.5) for name in ("get-fleet", "put-everywhere")]
    run = run_of(*single, *parallel)
    (factor,) = targets.evaluate_run([targets.Target("factor", "get-fleet", "workers_ratio", at_most=2)], run)
    assert factor.measured == pytest.approx(1.25)
    assert verdict(run, "the leader's main loop, share of a write").measured == pytest.approx(0.2)
    listed = targets.evaluate_run(targets.read(targets.DEFAULT), run_of(*single))
    assert {(each.target.server, each.target.workload) for each in listed} == {("", "all")}


def test_a_workload_that_runs_once_has_no_warm_up_and_is_charged_its_own_elections() -> None:
    terms = {"holdfast": 5}

    @contextmanager
    def depose_leader(_server: object, _plan: Plan, _random: Random) -> Iterator[RunLoad]:
        terms["holdfast"] += 1
        yield lambda _seconds: load_result()

    servers: list[Any] = [FakeServer("holdfast")]
    jobs = [(Workload(name, "", depose_leader, once=name == "cold-start"), servers) for name in ("put", "cold-start")]
    with runner.open_runner() as started:
        run = started.measure([ServerSummary("holdfast", None)], jobs, PLAN, terms.copy)
    assert [(len(series.rounds), series.elections) for series in run.series] == [(2, 3), (1, 1)]
    assert run.total("holdfast", "elections") == 4
