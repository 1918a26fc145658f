"""Records the cost of some test files in `durations.tsv`: `make durations`.

    python -m tiers.record [FILE...]

It runs the named files, or else those that the table lacks, and removes the rows of files that no longer exist.
"""

import subprocess
import sys
import tempfile
from collections.abc import Sequence
from pathlib import Path

import pytest

from tiers.durations import RECORDED, read_durations, write_durations
from tiers.suites import ROOT, find_test_files


def record(named: Sequence[str], root: Path = ROOT, table: Path = RECORDED) -> int:
    existing = find_test_files(root)
    durations = {file: duration for file, duration in read_durations(table).items() if file in existing}
    if unknown := sorted(set(named) - existing):
        print(f"{unknown[0]} is not a test file of CI. Name whole files, relative to the checkout.")
        return 2
    if files := sorted(named or existing - durations.keys()):
        with tempfile.TemporaryDirectory() as directory:
            measured = Path(directory, "durations.tsv")
            options = ["-q", "--no-skips", "-m", "not exhaustive", f"--record-durations={measured}"]
            status = subprocess.call([sys.executable, "-P", "-m", "pytest", *options, *files], cwd=root)
            if status not in (pytest.ExitCode.OK, pytest.ExitCode.NO_TESTS_COLLECTED):
                print("Nothing was recorded: a test that fails or is skipped costs less than it will in CI.")
                return status
            durations |= read_durations(measured)
    write_durations(table, durations)
    print(f"Recorded {len(files)} files.")
    return 0


if __name__ == "__main__":
    sys.exit(record(sys.argv[1:]))
