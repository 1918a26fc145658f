"""`holdfast-bench results`: generates a results page from saved runs."""

from collections.abc import Sequence
from pathlib import Path

import click

from holdfast.benchmarks import record, report, results_page, scale, targets
from holdfast.benchmarks.fleet import report as fleet_report
from holdfast.benchmarks.record import Comparison, Record
from holdfast.benchmarks.runner import check_option, require_complete, require_targets
from holdfast.benchmarks.wire.contract import NotInstalled


@click.command()
@click.argument("files", nargs=-1, required=True, type=click.Path(path_type=Path, exists=True, dir_okay=False))
@click.option(
    "--targets",
    "targets_file",
    type=click.Path(path_type=Path),
    default=targets.DEFAULT,
    help="The file with the performance targets.",
)
@click.option(
    "--write",
    "page_file",
    type=click.Path(path_type=Path),
    help="Replace the runs' sections of this page, instead of printing them. Its other sections are preserved.",
)
@check_option
def results(*, files: Sequence[Path], targets_file: Path, page_file: Path | None, check: bool) -> None:
    """Generate a page from the files that `fleet`, `run` and `scale` save with --json, and evaluate the targets.

    Each fleet run has its own section. Among the other runs, targets that are not relative to another server are
    evaluated on the run with the fewest servers.

    \b
    Example:
      holdfast-bench results main.json keys.json --write measurements.md
    """
    verdicts: list[targets.Verdict] = []
    try:
        records = [record.from_json(file.read_bytes()) for file in files]
        others = []
        for saved in records:
            if saved.comparison is not None and saved.comparison.fleet is not None:
                verdicts += _report_fleet(saved.comparison, targets_file, page_file)
            else:
                others.append(saved)
        if others:
            verdicts += _report_others(others, targets_file, page_file)
    except (ValueError, targets.TargetsError, NotInstalled) as error:
        raise click.ClickException(str(error)) from error
    if check:
        for saved in records:
            if saved.comparison is not None:
                require_complete(saved.comparison)
        require_targets(verdicts)


def _report_fleet(run: Comparison, targets_file: Path, page_file: Path | None) -> list[targets.Verdict]:
    verdicts = targets.evaluate_run(targets.read(targets_file, targets.FLEET), run)
    if page_file is None:
        click.echo(fleet_report.markdown(run, verdicts) + "\n")
    else:
        fleet_report.write(page_file, run, verdicts)
    return verdicts


def _report_others(records: Sequence[Record], targets_file: Path, page_file: Path | None) -> list[targets.Verdict]:
    """Report all targets, and return the verdicts of those that apply to the runs."""
    alone = _alone(records)
    merged = _merged(records)
    verdicts = []
    applicable = []
    for target in targets.read(targets_file):
        source = merged if target.beside else Record(alone, merged.scale)
        (verdict,) = targets.evaluate([target], source)
        verdicts.append(verdict)
        if verdict.measured is not None or (source.comparison and targets.applies(target, source.comparison)):
            applicable.append(verdict)
    page = "\n".join([*_page(alone, merged, verdicts), ""])
    if page_file is None:
        click.echo(page)
    else:
        results_page.write(page_file, page)
    return applicable


def _alone(records: Sequence[Record]) -> Comparison | None:
    """Return the latest of the benchmark runs with the fewest servers, which had the least resource contention."""
    comparisons = [one.comparison for one in records if one.comparison is not None]
    return min(reversed(comparisons), key=lambda one: len(one.servers), default=None)


def _merged(records: Sequence[Record]) -> Record:
    """Combine the last comparison and the last scale run into one record."""
    comparisons = [run.comparison for run in records if run.comparison is not None]
    scales = [run.scale for run in records if run.scale is not None]
    return Record(comparisons[-1] if comparisons else None, scales[-1] if scales else None)


def _page(alone: Comparison | None, found: Record, verdicts: Sequence[targets.Verdict]) -> list[str]:
    lines = [
        results_page.TITLE,
        "",
        "Terms: [benchmarks.md](../docs/development/benchmarks.md).",
        "",
        "## Targets",
        "",
        "Written by `holdfast-bench results`, from saved runs.",
        "",
        targets.markdown(verdicts),
    ]
    if alone is not None and alone is not found.comparison:
        lines += ["", "## With no other server on the machine", "", report.markdown(alone)]
    if found.comparison is not None:
        lines += ["", "## Workloads", "", report.markdown(found.comparison)]
    if found.scale is not None:
        lines += ["", "## Many secrets", "", scale.markdown(found.scale)]
        if found.scale.machine.shared:
            lines += ["", results_page.BUSY]
    return lines
