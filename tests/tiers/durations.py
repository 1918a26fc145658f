"""A pytest plugin that records what each test file costs, and starts the longest files first.

CPU time includes every process below the test process, such as nodes and databases, so it is comparable between an idle
and a busy machine. A shared fixture counts towards the files during which it runs. A daemon that detaches is missed.
"""

import os
from collections import defaultdict
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import pytest

RECORDED = Path(__file__).with_name("durations.tsv")
"""The durations of the last release's run of CI, and those that `make durations` measured since."""

LONG_S = 10
"""Files with less wall time keep their order."""

_PROPERTY = "file_cpu_s"
_DESELECTED = "deselected_files"


@dataclass
class Duration:
    """The cost of a test file."""

    cpu_s: float = 0.0
    wall_s: float = 0.0


def read_durations(path: Path) -> dict[str, Duration]:
    rows = [line.split("\t") for line in path.read_text().splitlines()[1:]]
    return {file: Duration(float(cpu_s), float(wall_s)) for cpu_s, wall_s, file in rows}


def write_durations(path: Path, durations: Mapping[str, Duration]) -> None:
    rows = [f"{cost.cpu_s:.1f}\t{cost.wall_s:.1f}\t{file}\n" for file, cost in sorted(durations.items())]
    path.parent.mkdir(parents=True, exist_ok=True)
    path.write_text("".join(["cpu_s\twall_s\tfile\n", *rows]))


def process_tree_cpu_s() -> float:
    """Return the CPU time of this process and of its descendants, both running and reaped."""
    children: dict[int, list[int]] = defaultdict(list)
    ticks: dict[int, int] = {}
    for name in filter(str.isdigit, os.listdir("/proc")):
        try:
            fields = Path("/proc", name, "stat").read_bytes().rpartition(b")")[2].split()
        except OSError:  # it has just exited
            continue
        children[int(fields[1])].append(int(name))
        ticks[int(name)] = sum(map(int, fields[11:15]))  # utime, stime, cutime and cstime
    tree = [os.getpid()]
    for pid in tree:
        tree += children[pid]
    return sum(ticks[pid] for pid in tree) / os.sysconf("SC_CLK_TCK")


def order_files(files: list[str], durations: Mapping[str, Duration]) -> list[str]:
    """Move the long files to the front of their suite, so that no worker starts one when the others are finishing.

    Suites stay together, because a worker that leaves one stops its shared servers. The browser tests run on one
    worker, so their order is irrelevant.
    """
    suites = list(dict.fromkeys(Path(file).parts[:2] for file in files))

    def rank(file: str) -> tuple[int, float]:
        suite = Path(file).parts[:2]
        wall_s = durations.get(file, Duration()).wall_s
        return suites.index(suite), -wall_s if wall_s >= LONG_S and suite != ("tests", "ui") else 0

    return sorted(files, key=rank)


def _file(nodeid: str) -> str:
    return nodeid.partition("::")[0]


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addoption("--record-durations", type=Path, metavar="FILE", help="write each file's CPU and wall time")


def pytest_configure(config: pytest.Config) -> None:
    if path := config.getoption("--record-durations"):
        config.pluginmanager.register(_Meter(config))
        if not hasattr(config, "workerinput"):
            config.pluginmanager.register(_Recorder(path))


@pytest.hookimpl(tryfirst=True)  # a suite's conftest.py may refine the order
def pytest_collection_modifyitems(config: pytest.Config, items: list[pytest.Item]) -> None:
    if hasattr(config, "workerinput"):
        files = list(dict.fromkeys(_file(item.nodeid) for item in items))
        positions = {file: position for position, file in enumerate(order_files(files, read_durations(RECORDED)))}
        items.sort(key=lambda item: positions[_file(item.nodeid)])


class _Meter:
    """In a process that runs tests: attaches the CPU time of each file to the report of its last test."""

    def __init__(self, config: pytest.Config) -> None:
        self._total_s = 0.0
        self._ends_file = False
        self._deselected: set[str] = set()
        getattr(config, "workeroutput", {})[_DESELECTED] = self._deselected

    def pytest_deselected(self, items: Sequence[pytest.Item]) -> None:
        self._deselected.update(_file(item.nodeid) for item in items)

    def pytest_collection_finish(self) -> None:
        self._total_s = process_tree_cpu_s()

    @pytest.hookimpl(wrapper=True)
    def pytest_runtest_protocol(self, item: pytest.Item, nextitem: pytest.Item | None) -> Iterator[None]:
        self._ends_file = nextitem is None or nextitem.path != item.path
        return (yield)

    @pytest.hookimpl(tryfirst=True)
    def pytest_runtest_logreport(self, report: pytest.TestReport) -> None:
        """A `loopback_only` test runs in a child process, so only its reports pass through this one."""
        if self._ends_file and report.when == "teardown":
            total_s = process_tree_cpu_s()
            # The total shrinks when a process is orphaned.
            report.user_properties.append((_PROPERTY, max(0.0, total_s - self._total_s)))
            self._total_s = total_s


class _Recorder:
    """In the process that receives all reports: writes the file and prints a summary."""

    def __init__(self, path: Path) -> None:
        self._path = path
        self._durations: dict[str, Duration] = defaultdict(Duration)

    def pytest_deselected(self, items: Sequence[pytest.Item]) -> None:
        self._add_rows(_file(item.nodeid) for item in items)

    @pytest.hookimpl(optionalhook=True)
    def pytest_testnodedown(self, node: Any) -> None:
        self._add_rows(getattr(node, "workeroutput", {}).get(_DESELECTED, ()))

    def _add_rows(self, files: Iterable[str]) -> None:
        """A file of which no test runs gets a row too, so that it does not look new."""
        for file in files:
            self._durations.setdefault(file, Duration())

    def pytest_runtest_logreport(self, report: pytest.TestReport) -> None:
        duration = self._durations[_file(report.nodeid)]
        duration.wall_s += report.duration
        duration.cpu_s += dict(report.user_properties).get(_PROPERTY, 0.0)

    def pytest_terminal_summary(self, terminalreporter: pytest.TerminalReporter) -> None:
        write_durations(self._path, self._durations)
        total_s = sum(duration.cpu_s for duration in self._durations.values())
        terminalreporter.section(f"CPU time: {total_s:.0f} s")
        for file, duration in sorted(self._durations.items(), key=lambda entry: -entry[1].cpu_s)[:15]:
            terminalreporter.write_line(f"{duration.cpu_s:5.0f} s CPU {duration.wall_s:5.0f} s wall  {file}")
        terminalreporter.write_line(f"All files: {self._path}")
