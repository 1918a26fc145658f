"""Every published benchmark figure is generated from a saved run on an idle machine, and every target is judged."""

import re
import shutil
import subprocess
from pathlib import Path

import pytest
from support.inputs.benchmark_results import PAGES, ROOT, copy_pages, invent_result

from holdfast.benchmarks import footprint, results_page, targets
from holdfast.benchmarks.publish import pages, saved
from holdfast.benchmarks.publish.sections import FOOTPRINT, SECTIONS, Section
from holdfast.benchmarks.servers.checkout import LAST_RELEASE, RELEASES

RAW = ROOT / saved.DIRECTORY
MEASUREMENTS = ROOT / pages.MEASUREMENTS


@pytest.mark.parametrize("warning", results_page.WARNINGS)
def test_results_with_a_warning_are_not_published(warning: str) -> None:
    assert warning not in MEASUREMENTS.read_text(), "repeat the run on an idle machine, with `make bench-results`"


def test_pages_are_generated_from_the_saved_results(tmp_path: Path) -> None:
    copy_pages(tmp_path)
    if RAW.exists():
        shutil.copytree(RAW, tmp_path / saved.DIRECTORY)
    pages.write_pages(tmp_path)
    for page in PAGES:
        assert (ROOT / page).read_text() == (tmp_path / page).read_text(), "run `make bench-summary`"


def test_sections_and_saved_results_are_those_of_the_table() -> None:
    titles = [section.title for section in results_page.parse(MEASUREMENTS.read_text())]
    assert titles == [section.title for section in SECTIONS if section is not FOOTPRINT]
    assert set(RAW.glob("*")) <= {saved.locate(RAW, section) for section in SECTIONS}


def test_methods_contain_no_figure() -> None:
    assert [section.name for section in SECTIONS if re.search(r"\b\d", section.method)] == []


def test_every_target_is_judged_by_a_section(tmp_path: Path) -> None:
    copy_pages(tmp_path)
    for section in SECTIONS:
        saved.write(tmp_path / saved.DIRECTORY, section, invent_result(section.command))
    pages.write_pages(tmp_path)
    rows = [row for each in results_page.parse((tmp_path / pages.MEASUREMENTS).read_text()) for row in each.rows()]
    judged = {row["measure"] for row in rows if row.get("") in (targets.MET, targets.MISSED)}
    assert {target.name for target in targets.read(targets.DEFAULT, targets.FLEET)} - judged == set()


@pytest.mark.exhaustive
@pytest.mark.parametrize("section", SECTIONS, ids=lambda section: section.name)
def test_section_was_measured_since_the_last_release(section: Section) -> None:
    advice = f"run `make bench-results SECTIONS={section.name}`"
    result = saved.read(RAW, section)
    assert result is not None, advice
    assert result.command == section.command, advice
    since = subprocess.check_output(["git", "rev-list", f"{RELEASES[LAST_RELEASE]}..HEAD"], cwd=ROOT, text=True)
    assert result.commit in since.split(), advice


def test_sizing_figures_are_from_an_idle_machine() -> None:
    figures = footprint.MARKED.search((ROOT / pages.SIZING).read_text())
    assert figures
    assert results_page.BUSY not in figures[0], "run `make bench-results SECTIONS=footprint`"


def test_sizing_examples_assume_no_less_than_the_measured_costs() -> None:
    assumed = re.search(r"(\d+) µs for a read, and (\d+) µs", (ROOT / pages.SIZING).read_text())
    assert assumed
    for section in results_page.parse(MEASUREMENTS.read_text()):
        if measured := section.find_row(workload="get-all-tokens", server="holdfast+workers"):
            assert int(assumed[1]) >= int(measured["CPU µs"].replace(",", ""))
            assert int(assumed[2]) >= int(measured["main loop µs"])
