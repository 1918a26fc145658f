"""`holdfast-bench publish` publishes only trustworthy results, and the pages follow from them."""

import re
from collections.abc import Callable
from dataclasses import replace
from pathlib import Path

import pytest
from click.testing import CliRunner, Result
from support.inputs.benchmark_results import BEGAN, COMMIT, IDLE_MACHINE, copy_pages, invent_result

from holdfast.benchmarks import figures, plot, results_page, summary
from holdfast.benchmarks.__main__ import main
from holdfast.benchmarks.figures import Row
from holdfast.benchmarks.publish import command, pages, saved
from holdfast.benchmarks.publish.measure import Outcome, measure
from holdfast.benchmarks.publish.saved import Saved
from holdfast.benchmarks.publish.sections import HEADLINE, SECTIONS, Section
from holdfast.benchmarks.record import Series

BY_NAME = {section.name: section for section in SECTIONS}


@pytest.fixture
def checkout(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """The current directory, with the pages and no results. Every benchmark succeeds at once."""
    copy_pages(tmp_path)
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr(command, "commit", lambda: COMMIT)
    monkeypatch.setattr(command, "measure", lambda text, *_: Outcome(invent_result(text)))
    monkeypatch.setattr(plot, "draw_offered_load", lambda _run, _rates, file: file.touch())
    return tmp_path


def publish(*arguments: str) -> Result:
    return CliRunner().invoke(command.publish, arguments, catch_exceptions=False)


def list_measured(root: Path) -> list[str]:
    return [section.title for section in results_page.parse((root / pages.MEASUREMENTS).read_text()) if section.commit]


@pytest.mark.parametrize("section", SECTIONS, ids=lambda section: section.name)
def test_commands_of_a_section_parse(section: Section, checkout: Path) -> None:
    (checkout / "build").mkdir()
    (checkout / "build/bench-plugin").touch()
    name, *arguments = f"{section.command} {section.trial}".split()
    parsed = main.commands[name].make_context(name, arguments)
    assert parsed.params.keys() & {"figures_file", "json_file"}


def test_each_section_names_its_command_machine_date_and_commit(checkout: Path) -> None:
    assert publish("main", "scale", "stalls").exit_code == 0
    texts = {each.title: each.text for each in results_page.parse((checkout / pages.MEASUREMENTS).read_text())}
    for section in (BY_NAME[name] for name in ("main", "scale", "stalls")):
        for fact in (f"`holdfast-bench {section.command}`", IDLE_MACHINE.text(), BEGAN, COMMIT[:12]):
            assert fact in texts[section.title]


def test_a_later_run_keeps_the_other_sections(checkout: Path) -> None:
    publish("stalls")
    publish("replication")
    assert list_measured(checkout) == ["Replication", "Event loop stalls"]


def test_footprint_goes_to_the_page_on_sizing(checkout: Path) -> None:
    publish("footprint")
    assert "| lag, s | 7 |" in (checkout / pages.SIZING).read_text()
    assert list_measured(checkout) == []


@pytest.mark.parametrize(
    ("spoil", "reason"),
    [
        (lambda _result: Outcome(None, "it exited with code 3"), "code 3"),
        (lambda result: Outcome(result, "it exited with code 1"), "code 1"),
        (lambda result: Outcome(replace(result, machine=replace(IDLE_MACHINE, other_cores=0.3))), "busy"),
        (lambda result: Outcome(replace(result, commit=f"{COMMIT}+")), "uncommitted changes"),
    ],
)
def test_spoiled_section_is_not_published_and_the_next_one_is(
    checkout: Path, monkeypatch: pytest.MonkeyPatch, spoil: Callable[[Saved], Outcome], reason: str
) -> None:
    def spoil_replication(text: str, *_arguments: object) -> Outcome:
        return (spoil if text.startswith("replication") else Outcome)(invent_result(text))

    monkeypatch.setattr(command, "measure", spoil_replication)
    result = publish("replication", "stalls")
    assert result.exit_code == 1
    assert re.search(f"not published:\n  replication: .*{reason}", result.stderr)
    assert list_measured(checkout) == ["Event loop stalls"]


def test_nothing_is_measured_with_uncommitted_changes(checkout: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(command, "commit", lambda: f"{COMMIT}+")
    result = publish("stalls")
    assert result.exit_code == 1
    assert "== stalls" not in result.stderr


def test_trial_leaves_the_published_pages_alone(checkout: Path) -> None:
    before = (checkout / pages.MEASUREMENTS).read_text()
    assert publish("--trial", "stalls").exit_code == 0
    assert (checkout / pages.MEASUREMENTS).read_text() == before
    assert not (checkout / saved.DIRECTORY).exists()
    assert list_measured(checkout / "bench-reports/trial") == ["Event loop stalls"]


def test_command_that_exceeds_its_time_is_stopped(tmp_path: Path) -> None:
    assert measure("stalls --help", tmp_path, limit_s=0) == Outcome(None, "it did not end within 0 minutes")


def test_readme_shows_the_common_loads_and_the_worst_workload(checkout: Path) -> None:
    def slow_down(series: Series) -> Series:
        if (series.workload, series.server) != ("pki-ocsp", "holdfast"):
            return series
        return replace(series, rounds=[replace(series.rounds[0], server_cpu_s=3.0)])

    publish("main")
    readme = (checkout / pages.README).read_text()
    assert "| the fleet mix, saturated | 0.50 |\n| the fleet mix at 100 requests a second | 0.50 |" in readme
    assert "OCSP" not in readme
    result = invent_result(HEADLINE.command)
    assert result.comparison is not None
    slower = replace(result.comparison, series=list(map(slow_down, result.comparison.series)))
    saved.write(checkout / saved.DIRECTORY, HEADLINE, replace(result, comparison=slower))
    publish("--pages-only")
    assert "| an OCSP response for one of 50 certificates | 1.50 |" in (checkout / pages.README).read_text()


def test_losses_in_a_table_reach_the_summary(checkout: Path) -> None:
    table = {
        "holdfast": [Row("a login", "less than Vault", "6 ms", cost=6, cost_ratio_max=1), Row("capacity", "", "9")],
        "vault 1.21.4": [Row("a login", "less than Vault", "5 ms", cost=5, cost_ratio_max=1)],
    }
    section = BY_NAME["isolation"]
    saved.write(checkout / saved.DIRECTORY, section, replace(invent_result(section.command), figures=table))
    publish("--pages-only")
    page = (checkout / pages.RESULTS).read_text()
    assert "| a login | Vault's 5 ms against Holdfast's 6 ms (target: less than Vault, **missed**) |" in page
    assert page.count("| a login |") == 1


def test_missed_target_in_which_holdfast_beats_vault_is_listed_with_both_figures(checkout: Path) -> None:
    table = {
        "holdfast": [Row("a login", "half of Vault's", "4 ms", cost=4, cost_ratio_max=0.5)],
        "vault": [Row("a login", "half of Vault's", "5 ms", cost=5, cost_ratio_max=0.5)],
    }
    section = BY_NAME["isolation"]
    saved.write(checkout / saved.DIRECTORY, section, replace(invent_result(section.command), figures=table))
    publish("--pages-only")
    assert "| a login | half of Vault's | 4 ms; Vault: 5 ms | [Isolation]" in (checkout / pages.RESULTS).read_text()


@pytest.mark.parametrize(("vault_p95_ms", "vault_failed", "vault_wins"), [(9, 0, True), (20, 0, False), (9, 1, False)])
def test_p95_decides_between_servers_with_equal_failures(
    vault_p95_ms: int, vault_failed: int, vault_wins: bool
) -> None:
    own = Row("logins", "", "10 of 10, p95 15 ms", cost=0)
    vault = Row("logins", "", f"{10 - vault_failed} of 10, p95 {vault_p95_ms} ms", cost=vault_failed)
    assert (results_page.VAULT_WINS in figures.markdown({"holdfast": [own], "vault": [vault]})) is vault_wins


def test_target_beside_vault_is_not_met_without_vault() -> None:
    row = Row("a login", "less than Vault", "6 ms", cost=6, cost_ratio_max=1)
    assert figures.markdown({"holdfast": [row]}).endswith("| 6 ms | not measured |")


@pytest.mark.parametrize(
    ("pattern", "replacement", "error"),
    [
        (r"(\| CPU time of a write \|.*vault \|).*", r"\1", "does not have 5 cells"),
        (r"(\| CPU time of a write \|.*vault \|).*", r"\1 FAIL |", 'unknown verdict "FAIL"'),
        (r"\| CPU time of a write \|.*\n", "", "no verdict"),
        (r"\| put \| vault \|.*\n", "", "lacks figures of put on vault"),
        (r"\| put: .*\n", "", "lacks the ratio of put"),
        (r"(\| put: holdfast / vault \|)[^|]*", r"\1 0.5 ", "not a ratio"),
        (r"(\| idle \| holdfast \|)[^|]*", r"\1 n/a ", '"n/a" is not a number'),
        (r"\| p95 ms \|", "| p90 ms |", "lacks figures"),
        (r"\|---.*\n", "", "has no heading"),
        (r"(?s)\| workload \| server.*", "", "lacks figures"),
        (r"## Replication", "## Workers", '2 sections "Workers"'),
        (r"## Replication", "<" * 7 + " HEAD\n## Replication", "merge conflict"),
        (r"(?s).*", "", "no headline figures"),
    ],
)
def test_damaged_measurements_replace_no_page(checkout: Path, pattern: str, replacement: str, error: str) -> None:
    publish("main")
    damaged = checkout / pages.MEASUREMENTS
    damaged.write_text(re.sub(pattern, replacement, damaged.read_text(), count=1))
    page = checkout / "summary.md"
    result = CliRunner().invoke(summary.summary, [str(damaged), f"--write={page}"], catch_exceptions=False)
    assert result.exit_code == 1
    assert error in result.output
    assert not page.exists()
