"""`holdfast-chaos`: list, run, self-check, replay, report, results, export."""

import secrets
import shlex
import sys
import time
from collections.abc import Sequence
from pathlib import Path
from typing import Literal

import click

from holdfast.chaos import campaign, campaign_report, catalogue, history, outcome, report
from holdfast.chaos import export as exports
from holdfast.chaos.bugs import BUGS
from holdfast.chaos.campaign import Campaign, CampaignRunner, Job
from holdfast.chaos.hosts import selection
from holdfast.chaos.hosts.contract import HostError
from holdfast.chaos.outcome import Outcome, Result
from holdfast.chaos.previous_version import NoInstallation, python_of
from holdfast.chaos.runner import Settings
from holdfast.chaos.scenario import Scenario, ScenarioError
from holdfast.chaos.selfchecks import CONTROL, SELF_CHECK

SEEDS = 1_000_000
PASSED, NOT_STARTED, FAILED = 0, 1, 2


@click.group(context_settings={"help_option_names": ["-h", "--help"]})
def main() -> None:
    """Run real nodes through real faults and check what clients saw.

    Exit codes: 0 all passed, 1 something could not be run, 2 something failed or was not decided.

    \b
    Examples:
      holdfast-chaos list
      holdfast-chaos run partition-majority --seed 7
      holdfast-chaos report chaos-reports/*
    """


@main.command("list")
@click.option("--tag", help="List only scenarios with this tag, such as `smoke`.")
def list_scenarios(tag: str | None) -> None:
    """Show the scenarios, how long each takes, and which of them this machine cannot run.

    Example: holdfast-chaos list --tag smoke
    """
    for scenario in map(catalogue.load, catalogue.names()):
        if tag and tag not in scenario.tags:
            continue
        host, reason = campaign.choose_host(scenario)
        seconds = scenario.duration_s / scenario.time_scale
        click.echo(f"{scenario.name:32} {scenario.nodes} nodes {seconds:5.0f} s  {scenario.summary}")
        if not host:
            click.echo(f"{'':32} NOT RUN here: {reason}")


@main.command()
@click.argument("names", nargs=-1)
@click.option("--all", "everything", is_flag=True, help="Run every scenario.")
@click.option("--tag", help="Run every scenario with this tag.")
@click.option(
    "--part",
    type=(click.IntRange(1), click.IntRange(1)),
    default=(1, 1),
    metavar="N COUNT",
    help="Split the selected scenarios into COUNT parts, and run part N.",
)
@click.option("--seed", type=int, help="The random seed. Default: a random value, which is printed.")
@click.option("--nodes", type=click.IntRange(1, 9), help="The number of nodes, instead of the scenario's default.")
@click.option(
    "--minutes",
    type=click.FloatRange(0, min_open=True),
    help="The duration in minutes; the timeline repeats to fill it.",
)
@click.option("--time-scale", type=click.FloatRange(0, min_open=True), help="Scenario seconds per real second.")
@click.option("--jobs", type=click.IntRange(1, 16), default=1, show_default=True, help="The number of concurrent runs.")
@click.option("--host", default="auto", type=click.Choice(["auto", *selection.NAMES]), show_default=True)
@click.option("--out", type=click.Path(path_type=Path), default=Path("chaos-reports"), show_default=True)
@click.option("--keep", is_flag=True, help="Keep the nodes' data and keys in the report's folder.")
@click.option(
    "--from",
    "former",
    type=click.Path(path_type=Path, exists=True),
    help="The older installation that rolling-upgrade starts from: its virtual environment or its Python.",
)
def run(
    names: Sequence[str],
    everything: bool,  # noqa: FBT001
    tag: str | None,
    seed: int | None,
    nodes: int | None,
    minutes: float | None,
    time_scale: float | None,
    jobs: int,
    host: str,
    out: Path,
    keep: bool,  # noqa: FBT001
    former: Path | None,
    part: tuple[int, int] = (1, 1),
) -> None:
    """Run scenarios, and write a report folder for each.

    \b
    Examples:
      holdfast-chaos run partition-majority
      holdfast-chaos run partition-majority kill-leader --seed 7 --nodes 3
      holdfast-chaos run --tag smoke
      holdfast-chaos run --all --jobs 2 --out chaos-reports/all
      holdfast-chaos run rolling-upgrade --from /opt/holdfast-old
    """
    try:
        python = None if former is None else python_of(former)
        scenarios = _select_scenarios(names, tag, everything=everything, upgrades=python is not None)
    except (NoInstallation, ScenarioError) as problem:
        raise click.ClickException(str(problem)) from problem
    number, count = part
    if not number <= count <= len(scenarios):
        raise click.ClickException(f"--part needs N <= COUNT <= {len(scenarios)}, the number of selected scenarios")
    scenarios = scenarios[number - 1 :: count]
    run_seed = secrets.randbelow(SEEDS) if seed is None else seed
    planned = [
        Job(
            scenario,
            Settings(run_seed, _folder(out, scenario.name, run_seed), nodes, minutes, time_scale, keep, python),
            host,
        )
        for scenario in scenarios
    ]
    command = command_line(sys.argv[1:], former)
    _run(
        planned,
        seed=run_seed,
        concurrency=jobs,
        out=out,
        command=command if everything or tag or len(planned) > 1 else "",
    )


@main.command("self-check")
@click.argument("bugs", nargs=-1)
@click.option(
    "--control", is_flag=True, help="Run the same faults on nodes without the bugs; these control runs must pass."
)
@click.option("--seed", type=int, help="The random seed. Default: a random value, which is printed.")
@click.option("--jobs", type=click.IntRange(1, 16), default=1, show_default=True, help="The number of concurrent runs.")
@click.option("--out", type=click.Path(path_type=Path), default=Path("chaos-reports"), show_default=True)
def self_check(bugs: Sequence[str], control: bool, seed: int | None, jobs: int, out: Path) -> None:  # noqa: FBT001
    """Inject known bugs one at a time, and verify that the checkers detect each. Default: all bugs.

    \b
    Examples:
      holdfast-chaos self-check
      holdfast-chaos self-check ack-before-commit --control
    """
    if unknown := sorted(set(bugs) - set(BUGS)):
        raise click.ClickException(f"unknown bug {', '.join(unknown)}; choose from {', '.join(BUGS)}")
    run_seed = secrets.randbelow(SEEDS) if seed is None else seed
    names = [(CONTROL if control else SELF_CHECK) + bug for bug in bugs or BUGS]
    planned = [Job(catalogue.load(name), Settings(run_seed, _folder(out, name, run_seed))) for name in names]
    _run(
        planned,
        seed=run_seed,
        concurrency=jobs,
        out=out,
        command=command_line(sys.argv[1:]) if len(planned) > 1 else "",
    )


@main.command()
@click.argument("folder", type=click.Path(path_type=Path, exists=True, file_okay=False))
@click.option("--out", type=click.Path(path_type=Path), default=Path("chaos-reports"), show_default=True)
def replay(folder: Path, out: Path) -> None:
    """Run a report's scenario again with the same seed, nodes, length and host.

    The random choices are repeated; timing-dependent results, such as elections, are not.

    Example: holdfast-chaos replay chaos-reports/kill-leader-7
    """
    try:
        before = outcome.read(folder)
        scenario = catalogue.load(before.scenario)
    except (outcome.NoReport, ScenarioError) as problem:
        raise click.ClickException(str(problem)) from problem
    settings = Settings(
        before.seed, _folder(out, before.scenario, before.seed), before.nodes, before.minutes, before.time_scale
    )
    _run([Job(scenario, settings, before.host or "auto")], seed=before.seed, concurrency=1, out=out)


@main.command("report")
@click.argument("folders", nargs=-1, required=True, type=click.Path(path_type=Path, exists=True, file_okay=False))
def show(folders: Sequence[Path]) -> None:
    """Summarize the reports in these folders as one table.

    Example: holdfast-chaos report chaos-reports/*
    """
    try:
        outcomes = [outcome.read(folder) for folder in folders]
    except outcome.NoReport as problem:
        raise click.ClickException(str(problem)) from problem
    click.echo(report.table(outcomes))
    sys.exit(_exit_code(outcomes))


@main.command("results")
@click.argument("folder", type=click.Path(path_type=Path, exists=True, file_okay=False))
@click.argument("more_folders", nargs=-1, type=click.Path(path_type=Path, exists=True, file_okay=False))
@click.option(
    "--write",
    "file",
    type=click.Path(path_type=Path, dir_okay=False),
    help="Write the page to this file instead of printing it.",
)
def show_results(folder: Path, file: Path | None, more_folders: Sequence[Path] = ()) -> None:
    """Generate the results page for a set of runs, given their `--out` folder, or the folder of each part.

    Example: holdfast-chaos results chaos-reports/all --write chaos/RESULTS.md
    """
    try:
        page = campaign_report.page(*campaign.read_parts([folder, *more_folders]))
    except outcome.NoReport as problem:
        raise click.ClickException(str(problem)) from problem
    if file is None:
        click.echo(page, nl=False)
    else:
        file.write_text(page)


@main.command()
@click.argument("folder", type=click.Path(path_type=Path, exists=True, file_okay=False))
@click.option("--format", "form", type=click.Choice(["jepsen", "porcupine"]), required=True)
@click.option("--out", type=click.Path(path_type=Path), help="The output folder. Default: the report's folder.")
def export(folder: Path, form: Literal["jepsen", "porcupine"], out: Path | None) -> None:
    """Export the register history of a report for external checkers.

    jepsen: history.edn, of jepsen.independent tuples. porcupine: one log a register, numbered in the order of their
    names.

    Example: holdfast-chaos export chaos-reports/kill-leader-7 --format jepsen
    """
    try:
        entries = history.read(folder / outcome.HISTORY)
    except (OSError, history.HistoryError) as problem:
        raise click.ClickException(f"{folder} has no readable history: {problem}") from problem
    target = out or folder
    target.mkdir(parents=True, exist_ok=True)
    for path in exports.write(entries, form, target):
        click.echo(path)


def _select_scenarios(names: Sequence[str], tag: str | None, *, everything: bool, upgrades: bool) -> list[Scenario]:
    """Select the scenarios to run.

    upgrades: whether an older installation was given. Without one, a scenario that needs it is selected only if it is
        named explicitly, and is then reported as NOT RUN.
    """
    chosen = list(names)
    if everything or tag:
        matching = [scenario for scenario in map(catalogue.load, catalogue.names()) if not tag or tag in scenario.tags]
        chosen += [scenario.name for scenario in matching if upgrades or not scenario.upgrades]
        if left_out := [
            scenario.name for scenario in matching if scenario.upgrades and not upgrades and scenario.name not in names
        ]:
            click.echo(f"skipped because no older installation was given (--from): {', '.join(left_out)}")
    if not chosen:
        raise ScenarioError("name a scenario, or --all, or --tag; `holdfast-chaos list` shows them")
    return [catalogue.load(name) for name in dict.fromkeys(chosen)]


def _folder(out: Path, name: str, seed: int) -> Path:
    """Create a new report folder, with a numeric suffix if the name is taken."""
    out.mkdir(parents=True, exist_ok=True)
    folder, number = out / f"{name}-{seed}", 1
    while True:
        try:
            folder.mkdir()
        except FileExistsError:
            number += 1
            folder = out / f"{name}-{seed}-{number}"
        else:
            return folder.resolve()


def command_line(arguments: Sequence[str], former: Path | None = None) -> str:
    """Return the command line, with the local path of the older installation replaced by OLD."""
    command = shlex.join(["holdfast-chaos", *arguments])
    return command if former is None else command.replace(shlex.quote(str(former)), "OLD")


def _run(jobs: Sequence[Job], *, seed: int, concurrency: int, out: Path, command: str = "") -> None:
    """Run the scenarios in `jobs`, print a summary and exit.

    command: if given, the command line to record with the runs in `out`/campaign.json.
    """
    began, start_s = campaign.now(), time.monotonic()
    runs = CampaignRunner(click.echo, concurrency)
    try:
        outcomes = runs.go(jobs)
    except HostError as problem:
        raise click.ClickException(str(problem)) from problem
    if command:
        campaign.write(
            Campaign(
                command=command,
                seed=seed,
                jobs=concurrency,
                commit=campaign.commit(),
                machine=campaign.machine(),
                began=began,
                elapsed_s=round(time.monotonic() - start_s, 1),
                folders=[
                    job.settings.folder.name for job in jobs if job.settings.folder.joinpath(outcome.FILE).exists()
                ],
            ),
            out,
        )
    click.echo(report.table(outcomes))
    click.echo(campaign_report.count_results(outcomes))
    sys.exit(128 + runs.signal if runs.signal else _exit_code(outcomes))


def _exit_code(made: Sequence[Outcome]) -> int:
    if any(run_outcome.result in (Result.FAIL, Result.UNDECIDED) for run_outcome in made):
        return FAILED
    return NOT_STARTED if any(run_outcome.result is Result.NOT_RUN for run_outcome in made) else PASSED


if __name__ == "__main__":
    main()
