"""Runs several scenarios, sequentially or concurrently, each in its own process so that failures are independent.

`campaign.json`, next to the report folders, records the runs and the machine.
"""

import dataclasses
import os
import platform
import shutil
import signal
import subprocess
import sys
import time
from collections import deque
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from datetime import UTC, datetime
from pathlib import Path

import msgspec

from holdfast.chaos import outcome, report
from holdfast.chaos.hosts import sandbox, selection
from holdfast.chaos.outcome import Outcome, Result
from holdfast.chaos.runner import NODES_FOLDER, Settings, not_run
from holdfast.chaos.scenario import ALONE, Scenario
from holdfast.client.system.parent_watch import kill_on_exit

FILE = "campaign.json"
OUTPUT = "run.log"
"""The file in a report folder that holds the output of a concurrent run."""

RUN_OVERHEAD_S = 420.0
"""The real seconds that a run may take beyond its timeline, for setup and teardown, before it is terminated."""

KILL_AFTER_S = 90.0
"""The seconds that a run has to exit after a termination signal before it is killed."""

_POLL_S = 0.1

Say = Callable[[str], object]


class Campaign(msgspec.Struct, frozen=True, kw_only=True):
    """The record of a set of chaos runs in campaign.json. began: ISO 8601. folders: their report folders."""

    command: str
    seed: int
    jobs: int
    commit: str
    machine: str
    began: str
    elapsed_s: float
    folders: list[str]


def machine() -> str:
    """Describe the CPU, memory, operating system and Python version of this machine."""
    memory = os.sysconf("SC_PHYS_PAGES") * os.sysconf("SC_PAGE_SIZE") / 2**30
    cores = len(os.sched_getaffinity(0))
    return (
        f"{cores} cores ({_processor()}), {memory:.0f} GiB memory, {platform.system()} {platform.release()}, "
        f"Python {platform.python_version()}"
    )


def _processor() -> str:
    try:
        lines = Path("/proc/cpuinfo").read_text().splitlines()
    except OSError:
        return platform.machine()
    return next((line.split(":", 1)[1].strip() for line in lines if line.startswith("model name")), platform.machine())


def commit() -> str:
    """Return the current commit, noting uncommitted changes, or "unknown" outside a repository."""
    where = Path(__file__).resolve().parent
    try:
        name = subprocess.run(["git", "rev-parse", "HEAD"], cwd=where, capture_output=True, text=True, check=True)
        changes = subprocess.run(
            ["git", "status", "--porcelain", "--untracked-files=no"],
            cwd=where,
            capture_output=True,
            text=True,
            check=True,
        )
    except OSError, subprocess.CalledProcessError:
        return "unknown"
    return name.stdout.strip() + (" with changes" if changes.stdout.strip() else "")


@dataclasses.dataclass(frozen=True)
class Job:
    """One scenario run that is scheduled in a set of chaos runs. host: the network environment's name, or "auto"."""

    scenario: Scenario
    settings: Settings
    host: str = "auto"

    @property
    def limit_s(self) -> float:
        """The time limit of the run, in real seconds."""
        minutes, scale = self.settings.minutes, self.settings.time_scale or self.scenario.time_scale
        return RUN_OVERHEAD_S + (minutes * 60 if minutes else self.scenario.duration_s / scale)


@dataclasses.dataclass
class _Running:
    job: Job
    host: str
    process: subprocess.Popen[bytes]
    end_s: float
    late: bool = False
    told: bool = False

    def hurry(self, number: int) -> None:
        """Send the signal `number` to the run's process on the first call, and SIGKILL on later calls."""
        self.send(signal.SIGKILL if self.told else number)
        self.told, self.end_s = True, time.monotonic() + KILL_AFTER_S

    def send(self, number: int) -> None:
        """Signal the run's process, unless it has exited."""
        self.process.send_signal(number)


class CampaignRunner:
    """Starts up to `concurrency` concurrent runs and collects their outcomes. signal: the signal received, or 0."""

    def __init__(self, say: Say, concurrency: int = 1) -> None:
        self._say = say
        self._concurrency = concurrency
        self._running: list[_Running] = []
        self._made: dict[str, Outcome] = {}
        self.signal = 0

    def go(self, jobs: Sequence[Job]) -> list[Outcome]:
        """Run the jobs and return their outcomes in the order of `jobs`. No job starts after a signal."""
        waiting = deque(order(jobs) if self._concurrency > 1 else jobs)
        with self._signals():
            while waiting or self._running:
                while waiting and not self.signal and self._may_begin(waiting[0]):
                    self._begin(waiting.popleft())
                if self.signal:
                    waiting.clear()
                self._poll()
        return [self._made[key] for job in jobs if (key := str(job.settings.folder)) in self._made]

    def _may_begin(self, job: Job) -> bool:
        if any(ALONE in running.job.scenario.tags for running in self._running):
            return False
        return len(self._running) < (1 if ALONE in job.scenario.tags else self._concurrency)

    def _begin(self, job: Job) -> None:
        scenario, settings = job.scenario, job.settings
        self._say(f"{scenario.name}: {scenario.summary}\nseed {settings.seed}, report in {settings.folder}")
        host, reason = choose_host(scenario, job.host)
        if scenario.upgrades and settings.former is None:
            host, reason = "", "it needs an older installation to start from: use --from"
        if not host:
            self._say(f"NOT RUN: {reason}")
            skipped = not_run(scenario, settings, reason)
            report.write(skipped, [], settings.folder)
            self._made[str(settings.folder)] = skipped
            return
        argv = command(scenario.name, settings, host)
        if self._concurrency > 1:
            with (settings.folder / OUTPUT).open("wb") as log_file:
                process = subprocess.Popen(argv, stdout=log_file, stderr=subprocess.STDOUT, start_new_session=True)
        else:
            process = subprocess.Popen(argv, start_new_session=True)
        kill_on_exit(process.pid)
        self._running.append(_Running(job, host, process, time.monotonic() + job.limit_s))
        if self.signal:  # the signal arrived while the process was starting
            process.send_signal(self.signal)

    def _poll(self) -> None:
        """Wait one polling interval, collect finished runs and terminate overdue runs."""
        time.sleep(_POLL_S)
        for running in list(self._running):
            status = running.process.poll()
            if status is not None:
                self._running.remove(running)
                self._end(running, status)
            elif time.monotonic() > running.end_s:
                running.late = running.late or not running.told
                running.hurry(signal.SIGTERM)

    def _end(self, running: _Running, status: int) -> None:
        scenario, settings = running.job.scenario, running.job.settings
        if not settings.keep:
            shutil.rmtree(settings.folder / NODES_FOLDER, ignore_errors=True)
        shutil.rmtree(settings.folder / "hosts", ignore_errors=True)
        late = [f"it timed out after {running.job.limit_s:.0f} s and was terminated"] if running.late else []
        try:
            run_outcome = outcome.read(settings.folder)
        except outcome.NoReport:
            run_outcome = not_run(
                scenario, settings, f"the run's process exited with status {status} and left no verdict"
            )
            run_outcome = msgspec.structs.replace(run_outcome, result=Result.FAIL, host=running.host)
            report.write(run_outcome, [], settings.folder)
        if late:
            run_outcome = msgspec.structs.replace(
                run_outcome, result=Result.FAIL, problems=[*late, *run_outcome.problems]
            )
        outcome.write(run_outcome, settings.folder)
        self._made[str(settings.folder)] = run_outcome
        self._say(f"{scenario.name}: {run_outcome.result}")
        for line in report.failure_reasons(run_outcome):
            self._say(f"  {line}")

    @contextmanager
    def _signals(self) -> Iterator[None]:
        """Forward termination signals to the running jobs."""

        def passed_on(number: int, _frame: object) -> None:
            self.signal = number
            for running in self._running:
                if not running.told:
                    running.hurry(number)

        before = {number: signal.signal(number, passed_on) for number in (signal.SIGINT, signal.SIGTERM, signal.SIGHUP)}
        try:
            yield
        finally:
            for number, handler in before.items():
                signal.signal(number, handler)


def choose_host(scenario: Scenario, wanted: str = "auto") -> tuple[str, str]:
    """Choose the network environment for a scenario's nodes.

    Return (its name, ""), or ("", reason) with the faults that this machine cannot inject.
    """
    host, reason = selection.choose(scenario.all_needs, wanted)
    if not host:
        faults = {step.fault.name: step.fault.needs for step in scenario.timeline}
        impossible = [name for name, needs in faults.items() if not selection.choose(needs, wanted)[0]]
        reason = f"cannot be done here: {', '.join(impossible) or 'its setup'} ({reason})"
    return host, reason


def order(jobs: Sequence[Job]) -> list[Job]:
    """Sort jobs to minimize the total time: the longest first, and exclusive jobs last."""
    return sorted(jobs, key=lambda job: (ALONE in job.scenario.tags, -job.limit_s))


def command(name: str, settings: Settings, host: str) -> list[str]:
    """Return the command line of a run's process, sandboxed if its host requires that."""
    argv = [sys.executable, "-m", "holdfast.chaos.run_process", name, "--host", host]
    for field in dataclasses.fields(settings):
        value = getattr(settings, field.name)
        option = f"--{field.name.replace('_', '-')}"
        if value is True:
            argv.append(option)
        elif value is not None and value is not False:
            argv += [option, str(value)]
    return argv if host == "proxy" else sandbox.command(argv)


def now() -> str:
    """Return the current UTC time in ISO 8601 format."""
    return datetime.now(UTC).isoformat(timespec="seconds")


def write(campaign: Campaign, folder: Path) -> None:
    """Write campaign.json to the folder."""
    (folder / FILE).write_bytes(msgspec.json.format(msgspec.json.encode(campaign), indent=2) + b"\n")


def read(folder: Path) -> tuple[Campaign, list[Outcome]]:
    """Read a campaign and the outcomes of its runs. Raises NoReport."""
    try:
        campaign = msgspec.json.decode((folder / FILE).read_bytes(), type=Campaign)
    except FileNotFoundError as problem:
        raise outcome.NoReport(
            f"{folder} holds no {FILE}: use the --out folder of a command that ran several scenarios"
        ) from problem
    except msgspec.MsgspecError as problem:
        raise outcome.NoReport(f"{folder / FILE} is damaged: {problem}") from problem
    return campaign, [outcome.read(folder / name) for name in campaign.folders]


def read_parts(folders: Sequence[Path]) -> tuple[Campaign, list[Outcome]]:
    """Read the parts of a campaign as one. Raises NoReport, also if they differ in seed, commit, machine or jobs."""
    parts = [read(folder) for folder in folders]
    first, outcomes = parts[0]
    if len(parts) == 1:
        return first, outcomes
    for field in ("seed", "commit", "machine", "jobs"):
        if any(getattr(part, field) != getattr(first, field) for part, _ in parts):
            raise outcome.NoReport(f"these folders are not parts of one campaign: they differ in their {field}")
    combined = msgspec.structs.replace(
        first,
        command="; ".join(part.command for part, _ in parts),
        began=min(part.began for part, _ in parts),
        elapsed_s=sum(part.elapsed_s for part, _ in parts),
    )
    return combined, sorted((each for _, results in parts for each in results), key=lambda each: each.scenario)
