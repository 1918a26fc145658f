"""Runs the parts of the release check, and records each one's commit and result: `make release-check`.

A part that has passed on this commit is not repeated, so an interrupted check resumes. Named parts always run.
"""

import argparse
import json
import os
import subprocess
import sys
import time
from collections.abc import Mapping, Sequence
from dataclasses import asdict, dataclass
from datetime import UTC, datetime
from pathlib import Path

from tiers.release_parts import PARTS, SIZE_VARIABLES

ROOT = Path(__file__).resolve().parents[2]

_DIRTY = "-dirty"


@dataclass(frozen=True)
class Result:
    """One completed run of a part."""

    part: str
    commit: str
    """Ends with `-dirty` if the checkout differed from it before or after the run. Such a result does not count."""
    passed: bool
    seconds: int
    finished: str
    overrides: str = ""
    """The size variables that were set, such as `SEEDS=2`. Such a result does not count either."""


class ReleaseCheck:
    """The parts, and their results in a checkout."""

    def __init__(self, root: Path, parts: Mapping[str, str]) -> None:
        self._root = root
        self._parts = parts
        self._reports = root / "test-reports/release"
        self._results_file = self._reports / "results.jsonl"

    def pending(self) -> list[str]:
        """Return the parts that have yet to pass on this commit."""
        commit = self._commit()
        full_runs = [result for result in self._results().values() if not result.overrides]
        passed = {result.part for result in full_runs if result.passed and result.commit == commit}
        return [name for name in self._parts if name not in passed or commit.endswith(_DIRTY)]

    def run(self, names: Sequence[str]) -> bool:
        """Run these parts, even if one fails. Return whether all passed."""
        self._reports.mkdir(parents=True, exist_ok=True)
        passed = True
        for number, name in enumerate(names, 1):
            print(f"[{number}/{len(names)}] {name}: {self._parts[name]}", flush=True)
            result = self._run_part(name)
            with self._results_file.open("a") as file:
                print(json.dumps(asdict(result)), file=file)
            print(f"[{number}/{len(names)}] {name}: {_describe(result)}", flush=True)
            passed &= result.passed
        return passed

    def print_status(self) -> None:
        results = self._results()
        for name in self._parts:
            print(f"{name:24} {_describe(results[name]) if name in results else 'not run'}")
        commit = self._commit()
        passed = len(self._parts) - len(self.pending())
        print(f"{passed} of {len(self._parts)} parts have passed on {commit}. Logs and results: {self._reports}")
        if commit.endswith(_DIRTY):
            print("Results do not count while the checkout has uncommitted changes. Commit them first.")

    def _run_part(self, name: str) -> Result:
        commit = self._commit()
        start_s = time.monotonic()
        script = f'({self._parts[name]}) 2>&1 | tee "$0"'
        status = subprocess.call(
            ["bash", "-o", "pipefail", "-c", script, self._reports / f"{name}.log"], cwd=self._root
        )
        if self._commit() != commit:
            commit = commit.removesuffix(_DIRTY) + _DIRTY
        finished = datetime.now(UTC).isoformat(timespec="seconds")
        overrides = " ".join(f"{key}={os.environ[key]}" for key in SIZE_VARIABLES if key in os.environ)
        return Result(name, commit, status == 0, round(time.monotonic() - start_s), finished, overrides)

    def _results(self) -> dict[str, Result]:
        """Return the latest result of each part."""
        lines = self._results_file.read_text().splitlines() if self._results_file.exists() else []
        results = [Result(**json.loads(line)) for line in lines]
        return {result.part: result for result in results}

    def _commit(self) -> str:
        commit = subprocess.check_output(["git", "rev-parse", "--short=12", "HEAD"], cwd=self._root, text=True).strip()
        changes = subprocess.check_output(["git", "status", "--porcelain"], cwd=self._root)
        return commit + _DIRTY if changes else commit


def _describe(result: Result) -> str:
    text = f"{'passed' if result.passed else 'FAILED'} on {result.commit} in {result.seconds} s"
    return f"{text}; does not count with {result.overrides}" if result.overrides else text


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("parts", nargs="*", help="default: all that have not passed on this commit")
    parser.add_argument("--status", action="store_true", help="only show the results")
    arguments = parser.parse_args()
    if unknown := [name for name in arguments.parts if name not in PARTS]:
        parser.error(f"unknown part {unknown[0]!r}; choose from {', '.join(PARTS)}")
    check = ReleaseCheck(ROOT, PARTS)
    if arguments.status:
        check.print_status()
        return 0
    try:
        passed = check.run(arguments.parts or check.pending())
    except KeyboardInterrupt:
        print("\nInterrupted. `make release-check` resumes with the parts that have not passed.")
        return 130
    check.print_status()
    complete = passed if arguments.parts else not check.pending()
    return 0 if complete else 1


if __name__ == "__main__":
    sys.exit(main())
