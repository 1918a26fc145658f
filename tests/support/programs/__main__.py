"""Runs the catalog's tests in the mode that HOLDFAST_TEST_VAULT_MODE selects, records the results, and writes the page.

Arguments select programs by part of a name.
"""

import os
import re
import subprocess
import sys
from collections.abc import Sequence

import pytest
from reference import tested_programs
from support.programs.results import TESTS, Program, Result, load_programs, load_results, save_results


class Recorder:
    """A pytest plugin that selects the tests of one mode and notes their outcomes. A skipped test has not passed."""

    def __init__(self, programs: Sequence[Program]) -> None:
        self._programs = programs
        self._mode = ""
        self._selected: list[str] = []
        self._passed: set[str] = set()

    def pytest_collection_modifyitems(self, config: pytest.Config, items: list[pytest.Item]) -> None:
        """Also restore each file's order, because its last test may seal the cluster that they share."""
        modes = config.pluginmanager.get_plugin("support.pytest_plugins.modes")

        def mode_of(item: pytest.Item) -> bool:
            return modes.mode_of(item) or any(one.sets_vault_mode for one in self._programs if one.has(item.nodeid))

        selected = (item for item in items if mode_of(item) == modes.selected_mode())
        items[:] = sorted(selected, key=lambda item: item.location[:2])
        self._mode = "on" if modes.selected_mode() else "off"
        self._selected = [item.nodeid for item in items]

    def pytest_runtest_logreport(self, report: pytest.TestReport) -> None:
        if not report.passed:
            self._passed.discard(report.nodeid)
        elif report.when == "call":
            self._passed.add(report.nodeid)

    def result_of(self, program: Program, earlier: Result | None) -> Result:
        tests = set(filter(program.has, self._selected))
        passed = {self._mode: tests <= self._passed} if tests else {}
        return Result(version=installed_version(program), tests=program.tests, passed=passed).added_to(earlier)


def installed_version(program: Program) -> str:
    environment = os.environ | {"VENV": sys.prefix}
    output = subprocess.check_output(["bash", "-c", program.version], cwd=TESTS, env=environment, text=True)
    return re.findall(r"\d+\.\d+\.\d+", output)[0]


def main(names: list[str]) -> int:
    programs = load_programs()
    selected = [program for program in programs if not names or any(name in program.name for name in names)]
    if not selected:
        sys.exit("no program has such a name: see tests/programs/catalog.yaml")
    tests = dict.fromkeys(str(TESTS / test) for program in selected for test in program.tests)
    recorder = Recorder(selected)
    imported_plugin = (
        "-Wignore::pytest.PytestAssertRewriteWarning"  # support.pytest_plugins.prerequisites is already loaded
    )
    status = pytest.main(["-q", "--no-skips", "--tb=short", imported_plugin, *tests], plugins=[recorder])
    if status == pytest.ExitCode.NO_TESTS_COLLECTED:  # these programs are tested only in the other mode
        return 0
    if status in (pytest.ExitCode.OK, pytest.ExitCode.TESTS_FAILED):
        results = load_results()
        results |= {program.name: recorder.result_of(program, results.get(program.name)) for program in selected}
        save_results({program.name: results[program.name] for program in programs if program.name in results})
        for name, text in tested_programs.pages().items():
            (TESTS.parent / "docs/reference" / name).write_text(text)
    return status


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
