"""Runs the command of one section in a child process, so that no failure or leftover state affects the next."""

import subprocess
import sys
import tempfile
import time
from dataclasses import dataclass, replace
from pathlib import Path

from holdfast.benchmarks import figures, record
from holdfast.benchmarks.processes import others_cpu_s
from holdfast.benchmarks.publish.saved import Saved
from holdfast.benchmarks.runner import open_runner

_RECORDING_COMMANDS = ("fleet", "scale")
"""These save a `Record` with --json. The others save a table with --figures."""


@dataclass(frozen=True)
class Outcome:
    """What a command left behind."""

    result: Saved | None
    failure: str = ""
    """Why the result is missing or incomplete."""


def measure(command: str, checkout: Path, limit_s: float) -> Outcome:
    """Run `holdfast-bench` with these arguments. Its output goes to standard error."""
    arguments = command.split()
    is_recording = arguments[0] in _RECORDING_COMMANDS
    with open_runner() as run, tempfile.TemporaryDirectory(prefix="holdfast-bench-") as directory:
        file = Path(directory, "result.json")
        began_s = time.monotonic()
        others_before_s = others_cpu_s()
        failure = _run([*arguments, "--json" if is_recording else "--figures", str(file)], checkout, limit_s)
        other_cores = max(0.0, others_cpu_s() - others_before_s) / (time.monotonic() - began_s)
        if not file.exists():
            return Outcome(None, failure or "it saved no results")
        machine = replace(run.describe_machine(), other_cores=other_cores)
        result = Saved(command=command, commit=run.commit, began=run.began, machine=machine)
        if not is_recording:
            return Outcome(replace(result, figures=figures.read(file)), failure)
        recorded = record.from_json(file.read_bytes())
    if recorded.comparison is not None:
        machine = recorded.comparison.machine  # it has the other load of the busiest workload, without the setup
    return Outcome(replace(result, machine=machine, comparison=recorded.comparison, scale=recorded.scale), failure)


def _run(arguments: list[str], checkout: Path, limit_s: float) -> str:
    """Return why the command failed, or ""."""
    command = [sys.executable, "-P", "-m", "holdfast.benchmarks", *arguments]
    with subprocess.Popen(command, cwd=checkout, stdin=subprocess.DEVNULL, stdout=sys.__stderr__) as process:
        try:
            code = process.wait(limit_s)
        except subprocess.TimeoutExpired:
            return f"it did not end within {limit_s / 60:.0f} minutes"
        finally:
            process.terminate()  # a command that is still running then stops its servers
    return f"it exited with code {code}" if code else ""
