"""Generates every published figure from the saved results: both benchmark pages, the plot, and parts of two pages."""

import re
from pathlib import Path

from holdfast.benchmarks import figures, footprint, plot, report, results_page, scale, summary, targets
from holdfast.benchmarks.fleet import report as fleet_report
from holdfast.benchmarks.fleet.workloads import FIXED_RATES
from holdfast.benchmarks.publish import readme, saved
from holdfast.benchmarks.publish.saved import Saved
from holdfast.benchmarks.publish.sections import FOOTPRINT, HEADLINE, SECTIONS, Section
from holdfast.benchmarks.record import Record

MEASUREMENTS = Path("benchmarks/MEASUREMENTS.md")
RESULTS = Path("benchmarks/RESULTS.md")
README = Path("README.md")
SIZING = Path("docs/operations/sizing.md")


def write_pages(root: Path) -> None:
    """Write the pages below `root`, from the results that are saved there."""
    results = {section: saved.read(root / saved.DIRECTORY, section) for section in SECTIONS}
    if (costs := results.pop(FOOTPRINT)) is not None and costs.figures is not None:
        text = footprint.markdown(costs.figures, costs.command, costs.began, costs.commit, costs.machine)
        _replace_marked(root / SIZING, footprint.MARKED, text)
    plot_file = (root / MEASUREMENTS).with_name(results_page.PLOT)
    if (headline := results[HEADLINE]) is not None and headline.comparison is not None:
        plot.draw_offered_load(headline.comparison, FIXED_RATES, plot_file)
    else:
        plot_file.unlink(missing_ok=True)
    measurements = results_page.format_file(_format_section(section, result) for section, result in results.items())
    (root / MEASUREMENTS).write_text(measurements, encoding="utf-8")
    (root / RESULTS).write_text(summary.format_page(root / MEASUREMENTS), encoding="utf-8")
    _replace_marked(root / README, readme.MARKED, readme.format_performance(results_page.parse(measurements)[0]))


def _format_section(section: Section, result: Saved | None) -> str:
    body = f"Not measured yet: run `make bench-results SECTIONS={section.name}`." if result is None else _format(result)
    return f"## {section.title}\n\n{section.method}\n\n{body}"


def _format(result: Saved) -> str:
    all_targets = targets.read(targets.DEFAULT, targets.FLEET)
    if (run := result.comparison) is not None:
        return fleet_report.format_body(run, targets.evaluate_run(all_targets, run), result.command)
    conditions = (
        f"Written by `holdfast-bench {result.command}`.\n"
        f"Machine, shared by the servers and the load generator: {result.machine.text()}.\n"
        f"Measured {result.began} at commit {report.format_commit(result.commit)}."
    )
    paragraphs = [conditions]
    if result.machine.shared:
        paragraphs.append(results_page.BUSY)
    if result.scale is not None:
        own_targets = [target for target in all_targets if target.workload == targets.SCALE]
        paragraphs.append(targets.markdown(targets.evaluate(own_targets, Record(scale=result.scale))))
        paragraphs.append(scale.format_body(result.scale))
    if result.figures is not None:
        paragraphs.append(figures.markdown(result.figures))
    return "\n\n".join(paragraphs)


def _replace_marked(page: Path, marked: re.Pattern[str], text: str) -> None:
    content, count = marked.subn(lambda _match: f"\n{text}\n", page.read_text(encoding="utf-8"))
    if not count:
        raise results_page.MeasurementsError(f"{page} has lost the comments that mark its figures: restore them")
    page.write_text(content, encoding="utf-8")
