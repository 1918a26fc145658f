"""`holdfast-bench results`: generates a results page from saved runs."""

from __future__ import annotations

from collections.abc import Sequence
from pathlib import Path

import click

from holdfast.benchmarks import record, report, results_page, scale, targets
from holdfast.benchmarks.record import Comparison, Record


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
    help="Write the page to this file instead of standard output. The file's Fleet section is preserved.",
)
def results(files: Sequence[Path], targets_file: Path, page_file: Path | None) -> None:
    """Generate a page from the output of `run --json` and `scale --json`, comparing each result with its target.

    Targets that are not relative to another server are evaluated on the run with the fewest servers.

    \b
    Example:
      holdfast-bench results run.json scale.json --write benchmarks/RESULTS.md
    """
    try:
        records = [record.from_json(file.read_bytes()) for file in files]
        alone, merged = _alone(records), _merged(records)
        all_targets = targets.read(targets_file)
        verdicts = [
            targets.evaluate([target], merged if target.beside else Record(alone, merged.scale))[0]
            for target in all_targets
        ]
    except (ValueError, targets.TargetsError) as error:
        raise click.ClickException(str(error)) from error
    page = "\n".join([*_page(alone, merged, verdicts), ""])
    if page_file is None:
        click.echo(page)
    else:
        results_page.write(page_file, page, results_page.find_fleet_section(results_page.read(page_file)))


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
        "This section and the following ones are written by `holdfast-bench results`, from saved runs.",
        "",
        targets.markdown(verdicts),
    ]
    if alone is not None and alone is not found.comparison:
        lines += ["", "## With no other server on the machine", "", report.markdown(alone)]
    if found.comparison is not None:
        lines += ["", "## Workloads", "", report.markdown(found.comparison)]
    if found.scale is not None:
        lines += ["", "## Many secrets", "", scale.markdown(found.scale)]
    return lines
