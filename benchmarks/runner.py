"""The benchmark runner: owns a run's folder and servers, runs the workloads, and writes the results."""

from __future__ import annotations

import contextlib
import dataclasses
import datetime
import os
import tempfile
import time
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from pathlib import Path
from typing import TypeVar

import click

from holdfast.benchmarks import record, targets
from holdfast.benchmarks.compare import compare
from holdfast.benchmarks.machine import Machine, describe
from holdfast.benchmarks.plot import draw
from holdfast.benchmarks.processes import anonymous_mib, cpu_s
from holdfast.benchmarks.record import Comparison, Series, ServerSummary
from holdfast.benchmarks.servers.checkout import commit
from holdfast.benchmarks.servers.contract import Server, ServerError
from holdfast.benchmarks.wire.contract import ConnectionLost, NotInstalled
from holdfast.benchmarks.workloads.contract import Plan, Workload

S = TypeVar("S", bound=Server)

Job = tuple[Workload, Sequence[Server]]
"""A workload, and the servers that run it."""


class Runner:
    """One run. began: its start, in ISO 8601."""

    def __init__(self, folder: Path, stack: contextlib.ExitStack) -> None:
        self.began = datetime.datetime.now(datetime.UTC).isoformat(timespec="seconds")
        self.commit = commit()
        self._folder = folder
        self._stack = stack
        self._machine = describe(folder)
        self._started = 0

    def start(self, create: Callable[[Path], S]) -> S:
        """Create a server in a new folder. It is closed when the run ends."""
        self._started += 1
        return self._stack.enter_context(contextlib.closing(create(self._folder / str(self._started))))

    def describe_machine(self) -> Machine:
        """Return the machine, with its load before the run and now."""
        return dataclasses.replace(self._machine, load_after=os.getloadavg()[0])

    def measure(
        self,
        summaries: Sequence[ServerSummary],
        jobs: Iterable[Job],
        plan: Plan,
        read_terms: Callable[[], Mapping[str, int]] = dict,
    ) -> Comparison:
        """Run the jobs. An aborted job is recorded, so that the results of the others are not lost.

        read_terms: returns the Raft term of each server whose elections can be counted.
        """
        series, aborted, memory = list[Series](), dict[str, str](), dict[str, float]()
        first_terms = terms = read_terms()
        for workload, servers in jobs:
            with timed(workload.name):
                try:
                    measured = compare(servers, workload, plan, lambda _line: None)
                    earlier_terms, terms = terms, read_terms()
                    elections = {name: term - earlier_terms[name] for name, term in terms.items()}
                    series += [dataclasses.replace(each, elections=elections.get(each.server)) for each in measured]
                except (ServerError, ConnectionLost) as error:
                    print_progress(f"{workload.name}: not measured: {error}")
                    aborted[workload.name] = str(error)
            for server in servers:
                if pids := server.pids():
                    memory[server.name] = max(memory.get(server.name, 0.0), anonymous_mib(pids))
        elections = {name: term - first_terms[name] for name, term in read_terms().items()}
        summaries = [
            dataclasses.replace(each, elections=elections.get(each.name), anonymous_mib=memory.get(each.name))
            for each in summaries
        ]
        return Comparison(self.began, self.commit, self.describe_machine(), plan, summaries, series, aborted)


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


def publish(run: Comparison, text: str, json_file: Path | None, png_file: Path | None) -> None:
    """Print the report and write the files. Then fail the command if a workload was aborted."""
    if json_file is not None:
        json_file.write_bytes(record.to_json(record.Record(run)))
    click.echo(text)
    if png_file is not None:
        draw(run, png_file)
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
