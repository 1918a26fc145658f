"""A comparison hides neither failures nor background work, and reports when it cannot confirm a target."""

from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass, replace
from random import Random
from typing import Any

import pytest

from holdfast.benchmarks import browsing, compare, record, runner, targets
from holdfast.benchmarks.fleet import report
from holdfast.benchmarks.fleet.population import TARGET_NODES, TARGET_SIZE
from holdfast.benchmarks.histogram import Histogram
from holdfast.benchmarks.load import LoadResult
from holdfast.benchmarks.machine import Machine
from holdfast.benchmarks.record import Comparison, Record, Round, Series, ServerSummary
from holdfast.benchmarks.servers.contract import ServerError
from holdfast.benchmarks.workloads.contract import Plan, RunLoad, Workload

MACHINE = Machine(2, "cpu", 1024, "6", "3.11", "ext4", False, 1.0, 0.0, 0.0)
PLAN = Plan(rounds=2, seconds=1.0, warm_up_s=0.5, in_flight=48, per_second=0.0, connections=8, seed=1)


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
    return Comparison("today", "", MACHINE, PLAN, [ServerSummary(each.server, None) for each in series], series)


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
    assert "| **0.250** (0.250, 0.250) | 0.750 |" in report.markdown(run, TARGET_SIZE, TARGET_NODES, [])


def test_a_run_with_an_aborted_workload_does_not_claim_to_be_free_of_failures() -> None:
    complete = run_of(put_series("holdfast", 1.0))
    aborted = replace(complete, aborted={"renew": "holdfast had no leader for 60 s"})
    assert verdict(complete, "failed requests during").reached
    assert not verdict(aborted, "failed requests during").reached
    assert "**renew was aborted:** holdfast had no leader" in report.markdown(aborted, TARGET_SIZE, TARGET_NODES, [])


@pytest.mark.parametrize(("failed", "reached"), [(1, True), (2, False)])
def test_a_baseline_with_many_failures_confirms_no_target(failed: int, reached: bool) -> None:
    run = run_of(put_series("holdfast", 1.0), put_series("vault", 10.0, failed))
    assert verdict(run, "CPU time of a write").reached is reached


def test_a_report_warns_of_another_size_and_of_a_busy_machine() -> None:
    run = run_of(put_series("holdfast", 1.0))
    assert "\n**" not in report.markdown(run, TARGET_SIZE, TARGET_NODES, [])
    assert "another size" in report.markdown(run, replace(TARGET_SIZE, tokens=20), TARGET_NODES, [])
    assert "another size" in report.markdown(run, TARGET_SIZE, 1, [])
    busy = replace(run, machine=replace(MACHINE, load_before=5.4))
    assert "was busy" in report.markdown(busy, TARGET_SIZE, TARGET_NODES, [])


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
    assert verdict(run, "CPU time of the fleet mix with workers").measured == pytest.approx(1.25)
    assert verdict(run, "the leader's main loop, share of a write").measured == pytest.approx(0.2)
    listed = targets.evaluate_run(targets.read(targets.DEFAULT), run_of(*single))
    assert {(each.target.server, each.target.workload) for each in listed} == {("", "get-fleet"), ("", "all")}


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
