"""Benchmark targets are evaluated against measurements and name their baseline."""

import dataclasses
from pathlib import Path

import pytest
from click.testing import CliRunner

from holdfast.benchmarks import record, targets
from holdfast.benchmarks.histogram import Histogram
from holdfast.benchmarks.load import LoadResult
from holdfast.benchmarks.machine import Machine
from holdfast.benchmarks.record import Comparison, Record, Round, Scale, Series, ServerSummary, Step
from holdfast.benchmarks.results import results
from holdfast.benchmarks.targets import Target, TargetsError, evaluate
from holdfast.benchmarks.workloads.contract import Plan

MACHINE = Machine(2, "cpu", 1024, "6", "3.11", "ext4", False, 1.0, 0.0, 0.0)


def series(workload: str, server: str, *cpu_ms: float, latency_ms: int = 1) -> Series:
    """Return one-second rounds of 100 operations, with the given CPU times in milliseconds."""
    latencies = Histogram.of([latency_ms * 1_000_000] * 100)
    return Series(
        workload, server, [Round(LoadResult(100, 100, {}, 1.0, 0.01, latencies), each / 10, 50.0) for each in cpu_ms]
    )


def comparison(*found: Series) -> Record:
    servers = [ServerSummary(name, 0.025, 0.009) for name in dict.fromkeys(one.server for one in found)]
    return Record(Comparison("today", "", MACHINE, Plan(2, 1.0, 1.0, 48, 0.0, 8, 1), servers, found))


BESIDE = Target("cpu", "get", "cpu_us", beside={"vault-http": 0.25, "holdfast@old": 0.5})


def test_first_available_baseline_is_used_and_named() -> None:
    mine, old, vault = series("get", "holdfast", 1), series("get", "holdfast@old", 2.5), series("get", "vault-http", 3)
    (only_old,) = evaluate([BESIDE], comparison(mine, old))
    assert (only_old.baseline, only_old.measured, only_old.reached) == ("holdfast@old", pytest.approx(0.4), True)
    (both,) = evaluate([BESIDE], comparison(mine, old, vault))
    assert (both.baseline, both.measured, both.reached) == ("vault-http", pytest.approx(1 / 3), False)


def test_cpu_times_are_compared_round_by_round() -> None:
    """The machine was three times as slow in the second half of the run, for both."""
    mine, old = series("get", "holdfast", 1, 3, 3), series("get", "holdfast@old", 4, 12, 12)
    (verdict,) = evaluate([BESIDE], comparison(mine, old))
    assert verdict.measured == pytest.approx(0.25)


@pytest.mark.parametrize(("wall_s", "reached"), [(0.5, True), (1.04, True), (1.1, False)])
def test_ratio_of_throughput_is_a_minimum(wall_s: float, reached: bool) -> None:
    target = Target("writers", "put", "per_second", beside={"holdfast@old": 0.95})
    mine = Series("put", "holdfast", [Round(LoadResult(100, 100, {}, wall_s, 0.01, Histogram()), 1.0, 50.0)])
    (verdict,) = evaluate([target], comparison(mine, series("put", "holdfast@old", 1)))
    assert (verdict.limit, verdict.measured, verdict.reached) == ("at least 0.95", pytest.approx(1 / wall_s), reached)


def test_unmeasured_target_has_no_verdict() -> None:
    (verdict,) = evaluate([BESIDE], comparison(series("get", "holdfast", 1)))
    assert verdict.measured is None
    assert "not measured" in targets.markdown([verdict])


@pytest.mark.parametrize(("latency_ms", "reached"), [(10, True), (60, False)])
def test_latency_target_is_compared_with_its_limit(latency_ms: int, reached: bool) -> None:
    target = Target("p95", "get", "p95_ms", at_most=50)
    (verdict,) = evaluate([target], comparison(series("get", "holdfast", 1, latency_ms=latency_ms)))
    assert verdict.reached is reached


@pytest.mark.parametrize(("latency_ms", "shown"), [(12_345, "12,3"), (2, "2.")])
def test_large_figures_are_formatted_in_full(latency_ms: int, shown: str) -> None:
    target = Target("p95", "get", "p95_ms", at_most=50)
    verdicts = evaluate([target], comparison(series("get", "holdfast", 1, latency_ms=latency_ms)))
    assert f"| {shown}" in targets.markdown(verdicts)


def test_scale_target_is_evaluated_by_slowdown() -> None:
    steps = [
        Step(secrets, 1, 1, 1, 1, 1, 1, 1, [series("get", f"{secrets}", 1, latency_ms=latency_ms)])
        for secrets, latency_ms in ((10_000, 10), (1_000_000, 14))
    ]
    aims = [Target(name, "scale", name, at_most=1.5) for name in ("get", "put")]
    get, put = evaluate(aims, Record(scale=Scale("today", "", MACHINE, 3, steps)))
    assert (get.measured, get.reached) == (pytest.approx(1.4, rel=0.01), True)
    assert put.measured is None
    (alone,) = evaluate(aims[:1], Record(scale=Scale("today", "", MACHINE, 3, steps[1:])))
    assert alone.measured is None


def test_idle_target_is_evaluated_by_cpu_usage() -> None:
    (verdict,) = evaluate([Target("idle", "rest", "busiest_ms", at_most=10)], comparison(series("get", "holdfast", 1)))
    assert (verdict.measured, verdict.reached) == (pytest.approx(9), True)


def test_project_targets_file_parses() -> None:
    assert {target.workload for target in targets.read(targets.DEFAULT)} >= {"get", "put", "watch", "scale"}


@pytest.mark.parametrize(
    "content",
    ["- {name: a, workload: get, figure: speed, at_most: 1}", "- {name: a, workload: get, figure: p95_ms}", "a: ["],
)
def test_empty_targets_are_rejected(tmp_path: Path, content: str) -> None:
    (tmp_path / "targets.yaml").write_text(content)
    with pytest.raises(TargetsError, match=r"targets\.yaml"):
        targets.read(tmp_path / "targets.yaml")


def test_record_round_trips() -> None:
    found = comparison(series("get", "holdfast", 1, 2))
    assert record.to_json(record.from_json(record.to_json(found))) == record.to_json(found)


def test_limits_use_standalone_run_and_ratios_use_comparison_run(tmp_path: Path) -> None:
    alone = comparison(series("get", "holdfast", 1, latency_ms=10))
    beside = comparison(series("get", "holdfast", 1, latency_ms=60), series("get", "vault-http", 5))
    files = []
    for name, found in (("alone", alone), ("beside", beside)):
        files.append(tmp_path / f"{name}.json")
        files[-1].write_bytes(record.to_json(found))
    page = CliRunner().invoke(results, [str(file) for file in files], catch_exceptions=False).output
    verdicts = {line.split(" | ")[0].strip("| "): line for line in page.splitlines()}
    assert "| 10" in verdicts["a read within 50 ms"]
    assert "| 0.2 | vault-http | **FAIL**" in verdicts["CPU time of a cached read"]


def test_report_warns_of_busy_machine(tmp_path: Path) -> None:
    found = comparison(series("get", "holdfast", 1)).comparison
    assert found is not None
    for load, busy in ((0.5, False), (9.0, True)):
        file = tmp_path / f"{load}.json"
        machine = dataclasses.replace(MACHINE, load_before=load)
        file.write_bytes(record.to_json(Record(dataclasses.replace(found, machine=machine))))
        page = CliRunner().invoke(results, [str(file)], catch_exceptions=False).output
        assert ("The machine was busy" in page) is busy
