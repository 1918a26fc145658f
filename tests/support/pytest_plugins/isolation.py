"""A pytest plugin that runs the tests with the marker `loopback_only` in a network namespace that has only loopback.

A process with threads cannot move there. So a second pytest runs a file's marked tests, and this one logs its reports.
"""

import json
import os
import socket
import subprocess
import sys
import tempfile
from collections.abc import Generator
from pathlib import Path
from typing import Any

import pytest
from support.pytest_plugins.prerequisites import is_available, require

_MARKER = "loopback_only"


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addoption("--report-descriptor", type=int, help="write the reports to this descriptor, as lines of JSON")


def pytest_configure(config: pytest.Config) -> None:
    config.addinivalue_line("markers", f"{_MARKER}: runs in a network namespace that has only loopback")
    if descriptor := config.getoption("--report-descriptor"):
        config.pluginmanager.register(_Sender(config, descriptor))
    elif [name for _, name in socket.if_nameindex()] != ["lo"]:
        config.pluginmanager.register(_Receiver())


class _Sender:
    """In the namespace."""

    def __init__(self, config: pytest.Config, descriptor: int) -> None:
        self._config = config
        self._descriptor = descriptor
        os.set_inheritable(descriptor, False)

    def pytest_runtest_logreport(self, report: pytest.TestReport) -> None:
        data = self._config.hook.pytest_report_to_serializable(config=self._config, report=report)
        with os.fdopen(self._descriptor, "w", closefd=False) as pipe:
            print(json.dumps(data), file=pipe)


class _Receiver:
    """Outside the namespace."""

    def __init__(self) -> None:
        self._runs: dict[Path, Generator[pytest.TestReport]] = {}
        self._reports: dict[str, list[pytest.TestReport]] = {}

    @pytest.hookimpl(tryfirst=True)
    def pytest_runtest_setup(self, item: pytest.Item) -> None:
        """A marked test is set up here only to be skipped."""
        if item.get_closest_marker(_MARKER):
            _namespace_command()

    @pytest.hookimpl(tryfirst=True)
    def pytest_runtest_protocol(self, item: pytest.Item, nextitem: pytest.Item | None) -> bool | None:
        if not item.get_closest_marker(_MARKER):
            return None
        if not all(map(is_available, ("unshare", "ip", "namespaces"))):
            return None
        command = _namespace_command()
        item.ihook.pytest_runtest_logstart(nodeid=item.nodeid, location=item.location)
        call = pytest.CallInfo.from_call(lambda: self._receive(item, command), "call", reraise=KeyboardInterrupt)
        for report in [pytest.TestReport.from_item_and_call(item, call)] if call.excinfo else call.result:
            item.ihook.pytest_runtest_logreport(report=report)
        item.session._setupstate.teardown_exact(nextitem)  # the fixtures of earlier files
        item.ihook.pytest_runtest_logfinish(nodeid=item.nodeid, location=item.location)
        return True

    def _receive(self, item: pytest.Item, command: list[str]) -> list[pytest.TestReport]:
        run = self._runs.setdefault(item.path, _run_file(item, command))
        reports = self._reports.setdefault(item.nodeid, [])
        while not reports or reports[-1].when != "teardown":
            report = next(run, None)
            assert report is not None, "pytest has ended in the namespace: see this file's first failure"
            self._reports.setdefault(report.nodeid, []).append(report)
        return reports

    def pytest_sessionfinish(self) -> None:
        for run in self._runs.values():
            run.close()


def _namespace_command() -> list[str]:
    require("namespaces")
    # A user that appeared to be root would use root's temporary directory, and could not start PostgreSQL.
    user = [] if os.geteuid() == 0 else ["--map-current-user", "--keep-caps"]
    return [require("unshare"), *user, "--net", "sh", "-c", '"$0" link set lo up && exec "$@"', require("ip")]


def _run_file(item: pytest.Item, namespace: list[str]) -> Generator[pytest.TestReport]:
    """Yield the reports of the marked tests in an item's file. Closing the pipe ends the run at its next report."""
    config = item.config
    tests = [test.nodeid for test in item.session.items if test.path == item.path and test.get_closest_marker(_MARKER)]
    reader, writer = os.pipe()
    options = [f"--report-descriptor={writer}", f"--tb={config.option.tbstyle}", "-p", "no:cacheprovider"]
    command = [*namespace, sys.executable, "-P", "-m", "pytest", *options, *tests]
    with (
        tempfile.TemporaryFile("w+") as log,
        subprocess.Popen(command, cwd=config.rootpath, stdout=log, stderr=log, pass_fds=[writer]),
        os.fdopen(reader) as pipe,
    ):
        os.close(writer)
        for line in pipe:
            yield _parse_report(config, json.loads(line))
        log.seek(0)
        pytest.fail(f"pytest has ended in the namespace:\n{log.read()}", pytrace=False)


def _parse_report(config: pytest.Config, data: dict[str, Any]) -> pytest.TestReport:
    for name in ("location", "longrepr"):
        if isinstance(data[name], list):
            data[name] = tuple(data[name])
    return config.hook.pytest_report_from_serializable(config=config, data=data)
