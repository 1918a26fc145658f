"""Puts each mutant into a copy of the tree and runs the tests that must notice it: `make mutants`.

    python -m mutants.run [--only NAME,...] [--each] [--jobs 2] [--seeds 12]

Exit code 1 when a mutant survives, when none of the tests named for it noticed it, or when its tests gave no verdict.
"""

import argparse
import compileall
import contextlib
import os
import py_compile
import queue
import re
import shutil
import subprocess
import sys
import tempfile
import threading
import time
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

from mutants.catalogue import MUTANTS
from mutants.mutant import Mutant
from support.seeds import SEEDS_VARIABLE

ROOT = Path(__file__).resolve().parents[2]
SCENES = ("tests/simulation/test_raft_scripts.py",)
SIMULATION = ("tests/simulation/test_raft_simulation.py",)
ALL = ("tests/unit/cluster/raft", "tests/property/cluster/raft", *SCENES, *SIMULATION)
TEST_TIMEOUT_S = 300
TIMEOUT_S = 600
"""For the tests of one mutant."""
BASELINE_TIMEOUT_S = 3600
"""For the tests of all mutants together."""
PASSED, FAILED = 0, 1
"""Pytest's exit codes. Any other code is inconclusive, because the mutant did not load."""


class InconclusiveError(Exception):
    """The tests neither passed nor failed. A timeout is no detection, because a busy machine causes one too."""


@dataclass
class Verdict:
    """The result for a mutant.

    caught_by: the first test that detected it; empty if none did.
    named: whether the mutant lists that test.
    scenes, simulation: whether each of these suites detects it alone; None if not run.
    inconclusive: why the tests gave no verdict; empty if they did.
    """

    mutant: Mutant
    caught_by: str
    named: bool
    seconds: float = 0.0
    scenes: bool | None = None
    simulation: bool | None = None
    inconclusive: str = ""

    @property
    def good(self) -> bool:
        return bool(self.caught_by) and self.named

    @property
    def result(self) -> str:
        if self.good:
            return "caught"
        if self.inconclusive:
            return "NO VERDICT"
        return "NOT BY A NAMED TEST" if self.caught_by else "SURVIVED"


class Copy:
    """A copy of the tree to put mutants into."""

    def __init__(self, folder: Path, *, seeds: int) -> None:
        self.root = folder / "tree"
        self.output = ""
        """What pytest printed in the last run."""
        ignored = shutil.ignore_patterns(
            ".git",
            ".venv",
            "node_modules",
            "test-reports",
            "__pycache__",
            ".*_cache",
            ".demo",
            ".hypothesis",
            "*.egg-info",
        )
        shutil.copytree(ROOT, self.root, symlinks=True, ignore=ignored)
        # Compile once and invalidate by hash, because a mutant may be applied and reverted within one second.
        mode = py_compile.PycInvalidationMode.CHECKED_HASH
        test_files = re.compile(r"/test_\w+\.py$")  # pytest compiles these itself
        compileall.compile_dir(self.root, quiet=2, rx=test_files, invalidation_mode=mode)
        paths = [str(self.root / "src"), str(self.root / "tests")]
        self._environment = os.environ | {
            "PYTHONPATH": os.pathsep.join(paths),
            "PYTHONDONTWRITEBYTECODE": "1",
            "HOLDFAST_FIRST_FAILURE": "1",
        }
        if seeds:
            self._environment[SEEDS_VARIABLE] = str(seeds)
        self._environment.pop("HOLDFAST_REWRITE_SCRIPTS", None)

    def first_failure(self, tests: tuple[str, ...], timeout_s: int = TIMEOUT_S) -> str:
        """Return the ID of the first failing test, or an empty string if all pass. Only CI's tests count.

        Raises InconclusiveError if the tests time out or cannot run.
        """
        command = [sys.executable, "-m", "pytest", "-x", "-q", "-rfE", "--tb=short", "-p", "no:cacheprovider"]
        command += ["-m", "not exhaustive", "--timeout", str(TEST_TIMEOUT_S), *tests]
        try:
            ran = subprocess.run(
                command,
                cwd=self.root,
                env=self._environment,
                capture_output=True,
                text=True,
                timeout=timeout_s,
                check=False,
            )
        except subprocess.TimeoutExpired:
            raise InconclusiveError(f"the tests did not end in {timeout_s} s") from None
        self.output = ran.stdout
        if ran.returncode == PASSED:
            return ""
        failed = re.search(r"^FAILED (\S+)", ran.stdout, re.MULTILINE)
        if ran.returncode != FAILED or failed is None or "from pytest-timeout" in ran.stdout:
            raise InconclusiveError(f"a test timed out or could not run:\n{ran.stdout}\n{ran.stderr}")
        return failed.group(1)

    @contextlib.contextmanager
    def mutated(self, mutant: Mutant) -> Iterator[None]:
        """Apply a mutant until the block ends."""
        source = self.root / mutant.edit.file
        text = source.read_text()
        source.write_text(mutant.edit.applied(text))
        try:
            yield
        finally:
            source.write_text(text)

    def judge(self, mutant: Mutant, *, each: bool) -> Verdict:
        """Apply a mutant, run the tests, and revert it."""
        began_s = time.monotonic()
        try:
            with self.mutated(mutant):
                caught_by = self.first_failure(mutant.tests)
                verdict = Verdict(mutant, caught_by, named=bool(caught_by))
                if not caught_by:
                    verdict.caught_by = self.first_failure(ALL)
                verdict.seconds = time.monotonic() - began_s
                if each:
                    verdict.scenes = bool(self.first_failure(SCENES))
                    verdict.simulation = bool(self.first_failure(SIMULATION))
        except InconclusiveError as error:
            return Verdict(mutant, "", named=False, seconds=time.monotonic() - began_s, inconclusive=str(error))
        return verdict


def judged(mutants: list[Mutant], *, each: bool, jobs: int, seeds: int) -> Iterator[Verdict]:
    """Yield the verdicts as they complete."""
    waiting: queue.SimpleQueue[Mutant | None] = queue.SimpleQueue()
    verdicts: queue.SimpleQueue[Verdict | Exception] = queue.SimpleQueue()
    for mutant in [*mutants, *[None] * jobs]:
        waiting.put(mutant)

    def work() -> None:
        try:
            with tempfile.TemporaryDirectory(prefix="holdfast-mutants-") as folder:
                copy = Copy(Path(folder), seeds=seeds)
                while (mutant := waiting.get()) is not None:
                    verdicts.put(copy.judge(mutant, each=each))
        except Exception as error:  # noqa: BLE001 - raised again where the verdicts are taken
            verdicts.put(error)

    workers = [threading.Thread(target=work, daemon=True) for _ in range(jobs)]
    for worker in workers:
        worker.start()
    for _ in mutants:
        verdict = verdicts.get()
        if isinstance(verdict, Exception):
            raise verdict
        yield verdict
    for worker in workers:
        worker.join()


def show(verdict: Verdict) -> None:
    """A row of the table."""
    also = "".join(
        f" {name} {'yes' if caught else 'no'};"
        for name, caught in (("scenes", verdict.scenes), ("simulation", verdict.simulation))
        if caught is not None
    )
    test = verdict.caught_by.rpartition("/")[2] or "-"
    print(f"{verdict.mutant.name:44} {verdict.result:8} {verdict.seconds:6.1f} s {also} {test}", flush=True)
    if not verdict.good:
        print(f"    {verdict.mutant.edit.file}: {verdict.mutant.harm}", flush=True)
    if verdict.inconclusive:
        print(f"    {verdict.inconclusive}", flush=True)


def main() -> int:
    """Apply each selected mutant, run its tests and return the exit status."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--only", default="", help="parts of names, separated by commas")
    parser.add_argument("--each", action="store_true", help="ask the scenes and the simulation on their own, too")
    parser.add_argument("--jobs", type=int, default=2)
    parser.add_argument("--seeds", type=int, default=0, help="of every generated test; default: as in CI")
    chosen = parser.parse_args()
    parts = [part for part in chosen.only.split(",") if part]
    mutants = [mutant for mutant in MUTANTS if not parts or any(part in mutant.name for part in parts)]
    began_s = time.monotonic()
    with tempfile.TemporaryDirectory(prefix="holdfast-mutants-") as folder:
        named = tuple(dict.fromkeys(test for mutant in mutants for test in mutant.tests))
        copy = Copy(Path(folder), seeds=chosen.seeds)
        try:
            failing = copy.first_failure(named, BASELINE_TIMEOUT_S)
        except InconclusiveError as error:
            print(f"Without any mutant, {error}")
            return 1
        if failing:
            print(f"{failing} fails without any mutant:\n{copy.output}")
            return 1
    verdicts = []
    for verdict in judged(mutants, each=chosen.each, jobs=chosen.jobs, seeds=chosen.seeds):
        show(verdict)
        verdicts.append(verdict)
    bad = sum(not verdict.good for verdict in verdicts)
    print(f"{len(verdicts)} mutants, {len(verdicts) - bad} caught, {time.monotonic() - began_s:.0f} s")
    return 1 if bad or not verdicts else 0


if __name__ == "__main__":
    sys.exit(main())
