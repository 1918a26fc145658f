"""`holdfast-bench publish`: measures the sections one after the other, and publishes each as soon as it ends."""

import shutil
import time
from collections.abc import Sequence
from pathlib import Path

import click

from holdfast.benchmarks.publish import pages, saved
from holdfast.benchmarks.publish.measure import Outcome, measure
from holdfast.benchmarks.publish.sections import SECTIONS, Section
from holdfast.benchmarks.results_page import MeasurementsError
from holdfast.benchmarks.runner import print_progress
from holdfast.benchmarks.servers.checkout import commit

_REJECTED = Path("bench-reports/rejected")
_TRIAL = Path("bench-reports/trial")
_TIME_LIMIT_FACTOR = 6
"""A section is stopped after this multiple of its usual duration."""

_CHANGED = "the code has uncommitted changes, so no commit would identify the figures"


@click.command()
@click.argument("names", metavar="[SECTION]...", nargs=-1, type=click.Choice([section.name for section in SECTIONS]))
@click.option("--pages-only", is_flag=True, help="Measure nothing, and generate the pages from the saved results.")
@click.option("--trial", is_flag=True, help=f"Use tiny sizes on any machine, and write the pages below {_TRIAL}.")
def publish(*, names: Sequence[str], pages_only: bool, trial: bool) -> None:
    """Run the published benchmarks, and write their figures to the pages of the checkout in the current directory.

    A section is not published if it fails, if the machine was busy, or if the code has uncommitted changes. The other
    sections still run, and the command exits with 1. It needs root, and `vault` in PATH.

    \b
    Examples:
      holdfast-bench publish
      holdfast-bench publish main release
      holdfast-bench publish --pages-only
    """
    checkout = Path.cwd()
    if not (checkout / pages.MEASUREMENTS).exists():
        raise click.UsageError(f"there is no {pages.MEASUREMENTS}: run this in the top directory of a checkout")
    root = _prepare_trial(checkout) if trial else checkout
    if pages_only:
        if problem := _write_pages(root):
            raise click.ClickException(problem)
        return
    if not trial and _has_changes():
        raise click.ClickException(f"{_CHANGED}: commit them, or use --trial")
    chosen = [section for section in SECTIONS if section.name in names or not names]
    problems = []
    for done, section in enumerate(chosen):
        left = sum(each.minutes for each in chosen[done:])
        print_progress(f"== {section.name}: section {done + 1} of {len(chosen)}, about {left:.0f} minutes left")
        began_s = time.monotonic()
        problem = _publish_section(section, checkout, root, trial=trial)
        print_progress(f"== {section.name}: {problem or 'written'}, after {(time.monotonic() - began_s) / 60:.1f} min")
        if problem:
            problems.append(f"{section.name}: {problem}")
    if problems:
        raise click.ClickException("\n  ".join(["some sections were not published:", *problems]))


def _publish_section(section: Section, checkout: Path, root: Path, *, trial: bool) -> str:
    """Measure a section, save its result and write the pages. Return what prevented that, or ""."""
    command = f"{section.command} {section.trial}" if trial else section.command
    outcome = measure(command, checkout, _TIME_LIMIT_FACTOR * 60 * section.minutes)
    if outcome.result is None:
        return outcome.failure
    if reason := outcome.failure if trial else _explain_rejection(outcome):
        saved.write(root / _REJECTED, section, outcome.result)
        return f"{reason} (its results are in {saved.locate(root / _REJECTED, section)})"
    saved.write(root / saved.DIRECTORY, section, outcome.result)
    return _write_pages(root)


def _explain_rejection(outcome: Outcome) -> str:
    """Return why a result must not be published, or ""."""
    if outcome.failure or outcome.result is None:
        return outcome.failure
    if outcome.result.machine.shared:
        return "other programs kept the machine busy"
    return _CHANGED if outcome.result.commit.endswith("+") or _has_changes() else ""


def _has_changes() -> bool:
    return commit().endswith("+")


def _write_pages(root: Path) -> str:
    """Return why the pages could not be written, or ""."""
    try:
        pages.write_pages(root)
    except (MeasurementsError, OSError, ValueError) as error:
        return f"the pages could not be generated from the saved results: {error}"
    return ""


def _prepare_trial(checkout: Path) -> Path:
    root = checkout / _TRIAL
    for page in (pages.MEASUREMENTS, pages.README, pages.SIZING):
        (root / page).parent.mkdir(parents=True, exist_ok=True)
        shutil.copy(checkout / page, root / page)
    return root
