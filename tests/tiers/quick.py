"""Runs the in-process tests of the packages that changed since a commit: `make quick SINCE=main`.

    python -m tiers.quick COMMIT [PYTEST OPTION...]

Uncommitted and untracked files count as changes. A file's mutants add the tests that they name, and a change to the web
UI runs `make ui-check`.
"""

import subprocess
import sys
from collections.abc import Iterable
from pathlib import Path

import pytest
from mutants.catalogue import MUTANTS

ROOT = Path(__file__).resolve().parents[2]

_MIRRORS = ("tests/unit", "tests/property")
_IN_PROCESS = (*_MIRRORS, "tests/simulation", "tests/fuzz")
_LARGE_PACKAGES = ("auth", "client", "cluster", "core", "engines", "gateways", "server")
"""The packages whose tests are selected by subpackage."""

_WHOLE_NODE = ("server/assembly", "server/node.py")
"""These connect all of the server's subpackages."""

_OTHER_TESTS = {
    "*.md": "tests/unit/project/test_documents.py",
    "pyproject.toml": "tests/unit/project/test_requirements.py",
    "uv.lock": "tests/unit/project/test_requirements.py",
    "requirements/*": "tests/unit/project/test_requirements.py",
    "proto/*": "tests/unit/project/test_project_rules.py",
    "proto/v1/*": "tests/unit/project/test_project_rules.py",
    "tests/mutants/*": "tests/unit/project/test_mutants.py",
    "tests/tiers/*": "tests/unit/harness",
}
"""The tests of files that have no mirrored directory."""


def changed_files(commit: str, root: Path = ROOT) -> list[Path]:
    """Return the files that changed since the checkout diverged from a commit. A renamed file has both names."""
    names = ""
    for arguments in (
        ["diff", "-z", "--name-only", "--no-renames", "--merge-base", commit, "--"],
        ["ls-files", "-z", "--others", "--exclude-standard"],
    ):
        names += subprocess.check_output(["git", *arguments], cwd=root, text=True)
    return [Path(name) for name in names.split("\0") if name]


def _package_tests(source: Path) -> Iterable[Path]:
    package = source.parts[0]
    directories = [ROOT / mirror / package for mirror in _MIRRORS]
    if package not in _LARGE_PACKAGES or any(map(source.is_relative_to, _WHOLE_NODE)):
        return directories
    subpackage = source.parts[1]
    if not any((directory / subpackage).is_dir() for directory in directories):
        return [file for directory in directories for file in directory.glob("test_*.py")]
    named = [file for directory in directories for file in directory.glob(f"test_*{subpackage}*.py")]
    return [*(directory / subpackage for directory in directories), *named]


def _mutant_tests(source: Path) -> Iterable[Path]:
    named = [test for mutant in MUTANTS if Path(mutant.edit.file) == source for test in mutant.tests]
    return [ROOT / test.partition("::")[0] for test in named if test.startswith(_IN_PROCESS)]


def _candidates(changed: Path) -> Iterable[Path]:
    for pattern, tests in _OTHER_TESTS.items():
        if changed.match(pattern):
            return [ROOT / tests]
    if any(changed.is_relative_to(suite) for suite in _IN_PROCESS):
        if changed.match("test_*.py"):
            return [ROOT / changed]
        return [ROOT / changed.parent]
    return [*_package_tests(changed), *_mutant_tests(changed)]


def select_tests(changed: Path) -> set[str]:
    """Return the in-process test files for a changed file."""
    files: set[Path] = set()
    for candidate in _candidates(changed):
        files.update([candidate] if candidate.is_file() else candidate.rglob("test_*.py"))
    return {str(file.relative_to(ROOT)) for file in files}


def main(commit: str, *options: str) -> int:
    try:
        selections = {changed: select_tests(changed) for changed in changed_files(commit)}
    except subprocess.CalledProcessError:
        print(f"Cannot compare the checkout with {commit!r}. Name a commit, as in `make quick SINCE=main`.")
        return 2
    if not selections:
        print(f"Nothing changed since {commit}. To test your commits, name their base: `make quick SINCE=main`.")
    of_ui = [changed for changed in selections if changed.is_relative_to("ui")]
    if of_ui and subprocess.call(["make", "-s", "ui-check"], cwd=ROOT):
        return 1
    for changed in (changed for changed, tests in selections.items() if not tests and changed not in of_ui):
        print(f"No tests are selected for {changed}: run its tests yourself, or `make test`.")
    files = sorted(set().union(*selections.values()))
    if not files:
        return 0
    print(f"Testing {len(files)} files in", *sorted({str(Path(file).parent) for file in files}), flush=True)
    status = pytest.main(["-m", "not slow and not exhaustive", *options, *files])
    return 0 if status == pytest.ExitCode.NO_TESTS_COLLECTED else status


if __name__ == "__main__":
    sys.exit(main(*sys.argv[1:]))
