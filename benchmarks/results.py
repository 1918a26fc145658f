"""`holdfast-bench results`: a page from the files that runs left."""

from __future__ import annotations

from collections.abc import Sequence
from pathlib import Path

import click

from holdfast.benchmarks import record, report, scale, targets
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
    "--write", "page_file", type=click.Path(path_type=Path), help="Write the page here instead of showing it."
)
def results(files: Sequence[Path], targets_file: Path, page_file: Path | None) -> None:
    """Make a page of what `run --json` and `scale --json` left, with each target beside its figure. Those that are no
    ratio to another server are judged by the run with the fewest servers.

    \b
    Example:
      holdfast-bench results run.json scale.json --write benchmarks/RESULTS.md
    """
    try:
        records = [record.from_json(file.read_bytes()) for file in files]
        alone, found = _alone(records), _merged(records)
        wanted = targets.read(targets_file)
        verdicts = [targets.judge([one], found if one.beside else Record(alone, found.scale))[0] for one in wanted]
    except (ValueError, targets.TargetsError) as error:
        raise click.ClickException(str(error)) from error
    page = "\n".join([*_page(alone, found, verdicts), ""])
    if page_file is None:
        click.echo(page)
    else:
        page_file.write_text(page)


def _alone(records: Sequence[Record]) -> Comparison | None:
    """The last run in which no other server took memory and processors from the first, if there is one."""
    comparisons = [one.comparison for one in records if one.comparison is not None]
    return min(reversed(comparisons), key=lambda one: len(one.servers), default=None)


def _merged(records: Sequence[Record]) -> Record:
    """The last comparison and the last scale."""
    comparisons = [one.comparison for one in records if one.comparison is not None]
    scales = [one.scale for one in records if one.scale is not None]
    return Record(comparisons[-1] if comparisons else None, scales[-1] if scales else None)


def _page(alone: Comparison | None, found: Record, verdicts: Sequence[targets.Verdict]) -> list[str]:
    lines = [
        "# Results of the benchmarks",
        "",
        "Written by `holdfast-bench results`. Terms: [benchmarks.md](../docs/development/benchmarks.md).",
        "",
        "## Targets",
        "",
        targets.markdown(verdicts),
    ]
    if found.comparison is not None and found.comparison.machine.shared:
        busy = (
            f"**The machine was busy with other work** (a load of {found.comparison.machine.load_before:.0f} before "
            "the run): latencies, throughput and also CPU times are worse than on one that is not. The ratios say most."
        )
        lines += ["", busy]
    if alone is not None and alone is not found.comparison:
        lines += ["", "## With no other server on the machine", "", report.markdown(alone)]
    if found.comparison is not None:
        lines += ["", "## Workloads", "", report.markdown(found.comparison)]
    if found.scale is not None:
        lines += ["", "## Many secrets", "", scale.markdown(found.scale)]
    return lines
