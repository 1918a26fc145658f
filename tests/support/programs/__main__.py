"""Runs the catalog's tests, records their results, and writes the page. Arguments select programs by part of a name."""

import os
import re
import subprocess
import sys

import pytest
from reference import tested_programs
from support.programs.results import TESTS, Program, Result, load_programs, load_results, save_results


class Recorder:
    """A pytest plugin that notes each test's mode and outcome. A skipped test has not passed."""

    def __init__(self) -> None:
        self._vault_modes: dict[str, bool] = {}
        self._passed: set[str] = set()

    def pytest_itemcollected(self, item: pytest.Item) -> None:
        self._vault_modes[item.nodeid] = item.config.pluginmanager.get_plugin("support.pytest_plugins.modes").mode_of(
            item
        )

    def pytest_collection_modifyitems(self, items: list[pytest.Item]) -> None:
        """Restore each file's order, because its last test may seal the cluster that they share."""
        items.sort(key=lambda item: item.location[:2])

    def pytest_runtest_logreport(self, report: pytest.TestReport) -> None:
        if not report.passed:
            self._passed.discard(report.nodeid)
        elif report.when == "call":
            self._passed.add(report.nodeid)

    def result_of(self, program: Program) -> Result:
        passed: dict[str, bool] = {}
        for test, vault_mode in self._vault_modes.items():
            if any(re.match(rf"tests/{re.escape(own)}(?!\w)", test) for own in program.tests):
                mode = "on" if vault_mode or program.sets_vault_mode else "off"
                passed[mode] = passed.get(mode, True) and test in self._passed
        return Result(version=installed_version(program), tests=program.tests, passed=passed)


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
    recorder = Recorder()
    imported_plugin = (
        "-Wignore::pytest.PytestAssertRewriteWarning"  # support.pytest_plugins.prerequisites is already loaded
    )
    status = pytest.main(["-q", "--no-skips", "--tb=short", imported_plugin, *tests], plugins=[recorder])
    if status in (pytest.ExitCode.OK, pytest.ExitCode.TESTS_FAILED):
        results = load_results() | {program.name: recorder.result_of(program) for program in selected}
        save_results({program.name: results[program.name] for program in programs if program.name in results})
        for name, text in tested_programs.pages().items():
            (TESTS.parent / "docs/reference" / name).write_text(text)
    return status


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
