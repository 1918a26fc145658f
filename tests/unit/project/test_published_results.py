"""The published benchmark results come from an idle machine, and every page that states them agrees with the data."""

import re
from pathlib import Path

import pytest
from click.testing import CliRunner

from holdfast.benchmarks import footprint, results_page, summary

ROOT = Path(__file__).resolve().parents[3]
MEASUREMENTS = ROOT / "benchmarks" / "MEASUREMENTS.md"


@pytest.mark.parametrize("warning", results_page.WARNINGS)
def test_results_with_a_warning_are_not_published(warning: str) -> None:
    assert warning not in MEASUREMENTS.read_text(), "repeat the run on an idle machine, with the default options"


def test_results_page_is_generated_from_the_measurements() -> None:
    page = MEASUREMENTS.with_name("RESULTS.md").read_text()
    assert page == summary.format_page(MEASUREMENTS), "run `make bench-summary`"


def test_readme_has_the_measured_headline_figures() -> None:
    opening = summary.format_opening(results_page.parse(MEASUREMENTS.read_text())[0])
    readme = " ".join((ROOT / "README.md").read_text().split())
    assert " ".join(opening.split()) in readme, "copy the first paragraph of benchmarks/RESULTS.md to the README"


def test_sizing_figures_are_from_an_idle_machine() -> None:
    figures = footprint.MARKED.search((ROOT / "docs/operations/sizing.md").read_text())
    assert figures
    assert results_page.BUSY not in figures[0], "run `holdfast-bench footprint --write docs/operations/sizing.md`"


def test_sizing_examples_assume_no_less_than_the_measured_costs() -> None:
    workers = next(section for section in results_page.parse(MEASUREMENTS.read_text()) if section.title == "Workers")
    measured = workers.find_row(workload="get-all-tokens", server="holdfast+workers")
    assumed = re.search(r"(\d+) µs for a read, and (\d+) µs", (ROOT / "docs/operations/sizing.md").read_text())
    assert assumed
    assert int(assumed[1]) >= int(measured["CPU µs"].replace(",", ""))
    assert int(assumed[2]) >= int(measured["main loop µs"])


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
        (r"## Agent", "## Workers", '2 sections "Workers"'),
        (r"## Agent", "<" * 7 + " HEAD\n## Agent", "merge conflict"),
        (r"(?s).*", "", "no headline figures"),
    ],
)
def test_damaged_measurements_replace_no_page(tmp_path: Path, pattern: str, replacement: str, error: str) -> None:
    damaged = tmp_path / MEASUREMENTS.name
    damaged.write_text(re.sub(pattern, replacement, MEASUREMENTS.read_text(), count=1))
    page = tmp_path / "RESULTS.md"
    result = CliRunner().invoke(summary.summary, [str(damaged), f"--write={page}"], catch_exceptions=False)
    assert result.exit_code == 1
    assert error in result.output
    assert not page.exists()
