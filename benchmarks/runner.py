"""The benchmark runner: owns a run's folder and servers, runs the workloads, and writes the results."""

import contextlib
import dataclasses
import datetime
import itertools
import os
import tempfile
import time
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from pathlib import Path
from typing import Protocol

import click

from holdfast.benchmarks import record, targets
from holdfast.benchmarks.compare import compare
from holdfast.benchmarks.machine import Machine, describe
from holdfast.benchmarks.plot import draw
from holdfast.benchmarks.processes import anonymous_mib, cpu_s, others_cpu_s
from holdfast.benchmarks.record import Comparison, Series, ServerSummary
from holdfast.benchmarks.servers.checkout import commit
from holdfast.benchmarks.servers.contract import Server, ServerError
from holdfast.benchmarks.wire.contract import ConnectionLost, NotInstalled
from holdfast.benchmarks.workloads.contract import Plan, Workload


class Closable(Protocol):
    """Something that a run stops when it ends."""

    def close(self) -> None: ...


Job = tuple[Workload, Sequence[Server]]
"""A workload, and the servers that run it."""

check_option = click.option("--check", is_flag=True, help="Exit with 1 unless every target of the run is met.")


class Runner:
    """One run. began: its start, in ISO 8601."""

    def __init__(self, folder: Path, stack: contextlib.ExitStack) -> None:
        self.began = datetime.datetime.now(datetime.UTC).isoformat(timespec="seconds")
        self.commit = commit()
        self._folder = folder
        self._stack = stack
        self._machine = describe(folder)
        self._numbers = itertools.count(1)

    def start[S: Closable](self, create: Callable[[Path], S]) -> S:
        """Create a server in a new folder. It is closed when the run ends."""
        return self._stack.enter_context(contextlib.closing(create(self._folder / str(next(self._numbers)))))

    def describe_machine(self) -> Machine:
        """Return the machine, with its load before the run and now."""
        return dataclasses.replace(self._machine, load_after=os.getloadavg()[0])

    def measure(
        self,
        summaries: Sequence[ServerSummary],
        jobs: Iterable[Job],
        plan: Plan,
        read_terms: Callable[[], Mapping[str, int]] = dict,
        on_progress: Callable[[Comparison], None] = lambda _run: None,
    ) -> Comparison:
        """Run the jobs. An aborted job is recorded, so that the results of the others are not lost.

        read_terms: returns the Raft term of each server whose elections can be counted.
        on_progress: receives the results so far after each job.
        """
        series: list[Series] = []
        aborted: dict[str, str] = {}
        memory: dict[str, float] = {}
        first_memory: dict[str, float] = {}
        first_terms = terms = read_terms()

        def collect() -> Comparison:
            elections = {name: term - first_terms[name] for name, term in terms.items()}
            totals = [
                dataclasses.replace(
                    each,
                    elections=elections.get(each.name),
                    anonymous_mib=memory.get(each.name),
                    first_anonymous_mib=first_memory.get(each.name),
                )
                for each in summaries
            ]
            other_cores = max((each.other_cores or 0.0 for each in series), default=None)
            machine = dataclasses.replace(self.describe_machine(), other_cores=other_cores)
            return Comparison(self.began, self.commit, machine, plan, totals, list(series), dict(aborted))

        for workload, servers in jobs:
            with timed(workload.name):
                try:
                    measured = _compare_and_watch(servers, workload, plan)
                    earlier_terms, terms = terms, read_terms()
                    elections = {name: term - earlier_terms[name] for name, term in terms.items()}
                    series += [dataclasses.replace(each, elections=elections.get(each.server)) for each in measured]
                except (ServerError, ConnectionLost) as error:
                    print_progress(f"{workload.name}: not measured: {error}")
                    aborted[workload.name] = str(error)
            for server in servers:
                if pids := server.pids():
                    memory[server.name] = max(memory.get(server.name, 0.0), anonymous_mib(pids))
                    first_memory.setdefault(server.name, memory[server.name])
            on_progress(collect())
        terms = read_terms()
        return collect()


def _compare_and_watch(servers: Sequence[Server], workload: Workload, plan: Plan) -> list[Series]:
    """Run a workload, and record how many cores other programs used meanwhile."""
    began_s = time.monotonic()
    others_before_s = others_cpu_s()
    measured = compare(servers, workload, plan, lambda _line: None)
    other_cores = max(0.0, others_cpu_s() - others_before_s) / (time.monotonic() - began_s)
    print_progress(f"{workload.name}: other programs used {other_cores:.2f} cores")
    return [dataclasses.replace(each, other_cores=other_cores) for each in measured]


@contextlib.contextmanager
def open_runner(directory: Path | None = None) -> Iterator[Runner]:
    """Yield a runner with a temporary folder in `directory`. Expected errors become the command's error message."""
    with (
        tempfile.TemporaryDirectory(prefix="holdfast-bench-", dir=directory) as folder,
        contextlib.ExitStack() as stack,
    ):
        try:
            yield Runner(Path(folder), stack)
        except (targets.TargetsError, ServerError, ConnectionLost, NotInstalled) as error:
            raise click.ClickException(str(error)) from error


def save(run: Comparison, json_file: Path | None) -> None:
    """Replace the file atomically, so that an interruption leaves the previous results."""
    if json_file is None:
        return
    encoded = record.to_json(record.Record(run))
    if json_file.is_symlink() or (json_file.exists() and not json_file.is_file()):  # such as /dev/stdout
        json_file.write_bytes(encoded)
        return
    json_file.parent.mkdir(parents=True, exist_ok=True)
    partial = json_file.with_name(f"{json_file.name}.partial")
    partial.write_bytes(encoded)
    partial.replace(json_file)


def publish(run: Comparison, text: str, json_file: Path | None, png_file: Path | None) -> None:
    """Print the report and write the files."""
    save(run, json_file)
    click.echo(text)
    if png_file is not None:
        draw(run, png_file)


def require_targets(verdicts: Sequence[targets.Verdict]) -> None:
    """Fail the command if a target was missed or could not be measured."""
    if not verdicts:
        raise click.ClickException("no target applies to these workloads and servers, so nothing was checked")
    if missed := [verdict.target.name for verdict in verdicts if not verdict.reached]:
        raise click.ClickException(f"{len(missed)} of {len(verdicts)} targets were not met: {'; '.join(missed)}")


def require_complete(run: Comparison) -> None:
    """Fail the command if a workload was aborted."""
    if run.aborted:
        names = ", ".join(run.aborted)
        raise click.ClickException(f"the results are incomplete, because workloads were aborted: {names}")


@contextlib.contextmanager
def timed(step: str, pids: Sequence[int] = ()) -> Iterator[None]:
    """Report the duration of a step, and the CPU time that the given processes and the load generator used for it."""
    began_s, cpu_began_s = time.monotonic(), cpu_s(pids) + time.thread_time()
    yield
    cpu = f" ({cpu_s(pids) + time.thread_time() - cpu_began_s:.1f} s of CPU time)" if pids else ""
    print_progress(f"{step}: {time.monotonic() - began_s:.1f} s{cpu}")


def print_progress(line: str) -> None:
    """Print a line that is not part of the report."""
    click.echo(line, err=True)
